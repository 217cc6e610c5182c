"""A `Database` with SQLAlchemy and pandas, and in unit tests without a node."""

import sqlite3
import uuid
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy as sa
from raft_harness.database_host import OpenDatabase, dump
from raft_harness.doc_runner import blocks
from raft_harness.process import REPOSITORY
from raft_py import BadRequestError, ConfigError, latest, replicated
from raft_py.database import Database
from raft_py.testing import migrate, open_database
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True, default=uuid.uuid4)
    name: Mapped[str] = mapped_column(unique=True)
    joined: Mapped[datetime] = mapped_column(default=datetime.now)
    posts: Mapped[list["Post"]] = relationship(cascade="all, delete-orphan")


class Post(Base):
    __tablename__ = "posts"
    id: Mapped[int] = mapped_column(primary_key=True)
    user: Mapped[uuid.UUID] = mapped_column(sa.ForeignKey("users.id"), index=True)
    image: Mapped[bytes] = mapped_column(default=b"\xff")


class Blog(Database):
    version = 2
    action: Callable[[Session], Any]

    def configure(self, connection: sqlite3.Connection) -> None:
        connection.row_factory = lambda _, row: row[::-1] if len(row) > 5 else row

    def run_version(self, _version: int) -> None:
        Base.metadata.create_all(self.db.engine)

    @replicated(since=2)
    def register(self, name: str) -> uuid.UUID:
        with Session(self.db.engine) as session, session.begin():
            session.add(user := User(name=name, posts=[Post(), Post()]))
            session.flush()
            return user.id

    @replicated
    def act(self) -> Any:
        self.session = Session(self.db.engine)
        return self.action(self.session)

    def names(self) -> list[str]:
        with Session(self.db.engine) as session:
            return list(session.scalars(sa.select(User.name).order_by(User.name)))


@pytest.fixture
def blog(tmp_path: Path) -> Iterator[OpenDatabase]:
    """After the test, a follower must reach the same state."""
    leader, follower = (OpenDatabase(Blog(), tmp_path / name) for name in "ab")
    assert leader.upgrade(2) == ""
    leader.call("register", "ann")
    yield leader
    follower.replay(*leader.log)
    assert dump(follower.db) == dump(leader.db)
    leader.discard()
    follower.discard()


def act(blog: OpenDatabase, action: Callable[[Session], Any]) -> Any:
    blog.host.machine.action = action
    return blog.call("act")


def test_a_session_commits_and_rolls_back_within_its_command(blog: OpenDatabase) -> None:
    def action(session: Session) -> None:
        session.add(User(name="undone"))
        session.flush()
        session.rollback()
        session.add(User(name="bob"))
        with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
            session.add(User(name="ann"))
        session.delete(session.scalars(sa.select(User).filter_by(name="ann")).one())
        session.commit()

    act(blog, action)
    assert (blog.ask("names"), blog.column("id", "posts")) == (["bob"], [])


def test_a_failed_command_undoes_what_its_session_has_committed(blog: OpenDatabase) -> None:
    with pytest.raises(sqlite3.IntegrityError, match=r"users\.name"):
        act(blog, lambda _: [blog.host.machine.register(name) for name in ("bob", "ann")])
    assert blog.ask("names") == ["ann"]


def test_mistakes_with_sessions_change_nothing(blog: OpenDatabase) -> None:
    rename, machine = sa.update(User).values(name="bob"), blog.host.machine
    with pytest.raises(sqlite3.ProgrammingError, match="another session or connection has uncommitted"):
        act(blog, lambda session: (session.execute(rename), machine.register("cy")))
    with pytest.raises(sqlite3.ProgrammingError, match="left an SQLAlchemy transaction open"):
        act(blog, lambda session: session.execute(rename).rowcount)
    leaked = machine.session
    act(blog, lambda _: (machine.register("dee"), leaked.close()))
    with pytest.raises(sa.exc.ProgrammingError, match="only apply"), blog.db.engine.begin() as connection:
        connection.execute(rename)
    assert blog.ask("names") == ["ann", "dee"]


def test_reflection_ignores_the_row_factory_and_the_nodes_table(blog: OpenDatabase) -> None:
    def reflect(_session: object = None) -> Any:
        metadata = sa.MetaData()
        metadata.reflect(blog.db.engine)
        inspector = sa.inspect(blog.db.engine)
        assert (inspector.get_temp_table_names(), inspector.get_schema_names()) == ([], ["main"])
        return {str(name): len(table.columns) for name, table in metadata.tables.items()}

    assert reflect() == act(blog, reflect) == {"users": 3, "posts": 3}


@pytest.mark.full
def test_pandas_writes_and_reads(blog: OpenDatabase) -> None:
    import pandas as pd

    frame = pd.DataFrame({"n": [1, 2], "x": [0.5, None], "text": ["a", "b"]})
    for mode in ("fail", "replace", "append"):
        assert act(blog, lambda _, it=mode: frame.to_sql("frame", blog.db.engine, if_exists=it)) == 2
    assert pd.read_sql("frame", blog.db.engine, index_col="index").equals(pd.concat([frame, frame]))
    with (
        pytest.raises(sqlite3.ProgrammingError, match=r"self\.db\.engine"),
        pytest.warns(UserWarning, match="DBAPI"),
    ):
        act(blog, lambda _: frame.to_sql("other", blog.db))


def test_a_database_runs_without_a_node() -> None:
    with open_database(Blog()) as blog:
        assert isinstance(blog.register(name="ann"), uuid.UUID)
        with pytest.raises(sqlite3.IntegrityError):
            blog.register("ann")
        assert latest(blog).names() == ["ann"]
        with pytest.raises(ConfigError, match="belongs to another"), open_database(blog):
            pass
    with pytest.raises(ConfigError, match="open_database"):
        blog.names()


def test_a_migration_can_be_tested_on_earlier_data() -> None:
    with open_database(Blog(), version=1) as blog:
        with pytest.raises(BadRequestError, match="no method register"):
            blog.register("ann")
        blog.action = lambda _: blog.db.execute("CREATE TABLE ix_posts_user (a)").rowcount
        blog.act()
        with pytest.raises(ConfigError, match=r"stays at version 1: .* already a table named ix_posts_user"):
            migrate(blog)
        blog.action = lambda _: blog.db.execute("DROP TABLE ix_posts_user").rowcount
        blog.act()
        migrate(blog)
        assert (blog.cluster_version, blog.names()) == (2, [])
        with pytest.raises(ConfigError, match="not 1"):
            migrate(blog, 1)


def test_the_examples_of_the_manual() -> None:
    *_, accounts, test = blocks(REPOSITORY / "docs/libraries/sqlite.md")
    names: dict[str, Any] = {}
    exec(accounts.text + test.text.replace("from accounts import Accounts", ""), names)
    names["test_an_email_registers_once"]()

"""`Database.db.engine`: an SQLAlchemy dialect and its DB-API connection. Imported only on first use."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import sqlalchemy
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite

from raft_py._sql.connection import Connection, Cursor
from raft_py._sql.rules import NODE_TABLE, classify

if TYPE_CHECKING:
    from typing_extensions import Self

_SAVEPOINT = "sqlalchemy_transaction"


class _DriverConnection:
    """Maps a transaction to a savepoint of the running command. As in `sqlite3`, a write begins it."""

    def __init__(self, db: Connection) -> None:
        self.db = db
        self.is_autocommit = False

    def cursor(self) -> Cursor:
        return _DriverCursor(self)

    def before_write(self) -> None:
        writer = self.db._own_writer()
        if writer is None or writer.transaction_owner is self:
            return
        if writer.transaction_owner is not None:
            # Savepoints nest, so a rollback of the other one would undo what this one has committed.
            raise sqlite3.ProgrammingError(
                "another session or connection has uncommitted changes: commit it first, or write through it"
            )
        if not self.is_autocommit:
            self.db.execute(f"SAVEPOINT {_SAVEPOINT}")
            writer.transaction_owner = self

    def commit(self) -> None:
        self._end("RELEASE")

    def rollback(self) -> None:
        self._end("ROLLBACK TO", "RELEASE")

    close = rollback

    def _end(self, *verbs: str) -> None:
        writer = self.db._own_writer()
        if writer is not None and writer.transaction_owner is self:
            writer.transaction_owner = None
            for verb in verbs:
                self.db.execute(f"{verb} {_SAVEPOINT}")


class _DriverCursor(Cursor):
    def __init__(self, driver: _DriverConnection) -> None:
        super().__init__(driver.db)
        self._driver = driver
        self.row_factory = None

    def _run(self, run: Callable[..., object], sql: str, parameters: Any) -> Self:
        if classify(sql).is_write:
            self._driver.before_write()
        return super()._run(run, sql, parameters)


class Dialect(SQLiteDialect_pysqlite):
    """SQLite, without the settings that belong to the node or to `Database.configure`."""

    driver = "raft_py"
    supports_statement_cache = True

    def on_connect(self) -> Any:
        return None

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        return "AUTOCOMMIT" if dbapi_connection.is_autocommit else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: Any) -> None:
        dbapi_connection.is_autocommit = level == "AUTOCOMMIT"

    def get_table_names(self, *arguments: Any, **named: Any) -> list[str]:
        names = super().get_table_names(*arguments, **named)  # type: ignore[no-untyped-call]
        return [name for name in names if name != NODE_TABLE]

    def get_temp_table_names(self, *_arguments: Any, **_named: Any) -> list[str]:
        return []  # Only the node can create them.


def create_engine(db: Connection) -> sqlalchemy.Engine:
    """Returns an engine without a pool, because `db` has one."""
    registry.register("sqlite.raft_py", __name__, Dialect.__name__)
    return sqlalchemy.create_engine(
        "sqlite+raft_py://", creator=lambda: _DriverConnection(db), poolclass=sqlalchemy.NullPool
    )

"""Where a `Database` needs extra work to behave like SQLite. This also runs on other versions of both."""

import contextlib
import dataclasses
import random
import sqlite3
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.seeds import seed
from raft_py import RaftNode, TooLargeError, replicated
from raft_py._objects.replicated import binding_of
from raft_py._sql import statement_rules
from raft_py.database import Database, StatementError
from raft_py.testing import open_database

FAMILY = """
    CREATE TABLE parents (id INTEGER PRIMARY KEY, name UNIQUE);
    CREATE TABLE children (parent REFERENCES parents DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE pets (owner REFERENCES parents);
"""


class Store(Database):
    action: Callable[[Any], Any]

    @replicated
    def run(self, script: str) -> Any:
        return self.db.executescript(script).fetchall()

    @replicated
    def act(self) -> Any:
        return self.action(self.db)

    def read(self) -> Any:
        return self.action(self.db)


def open_store(**members: Any) -> contextlib.AbstractContextManager[Any]:
    return open_database(type("Store", (Store,), members)())


@pytest.fixture
def store() -> Iterator[Any]:
    with open_store(tables=FAMILY) as store:
        yield store


def in_command(store: Any, action: Callable[[Any], Any]) -> Any:
    store.action = action
    return store.act()


def in_read(store: Any, action: Callable[[Any], Any]) -> Any:
    return action(store.db)


def in_query(store: Any, action: Callable[[Any], Any]) -> Any:
    store.action, host = action, binding_of(store).host
    return host.protocol.decode_result(host.query(b'{"call": "read", "proxy": "read"}'))


CHANGES = [
    "INSERT INTO children VALUES ({a})",
    "INSERT OR IGNORE INTO parents VALUES ({a}, {b})",
    "INSERT OR IGNORE INTO parents VALUES ({a}, {b})",
    "REPLACE INTO parents VALUES ({a}, {b})",
    "DELETE FROM parents WHERE id = {a}",
    "DELETE FROM children WHERE parent = {a}",
    "UPDATE OR IGNORE parents SET id = {b} WHERE id = {a}",
    "INSERT INTO pets VALUES ({a})",
    "DELETE FROM pets",
    "PRAGMA defer_foreign_keys = ON",
    "SAVEPOINT s; INSERT INTO children VALUES (99); ROLLBACK TO s",
    "CREATE TABLE IF NOT EXISTS t{a} (v)",
]


@pytest.mark.parametrize("origin", ["tables", "command", "migration"])
def test_a_command_checks_foreign_keys_as_a_commit_does(origin: str) -> None:
    members: Any = {"tables": FAMILY} if origin == "tables" else {}
    if origin == "migration":
        members = {"version": 2, "run_version": lambda store, _: store.run(FAMILY)}
    chance, outcomes = random.Random(seed()), []
    with open_store(**members) as store, contextlib.closing(sqlite3.connect(":memory:")) as plain:
        if origin == "command":
            store.run(FAMILY)
        plain.executescript(f"PRAGMA foreign_keys = ON; {FAMILY}")

        def succeeds(run: Callable[[str], Any], script: str) -> bool:
            with contextlib.suppress(sqlite3.IntegrityError):
                return run(script) is not None
            return False

        for _ in range(150):
            changes = chance.choices(CHANGES, k=chance.randint(1, 4))
            script = ";".join(it.format(a=chance.randrange(4), b=chance.randrange(4)) for it in changes)
            outcomes.append(succeeds(plain.executescript, f"BEGIN; {script}; COMMIT"))
            plain.rollback()
            assert succeeds(store.run, script) == outcomes[-1], f"seed {seed()}: {script}"
    assert 10 < outcomes.count(False) < 140


def test_the_pragma_defers_foreign_keys_for_the_rest_of_one_command(store: Any) -> None:
    store.run(
        "pragma Defer_Foreign_Keys('yes'); INSERT INTO pets VALUES (1); INSERT INTO parents VALUES (1, 1)"
    )
    for script in (
        "INSERT INTO pets VALUES (2); INSERT INTO parents VALUES (2, 2)",
        "PRAGMA defer_foreign_keys = 1; INSERT INTO pets VALUES (2); PRAGMA defer_foreign_keys = 0",
    ):
        with pytest.raises(sqlite3.IntegrityError, match=r"^FOREIGN KEY constraint failed$"):
            store.run(script)
    assert store.run("SELECT * FROM pets") == [(1,)]


def test_deferred_keys_wait_for_the_nodes_of_earlier_releases() -> None:
    for level in (6, 7):
        store, options = Store(), {"single": True, "ephemeral": True, "max_cluster_version": level}
        with RaftNode("a", *free_ports(1), state_machine=store, request_timeout=TIMEOUT, **options) as node:
            eventually(lambda node=node, level=level: node.status()["level"] == level, "the cluster version")
            for script in (FAMILY, "PRAGMA defer_foreign_keys = ON"):
                refusal = pytest.raises(sqlite3.ProgrammingError, match="cluster version is 7")
                with refusal if level == 6 else contextlib.nullcontext():
                    store.run(script)


@pytest.mark.skipif(sys.version_info < (3, 11), reason="sqlite3 has no error codes")
def test_errors_have_their_codes(store: Any) -> None:
    for script, kind, name in (
        ("INSERT INTO parents VALUES (1, 1), (2, 1)", sqlite3.IntegrityError, "SQLITE_CONSTRAINT_UNIQUE"),
        ("INSERT INTO children VALUES (1)", sqlite3.IntegrityError, "SQLITE_CONSTRAINT_FOREIGNKEY"),
        ("SELECT zeroblob(1 << 40)", StatementError, "SQLITE_TOOBIG"),
    ):
        with pytest.raises(kind) as raised:
            store.run(script)
        assert (raised.value.sqlite_errorname, raised.value.sqlite_errorcode) == (
            name,
            getattr(sqlite3, name),
        )


@pytest.mark.parametrize("run", [in_command, in_read, in_query])
def test_a_cursor_has_its_own_row_factory(run: Any) -> None:
    def action(db: Any) -> Any:
        cursor = db.cursor()
        cursor.row_factory = sqlite3.Row
        named = cursor.execute("SELECT 1 AS a").fetchone()["a"]
        cursor = db.execute("SELECT column1 AS n FROM (VALUES (1), (2), (3), (4))")
        rows = [next(cursor)]
        cursor.row_factory = lambda source, row: [source.description[0][0], *row]
        rows += cursor.fetchmany(2)
        cursor.row_factory = None
        return named, rows + cursor.fetchall()

    with open_store(configure=lambda _, it: setattr(it, "row_factory", lambda _, row: row[0])) as store:
        assert run(store, action) == (1, [1, ["n", 2], ["n", 3], (4,)])


@pytest.mark.parametrize("run", [in_command, in_read])
def test_a_pragma_reads_or_says_what_to_do(store: Any, run: Any) -> None:
    assert run(store, lambda db: db.execute("PRAGMA foreign_keys").fetchall()) == [(1,)]
    assert run(store, lambda db: db.execute("PRAGMA database_list").fetchone()[1]) == "main"
    for pragma, advice in {
        "optimize = 0x10002": "run ANALYZE",
        "optimize": "run ANALYZE",
        "user_version = 2": "run_version",
        "trusted_schema = OFF": "commands fail",
        "wal_checkpoint": "the node manages",
        "cache_size = 100": "`configure`",
    }.items():
        with pytest.raises(sqlite3.ProgrammingError, match=advice):
            run(store, lambda db, pragma=pragma: db.execute(f"PRAGMA {pragma}"))


def test_a_write_cannot_read_a_setting_of_its_node(store: Any) -> None:
    with pytest.raises(sqlite3.ProgrammingError, match="can differ between nodes"):
        store.run("INSERT INTO parents (name) SELECT file FROM pragma_database_list")


def test_optimize_in_configure_does_not_break_reads() -> None:
    with open_store(tables=FAMILY, configure=lambda _, it: it.execute("PRAGMA optimize = 0x10002")) as store:
        store.run("INSERT INTO parents VALUES (1, 1)")
        assert store.db.execute("SELECT * FROM parents").fetchall() == [(1, 1)]


@dataclasses.dataclass
class Document:
    text: str


ROWS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) SELECT text() AS t FROM n"


@pytest.mark.parametrize(
    "convert",
    [
        lambda cursor: cursor,
        lambda cursor: cursor.fetchall(),
        lambda cursor: cursor.fetchmany(500),
        lambda cursor: ({"text": [row[0]]} for row in cursor),
        lambda cursor: (Document(row[0]) for row in cursor),
    ],
)
@pytest.mark.parametrize("factory", [None, sqlite3.Row])
@pytest.mark.full
def test_a_query_stops_reading_at_the_limit(
    monkeypatch: pytest.MonkeyPatch, convert: Any, factory: Any
) -> None:
    monkeypatch.setattr("raft_py._objects.result_limit.MAX_QUERY_RESULT_BYTES", 4 << 20)
    produced = []

    def configure(_store: Store, connection: sqlite3.Connection) -> None:
        connection.row_factory = factory
        connection.create_function("text", 0, lambda: produced.append(1) or "x" * 500_000)

    with open_store(configure=configure, types=(Document,)) as store:
        with pytest.raises(TooLargeError, match="over 4 MiB as JSON: read it in pages"):
            in_query(store, lambda db: convert(db.execute(ROWS, (100,))))
        assert len(produced) < 15
        result = in_query(store, lambda db: convert(db.execute(ROWS, (8,))))
        assert len(result["$iterator"] if isinstance(result, dict) else result) == 8
        assert in_query(store, lambda db: sum(1 for _ in db.execute(ROWS, (20,)))) == 20
        assert len(store.db.execute(ROWS, (20,)).fetchall()) == 20, "a local read has no limit"


@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize(
    ("values", "row", "expected"),
    [
        (":a, :b, @c", [1, 2, 3], (1, 2, 3)),
        ("$2, $1, $2", [1, 2], (1, 2, 1)),
        (":a, ?, :a", [1, 2], (1, 2, 1)),
        ("?2, :a, ?", [1, 2, 3, 4], (2, 3, 4)),
        (":a, ?1, ?2", [1, 2], (1, 1, 2)),
        ("?, ?1, :a", [1, 2], (1, 1, 2)),
        (":a, @a, $a", [1, 2, 3], (1, 2, 3)),
        (":a, @a, $a", {"a": 1}, (1, 1, 1)),
        (":a, :b, :a", {"a": 1, "b": 2}, (1, 2, 1)),
        ("':a?' /* :b */, ? -- :c\n, (SELECT :ö::d(e) AS a$b)", [1, 2], (":a?", 1, 2)),
    ],
)
def test_every_python_replays_a_sequence_for_named_placeholders(
    values: str, row: Any, expected: Any, is_plain: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A leader records these before Python 3.14."""
    monkeypatch.setattr(statement_rules, "_NAMES_NEED_DICTIONARY", True)
    sql = f"INSERT INTO t VALUES ({values})"
    with open_store(tables="CREATE TABLE t (a, b, c)") as store:
        writer = binding_of(store).host.writer  # type: ignore[union-attr]
        rules = writer.rules(statement_rules.StatementRules)
        writer.begin()
        with writer.command(rules, {}):
            for rows in ([row], [row, row]):
                if is_plain:
                    rules.replay_plain_change(sql, rows)
                else:
                    rules.replay(sql, False, rows)
        assert list(map(tuple, writer.run_internal("SELECT * FROM t"))) == [expected] * 3

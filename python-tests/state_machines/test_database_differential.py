"""Three replicas of a `Database` against plain SQLite: the same results, errors and rows, whichever leads.

RAFT_COMMANDS sets the number of random commands, and RAFT_SEED reproduces a run.
"""

import collections
import contextlib
import datetime
import enum
import os
import random
import sqlite3
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness.database_host import OpenDatabase, dump, encode_call
from raft_harness.seeds import seed
from raft_py import BadRequestError, replicated
from raft_py._sql.outcome_record import Step
from raft_py._sql.rules import statements
from raft_py._sql.statement_rules import StatementRules
from raft_py.database import Database

COMMANDS = int(os.environ.get("RAFT_COMMANDS", "200"))
ERRORS = (sqlite3.Error, BadRequestError, OverflowError, UnicodeError, ZeroDivisionError)
Command = str | Callable[[Any], Any]


def add_functions(connection: sqlite3.Connection) -> None:
    connection.create_function("uuid4", 0, lambda: uuid.uuid4().bytes)
    connection.create_function("inverse", 1, lambda n: 1 / n, deterministic=True)


def run(command: Command, db: Any) -> str:
    if isinstance(command, str):
        return repr([db.execute(sql).fetchall() for sql in statements(command)])
    return repr(command(db))


class PlainSqlite(sqlite3.Connection):
    """The reference. As in a command, `with` is a savepoint."""

    def __enter__(self) -> Any:
        self.execute("SAVEPOINT block")

    def __exit__(self, kind: Any, *_: object) -> Any:
        if kind:
            self.execute("SAVEPOINT flush_text_indexes")
            self.execute("ROLLBACK TO block")
        self.execute("RELEASE block")


class Comparison:
    """The values in the table `noise` are nondeterministic, so only the replicas must agree on them."""

    def __init__(self, folder: Path) -> None:
        commands = self.commands = list[Command]()

        class Subject(Database):
            errors = (ZeroDivisionError,)

            def configure(self, connection: sqlite3.Connection) -> None:
                add_functions(connection)

            @replicated
            def run(self, number: int) -> str:
                return run(commands[number], self.db)

        self.chance = random.Random(seed())
        self.replicas = [OpenDatabase(Subject(), folder / name) for name in "abc"]
        self.plain = sqlite3.connect(":memory:", isolation_level=None, factory=PlainSqlite)
        self.plain.executescript("PRAGMA foreign_keys = ON; CREATE TABLE raft_state (id INTEGER PRIMARY KEY)")
        add_functions(self.plain)

    def apply(self, batch: list[Command]) -> list[str | None]:
        """Returns the results, with None for an error. Deposed leaders may have prepared the batch before."""
        first = len(self.commands)
        self.commands += batch
        calls = [encode_call("run", number) for number in range(first, len(self.commands))]
        for leader in self.chance.choices(self.replicas, k=self.chance.choice([1, 1, 2, 3])):
            entries = leader.prepare_batch(first + 1, calls)
        if first and self.chance.random() < 0.1:
            restarted = self.chance.choice(self.replicas)
            restarted.reopen()
            restarted.request(Step.COMMIT, self.last)
        self.last = entries[-1]
        # As in 0.5.0, this replica has the triggers of all tables. It must compute the same hashes.
        self.replicas[-1].host.writer.rules(StatementRules).hasher._find_targets = lambda _: None
        (responses,) = {tuple(replica.request(Step.COMMIT, *entries)) for replica in self.replicas}
        results = [self._decode(response) for response in responses]
        assert results == [self._expected(command) for command in batch], f"seed {seed()}: {responses}"
        return results

    def _decode(self, response: bytes) -> str | None:
        with contextlib.suppress(*ERRORS):
            return self.replicas[0].host.protocol.decode_result(response)
        return None

    def _expected(self, command: Command) -> str | None:
        with contextlib.suppress(*ERRORS), self.plain:
            self.plain.execute("REPLACE INTO raft_state VALUES (0)")  # A command begins with `lastrowid` 0.
            return run(command, self.plain)
        return None

    def check_rows(self) -> None:
        first, *others = [dump(replica.db) for replica in self.replicas]
        assert others == [first, first], f"seed {seed()}"
        assert {**first, "noise": ""} == {**dump(self.plain), "noise": ""}, f"seed {seed()}"


@pytest.fixture
def comparison(tmp_path: Path) -> Iterator[Comparison]:
    comparison = Comparison(tmp_path)
    yield comparison
    comparison.plain.close()
    for replica in comparison.replicas:
        replica.host.close()


def series(count: int) -> str:
    return f"WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {count}) "


class Colour(enum.StrEnum):
    RED = "r"


class Point:
    def __conform__(self, _protocol: Any) -> str:
        return "1;2"


def python_values(db: Any) -> None:
    numbers = [True, -(1 << 63), 1.0, -0.0, 5e-324, 1e308, float("inf"), float("nan")]
    texts = [Colour.RED, Point(), datetime.date(2030, 1, 2), "a\0b", '{"":[0,1]}', "é😀" * 2000]
    for value in [None, *numbers, *texts, b"", bytearray(b"\xff"), memoryview(bytes(5000))]:
        db.execute("INSERT INTO t VALUES (?)", [value])
        db.execute("INSERT INTO t VALUES (:größe) -- :unused", {"größe": value, "unused": object(), "": 1})
    db.execute("INSERT INTO t VALUES (@a), ($b)", collections.defaultdict(int))


def reused_rows(db: Any) -> None:
    row = [0]

    def rows() -> Iterator[list[int]]:
        for row[0] in range(600):
            if row[0] % 290 == 0:
                db.execute("INSERT INTO t SELECT -count(*) FROM t")
            yield row

    db.executemany("INSERT INTO t VALUES (?)", rows())
    db.executemany("INSERT INTO t VALUES (?)", [row])
    row[0] = 7


def rows_around_schema_changes(db: Any) -> None:
    def rows() -> Iterator[tuple[int]]:
        for n in range(3):
            db.execute(f"CREATE TABLE u{n} (v)")
            db.execute(f"INSERT INTO u{n} VALUES (1)")
            yield (n,)

    db.executemany("INSERT INTO t VALUES (?)", rows())


def undone_text_index(db: Any) -> None:
    with contextlib.suppress(sqlite3.Error), db:
        run(f"{TEXT_INDEX} SELECT typo", db)
    run(TEXT_INDEX, db)


TABLE = "CREATE TABLE t (v)"
DOCUMENTS = (
    f"CREATE TABLE t (id INTEGER PRIMARY KEY, b); {series(300)} INSERT INTO t SELECT i, 'w' || i FROM s"
)
TEXT_INDEX = "CREATE VIRTUAL TABLE f USING fts5(b, content=t); INSERT INTO f(f) VALUES ('rebuild');"
SCENARIOS: dict[str, list[Command]] = {
    "autoincrement": [
        "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v)",
        "INSERT INTO t(v) VALUES (1), (2), (3); DELETE FROM t WHERE id = 3",
        "UPDATE sqlite_sequence SET seq = seq + 9; INSERT INTO t(v) VALUES (4)",
    ],
    "no key": [TABLE, lambda db: db.executemany("INSERT INTO t VALUES (?)", set("abcdefgh")).rowcount],
    "text key": ["CREATE TABLE t (v TEXT PRIMARY KEY)", "INSERT INTO t VALUES ('q'), ('a'), (NULL)"],
    "odd names": ["CREATE TABLE [a'%d] (rowid, [b\"c], oid)", "INSERT INTO [a'%d] VALUES ('x', 2, 3)"],
    "many columns": [
        f"CREATE TABLE t ({','.join(f'c{n}' for n in range(210))}); INSERT INTO t(c9) VALUES (1)"
    ],
    "without rowid": [
        "CREATE TABLE t (a, b, v, PRIMARY KEY (a, b)) WITHOUT ROWID; INSERT INTO t VALUES (1,1,1), (1,2,2)",
        "UPDATE t SET a = 5 WHERE b = 2; REPLACE INTO t VALUES (1, 1, 9)",
    ],
    "triggers": [
        f"{TABLE}; CREATE TABLE noise (v, at DEFAULT CURRENT_TIMESTAMP, id DEFAULT (uuid4()))",
        "CREATE TRIGGER x AFTER INSERT ON t BEGIN INSERT INTO noise(v) VALUES (random()); END",
        "INSERT INTO t VALUES (1), (2)",
    ],
    "cascades": [
        f"{DOCUMENTS}; CREATE TABLE c (t REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE)",
        "INSERT INTO c VALUES (1), (2); DELETE FROM t WHERE id = 1; UPDATE t SET id = -id",
    ],
    "unique swap": [
        "CREATE TABLE t (v UNIQUE); INSERT INTO t VALUES (1), (2)",
        "UPDATE t SET v = 0 WHERE v = 1; UPDATE t SET v = 1 WHERE v = 2; UPDATE t SET v = 2 WHERE v = 0",
    ],
    "generated columns": [
        "CREATE TABLE t (v, a AS (v * 2) STORED, b AS (v + 1)); CREATE INDEX i ON t(b)",
        "INSERT INTO t VALUES (1); UPDATE t SET v = 5",
    ],
    "text index": [
        DOCUMENTS,
        undone_text_index,
        "CREATE TRIGGER x AFTER INSERT ON t BEGIN INSERT INTO f(rowid, b) VALUES (new.id, new.b); END",
        "INSERT INTO t(b) VALUES ('w1'); SELECT rowid FROM f('w1')",
        "DELETE FROM t WHERE id < 9; INSERT INTO f(f) VALUES ('rebuild'); SELECT rowid FROM f('w1')",
    ],
    "rtree": [
        f"CREATE VIRTUAL TABLE r USING rtree(id, a, b); {series(500)} INSERT INTO r SELECT i, i, i+.5 FROM s",
        "DELETE FROM r WHERE a < 99; INSERT INTO r VALUES (NULL, 1, 2); SELECT last_insert_rowid()",
        "UPDATE r SET b = 900; ALTER TABLE r RENAME TO q",
    ],
    "alter": [
        DOCUMENTS,
        "ALTER TABLE t ADD n DEFAULT 3; UPDATE t SET n = id + 9; ALTER TABLE t DROP b; CREATE TABLE u (a, n);"
        "INSERT INTO u SELECT * FROM t; DROP TABLE t; ALTER TABLE u RENAME TO t; INSERT INTO t VALUES (2, 2)",
    ],
    "create table as": [
        f"CREATE TABLE noise AS {series(2000)} SELECT random() FROM s",
        "CREATE TABLE t AS SELECT round(5.35 / 2, 2) AS v",
    ],
    "bulk": [TABLE, f"{series(3000)} INSERT INTO t SELECT inverse(i) FROM s", "UPDATE t SET v = v + 1"],
    "real numbers": [
        f"{TABLE}; CREATE INDEX i ON t(round(v / 2, 2))",
        "INSERT INTO t VALUES (5.35), (round(5.35 / 2, 2)), (json_object('p', 1.0 / 3))",
        f"{series(10)} INSERT INTO t SELECT sum(0.1) FROM s",
    ],
    "savepoints": [
        TABLE,
        "SAVEPOINT a; ALTER TABLE t ADD w; INSERT INTO t SELECT 1, 1; ROLLBACK TO a; INSERT INTO t SELECT 2",
    ],
    "counters before the first write to a table": [
        f"{TABLE}; CREATE TABLE noise (a, b); CREATE VIRTUAL TABLE f USING fts5(b); CREATE TABLE u (a, b)",
        "INSERT INTO t VALUES (1), (2), (3); INSERT INTO u VALUES (changes(), last_insert_rowid())",
        "INSERT INTO f VALUES (1), (2), (3); INSERT INTO noise VALUES (changes(), last_insert_rowid())",
    ],
    "dropped parent": [
        f"{DOCUMENTS}; CREATE TABLE c (t REFERENCES t ON DELETE CASCADE); INSERT INTO c VALUES (1)",
        "INSERT INTO c VALUES (2); DROP TABLE t",
    ],
    "view": [
        f"{TABLE}; CREATE VIEW w AS SELECT v FROM t; CREATE VIRTUAL TABLE f USING fts4(b)",
        "CREATE TRIGGER x INSTEAD OF INSERT ON w BEGIN INSERT INTO t SELECT 1; INSERT INTO f SELECT 1; END",
        "INSERT INTO w VALUES (1)",
    ],
    "schema change in an iterator": [TABLE, rows_around_schema_changes],
    "python values": [TABLE, python_values],
    "reused rows": [TABLE, reused_rows],
}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_scenario_has_the_outcome_of_plain_sqlite(comparison: Comparison, scenario: str) -> None:
    for command in SCENARIOS[scenario]:
        assert comparison.apply([command]) != [None]
    comparison.check_rows()


SCHEMA = """
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, u UNIQUE, v);
    CREATE TABLE children (t REFERENCES t ON DELETE CASCADE);
    CREATE TABLE k (a, b);
    -- `lastrowid` after a failed INSERT depends on whether a table has triggers, and the node adds some.
    CREATE TRIGGER on_k AFTER INSERT ON k BEGIN SELECT 1; END;
    CREATE TRIGGER on_children AFTER INSERT ON children BEGIN SELECT 1; END;
    CREATE TABLE noise (a, b);
    CREATE VIRTUAL TABLE f USING fts5(b);
    CREATE VIRTUAL TABLE r USING rtree(id, a, b);
"""
STATEMENTS = [
    *(
        f"INSERT OR {it} INTO t(u, v) VALUES (:a, :v), (:b, 0)"
        for it in ("ABORT", "FAIL", "IGNORE", "REPLACE")
    ),
    "DELETE FROM t WHERE u = :a",
    "UPDATE OR FAIL t SET u = u + 1 WHERE u > :a",
    "WITH x AS (SELECT :a) DELETE FROM t WHERE u IN x RETURNING id",
    "INSERT INTO k VALUES (last_insert_rowid(), :v)",
    "INSERT INTO k VALUES (1, 1), (2, json('x' || :a))",
    "INSERT INTO k VALUES (1, 1), (2, inverse(:a % 3))",
    # In plain SQLite, `changes()` may count the rows of a text index that this statement flushes.
    "DELETE FROM k WHERE rowid % 30 = :a; INSERT INTO noise VALUES (changes(), 0)",
    "INSERT INTO children SELECT id FROM t WHERE u < :a ORDER BY u LIMIT 2",
    "INSERT INTO children VALUES (:a)",
    "SELECT typeof(random()), length(uuid4())",
    "INSERT INTO noise VALUES (random(), datetime('now')), (uuid4(), :time)",
    "INSERT INTO f VALUES ('w' || :a)",
    "DELETE FROM f WHERE f MATCH 'w' || :a",
    "SELECT rowid FROM f('w' || :a)",
    "REPLACE INTO r VALUES (:a, :a, :b)",
    "INSERT INTO extra(v) VALUES (:a)",
]
SCHEMA_CHANGES = [
    "CREATE TABLE extra AS SELECT v FROM t",
    "CREATE VIRTUAL TABLE extra USING fts5(v); INSERT INTO extra SELECT u FROM t",
    "CREATE UNIQUE INDEX one ON extra(v)",
    "ALTER TABLE extra ADD more DEFAULT 1",
    "DROP TABLE extra",
]


def random_statement(db: Any, chance: random.Random) -> Any:
    def parameters() -> dict[str, Any]:
        value = chance.choice(
            [chance.random(), chance.randbytes(3), "é", None] * 4 + [object(), 1 << 64, "\ud800"]
        )
        return {"a": chance.randrange(30), "b": chance.randrange(30), "v": value, "time": time.time()}

    if chance.random() < 0.15:
        rows = ((60 // chance.randrange(20), parameters()["v"]) for _ in range(chance.randrange(5)))
        return db.executemany("INSERT INTO t(u, v) VALUES (?, ?)", chance.choice([list, iter])(rows)).rowcount
    for sql in statements(chance.choice(SCHEMA_CHANGES if chance.random() < 0.04 else STATEMENTS)):
        cursor = db.execute(sql, parameters())
    return cursor.fetchall(), cursor.rowcount, cursor.lastrowid


def random_command(db: Any, chance: random.Random, depth: int = 0) -> list[Any]:
    seen = []
    for _ in range(chance.randint(1, 5)):
        try:
            if depth < 2 and chance.random() < 0.2:
                with db:
                    seen.append(random_command(db, chance, depth + 1))
            else:
                seen.append(random_statement(db, chance))
        except ERRORS:
            if chance.random() < 0.3:
                raise
            seen.append("error")
    return seen


@pytest.mark.deadline(180 + COMMANDS // 10)
@pytest.mark.full
def test_random_commands_have_the_outcome_of_plain_sqlite(comparison: Comparison) -> None:
    chance, results = comparison.chance, comparison.apply([SCHEMA])
    while len(results) < COMMANDS:
        seeds = [chance.random() for _ in range(chance.randint(1, 8))]
        results += comparison.apply([lambda db, it=it: random_command(db, random.Random(it)) for it in seeds])
    comparison.check_rows()
    assert 0 < results.count(None) < COMMANDS / 2

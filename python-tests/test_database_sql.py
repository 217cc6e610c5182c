"""What the SQL of a `Database` may do. These tests call it as a node does, but start none."""

import contextlib
import json
import os
import random
import resource
import sqlite3
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_py import BadRequestError, ConfigError, replicated
from raft_py._machine import Stop
from raft_py._on_disk import DiskHost, host_of
from raft_py.batteries import ReplCounter
from raft_py.database import Database, OnDisk
from raft_py.testing import SimulationError, simulate


class Bank(Database):
    tables = """
        CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
        CREATE TABLE notes (text TEXT UNIQUE, name TEXT REFERENCES accounts);  -- a comment; with 'now'
        INSERT INTO accounts VALUES ('ann', 100), ('bob', 0)
    """

    @replicated
    def move(self, source: str, target: str, amount: int) -> None:
        self.db.execute("UPDATE accounts SET balance = balance + ? WHERE name = ?", (amount, target))
        self.db.execute("UPDATE accounts SET balance = balance - ? WHERE name = ?", (amount, source))

    @replicated
    def run(self, sql: str, *parameters: Any) -> Any:
        rows = self.db.execute(sql, parameters)
        return rows.fetchall() or rows.lastrowid

    @replicated
    def script(self, script: str) -> None:
        with self.db:
            self.db.executescript(script)

    @replicated
    def attempt(self, script: str) -> None:
        self.db.execute("INSERT INTO notes (text) VALUES ('attempted')")
        with contextlib.suppress(Exception):
            self.script(script)

    @replicated
    def commit(self) -> None:
        self.db.commit()

    def read(self, sql: str) -> Any:
        return self.db.execute(sql).fetchall()


class Opened:
    """A database with its host."""

    def __init__(self, database: Database, folder: Path) -> None:
        self.host, self.folder, self.db = DiskHost(database), folder, database.db
        self.host.open(folder)

    def call(self, name: str, *arguments: Any) -> Any:
        command = json.dumps({"call": name, "args": arguments}).encode()
        return self.host.messages.read_answer(self.host.apply([(self.host.index + 1, command)])[0])

    def ask(self, name: str, *arguments: Any) -> Any:
        question = json.dumps({"call": name, "args": arguments}).encode()
        return self.host.messages.read_answer(self.host.query(question))

    def reopen(self) -> str | None:
        self.host.close()
        return self.host.open(self.folder)

    def column(self, name: str, table: str) -> list[Any]:
        return [value for (value,) in self.db.execute(f"SELECT {name} FROM {table} ORDER BY rowid")]


@pytest.fixture
def bank(tmp_path: Path) -> Iterator[Opened]:
    opened = Opened(Bank(), tmp_path)
    yield opened
    opened.host.close()


def test_a_command_that_fails_half_way_changes_nothing(bank: Opened) -> None:
    bank.call("move", "ann", "bob", 30)
    with pytest.raises(sqlite3.IntegrityError, match="CHECK constraint failed") as refused:
        bank.call("move", "ann", "bob", 71)
    assert not vars(refused.value), "only some versions of Python have its attributes"
    for unfit in ({"a": 1}, 1 << 64, "\ud800"):
        with pytest.raises(BadRequestError):
            bank.call("move", unfit, "bob", 1)
    with pytest.raises(BadRequestError, match="do not fit"):
        bank.call("run", "SELECT ?, ?", 1)
    with pytest.raises(sqlite3.IntegrityError, match="FOREIGN KEY"):
        bank.call("run", "INSERT INTO notes VALUES ('a', 'ann'), ('b', 'nobody')")
    assert (bank.column("balance", "accounts"), bank.column("text", "notes")) == ([70, 30], [])


def test_only_save_commits(bank: Opened) -> None:
    bank.call("script", "INSERT INTO notes (text) VALUES ('a;b'); INSERT INTO notes (text) VALUES ('saved');")
    bank.host.save("mark")
    bank.call("attempt", "DELETE FROM notes; INSERT INTO accounts VALUES ('ann', 1)")
    assert bank.column("text", "notes") == ["a;b", "saved", "attempted"]
    bank.call(
        "script", "CREATE TRIGGER t AFTER DELETE ON notes BEGIN SELECT 1; SELECT 2; END; DELETE FROM notes"
    )
    assert bank.column("text", "notes") == []
    assert (bank.reopen(), bank.host.index, bank.column("text", "notes")) == ("mark", 1, ["a;b", "saved"])
    with pytest.raises(Stop, match=r"commit\(\) is refused"):
        bank.call("commit")


REFUSED = [
    "COMMIT",
    "ROLLBACK",
    "RELEASE raft_state",
    "INSERT OR ROLLBACK INTO notes (text) VALUES ('a')",
    "CREATE TABLE t (a UNIQUE ON CONFLICT ROLLBACK)",
    "CREATE TABLE t (a REFERENCES accounts DEFERRABLE INITIALLY DEFERRED)",
    "CREATE TABLE t (a DEFAULT current_timestamp)",
    "CREATE TABLE t (a DEFAULT (random()))",
    'SELECT "random"()',
    "SELECT total_changes()",
    "SELECT datetime('NOW', '+1 day')",
    "SELECT strftime('%s')",
    "SELECT date()",
    "SELECT date(0, 'unixepoch', 'localtime')",
    "CREATE TABLE temp.t (a)",
    "CREATE TEMP VIEW v AS SELECT 1",
    "ATTACH ':memory:' AS other",
    "PRAGMA defer_foreign_keys = ON",
    "DELETE FROM raft_state",
    "DROP TABLE raft_state",
    "ALTER TABLE raft_state RENAME TO mine",
]


def test_what_would_commit_or_differ_is_refused(bank: Opened) -> None:
    bank.host.save("so that the node's own COMMIT is compiled")
    assert bank.ask("read", "SELECT total_changes()"), "a read may, and compiles it"
    for sql in REFUSED:
        with pytest.raises(Stop, match=r"ProgrammingError: .*(refused|belongs to the node)"):
            bank.call("run", sql)


def test_the_rest_of_sqlite_works(bank: Opened) -> None:
    assert bank.call("run", "SELECT date('2026-01-31', '+1 day'), 'random() or rollback', 'now'") == [
        ("2026-02-01", "random() or rollback", "now")
    ]
    bank.call("script", "ALTER TABLE notes ADD size CHECK (size > 0); ALTER TABLE notes RENAME TO memos")
    bank.call("script", "CREATE VIRTUAL TABLE texts USING fts5(text); INSERT INTO texts VALUES ('a raft')")
    bank.host.save("mark")
    bank.reopen()
    assert bank.ask("read", "SELECT * FROM texts('raft'), json_each('[1]') WHERE random() NOT NULL")


def test_lastrowid_is_the_same_after_a_restart(bank: Opened) -> None:
    insert = "INSERT OR IGNORE INTO notes (text) VALUES ('a')"
    assert [bank.call("run", insert), bank.call("run", insert)] == [1, 0]


def test_only_commands_write(bank: Opened) -> None:
    delete = "DELETE FROM accounts WHERE name = 'bob'"
    bank.call("run", delete)
    bank.call("run", "INSERT INTO accounts VALUES ('bob', 0)")
    with pytest.raises(BadRequestError, match="only apply and @replicated methods can change"):
        bank.ask("read", delete)
    for sql in (delete, "PRAGMA query_only = OFF", "SAVEPOINT mine", "COMMIT"):
        with pytest.raises(sqlite3.ProgrammingError):
            bank.db.execute(sql)
    for name in ("open", "save", "copy", "close", "configure"):
        with pytest.raises(BadRequestError, match="not a method that reads"):
            bank.ask(name)
    bank.call("move", "ann", "bob", 1)
    assert bank.column("balance", "accounts") == [99, 1]


def test_other_threads_see_whole_commands(bank: Opened) -> None:
    def move() -> None:
        for _ in range(100):
            bank.call("move", "ann", "bob", 1)

    mover = threading.Thread(target=move)
    mover.start()
    while mover.is_alive():
        with bank.db:
            ann = bank.column("balance", "accounts")[0]
            time.sleep(0)
            assert bank.column("balance", "accounts") == [ann, 100 - ann]
        time.sleep(0)
    assert bank.column("balance", "accounts") == [0, 100]


def test_a_forked_child_leaves_the_transaction_alone(bank: Opened) -> None:
    fill = "WITH RECURSIVE n(n) AS (VALUES (1) UNION SELECT n + 1 FROM n LIMIT 2000)"
    bank.host.save("before")
    # This is more than SQLite keeps in memory.
    bank.call("run", f"CREATE TABLE large AS {fill} SELECT n, zeroblob(3000) FROM n")
    if (child := os.fork()) == 0:
        bank.host.close()
        os._exit(0)
    os.waitpid(child, 0)
    assert bank.column("n", "large") == list(range(1, 2001))


def test_a_save_without_room_says_what_to_do_and_leaves_the_last_one(bank: Opened) -> None:
    bank.host.save("before")
    bank.call("run", "INSERT INTO notes (text) VALUES (zeroblob(500000))")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, limits[1]))
    try:
        with pytest.raises(Stop, match="Make room or repair the disk, and restart the node"):
            bank.host.save("too large")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (bank.reopen(), bank.column("text", "notes")) == ("before", [])


class Later(Bank):
    version = 3

    def run_version(self, version: int) -> None:
        self.db.execute(f"ALTER TABLE accounts ADD since_{version} DEFAULT {self.cluster_version}")


def test_each_version_changes_the_tables_once(tmp_path: Path) -> None:
    later = Later()
    bank = Opened(later, tmp_path)
    bank.host.save("first")
    bank.host.run_version(2)
    assert (bank.reopen(), later.cluster_version) == ("first", 1), "the switch is in the log, and comes again"
    bank.host.run_version(3)
    bank.host.save("third")
    assert (bank.reopen(), later.cluster_version) == ("third", 3)
    bank.host.run_version(3)
    assert bank.ask("read", "SELECT * FROM accounts WHERE name = 'bob'") == [("bob", 0, 2, 3)]
    bank.host.close()


def test_mistakes_show_before_the_start() -> None:
    class Typo(Bank):
        tables = "CREATE TABEL t (a)"

    class Opening(Bank):
        @replicated
        def open(self, folder: Path) -> None:
            pass

    with pytest.raises(ConfigError, match=r'Typo\.tables cannot be used: near "TABEL"'):
        host_of(Typo())
    with pytest.raises(ConfigError, match=r"Opening\.open cannot be @replicated"):
        host_of(Opening())
    with pytest.raises(ConfigError, match="'bank' keeps its state on disk"):
        host_of({"bank": Bank(), "visits": ReplCounter()})


def _move(chance: random.Random) -> object:
    return {"call": "move", "args": [*chance.sample(["ann", "bob"], 2), chance.randrange(60)]}


class Stamping(Bank):
    @replicated
    def move(self, source: str, target: str, amount: int) -> None:
        self.db.execute("REPLACE INTO notes VALUES (?, ?)", (f"{time.time_ns()} {target} {amount}", source))


class Sum(OnDisk):
    """Keeps a sum and the mark in a file."""

    sum: int
    mark: str | None

    def open(self, folder: Path) -> str | None:
        self.file = folder / "sum"
        self.sum, self.mark = json.loads(self.file.read_text()) if self.file.exists() else (0, None)
        return self.mark

    def apply(self, number: int) -> int:
        self.sum += number
        return self.sum

    def save(self, mark: str) -> None:
        self.mark = mark
        self.file.write_text(json.dumps([self.sum, mark]))

    def copy(self, folder: Path) -> None:
        (folder / "sum").write_text(self.file.read_text())


class Eager(Sum):
    """Commits each command."""

    def apply(self, number: int) -> int:
        answer = super().apply(number)
        self.file.write_text(json.dumps([self.sum, self.mark]))
        return answer


def test_the_simulator_tries_a_state_on_disk() -> None:
    simulate(Later, _move, question=lambda _: {"call": "read", "args": ["SELECT * FROM accounts"]}, seeds=1)
    with pytest.raises(SimulationError, match="different digests"):
        simulate(Stamping, _move, seeds=1)
    with pytest.raises(SimulationError, match="answered the same command differently"):
        simulate(Eager, lambda chance: chance.randrange(1, 9), seeds=10)

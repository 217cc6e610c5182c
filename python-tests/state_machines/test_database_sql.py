"""What the SQL of a `Database` may do. These tests call it as a node does, but start none."""

import contextlib
import json
import os
import random
import resource
import sqlite3
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness.database_host import OpenDatabase
from raft_harness.doc_runner import blocks
from raft_harness.process import REPOSITORY
from raft_py import BadRequestError, ConfigError, replicated
from raft_py._objects.machine_host import MachineFailure
from raft_py._objects.on_disk import create_host
from raft_py._sql.outcome_record import Step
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


@pytest.fixture
def bank(tmp_path: Path) -> Iterator[OpenDatabase]:
    opened = OpenDatabase(Bank(), tmp_path)
    yield opened
    opened.host.close()


def test_a_command_that_fails_half_way_changes_nothing(bank: OpenDatabase) -> None:
    bank.call("move", "ann", "bob", 30)
    with pytest.raises(sqlite3.IntegrityError, match="CHECK constraint failed"):
        bank.call("move", "ann", "bob", 71)
    with pytest.raises(sqlite3.IntegrityError, match="CHECK constraint failed") as refused:
        bank.call_as_released("move", "ann", "bob", 71)
    assert not vars(refused.value), "only some versions of Python have its attributes"
    for unfit in ({"a": 1}, 1 << 64, "\ud800"):
        with pytest.raises(BadRequestError):
            bank.call("move", unfit, "bob", 1)
    with pytest.raises(BadRequestError, match="do not fit"):
        bank.call("run", "SELECT ?, ?", 1)
    with pytest.raises(sqlite3.IntegrityError, match="FOREIGN KEY"):
        bank.call("run", "INSERT INTO notes VALUES ('a', 'ann'), ('b', 'nobody')")
    assert (bank.column("balance", "accounts"), bank.column("text", "notes")) == ([70, 30], [])


def test_a_restart_keeps_whole_commands(bank: OpenDatabase) -> None:
    bank.call("script", "INSERT INTO notes (text) VALUES ('a;b'); INSERT INTO notes (text) VALUES ('saved');")
    bank.host.save("mark")
    bank.call("attempt", "DELETE FROM notes; INSERT INTO accounts VALUES ('ann', 1)")
    assert bank.column("text", "notes") == ["a;b", "saved", "attempted"]
    bank.call(
        "script", "CREATE TRIGGER t AFTER DELETE ON notes BEGIN SELECT 1; SELECT 2; END; DELETE FROM notes"
    )
    assert bank.column("text", "notes") == []
    assert (bank.reopen(), bank.host.index, bank.column("text", "notes")) == ("mark", 1, [])
    assert bank.replay(*bank.log[1:]) == [b"null", b"null"], "the trigger is not created again"
    with pytest.raises(sqlite3.ProgrammingError, match=r"commit\(\) is refused"):
        bank.call("commit")


REFUSED = [
    "COMMIT",
    "ROLLBACK",
    "VACUUM",
    "RELEASE raft_state",
    "INSERT OR ROLLBACK INTO notes (text) VALUES ('a')",
    "CREATE TABLE t (a UNIQUE ON CONFLICT ROLLBACK)",
    "SELECT total_changes()",
    "SELECT date(0, 'unixepoch', 'localtime')",
    "CREATE TABLE temp.t (a)",
    "CREATE TEMP VIEW v AS SELECT 1",
    "ATTACH ':memory:' AS other",
    "DELETE FROM raft_state",
    "DROP TABLE raft_state",
    "ALTER TABLE raft_state RENAME TO mine",
]
REFUSED_BY_RELEASES = [
    "CREATE TABLE t (a REFERENCES accounts DEFERRABLE INITIALLY DEFERRED)",
    "PRAGMA defer_foreign_keys = ON",
    "PRAGMA foreign_keys",
    "CREATE TABLE t (a DEFAULT current_timestamp)",
    "CREATE TABLE t (a DEFAULT (random()))",
    'SELECT "random"()',
    "SELECT datetime('NOW', '+1 day')",
    "SELECT strftime('%s')",
    "SELECT date()",
]


def test_what_would_commit_or_differ_is_refused(bank: OpenDatabase) -> None:
    bank.host.save("so that the node's own COMMIT is compiled")
    assert bank.ask("read", "SELECT total_changes()"), "a read may, and compiles it"
    for sql in REFUSED + REFUSED_BY_RELEASES:
        with pytest.raises(sqlite3.ProgrammingError, match=r"refused|belongs to the node"):
            bank.call_as_released("run", sql)
    for sql in REFUSED:
        with pytest.raises(sqlite3.ProgrammingError, match=r"refused|belongs to the node"):
            bank.call("run", sql)


FAILING = {
    "SELECT json('{bad')": "malformed JSON",
    "SELECT json_extract('1', 'x')": "bad JSON path",
    "SELECT sum(9223372036854775807) FROM accounts": "integer overflow",
    "SELECT zeroblob(1 << 40)": "too big",
    "SELECT * FROM texts('a AND')": "syntax error",
    "SELECT * FROM texts('no-column')": "log has the reason",
    "SELECT CAST(x'ff' AS TEXT)": "log has the reason",
    "SELEKT 1": "syntax error",
}


def test_errors_of_released_commands_do_not_depend_on_sqlite(bank: OpenDatabase) -> None:
    bank.call_as_released("run", "CREATE VIRTUAL TABLE texts USING fts5(text)")
    for sql, reason in FAILING.items():
        with pytest.raises(sqlite3.OperationalError, match=reason) as failed:
            bank.call_as_released("script", f"INSERT INTO notes (text) VALUES ('undone');{sql}")
        assert "near" not in str(failed.value), "SQLite's own words vary with its version"
    for sql in ("SELECT 1; SELECT 2", "SELECT '\0'"):
        with pytest.raises(sqlite3.OperationalError, match="log has the reason"):
            bank.call_as_released("run", sql)
    assert bank.column("text", "notes") == []


def test_a_released_command_that_does_not_fit_the_tables_fails_the_object(bank: OpenDatabase) -> None:
    for sql in ("SELECT lost FROM notes", "SELECT lost(1)", "INSERT INTO notes VALUES (1)"):
        with pytest.raises(MachineFailure, match="correct it, and restart"):
            bank.call_as_released("run", sql)


def test_statistics_do_not_depend_on_snapshots(bank: OpenDatabase) -> None:
    bank.call("run", "ANALYZE")
    assert bank.column("tbl", "sqlite_stat1") == ["accounts"]


class Named(Bank):
    def configure(self, connection: sqlite3.Connection) -> None:
        connection.row_factory = sqlite3.Row

    @replicated
    def note(self, texts: list[str]) -> Any:
        with contextlib.closing(self.db.cursor()) as cursor:
            cursor.executemany("INSERT INTO notes (text) VALUES (?)", zip(texts))
            count = cursor.rowcount
            cursor.execute("SELECT text FROM notes ORDER BY text")
            return count, cursor.fetchone(), cursor.fetchall()


def test_cursors_work_and_rows_can_be_results(tmp_path: Path) -> None:
    bank = OpenDatabase(Named(), tmp_path)
    assert bank.call("note", ["a", "b"]) == (2, {"text": "a"}, [{"text": "b"}])
    assert bank.ask("read", "SELECT count(*) AS n FROM notes") == [{"n": 2}]
    with pytest.raises(sqlite3.ProgrammingError, match="only apply"):
        bank.db.cursor().execute("DELETE FROM notes")
    bank.host.close()


def _configured(*pragmas: str) -> Bank:
    class Configured(Bank):
        def configure(self, connection: sqlite3.Connection) -> None:
            for pragma in pragmas:
                connection.execute(f"PRAGMA {pragma}")

    return Configured()


def test_a_pragma_works_or_is_refused(tmp_path: Path) -> None:
    for pragma in ("journal_mode=OFF", "main.JOURNAL_MODE=delete", "locking_mode=EXCLUSIVE", "synchronous=0"):
        with pytest.raises(ConfigError, match=r"Configured\.configure cannot be used: PRAGMA"):
            create_host(_configured(pragma))
    bank = OpenDatabase(_configured("journal_mode = WAL", "page_size = 8192", "auto_vacuum = FULL"), tmp_path)
    found = [
        bank.db._writer.run_internal(f"PRAGMA {name}")
        for name in ("journal_mode", "page_size", "auto_vacuum")
    ]
    assert found == [[("wal",)], [(8192,)], [(1,)]]
    bank.host.close()


def test_the_rest_of_sqlite_works(bank: OpenDatabase) -> None:
    assert bank.call("run", "SELECT date('2026-01-31', '+1 day'), 'random() or rollback', 'now'") == [
        ("2026-02-01", "random() or rollback", "now")
    ]
    bank.call("script", "ALTER TABLE notes ADD size CHECK (size > 0); ALTER TABLE notes RENAME TO memos")
    bank.call("script", "CREATE VIRTUAL TABLE texts USING fts5(text); INSERT INTO texts VALUES ('a raft')")
    bank.host.save("mark")
    bank.reopen()
    assert bank.ask("read", "SELECT * FROM texts('raft'), json_each('[1]') WHERE random() NOT NULL")


def test_lastrowid_is_the_same_after_a_restart(bank: OpenDatabase) -> None:
    insert = "INSERT OR IGNORE INTO notes (text) VALUES ('a')"
    assert [bank.call("run", insert), bank.call("run", insert)] == [1, 0]


def test_only_commands_write(bank: OpenDatabase) -> None:
    delete = "DELETE FROM accounts WHERE name = 'bob'"
    bank.call("run", delete)
    bank.call("run", "INSERT INTO accounts VALUES ('bob', 0)")
    with pytest.raises(sqlite3.ProgrammingError, match="only apply and @replicated methods can change"):
        bank.ask("read", delete)
    for sql in (delete, "PRAGMA query_only = OFF", "SAVEPOINT mine", "COMMIT"):
        with pytest.raises(sqlite3.ProgrammingError):
            bank.db.execute(sql)
    for name in ("open", "save", "copy", "close", "configure"):
        with pytest.raises(BadRequestError, match="not a method that reads"):
            bank.ask(name)
    bank.call("move", "ann", "bob", 1)
    assert bank.column("balance", "accounts") == [99, 1]


def test_other_threads_see_whole_commands(bank: OpenDatabase) -> None:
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


def test_a_forked_child_leaves_the_transaction_alone(bank: OpenDatabase) -> None:
    fill = "WITH RECURSIVE n(n) AS (VALUES (1) UNION SELECT n + 1 FROM n LIMIT 2000)"
    bank.host.save("before")
    # This is more than SQLite keeps in memory.
    bank.call("run", f"CREATE TABLE large AS {fill} SELECT n, zeroblob(3000) FROM n")
    if (child := os.fork()) == 0:
        bank.host.close()
        os._exit(0)
    os.waitpid(child, 0)
    assert bank.column("n", "large") == list(range(1, 2001))


def test_a_commit_without_disk_space_says_what_to_do_and_leaves_the_last_one(bank: OpenDatabase) -> None:
    bank.host.save("before")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, limits[1]))
    try:
        with pytest.raises(MachineFailure, match="Free disk space"):
            bank.call("run", "INSERT INTO notes (text) VALUES (zeroblob(500000))")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (bank.reopen(), bank.column("text", "notes")) == ("before", [])


class Later(Bank):
    version = 3

    def run_version(self, version: int) -> None:
        self.db.execute(f"ALTER TABLE accounts ADD since_{version} DEFAULT {self.cluster_version}")


def test_each_version_changes_the_tables_once(tmp_path: Path) -> None:
    later = Later()
    bank = OpenDatabase(later, tmp_path)
    bank.host.save("first")
    bank.host.run_version(2)
    assert (bank.reopen(), later.cluster_version) == (None, 2), "the node unpacks its snapshot"
    bank.discard()
    bank = OpenDatabase(later, tmp_path)
    bank.host.run_version(3)
    bank.host.save("third")
    assert (bank.reopen(), later.cluster_version) == ("third", 3)
    bank.host.run_version(3)
    assert bank.ask("read", "SELECT * FROM accounts WHERE name = 'bob'") == [("bob", 0, 2, 3)]
    bank.host.close()


class Family(Bank):
    version = 2
    tables = """
        CREATE TABLE parents (id INTEGER PRIMARY KEY AUTOINCREMENT);
        CREATE TABLE children (parent REFERENCES parents ON DELETE CASCADE);
        INSERT INTO parents VALUES (1);
        INSERT INTO children VALUES (1);
    """
    change = """
        PRAGMA foreign_keys = OFF;
        BEGIN;
        CREATE TABLE new (id INTEGER PRIMARY KEY, name);
        INSERT INTO new SELECT id, '' FROM parents;
        DROP TABLE parents;
        ALTER TABLE new RENAME TO parents;
        COMMIT;
    """

    def run_version(self, _version: int) -> None:
        self.db.executescript(self.change)


def test_a_rebuilt_table_keeps_its_children(tmp_path: Path) -> None:
    family = OpenDatabase(Family(), tmp_path)
    family.host.save("before")
    assert family.upgrade(2) == ""
    assert family.column("parent", "children") == [1]
    family.call("run", "DELETE FROM parents")
    assert family.column("parent", "children") == [], "foreign keys work again"

    copy = tmp_path / "copy"
    copy.mkdir()
    family.host.copy(copy)
    family.folder = copy
    assert family.reopen() == "before", "a copy that begins late has the saved state"
    assert family.ask("read", "SELECT * FROM parents") == [(1,)]
    family.host.close()


def test_a_version_cannot_leave_orphans(tmp_path: Path) -> None:
    careless = Family()
    careless.change = "DELETE FROM parents"
    family = OpenDatabase(careless, tmp_path)
    assert "a row of children refers to no row of parents" in family.upgrade(2)
    with pytest.raises(MachineFailure, match="a row of children refers to no row of parents"):
        family.host.run_version(2)
    assert family.column("id", "parents") == [1]
    family.host.close()


def test_a_dump_works_as_tables(tmp_path: Path) -> None:
    dumped = Family()
    with contextlib.closing(sqlite3.connect(":memory:")) as source:
        source.executescript(f"{Family.tables} ANALYZE")
        dumped.tables = "\n".join(["PRAGMA foreign_keys=OFF;", *source.iterdump()])
    family = OpenDatabase(dumped, tmp_path)
    assert family.column("parent", "children") == [1]
    with pytest.raises(sqlite3.IntegrityError, match="FOREIGN KEY"):
        family.call("run", "INSERT INTO children VALUES (2)")
    family.host.close()


def test_edited_tables_are_noticed_before_the_first_snapshot(tmp_path: Path) -> None:
    class Edited(Bank):
        tables = Bank.tables.replace("100", "200")

    call = (1, False, b'{"call": "move", "args": ["ann", "bob", 1], "wait": true}', b"")
    answers = []
    for folder, database in (("old", Bank()), ("old", Bank()), ("new", Edited())):
        bank = OpenDatabase(database, tmp_path / folder)
        answers.append(bank.request(Step.DIRECT, call))
        bank.discard()
    assert answers[0] == answers[1] != answers[2], "nodes compare their answers"
    edited = Edited()
    with pytest.raises(MachineFailure, match=r"Edited\.tables has changed.* Change it back"):
        OpenDatabase(edited, tmp_path / "old")
    edited.close()


def test_the_later_version_of_the_manual(tmp_path: Path) -> None:
    program, later, *_ = blocks(REPOSITORY / "docs/libraries/sqlite.md")
    names: dict[str, Any] = {}
    exec(program.text.partition("ledger = ")[0] + later.text, names)
    ledger = OpenDatabase(names["Ledger"](), tmp_path)
    ledger.call("pay", "first", 1)
    assert ledger.upgrade(2) == ""
    ledger.call("pay", "second", 2)
    assert ledger.column("note", "payments") == [None, None]
    ledger.host.close()


def test_mistakes_are_reported_before_the_start() -> None:
    class Typo(Bank):
        tables = "CREATE TABEL t (a)"

    class Opening(Bank):
        @replicated
        def open(self, folder: Path) -> None:
            pass

    with pytest.raises(ConfigError, match=r'Typo\.tables cannot be used: near "TABEL"'):
        create_host(Typo())
    with pytest.raises(ConfigError, match=r"Opening\.open cannot be @replicated"):
        create_host(Opening())
    with pytest.raises(ConfigError, match="'bank' keeps its state on disk"):
        create_host({"bank": Bank(), "visits": ReplCounter()})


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


@pytest.fixture
def in_memory(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Spares the simulated servers thousands of syncs of a real disk."""
    with tempfile.TemporaryDirectory(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None) as folder:
        monkeypatch.setenv("TMPDIR", folder)
        yield


@pytest.mark.usefixtures("in_memory")
@pytest.mark.full
def test_the_simulator_runs_a_state_on_disk() -> None:
    simulate(Later, _move, question=lambda _: {"call": "read", "args": ["SELECT * FROM accounts"]}, seeds=1)
    simulate(Stamping, _move, seeds=1)
    with pytest.raises(SimulationError, match=r"run\(\) raised TypeError"):
        simulate(Bank, lambda _: {"call": "run", "args": [1]}, seeds=1)
    with pytest.raises(SimulationError, match="answered the same command differently"):
        simulate(Eager, lambda chance: chance.randrange(1, 9), seeds=10)

"""What a replica of a `Database` does for a batch and for a schema change, and which files it uses."""

import contextlib
import os
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness.database_host import Entry, OpenDatabase, dump, encode_call
from raft_py import replicated
from raft_py._objects.machine_host import MachineFailure
from raft_py._sql.outcome_record import Step
from raft_py.database import Database

Open = Callable[..., OpenDatabase]


class Store(Database):
    tables = "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v UNIQUE); CREATE TABLE u (v)"

    @replicated
    def run(self, script: str) -> None:
        self.db.executescript(script)

    @replicated
    def attempt(self, *scripts: str) -> None:
        for script in scripts:
            with contextlib.suppress(sqlite3.Error):
                self.db.executescript(script)


@pytest.fixture
def open_store(tmp_path: Path) -> Iterator[Open]:
    opened: list[OpenDatabase] = []

    def open_one(**members: Any) -> OpenDatabase:
        opened.append(OpenDatabase(type("Store", (Store,), members)(), tmp_path / str(len(opened))))
        return opened[-1]

    yield open_one
    for store in opened:
        store.host.close()


def trace(store: OpenDatabase) -> list[str]:
    statements: list[str] = []
    store.host.writer.sqlite.set_trace_callback(statements.append)
    return statements


def count(statements: list[str], start: str) -> int:
    return sum(sql.startswith(start) for sql in statements)


def lead(leader: OpenDatabase, scripts: list[str], method: str = "run") -> list[Entry]:
    entries = leader.prepare_batch(leader.host.index + 1, [encode_call(method, it) for it in scripts])
    leader.request(Step.COMMIT, *entries)
    return entries


def test_a_follower_replays_a_batch_under_one_savepoint(open_store: Open) -> None:
    leader, follower = open_store(), open_store()
    scripts = [
        "INSERT INTO t(v) VALUES (random()), (datetime('now') || random())",
        "SAVEPOINT s; INSERT INTO u VALUES (1); ROLLBACK TO s; INSERT INTO u VALUES (2); RELEASE s",
        "INSERT OR FAIL INTO t(v) VALUES (random()), (1), (1)",
        "DELETE FROM t WHERE id % 5 = 0 RETURNING id",
    ]
    entries, statements = lead(leader, scripts * 5, "attempt") + lead(leader, ["SELEKT"]), trace(follower)
    assert follower.request(Step.COMMIT, *entries)[:-1] == [b"null"] * 20
    assert (count(statements, "SAVEPOINT raft_state "), dump(follower.db)) == (1, dump(leader.db))


@pytest.mark.parametrize("schema", ["", "CREATE VIEW last AS SELECT last_insert_rowid() AS id"])
def test_no_command_of_a_batch_sees_the_counters_of_another(open_store: Open, schema: str) -> None:
    leader, follower = (open_store(tables=Store.tables.replace("AUTOINCREMENT", "")) for _ in range(2))
    follower.replay(*lead(leader, [f"INSERT INTO u VALUES (9); {schema}"]))
    last = "(SELECT id FROM last)" if schema else "last_insert_rowid()"
    # With 5 in place of 0, the updates write the same two values in the other order.
    scripts = ["INSERT INTO t VALUES (5, 5)", f"UPDATE u SET v = {last}", f"UPDATE u SET v = 5 - {last}"]
    follower.request(Step.COMMIT, *lead(leader, scripts))
    assert follower.column("v", "u") == leader.column("v", "u") == [5]


def test_a_batch_that_differs_is_applied_up_to_the_command_that_differs(open_store: Open) -> None:
    entries = lead(open_store(), [f"INSERT INTO u VALUES ({value})" for value in (10, 20, 30, 40)])
    follower, altered = open_store(), (*entries[2][:3], entries[2][3].replace(b"S (30)", b"S (33)"))
    with pytest.raises(MachineFailure, match=r"at log index 3 .* changes other data here"):
        follower.request(Step.COMMIT, *entries[:2], altered, entries[3])
    follower.reopen()
    assert follower.column("v", "u") == [10, 20]
    follower.request(Step.COMMIT, *entries)
    assert follower.column("v", "u") == [10, 20, 30, 40]


def test_a_batch_can_call_a_function_that_the_follower_lacks(open_store: Open) -> None:
    values = iter(range(9))
    leader = open_store(configure=lambda _, it: it.create_function("draw", 0, lambda: next(values)))
    follower = open_store()
    for _ in range(2):
        follower.request(Step.COMMIT, *lead(leader, ["INSERT INTO u VALUES (draw())"] * 2))
    assert follower.column("v", "u") == [0, 1, 2, 3]


@pytest.mark.parametrize("is_one_command", [True, False])
@pytest.mark.parametrize(
    "change",
    [
        "CREATE TABLE t{n} (v)",
        "CREATE TABLE new (v); ALTER TABLE new ADD w; ALTER TABLE new RENAME TO t{n}",
        "CREATE VIRTUAL TABLE t{n} USING fts5(v)",
    ],
)
@pytest.mark.full
def test_a_migration_creates_triggers_only_for_the_tables_that_it_writes(
    open_store: Open, change: str, is_one_command: bool
) -> None:
    leader, follower = open_store(), open_store()
    traces = trace(leader), trace(follower)
    scripts = [f"{change}; INSERT INTO t{{n}}(v) VALUES (1)".format(n=n) for n in range(12)]
    follower.request(Step.COMMIT, *lead(leader, [";".join(scripts)] if is_one_command else scripts))
    assert dump(follower.db) == dump(leader.db)
    assert all(0 < count(statements, "CREATE TEMP TRIGGER") <= 12 * 6 for statements in traces)


def test_a_follower_defers_foreign_keys_as_the_leader_did(open_store: Open) -> None:
    leader, follower = open_store(), open_store()
    late = "INSERT INTO {0} VALUES ({1}); INSERT INTO t VALUES ({1}, {1})"
    for scripts in (
        ["CREATE TABLE a (t REFERENCES t DEFERRABLE INITIALLY DEFERRED); CREATE TABLE b (t REFERENCES t)"],
        [late.format("a", 1), "INSERT INTO a VALUES (2)", late.format("a", 2)],
        [f"PRAGMA defer_foreign_keys = ON; {late.format('b', 3)}", late.format("b", 4)],
    ):
        follower.request(Step.COMMIT, *(entries := lead(leader, scripts)))
        leader.reopen()
        leader.request(Step.COMMIT, *entries)
    assert (follower.column("t", "a"), follower.column("t", "b")) == ([1, 2], [3])
    assert dump(follower.db) == dump(leader.db)


def temporary_directories(store: OpenDatabase) -> set[Path]:
    """Returns where a large command opens files and deletes them."""

    def deleted_files() -> set[Path]:
        targets = set()
        for descriptor in Path("/proc/self/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # Another thread has closed it.
                targets.add(descriptor.readlink())
        return {target for target in targets if target.name.endswith(" (deleted)")}

    before = deleted_files()
    store.host.writer.run_internal("PRAGMA temp.cache_size = 10")
    store.call("run", "INSERT INTO u SELECT zeroblob(3000);" + "INSERT INTO u SELECT * FROM u;" * 6)
    return {file.parent for file in deleted_files() - before}


def test_temporary_files_are_in_the_data_directory(
    open_store: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SQLITE_TMPDIR", raising=False)
    first, second = open_store(), OpenDatabase(Store(), tmp_path / "it's")
    assert temporary_directories(second) == {second.folder.parent}
    second.discard()
    assert temporary_directories(first) == {first.folder.parent}


def test_a_program_keeps_its_own_temporary_directory(open_store: Open, tmp_path: Path) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as own:
        own.execute(f"PRAGMA temp_store_directory = '{tmp_path}'")
        try:
            assert temporary_directories(open_store()) == {tmp_path}
        finally:
            own.execute("PRAGMA temp_store_directory = ''")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")
@pytest.mark.full
def test_root_creates_the_files_for_the_owner_of_the_directory(tmp_path: Path) -> None:
    (tmp_path / "current").mkdir()
    for directory in (tmp_path, tmp_path / "current"):
        os.chown(directory, 1234, 1235)
    store = OpenDatabase(Store(), tmp_path)
    store.call("run", "INSERT INTO u VALUES (1)")
    owners = {file.name: (file.stat().st_uid, file.stat().st_gid) for file in tmp_path.rglob("*")}
    store.discard()
    assert set(owners.values()) == {(1234, 1235)}, owners
    assert {"tables", "state.sqlite3", "state.sqlite3-wal"} < owners.keys()

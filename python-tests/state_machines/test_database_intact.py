"""An intact `Database` is not condemned by its schema, an unfinished snapshot or a wrong clock."""

import contextlib
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness import eventually
from raft_harness.database_host import OpenDatabase, encode_call
from raft_harness.python_binding import solo
from raft_py import RaftError, latest, replicated
from raft_py._objects.machine_host import MachineFailure
from raft_py._sql.outcome_record import Step
from raft_py.database import Database

Open = Callable[..., OpenDatabase]
YEAR = 365 * 86400
# `PRAGMA quick_check` complains about each of these in some version of SQLite.
VALID_SCRIPTS = {
    "without rowid": "CREATE TABLE u (a NOT NULL, b, c PRIMARY KEY) WITHOUT ROWID; "
    "INSERT INTO u VALUES (1, NULL, 2)",
    "text default": "ALTER TABLE t ADD b TEXT NOT NULL DEFAULT false",
    "real default": "ALTER TABLE t ADD b REAL NOT NULL DEFAULT 0.5",
    "malformed JSON": "INSERT INTO t VALUES (''); ALTER TABLE t ADD b TEXT AS (json_extract(a, '$.b'))",
    "overflow": "INSERT INTO t VALUES (-9223372036854775808); ALTER TABLE t ADD b TEXT AS (abs(a))",
    "stale text index": "CREATE VIRTUAL TABLE f USING fts5(a, content=t); INSERT INTO f VALUES ('other')",
}


class Store(Database):
    tables = "CREATE TABLE t (a); INSERT INTO t VALUES (1)"

    @replicated
    def run(self, script: str) -> None:
        self.db.executescript(script)

    @replicated
    def stamp(self) -> int:
        self.db.execute("INSERT INTO t VALUES (strftime('%s', 'now') + 0)")
        return self.values()[-1]

    def values(self) -> list[Any]:
        return [a for (a,) in self.db.execute("SELECT a FROM t ORDER BY rowid")]


@pytest.fixture
def open_store(tmp_path: Path) -> Iterator[Open]:
    opened: list[OpenDatabase] = []

    def open_one(level: int = 6) -> OpenDatabase:
        opened.append(OpenDatabase(Store(), tmp_path / str(len(opened)), level))
        return opened[-1]

    yield open_one
    for store in opened:
        store.host.close()


def corrupt_table(store: OpenDatabase) -> None:
    """Breaks a page that neither opening nor saving reads."""
    store.call("run", "CREATE TABLE big (a); INSERT INTO big VALUES (zeroblob(50000))")
    ((page,),) = store.db.execute("SELECT rootpage FROM sqlite_master WHERE name = 'big'")
    store.host.close()
    with (store.folder / "state.sqlite3").open("r+b") as file:
        file.seek((page + 2) * 4096)
        file.write(b"\xff" * 100)
    store.host.open(store.folder)
    store.request(Step.COMMIT, *store.log)


@pytest.mark.parametrize("name", VALID_SCRIPTS)
def test_only_structural_corruption_stops_a_snapshot(open_store: Open, tmp_path: Path, name: str) -> None:
    store = open_store()
    store.call("run", VALID_SCRIPTS[name])
    store.host.save("intact")
    store.host.copy(tmp_path)
    corrupt_table(store)
    store.host.save("corrupt")
    with pytest.raises(MachineFailure, match=r"\*\*\* in database|malformed$"):
        store.host.copy(store.folder.parent)


@pytest.mark.parametrize("unfinished", [1, 3])
def test_a_file_continues_from_an_earlier_snapshot(open_store: Open, unfinished: int) -> None:
    store = open_store()
    store.host.save("complete")
    for _restart in range(2):
        for number in range(unfinished):
            store.call("run", "INSERT INTO t VALUES (2)")
            store.host.save(f"unfinished{len(store.log)}-{number}")
        assert store.reopen() != "complete"
        assert not store.host.resume_from("unknown")
        assert store.host.resume_from("complete")
        store.request(Step.COMMIT, *store.log)
        assert store.column("a", "t") == [1] + [2] * len(store.log)


def test_a_resumed_file_must_match_the_log(open_store: Open) -> None:
    store = open_store()
    store.host.save("complete")
    store.call("stamp")
    store.host.save("unfinished")
    store.reopen()
    assert store.host.resume_from("complete")
    with pytest.raises(MachineFailure, match="commands that are not in the log"):
        store.call("stamp")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_file_is_rebuilt_if_the_log_lacks_a_result(open_store: Open, restarts: bool) -> None:
    store = open_store()
    store.host.save("complete")
    store.call_as_released("run", "INSERT INTO t VALUES (2)")
    if restarts:
        store.reopen()
    store.host.save("unfinished")
    store.reopen()
    assert not store.host.resume_from("complete")


def test_a_corrupt_file_is_not_resumed(open_store: Open) -> None:
    store = open_store()
    store.host.save("complete")
    corrupt_table(store)
    store.host.save("unfinished")
    store.reopen()
    assert not store.host.resume_from("complete")


@pytest.mark.full
def test_a_restart_after_an_unfinished_snapshot_needs_no_earlier_code(tmp_path: Path) -> None:
    class Earlier(Store):
        can_copy = True

        def configure(self, connection: sqlite3.Connection) -> None:
            connection.create_collation("loose", lambda *_: 0)

        def copy(self, folder: Path) -> None:
            if not self.can_copy:
                raise OSError("the snapshot ends here")
            super().copy(folder)

    with solo(data_dir=tmp_path, shared={"it": (earlier := Earlier())}) as node:
        earlier.run("INSERT INTO t VALUES (2)")
        node.snapshot()
        earlier.run("INSERT INTO t SELECT 3 WHERE 'a' = 'b' COLLATE loose")
        earlier.can_copy = False
        with pytest.raises(RaftError, match="ends here"):
            node.snapshot()
        earlier.run("INSERT INTO t VALUES (4)")
    shutil.rmtree(tmp_path / "database-it/previous", ignore_errors=True)
    with solo(data_dir=tmp_path, shared={"it": (store := Store())}) as node:
        store.run("INSERT INTO t VALUES (5)")
        assert latest(store).values() == [1, 2, 3, 4, 5]
        assert not (tmp_path / "database-it/previous").exists()

        def takes_snapshot() -> bool:
            with contextlib.suppress(RaftError):
                node.snapshot()
                return True
            return False

        eventually(takes_snapshot, "snapshots succeed again")


def set_clock(monkeypatch: pytest.MonkeyPatch, seconds: int) -> None:
    monkeypatch.setattr(time, "time_ns", lambda: (1_800_000_000 + seconds) * 10**9)


@pytest.mark.parametrize("level", [5, 6])
@pytest.mark.parametrize(
    ("clock", "expected"),
    [
        ([0, YEAR, 1, 2], [0, YEAR, 1, 2]),
        ([0, -YEAR, 1], [0, -YEAR, 1]),
        ([YEAR, 0, 2 * YEAR, 3600, 1], [YEAR, 0, 2 * YEAR, 3600, 1]),
        ([60, 0, 59, 61], [60, 60, 60, 61]),
        ([YEAR, 10, 5], [YEAR, 10, 10]),
    ],
)
@pytest.mark.full
def test_time_follows_a_corrected_clock_and_hides_skew(
    open_store: Open, monkeypatch: pytest.MonkeyPatch, level: int, clock: list[int], expected: list[int]
) -> None:
    leader, follower = open_store(level), open_store(level)
    for seconds in clock:
        set_clock(monkeypatch, seconds)
        leader.call("stamp")
    follower.request(Step.COMMIT, *leader.log)
    for store in (leader, follower):
        store.reopen()
        store.request(Step.COMMIT, *leader.log)
        assert [it - 1_800_000_000 for it in store.column("a", "t")[1:]] == expected
        assert store.prepare(encode_call("stamp")), "the file matches the log"


def test_a_reset_of_the_time_is_logged(
    open_store: Open, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    store = open_store()
    for seconds in (7200, 0):
        set_clock(monkeypatch, seconds)
        store.call("stamp")
    eventually(lambda: "the time of Store goes back by 7200 s" in caplog.text, "it is logged")


@pytest.mark.parametrize(("level", "expected"), [(6, YEAR), (7, 0)])
def test_time_decreases_only_once_all_members_can_replay_that(
    monkeypatch: pytest.MonkeyPatch, level: int, expected: int
) -> None:
    with solo(shared={"it": (store := Store())}, max_cluster_version=level) as node:
        eventually(lambda: node.status()["level"] == level, "the cluster version rises")
        for seconds in (YEAR, 0):
            set_clock(monkeypatch, seconds)
            stamp = store.stamp()
    assert stamp - 1_800_000_000 == expected

"""The files of a `Database` on real nodes: restarts, corruption, a full disk, new members and backups."""

import contextlib
import random
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import raft_server
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import ConfigError, DiskFullError, NotRunningError, RaftError, RaftNode, latest, replicated
from raft_py.database import Database

QUICK = {"election_timeout_min": 30, "election_timeout_max": 60, "heartbeat_interval": 10}


class Blobs(Database):
    tables = "CREATE TABLE blobs (seed INTEGER, blob BLOB)"
    most_pages = 1 << 20

    def configure(self, connection: sqlite3.Connection) -> None:
        connection.execute(f"PRAGMA max_page_count = {self.most_pages}")

    @replicated
    def add(self, seed: int, size: int = 10) -> None:
        with contextlib.suppress(sqlite3.Error):
            self.db.execute("INSERT INTO blobs VALUES (?, ?)", (seed, random.Random(seed).randbytes(size)))

    def seeds(self) -> list[int]:
        rows = self.db.execute("SELECT seed, blob FROM blobs ORDER BY rowid").fetchall()
        assert all(blob == random.Random(seed).randbytes(len(blob)) for seed, blob in rows)
        return [seed for seed, _ in rows]


def _filled(data: Path, size: int, **settings: Any) -> tuple[RaftNode, Blobs, Path]:
    """Returns a stopped node with one command in its snapshot and one after it, and the database's file."""
    blobs = Blobs()
    with solo(data_dir=data, state_machine=blobs, **QUICK, **settings) as node:
        blobs.add(1, size)
        node.snapshot()
        blobs.add(2)
    return node, blobs, data / "database-Blobs/current/state.sqlite3"


def _overwrite(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(b"\xff" * 100)


def _failure(node: RaftNode) -> Any:
    def reason() -> Any:
        status = node.status()
        isolated = (it["detail"] for it in status.get("problems", []) if it["code"] == "object_failed")
        return status.get("failed") or next(isolated, None)

    return eventually(reason, "the node or its object fails")


def test_a_restart_does_not_need_the_copy_in_the_snapshot(tmp_path: Path) -> None:
    # At level 6, the node would have an earlier snapshot to fall back to.
    node, blobs, file = _filled(tmp_path, 3 << 20, max_cluster_version=5)
    _overwrite(max(tmp_path.glob("snapshot-*[0-9]")), 5 << 19)
    with node:
        assert blobs.seeds()[0] == 1, "a read waits until the database is open"
        assert latest(blobs).seeds() == [1, 2]
        with contextlib.closing(sqlite3.connect(file)) as other:
            assert other.execute("SELECT seed FROM blobs").fetchall() == [(1,), (2,)]
    with pytest.raises(NotRunningError):
        blobs.seeds()
    assert not (tmp_path / "database-Blobs").stat().st_mode & 0o077
    file.unlink()
    # The node may have replaced the snapshot by now.
    _overwrite(max(tmp_path.glob("snapshot-*[0-9]")), 5 << 19)
    with node:
        assert "is corrupt" in _failure(node), "now it needs the copy"


@pytest.mark.full
def test_a_missing_or_corrupt_folder_is_rebuilt(tmp_path: Path) -> None:
    node, blobs, file = _filled(tmp_path, 100_000)
    for harm in (
        lambda: shutil.rmtree(file.parents[1]),
        lambda: _overwrite(file, 0),
        lambda: file.write_bytes(file.read_bytes()[:50_000]),
    ):
        harm()
        with node:
            assert latest(blobs).seeds() == [1, 2]

    _overwrite(file, 2 * 4096)  # The first page of the table: only a command finds that.
    with node:
        with pytest.raises(RaftError):
            blobs.add(3)
        assert "is corrupt: database disk image is malformed. Restart the node" in _failure(node)
    with node:
        assert latest(blobs).seeds() == [1, 2, 3]

    _overwrite(file, 10 * 4096)  # Within the first blob: no command detects this.
    with node, pytest.raises(RaftError, match="cannot be copied"):
        node.snapshot()
    with node:
        assert latest(blobs).seeds() == [1, 2, 3]


@pytest.mark.full
def test_corruption_that_a_read_finds_isolates_the_object(tmp_path: Path) -> None:
    node, blobs, file = _filled(tmp_path, 100_000)
    _overwrite(file, 10 * 4096)  # Within the first blob: no command detects this.
    with node:
        with pytest.raises(sqlite3.DatabaseError, match="malformed"):
            latest(blobs).seeds()
        assert "is corrupt" in _failure(node)
    with node:
        assert latest(blobs).seeds() == [1, 2]


class Noted(Blobs):
    version = 2

    def run_version(self, _version: int) -> None:
        self.db.execute("ALTER TABLE blobs ADD note")

    @replicated(since=2)
    def note(self) -> int:
        return self.db.execute("UPDATE blobs SET note = 'seen'").rowcount


@pytest.mark.full
def test_a_new_cluster_begins_with_the_version_of_its_class() -> None:
    default = Noted()
    with solo(ephemeral=True, state_machine=default, **QUICK):
        assert default.note() == 0
    shared = Noted()
    with solo(ephemeral=True, shared={"noted": shared}, **QUICK):
        assert latest(shared).db.execute("SELECT note FROM blobs").fetchall() == []


@pytest.mark.full
def test_a_read_block_keeps_its_state_and_blocks_no_command() -> None:
    blobs = Blobs()
    with solo(ephemeral=True, state_machine=blobs, **QUICK) as node:
        with latest(blobs).db:
            blobs.add(1)
            assert (latest(blobs).seeds(), node.query({"call": "seeds"})) == ([], [1])
        assert blobs.seeds() == [1]


@pytest.mark.full
def test_a_command_without_disk_space_is_rejected_although_it_ignores_the_error(tmp_path: Path) -> None:
    node, blobs, _ = _filled(tmp_path, 10)
    blobs.most_pages = 20
    with node:
        with pytest.raises(DiskFullError, match=r"database or disk is full\. Free disk space"):
            blobs.add(3, 100_000)
        blobs.add(4)
        assert blobs.seeds() == [1, 2, 4]


@pytest.mark.parametrize("ending", ["free_space()", "node.stop()", "pass"])
@pytest.mark.full
def test_a_commit_waits_for_disk_space(ending: str) -> None:
    done = run(f"""
        import logging, resource, threading
        from contextlib import closing
        from raft_harness.http import Http
        from raft_harness.python_binding import solo
        from raft_py import latest, replicated
        from raft_py.database import Database

        class Blobs(Database):
            tables = "CREATE TABLE blobs (blob)"
            @replicated
            def add(self, size):
                self.db.execute("INSERT INTO blobs VALUES (zeroblob(?))", (size,))

        def problems():
            with closing(Http("127.0.0.1", node.port)) as http:
                metrics = http.get("/metrics").body.splitlines()
            return [it["code"] for it in node.explain()["reasons"]], b"raft_disk_full 1" in metrics

        def free_space():
            codes, is_full = problems()
            assert is_full and "disk_full" in codes and "machine_hung" not in codes, codes
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            blobs.add(2)
            assert not problems()[1]
            assert blobs.db.execute("SELECT length(blob) FROM blobs").fetchall() == [(1,), (900_000,), (2,)]

        blobs, waits, limits = Blobs(), threading.Event(), resource.getrlimit(resource.RLIMIT_FSIZE)
        logging.getLogger("raft_py.state_machine").addFilter(
            lambda record: "Free disk space" in record.getMessage() and waits.set()
        )
        node = solo(ephemeral=True, state_machine=blobs, request_timeout=60).start()
        blobs.add(1)
        resource.setrlimit(resource.RLIMIT_FSIZE, (500_000, limits[1]))
        threading.Thread(target=blobs.add, args=[900_000], daemon=True).start()
        assert waits.wait(50)
        {ending}
    """)
    assert done.returncode == 0, done.stderr


@pytest.mark.full
def test_names_that_differ_only_in_case_need_existing_folders(tmp_path: Path) -> None:
    shared = {"blobs": Blobs(), "Blobs": Blobs()}
    node = solo(data_dir=tmp_path, shared=shared, **QUICK)
    with pytest.raises(ConfigError, match="differ only in case"):
        node.start()
    for name in shared:
        (tmp_path / f"database-{name}").mkdir()
    with node:
        shared["blobs"].add(1)
        assert [latest(blobs).seeds() for blobs in shared.values()] == [[1], []]


@pytest.mark.full
def test_the_folder_for_copies_is_emptied_but_never_removed(tmp_path: Path) -> None:
    """uvicorn's reloader crashes if a folder vanishes while it searches the project."""
    blobs, folder = Blobs(), tmp_path / "database-blobs/copy"
    node = solo(data_dir=tmp_path, shared={"blobs": blobs}, **QUICK)
    folder.mkdir(mode=0o711, parents=True)  # The node would create it with another mode.
    for seed in range(2):
        (folder / "leftover").mkdir()
        with node:
            blobs.add(seed)
            node.snapshot()
        assert (folder.stat().st_mode & 0o777, list(folder.iterdir())) == (0o711, [])


def test_a_member_gets_the_database_in_a_snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The new member has no data directory. It then leads, and sends its snapshot to a further one."""
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    first, second, third = Blobs(), Blobs(), Blobs()
    ports = free_ports(2)
    with solo(data_dir=tmp_path / "first", state_machine=first) as node, ThreadPoolExecutor() as pool:
        first.add(1, 3 << 20)
        node.snapshot()
        address = f"127.0.0.1:{ports[0]}"
        replacement = pool.submit(node.add_member, "second", address, replaces="solo", timeout=TIMEOUT)
        eventually(lambda: len(node.members()["members"]) == 2, "the replacement has begun")
        joining: dict[str, Any] = {"join": [node.address], "request_timeout": TIMEOUT}
        with RaftNode("second", ports[0], ephemeral=True, state_machine=second, **joining) as member:
            second.add(2)
            assert latest(second).seeds() == [1, 2]
            assert len(list(temporary.iterdir())) == 1
            replacement.result()
            member.snapshot()
            joining["join"] = [member.address]
            with RaftNode("third", ports[1], data_dir=tmp_path / "third", state_machine=third, **joining):
                assert latest(third).seeds() == [1, 2]
                assert list(tmp_path.glob("third/snapshot-*"))
    assert not list(temporary.iterdir())


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.full
def test_a_backup_has_the_database_and_restore_prints_how_to_start_it(
    tmp_path: Path, is_shared: bool
) -> None:
    backup, new, old = str(tmp_path / "backup"), str(tmp_path / "new"), Blobs()
    objects: dict[str, Any] = {"shared": {"blobs": old}} if is_shared else {"state_machine": old}
    with solo(data_dir=tmp_path / "old", **objects, **QUICK) as node:
        old.add(1)
        done = raft_server("backup", "--output", backup, "--endpoints", node.address)
        assert done.code == 0, done
    done = raft_server("restore", backup, "solo", node.address, "--data-dir", new)
    (start,) = [line.strip() for line in done.out.splitlines() if "RaftNode(" in line]
    blobs = Blobs()
    with eval(start, {"RaftNode": RaftNode, "blobs": blobs}):
        latest(blobs, timeout=TIMEOUT).add(2)
        assert blobs.seeds() == [1, 2]


@pytest.mark.full
@pytest.mark.parametrize("call", ["command", "snapshot"])
def test_it_waits_while_another_program_has_locked_the_file(tmp_path: Path, call: str) -> None:
    with ThreadPoolExecutor() as pool, solo(data_dir=tmp_path, shared={"it": (blobs := Blobs())}) as node:
        blobs.add(1)
        with contextlib.closing(sqlite3.connect(tmp_path / "database-it/current/state.sqlite3")) as other:
            other.execute("DELETE FROM blobs")
            waiting = pool.submit(blobs.add, 2) if call == "command" else pool.submit(node.snapshot)
            advice = "database is locked. Close the other program"
            eventually(lambda: advice in str(node.explain()["reasons"]), "it is reported", interval=0.2)
            assert blobs.seeds() == [1]
        waiting.result()
        blobs.add(3)
        assert blobs.seeds() == ([1, 2, 3] if call == "command" else [1, 3])
        assert advice not in str(node.explain()["reasons"])

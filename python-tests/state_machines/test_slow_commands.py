"""A slow command or migration of a `Database` ends on the leader that began it, while reads continue."""

import logging
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import RaftClient, RaftNode, latest, replicated
from raft_py.database import Database

pytestmark = pytest.mark.full

ENTERED, RELEASE = threading.Event(), threading.Event()


class Notes(Database):
    tables = "CREATE TABLE t (a)"
    command_timeout = None

    @replicated
    def add(self, *, is_slow: bool = False) -> None:
        self.db.execute("INSERT INTO t VALUES (1)")
        if is_slow:
            ENTERED.set()
            RELEASE.wait(120)

    def state(self) -> list[int]:
        return [self.db.execute("SELECT count(*) FROM t").fetchone()[0], self.cluster_version]


class Migrated(Notes):
    version = 2

    def run_version(self, _version: int) -> None:
        self.db.execute("CREATE INDEX by_a ON t (a)")
        self.add(is_slow=True)


@pytest.fixture(autouse=True)
def _reset_events() -> Iterator[None]:
    ENTERED.clear()
    RELEASE.clear()
    yield
    RELEASE.set()


def progress(node: RaftNode) -> str:
    return "".join(it["detail"] for it in node.status().get("problems", []) if it["code"] == "slow_command")


@pytest.mark.parametrize(
    ("is_migration", "seconds"),
    [
        (True, 0),
        pytest.param(False, 0, marks=pytest.mark.full),
        pytest.param(True, 12, marks=pytest.mark.long),
        pytest.param(False, 12, marks=pytest.mark.long),
    ],
)
def test_reads_continue_and_the_leader_reports_progress(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, is_migration: bool, seconds: int
) -> None:
    caplog.set_level(logging.WARNING)
    with ObjectCluster(tmp_path, 3) as cluster, ThreadPoolExecutor(1) as pool:
        try:
            for n in range(3):
                cluster.deploy(n, it=Migrated if is_migration and n else Notes)
            cluster.objects[0]["it"].add()
            if is_migration:
                cluster.deploy(0, it=Migrated)
            call = pool.submit(cluster.objects[1]["it"].add, is_slow=not is_migration)
            assert ENTERED.wait(TIMEOUT)
            expected = "run_version(2) has reached statement 2" if is_migration else "add() has reached"
            (leader, *_) = eventually(
                lambda: [it for it in cluster.nodes.values() if expected in progress(it)], "progress"
            )
            assert "`INSERT INTO t VALUES (1)`" in progress(leader)
            eventually(lambda: " has worked on " in caplog.text, "the progress is logged")
            term = leader.status()["term"]
            time.sleep(seconds)
            assert not seconds or (leader.status()["term"] == term and caplog.text.count(expected) >= 2)
            # The other command may precede the migration.
            before = [[1, 1], [2, 1]] if is_migration else [[1, 1]]
            for n, port in enumerate(cluster.ports):
                assert latest(cluster.objects[n]["it"]).state() in before
                with RaftClient([f"127.0.0.1:{port}"], timeout=TIMEOUT) as client:
                    assert client.query({"call": "state"}, on="it") in before
                cluster.await_ready(n)
                assert "machine_hung" not in cluster.problems(n)
        finally:
            RELEASE.set()
        call.result()
        for n, objects in cluster.objects.items():
            after = [3, 2] if is_migration else [2, 1]
            eventually(lambda it=objects["it"], after=after: latest(it).state() == after, "it is applied")
            eventually(lambda n=n: not progress(cluster.nodes[n]), "the report ends")


def test_a_single_node_starts_once_it_has_migrated(tmp_path: Path) -> None:
    with solo(data_dir=tmp_path, shared={"it": (old := Notes())}):
        old.add()
    slow = {"version": 2, "run_version": lambda *_: time.sleep(0.6)}
    with solo(data_dir=tmp_path, shared={"it": (new := type("Notes", (Notes,), slow)())}).start(
        timeout=TIMEOUT
    ):
        assert new.state() == [1, 2]


def test_the_first_call_of_a_new_cluster_waits_for_its_migration(monkeypatch: Any) -> None:
    monkeypatch.setattr("raft_py._objects.replicated._UPGRADE_TIMEOUT", 0)
    monkeypatch.setattr("raft_py._node.local_node._REPLAY_SECONDS", 0)
    with solo(shared={"it": (notes := Migrated())}):
        assert ENTERED.wait(TIMEOUT)
        threading.Timer(0.3, RELEASE.set).start()
        assert latest(notes).state() == [1, 2]


def test_a_single_node_starts_once_it_has_run_an_interrupted_command(tmp_path: Path) -> None:
    class Slow(Notes):
        seconds = 120.0

        @replicated
        def add_slowly(self) -> None:
            self.add()
            ENTERED.set()
            for _ in range(int(self.seconds * 100)):
                time.sleep(0.01)

    with ThreadPoolExecutor(1) as pool, solo(data_dir=tmp_path, shared={"it": (first := Slow())}):
        pool.submit(first.add_slowly)
        assert ENTERED.wait(TIMEOUT)
    Slow.seconds = 0.5
    with solo(data_dir=tmp_path, shared={"it": (second := Slow())}).start(timeout=TIMEOUT):
        assert second.state() == [1, 1]

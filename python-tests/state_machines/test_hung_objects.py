"""A rollback or a removal recovers from code that hangs or crashes on every node."""

import contextlib
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import running
from raft_py import RaftClient, RaftError, latest, replicated
from raft_py.database import Database

pytestmark = pytest.mark.full

ENDLESS = "WITH RECURSIVE n(a) AS (SELECT 1 UNION ALL SELECT a FROM n) SELECT count(*) FROM n"


class Rows(Database):
    tables = "CREATE TABLE t (a)"

    @replicated
    def add(self) -> int:
        self.db.execute("INSERT INTO t VALUES (1)")
        return self.db.execute("SELECT count(*) FROM t").fetchone()[0]


class SlowRows(Rows):
    @replicated
    def add_slowly(self) -> int:
        time.sleep(0.6)
        return self.add()


class Count:
    def __init__(self) -> None:
        self.value = 0

    @replicated
    def add(self) -> int:
        self.value += 1
        return self.value


@pytest.fixture
def release() -> Iterator[threading.Event]:
    yield (event := threading.Event())
    event.set()


@pytest.mark.parametrize(("size", "how"), [(1, "python"), pytest.param(3, "sql", marks=pytest.mark.full)])
def test_a_gated_rollback_ends_a_hung_migration(
    tmp_path: Path, release: threading.Event, size: int, how: str
) -> None:
    started = threading.Event()

    class Migrating(Rows):
        version = 2

        def configure(self, connection: Any) -> None:
            connection.set_progress_handler(lambda: started.is_set() and release.wait(0.01), 1000)

        def run_version(self, _version: int) -> None:
            self.db.execute("DELETE FROM t")
            started.set()
            if how == "sql":
                self.db.execute(ENDLESS)
            while not release.is_set():
                time.sleep(0.01)

    with ObjectCluster(tmp_path, size) as cluster:
        cluster.restart_all(it=Rows)
        assert cluster.objects[0]["it"].add() == 1
        cluster.restart_all(it=Migrating)
        assert started.wait(TIMEOUT)
        for n in sorted(cluster.nodes, key=lambda n: cluster.nodes[n].status()["state"] == "leader"):
            cluster.deploy(n, it=Rows)
            cluster.await_ready(n)
        assert cluster.objects[0]["it"].add() == 2


def test_a_restarted_follower_is_ready_while_the_leader_runs_a_command(
    tmp_path: Path, release: threading.Event
) -> None:
    started = threading.Event()

    class Slow(Rows):
        command_timeout = 300

        @replicated
        def wait(self) -> None:
            started.set()
            release.wait(300)

    with ObjectCluster(tmp_path, 3) as cluster, contextlib.ExitStack() as stack:
        stack.callback(release.set)
        cluster.restart_all(it=Slow)
        cluster.objects[0]["it"].add()
        propose_until(cluster.nodes[0], "wait", started.is_set)
        n = next(n for n, node in cluster.nodes.items() if node.status()["state"] == "follower")
        cluster.deploy(n, it=Slow)
        cluster.await_ready(n)
        assert cluster.objects[n]["it"].db.execute("SELECT a FROM t").fetchall() == [(1,)]


def propose_until(store: Any, method: str, has_effect: Any) -> None:
    def attempt() -> bool:
        with contextlib.suppress(RaftError):
            store.propose({"call": method}, on="it", timeout=0.5)
        return has_effect()

    eventually(attempt, f"{method} runs")


@pytest.mark.parametrize(("base", "step"), [(Count, "hang"), (Rows, "hang"), (Count, "run_version")])
def test_a_node_stops_after_its_hung_object_is_removed(
    tmp_path: Path, release: threading.Event, base: Any, step: str
) -> None:
    started = threading.Event()

    class Hanging(base):
        version = 2 if step == "run_version" else 1

        def run_version(self, _version: int) -> None:
            self.hang()

        @replicated
        def hang(self) -> None:
            started.set()
            release.wait(300)

    with ObjectCluster(tmp_path, 1) as cluster:
        node = cluster.deploy(0, it=Hanging, other=SlowRows)
        propose_until(node, "hang", started.is_set)
        assert cluster.objects[0]["other"].add() == 1
        node.remove_object("it")
        node.stop()
        node.start()
        assert cluster.objects[0]["other"].add_slowly() == 2, "the earlier run does not interrupt it"
        cluster.deploy(0, other=Rows)
        assert cluster.objects[0]["other"].add() == 3


FAULTY_RELEASE = """
class Count:
    value = 0
    @replicated
    def add(self):
        self.value += 1
        if self.value == 2:
            {fault}
        return self.value
peers = {{f"n{{n}}": f"127.0.0.1:{{port}}" for n, port in enumerate({ports})}}
with RaftNode("n{n}", {ports}[{n}], peers=peers, data_dir={folder!r}, shared=dict(it=Count())):
    time.sleep(300)
"""


@pytest.mark.parametrize("crashes", [False, True], ids=["hangs", "crashes"])
def test_a_rollback_applies_a_faulty_in_memory_command(tmp_path: Path, crashes: bool) -> None:
    fault = "os.kill(os.getpid(), 9)" if crashes else "print(flush=True); time.sleep(300)"
    with ObjectCluster(tmp_path, 3) as cluster, contextlib.ExitStack() as stack:
        settings = {"fault": fault, "ports": list(cluster.ports)}
        programs = [FAULTY_RELEASE.format(n=n, folder=str(tmp_path / str(n)), **settings) for n in range(3)]
        processes: Any = [stack.enter_context(running(program)) for program in programs]
        client = stack.enter_context(RaftClient([f"127.0.0.1:{port}" for port in cluster.ports], timeout=60))
        assert client.propose({"call": "add"}, on="it") == 1
        for n in range(3):
            cluster.await_ready(n)
        with pytest.raises(RaftError):
            client.propose({"call": "add"}, on="it", timeout=3)
        if crashes:
            eventually(lambda: sum(it.poll() == -signal.SIGKILL for it in processes) >= 2, "a quorum dies")
        for n, process in enumerate(processes):
            assert crashes or process.stdout.readline()
            process.kill()
            process.wait()
            cluster.deploy(n, it=Count)
            if not crashes or n > 0:  # Readiness needs a quorum.
                cluster.await_ready(n)
        assert client.propose({"call": "add"}, on="it") == 3
        assert [latest(objects["it"]).value for objects in cluster.objects.values()] == [3] * 3

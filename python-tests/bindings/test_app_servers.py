"""A lock, a shared object and a client under gunicorn, uvicorn and Celery, and in C daemons, through outages.

A round has an outage of 15 seconds and a `kill -9` of the leader, so this is only a long test.
"""

import http.client
import os
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import pytest
from raft_harness import Cluster, MakeCluster, Node, Process, eventually
from raft_harness.c_toolchain import prefix
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_py import RaftClient

ROUNDS = int(os.environ.get("RAFT_HOST_ROUNDS", "2"))

pytestmark = [
    pytest.mark.long,
    pytest.mark.deadline(120 + 60 * ROUNDS),
]


class ProgramNode(Node):
    def command(self) -> list[str | Path]:
        return [*self.cluster.arguments, self.node_id, str(self.port), self.cluster.peers]


class ProgramCluster(Cluster):
    """Nodes embedded in the program that `arguments` starts."""

    def _make_nodes(self, size: int) -> list[Node]:
        ports = free_ports(size)
        self.env |= {
            "ENDPOINTS": ",".join(f"127.0.0.1:{port}" for port in ports),
            "PYTHONPATH": str(PYTHON_TESTS),
        }
        return [ProgramNode(self, f"node_{n}", port) for n, port in enumerate(ports)]

    def recorded(self, kind: str) -> list[list[str]]:
        """The recorded lines of this kind, each as its host followed by the details."""
        record = self.directory / "record"
        lines = map(str.split, record.read_text().splitlines() if record.exists() else [])
        return [[host, *details] for host, found, *details in lines if found == kind]

    def wait_for_work(self, hosts: Sequence[str]) -> None:
        before = len(self.recorded("wrote"))
        eventually(lambda: {line[0] for line in self.recorded("wrote")[before:]} >= {*hosts}, "all work", 40)


def run_outages(cluster: ProgramCluster, hosts: Sequence[str]) -> None:
    for number in range(ROUNDS):
        cluster.wait_for_work(hosts)
        for node in cluster.others(cluster[number % 3]):
            node.kill()
        time.sleep(15)
        cluster.start()
        cluster.wait_for_work(hosts)
        cluster.wait_for_leader().kill()
        cluster.wait_for_leader()
        cluster.start()
    cluster.wait_for_work(hosts)

    written = {name for _, name in cluster.recorded("wrote")}
    with RaftClient(cluster.endpoints.split(","), timeout=30) as client:
        assert written <= {item.key.removeprefix("names/") for item in client.items("names/")}
        shared = Counter(client.query(None, on="names"))
    assert written <= shared.keys()
    assert max(shared.values()) == 1
    held = sorted(
        (float(began), float(ended), int(token)) for _, began, ended, token in cluster.recorded("held")
    )
    for (_, ended, token), (began, _, next_token) in pairwise(held):
        assert ended <= began
        assert token < next_token
    failures = Counter(error for _, error in cluster.recorded("failed"))
    print(f"{ROUNDS} rounds: lock held {len(held)} times, {len(written)} names kept, errors {dict(failures)}")


@contextmanager
def web_traffic(ports: Sequence[int]) -> Iterator[None]:
    """Sends requests to web servers, three at a time to each."""
    over = threading.Event()

    def visit(port: int) -> None:
        while not over.wait(0.2):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
            with suppress(ConnectionError):
                connection.request("GET", "/")
                assert connection.getresponse().status == 200
            connection.close()

    visitors = [threading.Thread(target=visit, args=[port]) for port in [*ports] * 3]
    for visitor in visitors:
        visitor.start()
    try:
        yield
    finally:
        over.set()
        for visitor in visitors:
            visitor.join()


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
def test_python_hosts(make_cluster: MakeCluster) -> None:
    pytest.importorskip("celery")
    cluster = make_cluster(
        kind=ProgramCluster, arguments=[sys.executable, "-m", "raft_harness.web_app"]
    ).start()
    assert isinstance(cluster, ProgramCluster)
    for folder in ("outbox", "tasks"):
        (cluster.directory / folder).mkdir()
    ports = free_ports(2)
    hosts = {
        "gunicorn": f"raft_harness.web_app:wsgi --preload -k gevent --workers 2 --bind 127.0.0.1:{ports[0]}",
        "uvicorn": f"raft_harness.web_app:asgi --workers 2 --port {ports[1]}",
        "celery": "--app raft_harness.web_app:celery worker --concurrency 2",
    }
    processes = [
        Process(
            [sys.executable, "-m", host, *arguments.split()],
            cluster.directory / f"{host}.log",
            cluster.directory,
            {**cluster.env, "HOST": host, "HOME": str(cluster.directory)},
        )
        for host, arguments in hosts.items()
    ]
    try:
        with web_traffic(ports):
            run_outages(cluster, list(hosts))
        assert not [process.log for process in processes if "Traceback" in process.output()]
    finally:
        for process in processes:
            os.killpg(process.pid, signal.SIGKILL)


def test_c_daemons(make_cluster: MakeCluster, tmp_path: Path) -> None:
    daemon = prefix().compile(PYTHON_TESTS / "data/daemon.c", tmp_path / "daemon", "cc", "-std=c11")
    cluster = make_cluster(kind=ProgramCluster, arguments=[str(daemon)]).start()
    assert isinstance(cluster, ProgramCluster)
    run_outages(cluster, [node.node_id for node in cluster])

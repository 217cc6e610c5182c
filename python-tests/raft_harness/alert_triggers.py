"""Injects the fault that each Prometheus alert is meant to detect.

Each trigger is a generator. It injects the fault before its first `yield`, and sustains it at each later one.
"""

import contextlib
import importlib.util
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Generator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from raft_harness.cluster import Cluster, Node
from raft_harness.disk_faults import FaultyDiskCluster, FaultyDiskNode
from raft_harness.http import Unreachable
from raft_harness.load import Load
from raft_harness.prometheus import RULES, Prometheus, speed_up_rules
from raft_harness.tls import TlsCluster
from raft_harness.waiting import TIMEOUT, eventually

HAS_RAFT_PY = importlib.util.find_spec("raft_py") is not None


class PythonHostedNode(FaultyDiskNode):
    """A node embedded in a Python program that keeps running after the node has failed."""

    def command(self) -> list[str | Path]:
        program = Path(__file__).with_name("python_node_program.py")
        data = self.cluster.directory / "raft-data" / self.node_id
        arguments: list[str | Path] = [self.node_id, str(self.port), self.cluster.peers, data, str(TIMEOUT)]
        return self._control.wrap([sys.executable, program, *arguments])


class PythonHostedCluster(FaultyDiskCluster):
    """A cluster of one such node."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [PythonHostedNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


class HangingNode(Node):
    """A node in a Python program whose state machine can hang."""

    def command(self) -> list[str | Path]:
        program = Path(__file__).with_name("hanging_node_program.py")
        data = self.cluster.directory / "raft-data" / self.node_id
        return [sys.executable, program, self.node_id, str(self.port), self.cluster.peers, data]


class HangingCluster(Cluster):
    """A cluster of one such node."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [HangingNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


class FakeOldNode(HTTPServer):
    """A fake metrics endpoint of a node that runs an earlier release."""

    METRICS = b'# TYPE raft_node_info gauge\nraft_node_info{node_id="old",version="0.1.0"} 1\n'

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _MetricsHandler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.is_there = False
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _MetricsHandler(BaseHTTPRequestHandler):
    server: FakeOldNode

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        if self.server.is_there:
            self.wfile.write(FakeOldNode.METRICS)

    def log_message(self, *_: object) -> None:
        pass


class AlertClusters:
    """The clusters in which the alerts are triggered."""

    def __init__(self, directory: Path) -> None:
        self.main = FaultyDiskCluster(directory / "main", 3)
        self.small = Cluster(directory / "small", 1, arguments=("--max-keys", "10", "--max-watchers", "0"))
        self.hosted = PythonHostedCluster(directory / "hosted", 1)
        self.stuck = HangingCluster(directory / "stuck", 1)
        self.secure = TlsCluster(directory / "secure", 1)
        command = [*self.secure[0].command()[:1], "certs", "node_0", "--days", "10"]
        subprocess.run(
            [*command, "--dir", self.secure.certificates.directory], check=True, capture_output=True
        )
        self.old = FakeOldNode()
        self.prometheus = Prometheus(directory, speed_up_rules(RULES.read_text(), 60, patience=2), 0.5)

    @property
    def clusters(self) -> list[Cluster]:
        hosted = [self.hosted, self.stuck] if HAS_RAFT_PY else []
        return [self.main, self.small, self.secure, *hosted]

    def close(self) -> None:
        for cluster in self.clusters:
            cluster.close()
        self.old.shutdown()

    def follower(self) -> FaultyDiskNode:
        return self.main.faulty(self.main.followers()[0])

    def recover(self) -> None:
        """Makes the main cluster healthy again."""
        for node in self.main:
            self.main.faulty(node).clear_disk_fault()
            if node.paused:
                node.resume()
        self.main.start()
        eventually(lambda: not any(node.why()["reasons"] for node in self.main), "all is well")


def _write(node: Node) -> None:
    with contextlib.suppress(Unreachable):
        node.http.post("/api/set?timeout_ms=2000", {"key": "k", "value": "x" * 1000})


def node_down(scene: AlertClusters) -> Generator[None]:
    scene.follower().kill()
    while True:
        yield


def no_leader(scene: AlertClusters) -> Generator[None]:
    for node in scene.main.followers():
        node.kill()
    while True:
        yield


def total_outage(scene: AlertClusters) -> Generator[None]:
    """`secure` is the only cluster of its scrape job."""
    eventually(lambda: scene.prometheus.query('raft_has_quorum{job="raft-https"}'), "it was scraped")
    scene.secure.kill_all()
    try:
        while True:
            yield
    finally:
        scene.secure.start()


def failed(scene: AlertClusters) -> Generator[None]:
    scene.hosted.faulty(scene.hosted[0]).set_disk_fault("eio")
    while True:
        _write(scene.hosted[0])
        yield


def restarts(scene: AlertClusters) -> Generator[None]:
    node = scene.follower()
    while True:
        node.stop()
        node.start().wait_healthy()
        time.sleep(1)  # Prometheus must scrape each incarnation
        yield


def unreachable(scene: AlertClusters) -> Generator[None]:
    scene.follower().pause()
    while True:
        yield


def lags(scene: AlertClusters) -> Generator[None]:
    behind = scene.follower()
    behind.pause()
    with Load(scene.main.others(behind), writers=16, pace=0):
        while True:
            yield


def leader_changes(scene: AlertClusters) -> Generator[None]:
    while True:
        scene.main.wait_for_leader().http.post("/api/transfer", {})
        yield


def slow_disks(scene: AlertClusters) -> Generator[None]:
    for node in scene.main:
        scene.main.faulty(node).set_disk_fault("slow")
    while True:
        _write(scene.main[0])
        yield


def disk_hangs(scene: AlertClusters) -> Generator[None]:
    scene.follower().set_disk_fault("hang")
    while True:
        _write(scene.main.wait_for_leader())
        yield


def machine_hangs(scene: AlertClusters) -> Generator[None]:
    file = scene.stuck.directory / "hang"
    file.touch()
    try:
        while True:
            with contextlib.suppress(Unreachable):
                scene.stuck[0].http.post("/api/propose?timeout_ms=100", str(file))
            yield
    finally:
        file.unlink()


def disk_full(scene: AlertClusters) -> Generator[None]:
    scene.follower().set_disk_fault("cow")
    while True:
        _write(scene.main.wait_for_leader())
        yield


def no_snapshot(scene: AlertClusters) -> Generator[None]:
    node = scene.follower()
    node.set_disk_fault("snap")
    _write(node)
    node.http.post("/api/snapshot?timeout_ms=2000", {})
    try:
        while True:
            yield
    finally:
        node.clear_disk_fault()
        node.http.post("/api/snapshot", {}).ok()


# The alert needs 1 % of the iterations to be interrupted. Each takes microseconds, so the node must run only
# very briefly between the pauses.
PAUSE_REPEATEDLY = """
import os, signal, sys, time
while True:
    os.kill(int(sys.argv[1]), signal.SIGSTOP)
    time.sleep(0.07)
    os.kill(int(sys.argv[1]), signal.SIGCONT)
    time.sleep(0.0003)
"""


def busy(scene: AlertClusters) -> Generator[None]:
    """The node gets no CPU time for 70 ms at a time."""
    node = scene.follower()
    assert node.process is not None
    command = [sys.executable, "-c", PAUSE_REPEATEDLY, str(node.process.pid)]
    with Load([scene.main.wait_for_leader()], writers=4), subprocess.Popen(command) as pauser:
        try:
            while True:
                assert pauser.poll() is None, "it runs"
                yield
        finally:
            pauser.kill()
            node.kill()


def errors(scene: AlertClusters) -> Generator[None]:
    survivor, *others = scene.main
    for node in others:
        node.kill()
    while True:
        with contextlib.suppress(Unreachable):
            survivor.http.get("/api/get/k?timeout_ms=10")
        yield


def overloaded(scene: AlertClusters) -> Generator[None]:
    while True:
        assert scene.small[0].http.get("/api/watch?prefix=").status == 429
        yield


def near_limit(scene: AlertClusters) -> Generator[None]:
    for n in range(9):
        scene.small[0].http.set_key(f"k{n}", n).ok()
    while True:
        yield


def certificate(_: AlertClusters) -> Generator[None]:
    """The certificate of `secure` expires in ten days."""
    while True:
        yield


def mixed_releases(scene: AlertClusters) -> Generator[None]:
    scene.old.is_there = True
    while True:
        yield


def lost_data(scene: AlertClusters) -> Generator[None]:
    """Two of three members have their data, and one of those is unavailable."""
    away, wiped = scene.main.followers()
    away.kill()
    wiped.kill()
    wiped.wipe()
    wiped.start()
    while True:
        yield


TRIGGERS: dict[str, Callable[[AlertClusters], Generator[None]]] = {
    "RaftCertificateExpires": certificate,
    "RaftNearLimit": near_limit,
    "RaftOverloaded": overloaded,
    "RaftMixedReleases": mixed_releases,
    "RaftNodeDown": node_down,
    "RaftPeerUnreachable": unreachable,
    "RaftNodeRestarts": restarts,
    "RaftLeaderChanges": leader_changes,
    "RaftDiskHangs": disk_hangs,
    "RaftMachineHangs": machine_hangs,
    "RaftDiskFull": disk_full,
    "RaftSnapshotFailed": no_snapshot,
    "RaftSlowDisk": slow_disks,
    "RaftSlowWrites": slow_disks,
    "RaftErrors": errors,
    "RaftNoQuorum": total_outage,
    "RaftNoFailureTolerance": node_down,
    "RaftNoLeader": no_leader,
    "RaftNotWell": lost_data,
    "RaftBusy": busy,
    "RaftPeerLags": lags,
    "RaftNodeFailed": failed,
}

"""Compares raft_py with PySyncObj: calls of a replicated method from one thread, and failover time.

Failover is the duration of the next call after `kill -9` of the leader. Each cluster has three processes, and
the measurements alternate. It also measures the lower bound for a durable call: a round trip to another
process, while both write and sync a file.

Needs both packages: `pip install . pysyncobj`.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

IDS = ("a", "b", "c")


def serve_raft_py(node_id: str, ports: list[int]) -> tuple[Callable[[], Any], Callable[[], bool]]:
    """Starts a node that keeps its log on disk. Returns a call that counts, and whether the node leads."""
    from raft_py import RaftNode, replicated

    class Counter:
        def __init__(self) -> None:
            self.value = 0

        @replicated
        def add(self) -> int:
            self.value += 1
            return self.value

    peers = {name: f"127.0.0.1:{port}" for name, port in zip(IDS, ports, strict=True)}
    counter = Counter()
    node = RaftNode(node_id, ports[IDS.index(node_id)], peers=peers, data_dir=node_id, state_machine=counter)
    node.start()
    return counter.add, lambda: node.status()["state"] == "leader"


def serve_pysyncobj(node_id: str, ports: list[int]) -> tuple[Callable[[], Any], Callable[[], bool]]:
    """The same with PySyncObj and its defaults, which keep the log in memory."""
    import pysyncobj  # type: ignore[import-not-found]

    class Counter(pysyncobj.SyncObj):  # type: ignore[misc]
        def __init__(self, own: str, others: list[str]) -> None:
            super().__init__(own, others)
            self.value = 0

        @pysyncobj.replicated  # type: ignore[untyped-decorator]
        def add(self) -> int:
            self.value += 1
            return self.value

    addresses = [f"127.0.0.1:{port}" for port in ports]
    own = addresses.pop(IDS.index(node_id))
    counter = Counter(own, addresses)
    # A call to a dead leader gets no response, so it is retried after a short timeout.
    return lambda: counter.add(sync=True, timeout=0.2), lambda: str(counter._getLeader()) == own


SERVERS = {"raft_py": serve_raft_py, "PySyncObj": serve_pysyncobj}


def work(library: str, node_id: str, ports: list[int]) -> None:
    """Runs a node, and executes the commands on stdin."""
    call, leads = SERVERS[library](node_id, ports)

    def done() -> bool:
        try:
            call()
        except Exception:  # Any failure: there is no leader yet.
            return False
        return True

    for line in sys.stdin:
        answer: object = None
        if line == "leads\n":
            answer = leads()
        elif line == "once\n":
            while not done():
                time.sleep(0.001)
            answer = time.monotonic()
        else:
            end, answer = time.monotonic() + float(line), 0
            while time.monotonic() < end:
                answer += done()
        print(json.dumps(answer), flush=True)


class Cluster:
    """Three processes of one library."""

    def __init__(self, library: str, directory: Path) -> None:
        self.library, self.directory = library, directory
        directory.mkdir()
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in IDS]
        self.ports = [free.getsockname()[1] for free in sockets]
        for free in sockets:
            free.close()
        self.nodes = {node_id: self.start(node_id) for node_id in IDS}

    def start(self, node_id: str) -> subprocess.Popen[str]:
        command = [sys.executable, __file__, "--node", node_id, "--library", self.library, "--ports"]
        return subprocess.Popen(
            [*command, *map(str, self.ports)],
            cwd=self.directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ask(self, node_id: str, what: str) -> Any:
        node = self.nodes[node_id]
        assert node.stdin
        assert node.stdout
        print(what, file=node.stdin, flush=True)
        return json.loads(node.stdout.readline())

    def leader(self) -> str:
        """Waits until every node takes part, and returns the leader."""
        while True:
            for node_id in IDS:
                self.ask(node_id, "once")
            for node_id in IDS:
                if self.ask(node_id, "leads"):
                    return node_id

    def failover(self) -> float:
        """Kills the leader and restarts it. Returns the seconds until another node completes a call."""
        leader = self.leader()
        other = next(node_id for node_id in IDS if node_id != leader)
        begun = time.monotonic()
        self.nodes[leader].kill()
        took: float = self.ask(other, "once") - begun
        self.nodes[leader].wait()
        self.nodes[leader] = self.start(leader)
        return took

    def stop(self) -> None:
        for node in self.nodes.values():
            node.kill()
            node.wait()


class PreallocatedLog:
    """A preallocated file, like a node's log segment."""

    def __init__(self, path: Path) -> None:
        self.file = os.open(path, os.O_RDWR | os.O_CREAT)
        os.pwrite(self.file, bytes(1 << 20), 0)
        os.fsync(self.file)

    def append(self) -> None:
        os.pwrite(self.file, b"x" * 100, 0)
        os.fdatasync(self.file)


def follow(port: int) -> None:
    """Acknowledges each message once it is on disk."""
    log = PreallocatedLog(Path("follower"))
    with socket.create_connection(("127.0.0.1", port)) as leader:
        leader.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while leader.recv(100):
            log.append()
            leader.sendall(b"x")


class FsyncBaseline:
    """A baseline of two processes that only replicate and fsync."""

    def __init__(self, directory: Path) -> None:
        self.log = PreallocatedLog(directory / "leader")
        with socket.create_server(("127.0.0.1", 0)) as server:
            port = str(server.getsockname()[1])
            self.process = subprocess.Popen([sys.executable, __file__, "--follow", port], cwd=directory)
            self.follower = server.accept()[0]
        self.follower.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def rate(self, seconds: float) -> float:
        end, calls = time.monotonic() + seconds, 0
        while time.monotonic() < end:
            self.follower.sendall(b"x" * 100)
            self.log.append()
            self.follower.recv(1)
            calls += 1
        return calls / seconds

    def stop(self) -> None:
        self.follower.close()
        self.process.wait()


def compare(seconds: float, rounds: int, trials: int) -> None:
    directory = Path(tempfile.mkdtemp())
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        bare = FsyncBaseline(directory)
        stack.callback(bare.stop)
        clusters = {library: Cluster(library, directory / library) for library in SERVERS}
        for cluster in clusters.values():
            stack.callback(cluster.stop)
        rates: dict[str, list[float]] = {name: [] for name in (*clusters, "bare")}
        for _ in range(rounds):
            for library, cluster in clusters.items():
                rates[library].append(cluster.ask(cluster.leader(), str(seconds)) / seconds)
            rates["bare"].append(bare.rate(seconds))
        times: dict[str, list[float]] = {library: [] for library in clusters}
        for _ in range(trials):
            for library, cluster in clusters.items():
                times[library].append(cluster.failover() * 1000)
    for library, took in times.items():
        rate, median = statistics.median(rates[library]), statistics.median(took)
        print(f"{library}: {rate:.0f} calls a second; after kill -9 the next call took", end=" ")
        print(f"{median:.0f} ms (median), {max(took):.0f} ms (longest)")
    print(f"bare round trips with fdatasync: {statistics.median(rates['bare']):.0f} a second")
    for what, over in (("PySyncObj", "PySyncObj"), ("bare", "the bare round trips")):
        ratios = [ours / theirs for ours, theirs in zip(rates["raft_py"], rates[what], strict=True)]
        print(f"calls of raft_py over those of {over}, median of the rounds: {statistics.median(ratios):.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2, help="how long to call in each round")
    parser.add_argument("--rounds", type=int, default=7, help="how often each library is asked")
    parser.add_argument("--trials", type=int, default=10, help="how often to kill a leader")
    parser.add_argument("--node", choices=IDS, help=argparse.SUPPRESS)
    parser.add_argument("--library", choices=SERVERS, help=argparse.SUPPRESS)
    parser.add_argument("--ports", type=int, nargs=3, help=argparse.SUPPRESS)
    parser.add_argument("--follow", type=int, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.node:
        work(given.library, given.node, given.ports)
    elif given.follow:
        follow(given.follow)
    else:
        compare(given.seconds, given.rounds, given.trials)


if __name__ == "__main__":
    main()

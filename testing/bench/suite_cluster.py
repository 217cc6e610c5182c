"""Starts our cluster or etcd's behind one interface, optionally with slow links between the nodes."""

import queue
import random
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from bench_tools import EtcdCluster, etcd_binary
from raft_harness import Cluster, Http, Process, Unreachable, eventually
from raft_harness.etcd_api import b64
from raft_harness.high_latency import ProxiedCluster
from raft_harness.proxy import CHUNK_SIZE, LatencyProxy
from suite_model import OURS, Run

JITTER = 0.2
# The only setting that is not a default: with its quota of 2 GiB, etcd cannot finish the largest workloads.
ETCD_OPTIONS = ("--quota-backend-bytes", str(8 << 30))


@dataclass(frozen=True)
class Link:
    """The connections between nodes. The bandwidth applies to each direction of each connection."""

    round_trip_ms: float
    megabits: float = float("inf")


class LinkProxy(LatencyProxy):
    """A proxy with latency, jitter and limited bandwidth."""

    def __init__(self, target: int, link: Link) -> None:
        self.link = link
        super().__init__(target, link.round_trip_ms / 2000)

    def _forward_delayed(self, source: socket.socket, sink: socket.socket) -> None:
        in_flight: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        self._start(self._deliver, in_flight, sink)
        transmitted = 0.0
        with suppress(OSError):
            while chunk := source.recv(CHUNK_SIZE):
                transmitted = max(transmitted, time.monotonic()) + 8e-6 * len(chunk) / self.link.megabits
                in_flight.put((transmitted + self.seconds * random.uniform(1 - JITTER, 1 + JITTER), chunk))
        in_flight.put((time.monotonic() + self.seconds, b""))


class LinkedCluster(ProxiedCluster):
    def __init__(self, directory: Path, size: int, link: Link) -> None:
        self.link = link
        super().__init__(directory, size)

    def _make_proxy(self, port: int) -> LinkProxy:
        return LinkProxy(port, self.link)


class Deployment:
    """A running cluster of either system. Nodes are numbered, and clients connect without a proxy."""

    def __init__(self, ports: Sequence[int], processes: list[Process]) -> None:
        self.ports, self.processes = ports, processes
        self.clients = [self.connect(n) for n in range(len(ports))]

    def native_write(self, key: str) -> tuple[str, object]:
        """Returns the path and body of a small write in the system's own HTTP API."""
        raise NotImplementedError

    def _start(self, n: int) -> Process:
        raise NotImplementedError

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def connect(self, n: int, timeout: float = 30) -> Http:
        return Http("127.0.0.1", self.ports[n], timeout)

    def restart(self, n: int) -> None:
        """Kills a node and starts it again."""
        self.processes[n].kill()
        self.processes[n] = self._start(n)

    def leader(self) -> int:
        def find() -> list[int]:
            statuses = enumerate(self._statuses())
            leaders = [n for n, status in statuses if status.get("leader") == status["header"]["member_id"]]
            return leaders if len(leaders) == 1 else []

        return eventually(find, "there is one leader", 60)[0]

    def term(self) -> int:
        """Returns the highest term. Its increase counts as the number of elections."""
        return max(int(status["raftTerm"]) for status in eventually(self._statuses, "all nodes respond", 60))

    def wait_ready(self) -> None:
        """Waits until every node serves linearizable reads, and therefore has caught up."""
        for n in range(len(self.ports)):
            eventually(partial(self._post, n, "/v3/kv/range", {"key": b64("probe")}), f"node {n} reads", 120)

    def _statuses(self) -> list[Any]:
        return [self._post(n, "/v3/maintenance/status", {}) for n in range(len(self.ports))]

    def _post(self, n: int, path: str, body: object) -> Any:
        """Raises AssertionError, which `eventually` retries, unless the node has exited."""
        if not self.processes[n].running:
            raise RuntimeError(f"node {n} has exited with {self.processes[n].wait()}")
        try:
            return self.clients[n].post(path, body).ok()
        except Unreachable as error:
            raise AssertionError(error) from error


class RaftDeployment(Deployment):
    def __init__(self, directory: Path, size: int, link: Link | None, stack: ExitStack) -> None:
        cluster = LinkedCluster(directory, size, link) if link else Cluster(directory, size)
        self.cluster = stack.enter_context(cluster)
        super().__init__([node.port for node in cluster], [self._start(n) for n in range(size)])

    def native_write(self, key: str) -> tuple[str, object]:
        return "/api/set", {"key": key, "value": "x"}

    def _start(self, n: int) -> Process:
        process = self.cluster[n].start().process
        assert process is not None
        return process


class EtcdDeployment(Deployment):
    def __init__(
        self, directory: Path, size: int, link: Link | None, stack: ExitStack, options: Sequence[str]
    ) -> None:
        self.cluster = cluster = EtcdCluster(directory, etcd_binary(), size, [*ETCD_OPTIONS, *options])
        if link:
            proxies = [stack.enter_context(LinkProxy(port, link)) for port in cluster.peer_ports]
            cluster.advertised_ports = [proxy.port for proxy in proxies]
        stack.enter_context(cluster)
        super().__init__(cluster.client_ports, cluster.processes)

    def native_write(self, key: str) -> tuple[str, object]:
        return "/v3/kv/put", {"key": b64(key), "value": b64("x")}

    def _start(self, n: int) -> Process:
        return self.cluster.start_member(n)


@contextmanager
def deploy(
    run: Run, size: int = 3, link: Link | None = None, name: str = "", etcd_options: Sequence[str] = ()
) -> Iterator[Deployment]:
    """Starts a cluster of the run's system, and kills it afterwards. `name` separates its data."""
    with ExitStack() as stack:
        kind = RaftDeployment if run.system == OURS else partial(EtcdDeployment, options=etcd_options)
        cluster = kind(run.directory / (name or run.system), size, link, stack)
        cluster.wait_ready()
        yield cluster

"""The targets of `compare.py`: starts each server, and puts the same load on it."""

import argparse
import platform
import resource
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import python_counter
from bench_tools import (
    EtcdCluster,
    cpu_time,
    etcd_binary,
    load_generator,
    processes_of,
    run_generator,
    run_load,
)
from raft_harness import Cluster, Node, eventually, server_binary
from raft_harness.ports import free_ports
from raft_harness.process import Process
from raft_harness.tls import TlsCluster

WARMUP = 1
"""The seconds of load before each measurement."""

Metrics = dict[str, Any]


@dataclass(frozen=True)
class Load:
    """The workload. `calls` is the number of requests in flight. `rate` makes it an open loop."""

    operation: str
    nodes: int
    value_bytes: int
    calls: int
    rate: float | None = None


class Server:
    """A cluster that has been started."""

    note: str
    warmup = WARMUP
    processes: Sequence[Process | subprocess.Popen[str]]

    def prepare(self) -> None:
        """Is called before each measurement."""

    def ask(self, load: Load, options: argparse.Namespace, shares: bool) -> Metrics:
        """Puts load on the cluster. With `shares`, all calls use one multiplexed connection."""
        raise NotImplementedError


class ExternalServer(Server):
    """A cluster with a load generator."""

    generator = "raft-bench"

    def __init__(self, api: str, cluster: Cluster, note: str, **extra: object) -> None:
        self.api, self.extra, self.note = api, extra, note
        cluster.start()
        cluster.wait_for_leader()
        self.endpoints, self.processes = cluster.endpoints, processes_of(cluster)

    def ask(self, load: Load, options: argparse.Namespace, shares: bool) -> Metrics:
        route = options.route
        if route == "auto":
            route = "leader" if shares or load.calls == 1 else "all"
        extra = {"in_flight" if shares else "connections": load.calls, **self.extra}
        if load.rate is not None:
            extra["rate"] = load.rate
        return run_load(
            load.operation,
            self.api,
            self.endpoints,
            generator="raft-bench-grpc" if shares and self.api == "etcd" else self.generator,
            seconds=options.seconds,
            value_bytes=load.value_bytes,
            keys=options.keys,
            route=route,
            warmup=WARMUP,
            **extra,
        )


class EtcdServer(ExternalServer):
    """An etcd cluster with default settings."""

    def __init__(self, cluster: EtcdCluster, binary: Path) -> None:
        self.api, self.extra, self.note = "etcd", {}, f"etcd: {version(binary)}, its defaults"
        self.cluster, self.endpoints, self.processes = cluster, cluster.endpoints, cluster.processes

    def prepare(self) -> None:
        self.cluster.compact()


class BaselineServer(ExternalServer):
    """A minimal replicate-and-fsync baseline: `src/bin/bare.rs`."""

    generator = "raft-bench-bare"

    def __init__(self, directory: Path, size: int, stack: ExitStack) -> None:
        self.api, self.extra, self.note = "raft", {}, "bare: only TCP, fdatasync and a majority"
        leader, *followers = [f"127.0.0.1:{port}" for port in free_ports(size)]
        directory.mkdir()
        # The leader connects to the others.
        nodes = [self._start(directory / str(n), [one]) for n, one in enumerate(followers)]
        self.processes = [*nodes, self._start(directory / "leader", [leader, *followers])]
        self.endpoints = leader
        for node in self.processes:
            stack.callback(node.kill)

    def _start(self, log: Path, addresses: list[str]) -> Process:
        address, *followers = addresses
        command: list[str | Path] = [load_generator(self.generator), "node", address, log, *followers]
        node = Process(command, log.with_suffix(".out"))
        eventually(lambda: "listens" in node.output(), "the node listens")
        return node


class EmbeddedServer(Server):
    """Three nodes in the process of the load generator, which starts them for each measurement."""

    processes = ()
    # New nodes first fill their log and history, with memory that the system has to clear.
    warmup = 3

    def __init__(self, library: str, note: str, **settings: int) -> None:
        self.settings = settings
        self.generator = f"raft-bench-{library}"
        self.note = f"{library}: three nodes in one process, nothing on disk; {note}"
        load_generator(self.generator)  # Fail early if it is missing.

    def ask(self, load: Load, options: argparse.Namespace, shares: bool) -> Metrics:
        assert shares, "the calls have no connections"
        rate = {} if load.rate is None else {"rate": load.rate}
        return run_generator(
            self.generator,
            load.operation,
            in_flight=load.calls,
            seconds=options.seconds,
            value_bytes=load.value_bytes,
            keys=options.keys,
            warmup=self.warmup,
            **rate,
            **self.settings,
        )


class PythonObjectServer(Server):
    """Processes with a replicated Python object. One thread of the leader calls a method."""

    def __init__(self, cluster: python_counter.Cluster) -> None:
        self.cluster, self.note = cluster, f"{cluster.library}: calls from one thread of the leader"
        self.processes = list(cluster.nodes.values())

    def ask(self, load: Load, options: argparse.Namespace, shares: bool) -> Metrics:
        assert not shares, "an object has no client"
        self.cluster.rate("call", WARMUP)
        count = self.cluster.rate("call", options.seconds) * options.seconds
        # The calls are sequential, so their mean latency follows from their number.
        mean = 1e6 * options.seconds / max(1, count)
        return {
            "operation": load.operation,
            "in_flight": 1,
            "seconds": options.seconds,
            "operations": count,
            "operations_per_second": count / options.seconds,
            "latency_us": {"mean": mean},
            "errors": {},
        }


class PythonStoreNode(Node):
    """A node of `python_store.py`."""

    def command(self) -> list[str | Path]:
        script = Path(__file__).with_name("python_store.py")
        return [sys.executable, script, self.node_id, str(self.port), self.cluster.peers]


class PythonStoreCluster(Cluster):
    """A cluster of them."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [PythonStoreNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


def start_raft(directory: Path, size: int, stack: ExitStack) -> Server:
    cluster = stack.enter_context(Cluster(directory, size))
    return ExternalServer("raft", cluster, f"raft-server: {version(server_binary())}")


def start_raft_with_http2(directory: Path, size: int, stack: ExitStack) -> Server:
    cluster = stack.enter_context(Cluster(directory, size))
    return ExternalServer("raft", cluster, f"http2: {version(server_binary())}", protocol="http2")


def start_raft_as_etcd(directory: Path, size: int, stack: ExitStack) -> Server:
    cluster = stack.enter_context(Cluster(directory, size))
    return ExternalServer("etcd", cluster, f"raft-server with etcd's API: {version(server_binary())}")


def start_tls(directory: Path, size: int, stack: ExitStack) -> Server:
    cluster = stack.enter_context(TlsCluster(directory, size))
    authority = cluster.certificates.authority
    return ExternalServer("raft", cluster, f"tls: {version(server_binary())}", tls_ca=authority)


def start_python(directory: Path, size: int, stack: ExitStack) -> Server:
    cluster = stack.enter_context(PythonStoreCluster(directory, size))
    return ExternalServer(
        "python", cluster, f"python: testing/bench/python_store.py with Python {platform.python_version()}"
    )


def start_etcd(directory: Path, size: int, stack: ExitStack) -> Server:
    binary = etcd_binary()
    return EtcdServer(stack.enter_context(EtcdCluster(directory, binary, size)), binary)


def start_objects(library: str) -> Callable[[Path, int, ExitStack], Server]:
    def start(directory: Path, size: int, stack: ExitStack) -> Server:
        assert size == len(python_counter.IDS)
        cluster = python_counter.Cluster(library, directory, free_ports(size))
        stack.callback(cluster.close)
        return PythonObjectServer(cluster)

    return start


def start_embedded(library: str, note: str, **settings: int) -> Callable[[Path, int, ExitStack], Server]:
    return lambda _directory, _size, _stack: EmbeddedServer(library, note, **settings)


@dataclass(frozen=True)
class Target:
    """A way to use a server."""

    start: Callable[[Path, int, ExitStack], Server]
    shares: bool = False
    """Whether all calls share a client and its connection."""
    is_object: bool = False
    """Whether it knows only `CALL`."""


CALL = "call"
"""Calls a method of a replicated Python object."""

TARGETS = {
    "bare": Target(BaselineServer),
    "raft": Target(start_raft),
    "client": Target(start_raft, shares=True),
    "http2": Target(start_raft_with_http2, shares=True),
    "etcd": Target(start_etcd),
    "grpc": Target(start_etcd, shares=True),
    "raft_grpc": Target(start_raft_as_etcd, shares=True),
    "embedded": Target(
        start_embedded("embedded", "each node has a thread"),
        shares=True,
    ),
    "recorded": Target(
        start_embedded("embedded", "each node has a thread, and records", record_mib=64),
        shares=True,
    ),
    "openraft": Target(
        start_embedded("openraft", "the nodes have a thread for each core; the log is not encoded"),
        shares=True,
    ),
    "tls": Target(start_tls),
    "python": Target(start_python),
    "raft_py": Target(start_objects("raft_py"), is_object=True),
    "pysyncobj": Target(start_objects("PySyncObj"), is_object=True),
}


def measure(server: Server, target: Target, load: Load, options: argparse.Namespace) -> Metrics:
    """Runs one measurement, and adds the CPU time per operation of the nodes and of the load generator.

    The time of nodes that are embedded in the load generator counts as the generator's.
    """
    server.prepare()
    nodes, client = cpu_time(server.processes), children_cpu_time()
    figures = server.ask(load, options, target.shares)
    each = 1e6 * options.seconds / (options.seconds + server.warmup) / max(1, figures["operations"])
    if server.processes:
        figures["processor_us"] = (cpu_time(server.processes) - nodes) * each
    figures["client_us"] = (children_cpu_time() - client) * each
    return figures


def children_cpu_time() -> float:
    """Returns the CPU seconds of all child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def version(binary: Path) -> str:
    said = subprocess.run([binary, "--version"], capture_output=True, text=True, check=False).stdout
    return said.splitlines()[0] if said else "no --version"

"""Puts each node in a network namespace, joined by a bridge, so that nodes can be partitioned.

The test connects to the nodes from the bridge's namespace, and no traffic leaves the namespaces. Needs root,
iproute2 and iptables.
"""

import ctypes
import itertools
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raft_harness.cli import CommandResult, raft_server
from raft_harness.cluster import Cluster, Node
from raft_harness.http import Http
from raft_harness.skip_report import not_installed
from raft_harness.waiting import TIMEOUT

PORT = 12000
CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)
_numbers = itertools.count()


def unavailable_reason() -> str | None:
    """The reason why network namespaces are unavailable on this host, or None if they work."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    if missing := [tool for tool in ("ip", "iptables") if shutil.which(tool) is None]:
        return not_installed(missing)
    name = f"rt{os.getpid()}probe"
    try:
        run("ip", "netns", "add", name)
        try:
            run("ip", "netns", "exec", name, "iptables", "-w", "-A", "INPUT", "-s", "10.77.0.1", "-j", "DROP")
            run("ip", "-n", name, "link", "add", "probe", "type", "bridge")
        finally:
            run("ip", "netns", "del", name)
    except subprocess.CalledProcessError as error:
        return f"network namespaces do not work here: {' '.join(error.cmd)}: {error.stderr.strip()}"
    return None


def run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, text=True, timeout=TIMEOUT)


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Creates this thread's sockets in the namespace. They stay in it after the block ends."""
    with Path("/proc/thread-self/ns/net").open() as home, Path(f"/run/netns/{namespace}").open() as there:
        _enter(there.fileno())
        try:
            yield
        finally:
            _enter(home.fileno())


def _enter(descriptor: int) -> None:
    if _libc.setns(descriptor, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


class NamespaceHttp(Http):
    """An HTTP client that connects from inside a namespace."""

    def __init__(self, namespace: str, host: str, port: int, timeout: float = TIMEOUT) -> None:
        super().__init__(host, port, timeout)
        self.namespace = namespace

    def connect(self) -> socket.socket:
        with inside(self.namespace):
            return super().connect()


class NamespaceNode(Node):
    """A node in its own network namespace."""

    def __init__(self, cluster: "NamespaceCluster", n: int) -> None:
        super().__init__(cluster, f"node_{n}", PORT)
        self.host = f"10.77.0.{n + 1}"
        self.namespace = f"{cluster.prefix}n{n}"
        self.http = NamespaceHttp(cluster.hub, self.host, PORT)
        self.joins = False

    def command(self) -> list[str | Path]:
        where = ["ip", "netns", "exec", self.namespace]
        command = super().command()
        if self.joins:
            command[3:5] = ["--join", ",".join(node.address for node in self.cluster.others(self))]
        return [*where, *command, "--host", self.host, "--insecure"]


class NamespaceCluster(Cluster):
    """A cluster that can be partitioned."""

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        arguments: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
    ) -> None:
        self.prefix = f"rt{os.getpid()}x{next(_numbers)}"
        self.hub = f"{self.prefix}hub"
        super().__init__(directory, size, arguments, env)
        self._build()

    def _make_nodes(self, size: int) -> list[Node]:
        return [NamespaceNode(self, n) for n in range(size)]

    def _build(self) -> None:
        run("ip", "netns", "add", self.hub)
        run("ip", "-n", self.hub, "link", "add", "bridge", "type", "bridge")
        run("ip", "-n", self.hub, "addr", "add", "10.77.0.254/24", "dev", "bridge")
        run("ip", "-n", self.hub, "link", "set", "bridge", "up")
        run("ip", "-n", self.hub, "link", "set", "lo", "up")
        for n, node in enumerate(self._hosts()):
            namespace = node.namespace
            run("ip", "netns", "add", namespace)
            peer = ["peer", "name", "eth0", "netns", namespace]
            run("ip", "-n", self.hub, "link", "add", f"port{n}", "type", "veth", *peer)
            run("ip", "-n", self.hub, "link", "set", f"port{n}", "master", "bridge", "up")
            run("ip", "-n", namespace, "addr", "add", f"{node.host}/24", "dev", "eth0")
            run("ip", "-n", namespace, "link", "set", "eth0", "up")
            run("ip", "-n", namespace, "link", "set", "lo", "up")

    def _hosts(self) -> list[NamespaceNode]:
        return [node for node in self.nodes if isinstance(node, NamespaceNode)]

    def client(self, *arguments: str, **options: Any) -> CommandResult:
        """Runs `raft-server client` in the bridge's namespace."""
        with inside(self.hub):
            return raft_server("client", *arguments, **options)

    def cut(self, one: Node, other: Node) -> None:
        """Drops all packets between the two nodes. Connections stay open, and neither side is notified."""
        self.split([one], [other])

    def isolate(self, node: Node) -> None:
        """Isolates a node from all others. The test can still reach it."""
        self.split([node], self.others(node))

    def split(self, left: Sequence[Node], right: Sequence[Node]) -> None:
        """Partitions the two groups from each other."""
        for here, there in ((left, right), (right, left)):
            for node in here:
                self.drop_incoming(node, there)

    @staticmethod
    def drop_incoming(node: Node, sources: Sequence[Node], share: float = 1.0) -> None:
        """Drops this share of the packets from the sources to the node, at random."""
        assert isinstance(node, NamespaceNode)
        rule = ["-s", ",".join(source.host for source in sources), "-j", "DROP"]
        if share < 1:
            rule += ["-m", "statistic", "--mode", "random", "--probability", f"{share:.3f}"]
        run("ip", "netns", "exec", node.namespace, "iptables", "-w", "-A", "INPUT", *rule)

    def refuse_connections(self, node: Node) -> None:
        """Drops the other nodes' attempts to connect to the node, as a firewall does."""
        assert isinstance(node, NamespaceNode)
        rule = ["-p", "tcp", "--syn", "-s", ",".join(other.host for other in self.others(node)), "-j", "DROP"]
        run("ip", "netns", "exec", node.namespace, "iptables", "-w", "-A", "INPUT", *rule)

    def heal(self) -> None:
        """Removes all partitions."""
        for node in self._hosts():
            run("ip", "netns", "exec", node.namespace, "iptables", "-w", "-F", "INPUT")

    def close(self) -> None:
        super().close()
        for namespace in [self.hub, *(node.namespace for node in self._hosts())]:
            subprocess.run(
                ["ip", "netns", "del", namespace], capture_output=True, timeout=TIMEOUT, check=False
            )

"""A cluster with high network latency between its nodes."""

from pathlib import Path

from raft_harness.cluster import Cluster, Node
from raft_harness.proxy import LatencyProxy

ROUND_TRIP = 0.4


class HighLatencyNode(Node):
    """A node that the others reach only through a proxy."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self.proxy = LatencyProxy(port, ROUND_TRIP / 2)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.proxy.port}"

    def command(self) -> list[str | Path]:
        return [*super().command(), "--advertise", self.address]


class HighLatencyCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [HighLatencyNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            assert isinstance(node, HighLatencyNode)
            node.proxy.__exit__(None, None, None)

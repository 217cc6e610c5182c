"""Clusters with slow links between their nodes."""

from pathlib import Path

from raft_harness.cluster import Cluster, Node
from raft_harness.proxy import LatencyProxy, ThrottlingProxy

ROUND_TRIP = 0.4
BYTES_PER_SECOND = 200_000


class ProxiedNode(Node):
    """A node that the others reach only through a proxy."""

    def __init__(self, cluster: Cluster, node_id: str, proxy: ThrottlingProxy) -> None:
        super().__init__(cluster, node_id, proxy.target)
        self.proxy = proxy

    @property
    def address(self) -> str:
        return f"{self.host}:{self.proxy.port}"

    def command(self) -> list[str | Path]:
        return [*super().command(), "--advertise", self.address]


class ProxiedCluster(Cluster):
    """A cluster of such nodes."""

    def _make_proxy(self, port: int) -> ThrottlingProxy:
        raise NotImplementedError

    def _make_nodes(self, size: int) -> list[Node]:
        nodes = super()._make_nodes(size)
        return [ProxiedNode(self, node.node_id, self._make_proxy(node.port)) for node in nodes]

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            assert isinstance(node, ProxiedNode)
            node.proxy.__exit__(None, None, None)


class HighLatencyCluster(ProxiedCluster):
    def _make_proxy(self, port: int) -> ThrottlingProxy:
        return LatencyProxy(port, ROUND_TRIP / 2)


class DistantMemberCluster(ProxiedCluster):
    """Only the first node is distant."""

    _has_distant_node = False

    def _make_proxy(self, port: int) -> ThrottlingProxy:
        delay = 0 if self._has_distant_node else ROUND_TRIP / 2
        self._has_distant_node = True
        return LatencyProxy(port, delay)


class LowBandwidthCluster(ProxiedCluster):
    def _make_proxy(self, port: int) -> ThrottlingProxy:
        return ThrottlingProxy(port, BYTES_PER_SECOND)

"""A node that is still receiving the cluster's data says so, and gives no advice for another situation."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from raft_harness import Cluster, JoiningNode, MakeCluster, Node, eventually
from raft_harness.ports import free_ports
from raft_harness.proxy import ThrottlingProxy

pytestmark = pytest.mark.full


@contextmanager
def slowly_joining(cluster: Cluster) -> Iterator[tuple[Node, ThrottlingProxy]]:
    """Yields a new node that has the first entries of the log, and would need minutes for the others."""
    for n in range(24):
        cluster[0].set_eventually(f"key{n}", "x" * 500_000)
    node = JoiningNode(cluster, "new", free_ports(1)[0])
    with ThrottlingProxy(node.port, 2_000_000) as proxy:
        cluster.arguments += ["--advertise", f"127.0.0.1:{proxy.port}"]
        node.start().wait_responding()
        cluster.nodes.append(node)
        eventually(lambda: node.status()["commit_index"] > 1, "it has the first entries")
        proxy.limit(20_000)
        yield node, proxy


@pytest.mark.parametrize("size", [1, 3])
def test_a_joining_node_that_loses_its_leader(make_cluster: MakeCluster, size: int) -> None:
    cluster = make_cluster(size).start()
    with slowly_joining(cluster) as (node, proxy), proxy.paused():
        assert "A new cluster forms" not in str(node.why())
        node.wait_without_leader()
        reasons = {reason["code"]: reason for reason in node.why()["reasons"]}
    assert not reasons.keys() & {"removed", "majority_lost"}
    assert "is joining a cluster" in reasons["not_admitted"]["detail"]
    assert "members list" in reasons["not_admitted"]["advice"]


def test_a_read_says_that_its_node_is_catching_up(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1).start()
    with slowly_joining(cluster) as (node, proxy):
        proxy.limit(400_000)

        def says_so(path: str) -> bool:
            response = node.http.get(path)
            assert response.code == "timeout", response
            return "still catching up with the cluster: use another member" in response.json()["detail"]

        for path in ("/api/get/key0?timeout_ms=100", "/readyz"):
            eventually(lambda path=path: says_so(path), f"{path} names the cause")
        proxy.limit(1e9)
        node.wait_healthy()
        assert node.http.get_key("key23").ok()["found"]

"""Releases before 0.13.0 let a node with `--single` gain voters. Such a cluster keeps them in an upgrade."""

from pathlib import Path

import pytest
from raft_harness import Cluster, MakeCluster, Node, eventually, server_binary
from raft_harness.ports import free_ports
from raft_harness.releases import PREVIOUS_VERSION, previous_server


class GrownNode(Node):
    """Once the cluster has its voters, the first node has `--single`, and the others join it."""

    def command(self) -> list[str | Path]:
        if not self.cluster.has_grown:
            return super().command()
        first = self.cluster[0]
        members = ["--single"] if self is first else ["--join", first.address]
        return [self.binary or server_binary(), self.node_id, str(self.port), *members]


class GrownCluster(Cluster):
    has_grown = False

    def _make_nodes(self, size: int) -> list[Node]:
        return [GrownNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


def wait_for_three_voters(cluster: Cluster) -> None:
    cluster.start()
    for node in cluster:
        eventually(lambda node=node: [*node.member_roles().values()] == ["voter"] * 3, "all three vote")


@pytest.mark.long
@pytest.mark.deadline(4000)
@pytest.mark.parametrize(
    "steps", [[[0], [1], [2]], [[2], [1], [0]], [[0, 1, 2]]], ids=["first first", "first last", "all at once"]
)
def test_a_cluster_whose_first_node_has_single_keeps_its_voters(
    make_cluster: MakeCluster, steps: list[list[int]]
) -> None:
    cluster = make_cluster(kind=GrownCluster)
    for node in cluster:
        node.binary = previous_server()
    wait_for_three_voters(cluster)
    cluster.has_grown = True
    for node in cluster:
        assert node.stop() == 0
    wait_for_three_voters(cluster)
    assert {node.status()["version"] for node in cluster} == {PREVIOUS_VERSION}
    cluster[0].set_eventually("before", 0)

    for step in steps:
        for n in step:
            assert cluster[n].stop() == 0
            cluster[n].binary = server_binary()
        wait_for_three_voters(cluster)
        cluster[step[0]].set_eventually("after", step[0])

    first, second, third = cluster
    advice = f"restart node_0 with --join {second.address},{third.address}"
    eventually(lambda: advice in first.log_text(), "the first node logs the restart")
    assert "started_as_single" in first.problem_codes()
    for node in cluster:
        node.kill()
        cluster.others(node)[0].set_eventually("after", "all")
        wait_for_three_voters(cluster)
    assert cluster.assert_stores_equal() == {"before": 0, "after": "all"}

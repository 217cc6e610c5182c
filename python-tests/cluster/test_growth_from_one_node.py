"""A single node is restarted with a peer list of three.

The simulator has the variations (`raft-sim/src/world/procedures.rs`).
"""

from raft_harness import MakeCluster, eventually


def test_a_single_node_adds_its_peer_list_and_keeps_its_data(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    nodes = cluster.nodes
    first, second, _ = nodes
    cluster.nodes = [first]
    first.start().set_eventually("kept", 1)
    first.stop()

    cluster.nodes = nodes
    first.start().wait_healthy()
    eventually(lambda: "not_replicated" in first.problem_codes(), "it says that the data is on one node")
    assert "on one node only" in str(first.status()["problems"])
    eventually(lambda: "peer_unreachable" in first.problem_codes(), "it has tried to reach the others")
    assert "--join" not in str(first.status()["problems"])

    cluster.start()
    for node in cluster:
        eventually(lambda node=node: list(node.member_roles().values()) == ["voter"] * 3, "all three vote")
    assert "not_replicated" not in first.problem_codes()
    first.kill()
    second.set_eventually("later", 2)
    assert second.store()["kept"] == 1

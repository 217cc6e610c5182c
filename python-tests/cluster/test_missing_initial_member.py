"""Four of five nodes bootstrap a cluster, whose version cannot rise until the fifth has started."""

import pytest
from raft_harness import TIMEOUT, eventually
from raft_py import Lock, RaftClient, RaftError, RaftNode


def test_the_nodes_name_the_missing_member_and_complete_their_start(make_cluster):
    cluster = make_cluster(5)
    first, _, _, fourth, last = cluster
    for node in cluster.nodes[:3]:
        node.start().wait_responding()
    advice = "Start node_3, node_4. A new cluster forms once 4 of its 5 members"
    eventually(lambda: advice in str(first.why()), "it names the members that it waits for")

    peers = {node.node_id: node.address for node in cluster}
    with (
        RaftNode("node_3", fourth.port, peers=peers, data_dir=fourth.data, request_timeout=TIMEOUT) as node,
        RaftClient([first.address], timeout=TIMEOUT) as client,
    ):
        eventually(lambda: first.status()["readiness"]["complete"], "its start is complete")
        assert not first.status()["readiness"]["cluster_version_raised"]
        for store in node, client:
            with pytest.raises(RaftError, match="node_4 is not connected"):
                store.set("k", 1, ttl=60)
        with pytest.raises(RaftError, match="node_4 is not connected"):
            Lock(node, "job").acquire()

        last.start()
        eventually(lambda: node.status()["readiness"]["cluster_version_raised"], "the version rises")
        client.set("k", 1, ttl=60)

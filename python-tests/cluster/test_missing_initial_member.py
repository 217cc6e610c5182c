"""A cluster forms, and its version rises, only once all members are connected."""

import pytest
from raft_harness import TIMEOUT, eventually
from raft_py import Lock, RaftClient, RaftError, RaftNode


def test_the_nodes_name_the_missing_members(make_cluster):
    cluster = make_cluster(5)
    first, _, _, fourth, _ = cluster
    for node in cluster.nodes[:3]:
        node.start().wait_responding()
    advice = "Start node_3, node_4. A new cluster forms once all 5 members have connected"
    eventually(lambda: advice in str(first.why()), "it names the members that it waits for")

    fourth.start()
    detail = "waits for all of its --peers, because one of them may have data: node_4 ("
    eventually(lambda: detail in first.why()["summary"], "it names the last member")
    assert detail in first.http.post("/api/set?timeout_ms=1000", {"key": "k", "value": 1}).json()["detail"]

    cluster.start()
    assert first.status()["readiness"]["cluster_version_raised"]


@pytest.mark.full
def test_the_nodes_name_the_member_that_holds_the_version_back_and_complete_their_start(make_cluster):
    cluster = make_cluster(arguments=["--max-cluster-version=1"])
    first, second, last = cluster.start()
    cluster.wait_stored()
    cluster.kill_all()
    cluster.arguments = []
    first.start().wait_responding()

    peers = {node.node_id: node.address for node in cluster}
    with (
        RaftNode("node_1", second.port, peers=peers, data_dir=second.data, request_timeout=TIMEOUT) as node,
        RaftClient([first.address], timeout=TIMEOUT) as client,
    ):
        eventually(lambda: first.status()["readiness"]["complete"], "its start is complete")
        assert not first.status()["readiness"]["cluster_version_raised"]
        for store in node, client:
            with pytest.raises(RaftError, match="node_2 is not connected"):
                store.set("k", 1, ttl=60)
        with pytest.raises(RaftError, match="node_2 is not connected"):
            Lock(node, "job").acquire()

        last.start()
        eventually(lambda: node.status()["readiness"]["cluster_version_raised"], "the version rises")
        client.set("k", 1, ttl=60)

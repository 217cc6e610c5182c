"""Copies, disk images and mistakes in other clusters do not stop a cluster that has its data.

The scenario `rollback_quorum` and the simulator (`disaster.rs`, `procedures.rs`) have the variations.
"""

import select
import socket
from contextlib import ExitStack

import pytest
from raft_harness import eventually
from raft_harness.disk_images import write_and_settle


def wait_for_voters(cluster):
    def all_vote():
        return all([*node.member_roles().values()] == ["voter"] * len(cluster) for node in cluster)

    cluster.wait_healthy()
    eventually(all_vote, "all members vote")


@pytest.mark.full
def test_images_of_different_ages_continue_from_the_newest(cluster):
    for n, node in enumerate(cluster):
        write_and_settle(cluster, n)
        node.take_disk_image()
    for _ in range(30):
        cluster[0].set_eventually("k", "lost")
    lost = cluster[0].http.get_key("k").ok()["revision"]
    cluster.kill_all()
    for node in cluster:
        node.restore_disk_image()
    for node in reversed(cluster.nodes):
        node.start().wait_responding()

    wait_for_voters(cluster)
    assert cluster.assert_stores_equal() == {"k": len(cluster) - 1}
    assert "rollback_recovered" in cluster[-1].problem_codes()
    assert "any later writes are lost" in cluster[-1].log_text()

    # The readmission is durable, and the older members are a quorum again.
    cluster.kill_all()
    for node in cluster.nodes[: cluster.majority]:
        node.start()
    cluster[0].set_eventually("k", "new")
    assert cluster[0].http.get_key("k").ok()["revision"] > lost
    assert not any("rollback_recovered" in node.problem_codes() for node in cluster.alive)


@pytest.mark.full
def test_a_copy_of_two_members_never_contacts_the_old_addresses(make_cluster):
    original, copy = make_cluster(3).start(), make_cluster(2)
    write_and_settle(original, "original")
    original.kill_all()
    for n, node in enumerate(copy):
        original[n].copy_data(node.data)
    with ExitStack() as stack:
        old = [stack.enter_context(socket.create_server((node.host, node.port))) for node in original]
        # At the second start, the log has the new addresses.
        for _ in range(2):
            copy.kill_all()
            write_and_settle(copy.start(), "copy")
            addresses = {member["address"] for member in copy[0].status()["members"]}
            assert addresses - {""} == {node.address for node in copy}
        assert select.select(old, [], [], 0)[0] == []
    assert original.start().assert_stores_equal() == {"k": "original"}
    assert copy.start().assert_stores_equal() == {"k": "copy"}


@pytest.mark.parametrize(("size", "learner"), [(1, False), (3, True)])
@pytest.mark.full
def test_a_single_node_ignores_a_cluster_that_adds_it_by_mistake(make_cluster, size, learner):
    other, single = make_cluster(size).start(), make_cluster(1)
    single[0].node_id = "single"
    node = single.start()[0]
    node.set_eventually("k", 0)
    member = {"node_id": node.node_id, "address": node.address, "learner": learner}
    other[0].http.post("/api/members?timeout_ms=1000", member)
    eventually(lambda: "refuse each other" in node.log_text(), "the other cluster has connected")
    node.http.set_key("k", 1).ok()
    assert node.problem_codes() == []

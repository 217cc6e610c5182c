"""Disk rollbacks that no running node can detect. Writes may be lost, but nodes never mix two histories.

The simulator varies the branches (`raft-sim/src/world/disaster.rs`).
"""

import shutil

import pytest
from raft_harness import Cluster, JoiningNode, Unreachable, eventually
from raft_harness.cli import raft_server
from raft_harness.disk_images import write_and_settle
from raft_harness.ports import free_ports

pytestmark = pytest.mark.full


def with_join(cluster, node):
    joining = JoiningNode(cluster, node.node_id, node.port)
    cluster.nodes[cluster.nodes.index(node)] = joining
    return joining


def read(node):
    """The result of a linearizable read, or None if the node refuses."""
    try:
        response = node.http.get("/api/get/k?timeout_ms=300")
    except Unreachable:
        return None
    return response.ok()["value"] if response.status == 200 else None


def wait_for_voters(cluster):
    for node in cluster:
        node.wait_healthy()
        eventually(lambda node=node: [*node.member_roles().values()] == ["voter"] * len(cluster), "all vote")


def test_the_intact_node_stops_and_keeps_its_branch(cluster, tmp_path):
    cluster.wait_stored()
    # Both branches elect a leader for the next term.
    cluster.kill_all()
    intact, restored, lagging = cluster
    restored.take_disk_image()
    intact.start()
    restored.start()
    for _ in range(2):
        intact.set_eventually("k", "lost")
    cluster.wait_stored()
    cluster.kill_all()
    restored.restore_disk_image()
    restored.start()
    lagging.start()
    lagging.set_eventually("k", "later")
    # The log then no longer contains the fork.
    for _ in range(3):
        assert raft_server("client", "--endpoints", lagging.address, "snapshot").code == 0
    cluster.wait_stored()

    served = set()

    def has_stopped():
        served.add(read(intact))
        return not intact.running

    intact.start()
    eventually(has_stopped, "the intact node stops")
    assert served == {None}
    assert "has forked from that of" in intact.log_text()
    for node in (restored, lagging):
        assert eventually(lambda node=node: read(node), "the quorum still serves") == "later"
    assert "peer_forked" in cluster.wait_for_leader().problem_codes_if_reachable()

    # Both parts of the advice work.
    with Cluster(tmp_path / "rescue", 1) as rescue:
        shutil.move(intact.data, rescue[0].data)
        with_join(cluster, intact).start()
        wait_for_voters(cluster)
        assert cluster.assert_stores_equal() == {"k": "later"}
        eventually(
            lambda: not any(node.problem_codes_if_reachable() for node in cluster),
            "no node reports a problem",
        )
        options = "--data-dir", rescue[0].data, "--peers", rescue.peers, "--force", "--yes"
        done = raft_server("recover", *options)
        assert done.code == 0, done
        assert eventually(lambda: read(rescue.start()[0]), "the lost branch is readable") == "lost"


def grow(cluster):
    """Stops the first node, whose next start lists the two new ones."""
    if cluster[0].running:
        cluster[0].stop()
    cluster.nodes += [JoiningNode(cluster, f"node_{n}", port) for n, port in enumerate(free_ports(2), 1)]
    return cluster.nodes[1:]


def test_the_first_member_from_an_old_image_waits_for_the_others(make_cluster):
    cluster = make_cluster(1).start()
    cluster[0].set_eventually("k", "old")
    cluster.wait_stored()
    cluster[0].take_disk_image()
    others = grow(cluster)
    wait_for_voters(cluster.start())
    cluster[0].kill()
    others[0].set_eventually("k", "new")
    cluster.kill_all()

    cluster[0].restore_disk_image()
    first = with_join(cluster, cluster[0]).start()
    eventually(
        lambda: "alone_with_join" in first.problem_codes_if_reachable(), "it says why it does not lead"
    )
    transfer = raft_server("client", "--endpoints", first.address, "--timeout", "1s", "transfer", "node_0")
    assert transfer.code != 0, transfer
    assert first.http.post("/api/set?timeout_ms=1500", {"key": "k", "value": "alone"}).status == 503
    assert read(first) is None
    assert first.http.get("/api/get/k?consistency=stale").status == 503
    wait_for_voters(cluster.start())
    assert cluster.assert_stores_equal() == {"k": "new"}


def test_a_wiped_first_member_stops_serving_its_second_cluster(make_cluster):
    cluster = make_cluster(1).start()
    first, command = cluster[0], cluster[0].command()
    first.set_eventually("k", "real")
    others = grow(cluster)
    wait_for_voters(cluster.start())
    write_and_settle(cluster, "real")
    cluster.kill_all()
    first.wipe()
    first.command = lambda: command
    first.start().set_eventually("k", "second")
    for node in others:
        node.start()
    eventually(
        lambda: "separate_cluster" in first.problem_codes_if_reachable(), "it learns of the earlier cluster"
    )
    assert (read(first), first.is_healthy(), first.http.set_key("k", 1).status) == (None, False, 503)
    assert first.store() == {"k": "second"}
    for node in others:
        node.kill()
    eventually(first.is_healthy, "it serves again once the earlier cluster has stopped")
    first.kill()
    first.wipe()
    with_join(cluster, first)
    wait_for_voters(cluster.start())
    assert cluster.assert_stores_equal() == {"k": "real"}


def test_the_only_voter_leads_if_the_nodes_in_join_have_no_later_data(make_cluster):
    cluster = make_cluster(1).start()
    cluster[0].set_eventually("k", "kept")
    cluster.kill_all()
    grow(cluster)
    with_join(cluster, cluster[0])
    # The joining nodes list each other too, and must not wait for each other.
    wait_for_voters(cluster.start())
    assert cluster.assert_stores_equal() == {"k": "kept"}


def test_the_last_voter_of_a_shrunk_cluster_leads_despite_join(make_cluster):
    cluster = make_cluster(1).start()
    others = grow(cluster)
    wait_for_voters(cluster.start())

    def succeeds(*command):
        client = ("client", "--endpoints", cluster[0].address)
        eventually(lambda: raft_server(*client, *command).code == 0, " ".join(command))

    for node in others:
        succeeds("members", "remove", node.node_id)
    # The log then no longer names the removed members.
    for _ in range(3):
        succeeds("snapshot")
    cluster.kill_all()
    with_join(cluster, cluster[0]).start().set_eventually("k", "alone")

"""Restored images, unmounted volumes and forgotten members cost no acknowledged write that a disk holds.

The simulator varies the sizes and orders (`raft-sim/src/world/procedures.rs`).
"""

import time

import pytest
from raft_harness import JoiningNode, eventually
from raft_harness.disk_images import write_and_settle
from raft_harness.ports import free_ports

# More than enough for an election, and less than the timeout of a handshake.
ELECTION_SECONDS = 1


@pytest.mark.full
def test_restored_nodes_wait_for_a_slow_member_before_they_elect(cluster):
    restored = cluster.nodes[:2]
    write_and_settle(cluster, "old")
    # Images of one moment do not reveal each other's loss.
    cluster.kill_all()
    for node in restored:
        node.take_disk_image()
    write_and_settle(cluster.start(), "acknowledged")
    for node in restored:
        node.kill()
        node.restore_disk_image()
    for node in cluster.others(*restored):
        node.pause()
    for node in restored:
        node.start()
    for node in restored:
        node.wait_responding()
    time.sleep(ELECTION_SECONDS)
    for node in cluster.others(*restored):
        node.resume()
    cluster.wait_healthy()
    assert cluster.assert_stores_equal() == {"k": "acknowledged"}


@pytest.mark.full
def test_a_restarted_quorum_elects_although_a_member_hangs(make_cluster):
    cluster = make_cluster(3).start()
    cluster[2].pause()
    for node in cluster.alive:
        node.kill()
    cluster.start()[0].set_eventually("k", 1)


@pytest.mark.full
def test_an_unmounted_volume_is_not_outvoted(cluster):
    restored, unmounted, behind = cluster
    write_and_settle(cluster, "old")
    restored.take_disk_image()
    write_and_settle(cluster, "old")
    behind.stop()
    write_and_settle(cluster, "acknowledged")
    cluster.kill_all()
    restored.restore_disk_image()
    unmounted.take_disk_image()
    unmounted.wipe()
    for node in (behind, restored, unmounted):
        node.start().wait_responding()

    eventually(lambda: "If a volume is not mounted" in str(behind.why()), "the node advises to mount it")
    time.sleep(ELECTION_SECONDS)
    assert cluster.leader() is None
    unmounted.kill()
    unmounted.restore_disk_image()
    assert cluster.start().assert_stores_equal() == {"k": "acknowledged"}


@pytest.mark.full
def test_a_forgotten_member_suspends_no_member_at_cluster_version_5(make_cluster):
    """The simulator runs this procedure only at the latest version."""
    cluster = make_cluster(arguments=["--max-cluster-version=5"]).start()
    write_and_settle(cluster, "imaged")
    cluster.kill_all()
    for node in cluster:
        node.take_disk_image()
    forgotten = JoiningNode(cluster.start(), "forgotten", free_ports(1)[0])
    try:
        forgotten.start().wait_healthy()
        write_and_settle(cluster, "discarded")
        forgotten.kill()
        cluster.kill_all()
        for node in cluster:
            node.restore_disk_image()
        write_and_settle(cluster.start(), "current")
        forgotten.start().wait_responding()
        time.sleep(ELECTION_SECONDS)
        write_and_settle(cluster, "current")
    finally:
        forgotten.kill()
    assert not any("went back in time" in node.log_text() for node in cluster)
    assert cluster.assert_stores_equal() == {"k": "current"}

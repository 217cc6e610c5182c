"""Restored images, unmounted volumes and forgotten members cost no acknowledged write that a disk holds."""

import time

import pytest
from raft_harness import JoiningNode, eventually
from raft_harness.disk_images import write_and_settle
from raft_harness.ports import free_ports
from raft_harness.tiers import full

# More than enough for an election, and less than the timeout of a handshake.
ELECTION_SECONDS = 1


@pytest.mark.parametrize(("size", "restored"), [(3, (0, 1)), full(3, (2, 1)), full(5, (4, 0, 2))])
def test_restored_nodes_wait_for_a_slow_member_before_they_elect(make_cluster, size, restored):
    cluster = make_cluster(size).start()
    restored = [cluster[n] for n in restored]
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


@pytest.mark.parametrize(
    ("order", "restored", "unmounted", "behind"),
    [((2, 0, 1), [0], [1], [2]), full((1, 0, 2), [0], [1], [2]), full((4, 3, 2, 1, 0), [0, 1], [2], [3, 4])],
)
def test_an_unmounted_volume_is_not_outvoted(make_cluster, order, restored, unmounted, behind):
    cluster = make_cluster(len(order)).start()
    write_and_settle(cluster, "old")
    for n in restored:
        cluster[n].take_disk_image()
    write_and_settle(cluster, "old")
    for n in behind:
        cluster[n].stop()
    write_and_settle(cluster, "acknowledged")
    cluster.kill_all()
    for n in restored:
        cluster[n].restore_disk_image()
    for n in unmounted:
        cluster[n].take_disk_image()
        cluster[n].wipe()
    for n in order:
        cluster[n].start().wait_responding()

    eventually(lambda: "If a volume is not mounted" in str(cluster[-1].why()), "the node advises to mount it")
    time.sleep(ELECTION_SECONDS)
    assert cluster.leader() is None
    for n in unmounted:
        cluster[n].kill()
        cluster[n].restore_disk_image()
    assert cluster.start().assert_stores_equal() == {"k": "acknowledged"}


@pytest.mark.parametrize(("size", "version"), [(3, 7), full(2, 7), full(3, 5)])
def test_a_forgotten_member_suspends_no_member(make_cluster, size, version):
    cluster = make_cluster(size, arguments=[f"--max-cluster-version={version}"]).start()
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

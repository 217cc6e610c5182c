"""The cluster detects a member's disk rollback, and a second node on a copy of its data directory."""

import time
from pathlib import Path

import pytest
from raft_harness import Cluster, Node, eventually
from raft_harness.ports import free_ports


def test_a_member_whose_disk_was_rolled_back_catches_up_and_votes_again(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    gone_back, other = cluster.others(leader)
    cluster.wait_stored()
    gone_back.take_disk_image()
    for n in range(5):
        leader.http.set_key(f"later/{n}", n).ok()
    cluster.wait_stored()

    gone_back.kill()
    gone_back.restore_disk_image()
    gone_back.start().wait_responding()
    eventually(lambda: "disk was rolled back" in gone_back.log_text(), "it says so")
    # For a moment, the leader still treats it as a voter.
    eventually(lambda: "the node may vote" in gone_back.log_text(), "it is admitted again")
    eventually(lambda: leader.member_roles()[gone_back.node_id] == "voter", "it votes again")
    eventually(lambda: gone_back.why()["ok"] and not leader.problem_codes_if_reachable(), "all is well again")

    # Now the quorum needs it, both for elections and for writes.
    other.kill()
    leader.http.set_key("again", 1).ok()
    other.start().wait_healthy()
    leader.kill()
    other.set_eventually("and again", 2)
    assert gone_back.http.get("/api/get/later%2F4").ok()["value"] == 4


@pytest.mark.full
def test_a_copy_of_a_data_directory_is_refused_even_while_the_original_restarts(
    stable_cluster: Cluster, tmp_path: Path
) -> None:
    cluster = stable_cluster
    cluster.wait_stored()
    original = cluster.followers()[0]
    copied = tmp_path / "raft-data" / original.node_id
    original.copy_data(copied)
    [port] = free_ports(1)
    copy = Node(cluster, original.node_id, port)
    copy.data, copy.log = copied, tmp_path / "copy.log"
    peers = cluster.peers.replace(original.address, copy.address)
    command = [*copy.command()[:3], "--peers", peers, "--data-dir", str(copied), *cluster.arguments]
    copy.command = lambda: command  # type: ignore[method-assign]
    copy.start().wait_responding()
    try:
        eventually(lambda: "duplicate" in copy.problem_codes_if_reachable(), "the copy says that it is one")
        eventually(lambda: "duplicate" in original.problem_codes_if_reachable(), "the original hears of it")
        assert original.is_healthy()
        assert not copy.is_healthy()
        assert original.stop() == 0
        time.sleep(1)  # several times the longest delay between two attempts to connect
        assert not copy.is_healthy()
        original.start().wait_healthy()
        members = cluster.wait_for_leader().http.get("/api/members").ok()["members"]
        assert original.address in {member["address"] for member in members}
    finally:
        copy.kill()
    cluster[0].set_eventually("k", "v")
    cluster.assert_stores_equal()

"""Data directories that are deleted, moved or replaced while their nodes run."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from raft_harness import Cluster, MakeCluster, Node, eventually
from raft_harness.cli import raft_server
from raft_harness.cluster import delete_at_once

pytestmark = pytest.mark.full

SEGMENT_BYTES = 16 << 20


def _assert_noticed(node: Node) -> None:
    eventually(lambda: node.problem_codes() == ["data_gone"], f"{node} notices")
    assert not node.why()["ok"]
    assert node.http.get("/readyz").status == 503
    eventually(lambda: "raft-server backup" in node.log_text(), f"{node} logs the way out")


def _replace_by_a_copy(data: Path) -> None:
    shutil.copytree(data.rename(data.with_name("original")), data)


def _delete_segments(data: Path) -> None:
    for segment in data.glob("log-*"):
        segment.unlink()


@pytest.mark.parametrize("patience", ["300", "2000"])
def test_the_last_copy_can_be_saved(make_cluster: MakeCluster, tmp_path: Path, patience: str) -> None:
    """With the longer election timeout, each attempt to transfer leadership takes long."""
    old = make_cluster(3, arguments=("--election-timeout-max", patience)).start()
    old[0].set_eventually("before", 1)
    old.wait_stored()
    for node in old:
        delete_at_once(node.data)
    for node in old:
        _assert_noticed(node)
    for node in old:
        reply = node.http.set_key("after", 1, timeout=10)
        assert reply.status in (503, 504)
        assert b"free up space" not in reply.body
        node.data.mkdir()
    for node in old:
        done = raft_server("backup", "--output", tmp_path / "backup", "--endpoints", node.address)
        assert done.code == 0, done
    with Cluster(tmp_path / "new", 1) as new:
        node = new[0]
        raft_server("restore", tmp_path / "backup", node.node_id, node.address, "--data-dir", node.data)
        new.start()
        assert node.store() == {"before": 1}


@pytest.mark.parametrize("harm", [delete_at_once, _replace_by_a_copy, _delete_segments])
def test_the_others_continue(make_cluster: MakeCluster, harm: Callable[[Path], None]) -> None:
    cluster = make_cluster(3).start()
    victim = cluster.wait_for_leader()
    victim.set_eventually("after", 0)
    cluster.wait_stored()
    harm(victim.data)
    _assert_noticed(victim)
    victim.set_eventually("after", 1)
    assert cluster.wait_for_leader() is not victim
    victim.stop()
    shutil.rmtree(victim.data, ignore_errors=True)
    victim.start()
    assert cluster.assert_stores_equal() == {"after": 1}


def test_a_follower_acknowledges_nothing_until_its_directory_is_back(stable_cluster: Cluster) -> None:
    leader = stable_cluster.wait_for_leader()
    victim, other = stable_cluster.others(leader)
    leader.set_eventually("k", 0)
    stable_cluster.wait_stored()
    other.kill()
    moved = victim.data.rename(victim.data.with_name("moved"))
    assert leader.http.post("/api/set?timeout_ms=1000", {"key": "k", "value": 1}).status == 504
    assert leader.store() == {"k": 0}
    moved.rename(victim.data)
    leader.set_eventually("k", 2)
    assert stable_cluster.assert_stores_equal() == {"k": 2}


def _fill_the_segment_of_a_moved_follower(cluster: Cluster) -> tuple[Node, Path]:
    leader = cluster.wait_for_leader()
    victim, _ = cluster.others(leader)
    leader.set_eventually("k", 0)
    cluster.wait_stored()
    moved = victim.data.rename(victim.data.with_name("moved"))
    for _ in range(SEGMENT_BYTES // 900_000 + 2):
        leader.set_eventually("k", "x" * 900_000)
    leader.set_eventually("k", 1)
    eventually(lambda: "disk_hung" in victim.problem_codes(), "it waits for the next segment")
    return victim, moved


def test_a_follower_that_waits_for_a_segment_continues_in_its_directory(stable_cluster: Cluster) -> None:
    victim, moved = _fill_the_segment_of_a_moved_follower(stable_cluster)
    moved.rename(victim.data)
    victim.wait_healthy()
    assert stable_cluster.assert_stores_equal() == {"k": 1}


def test_a_follower_that_waits_for_a_segment_can_be_saved(stable_cluster: Cluster, tmp_path: Path) -> None:
    victim, _ = _fill_the_segment_of_a_moved_follower(stable_cluster)
    victim.data.mkdir()
    done = raft_server("backup", "--stale", "--output", tmp_path / "backup", "--endpoints", victim.address)
    assert done.code == 0, done


def test_a_leader_acknowledges_nothing_until_its_directory_is_back(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    node.set_eventually("k", 0)
    node.cluster.wait_stored()
    moved = node.data.rename(node.data.with_name("moved"))
    assert node.http.post("/api/set?timeout_ms=500", {"key": "k", "value": 1}).status in (503, 504)
    moved.rename(node.data)
    node.set_eventually("k", 2)


def test_the_last_copy_can_be_saved_without_a_quorum(cluster: Cluster, tmp_path: Path) -> None:
    last, *others = cluster
    last.set_eventually("before", 1)
    cluster.wait_stored()
    for node in others:
        node.kill()
    delete_at_once(last.data)
    eventually(lambda: "add --stale" in str(last.why()), "it advises a stale backup")
    last.data.mkdir()
    done = raft_server("backup", "--stale", "--output", tmp_path / "backup", "--endpoints", last.address)
    assert done.code == 0, done
    with Cluster(tmp_path / "new", 1) as new:
        raft_server("restore", tmp_path / "backup", "node_0", new[0].address, "--data-dir", new[0].data)
        assert new.start()[0].store() == {"before": 1}


def test_a_directory_can_be_moved_back(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    node.set_eventually("after", 0)
    node.cluster.wait_stored()
    moved = node.data.rename(node.data.with_name("moved"))
    _assert_noticed(node)
    assert node.http.set_key("refused", 1).code == "disk_full"
    node.data.symlink_to(moved)
    node.set_eventually("after", 1)
    assert node.http.get("/readyz").status == 200
    node.kill()
    node.start().wait_healthy()
    eventually(lambda: node.store() == {"after": 1}, "it has kept the write")

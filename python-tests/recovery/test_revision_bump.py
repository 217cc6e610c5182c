"""Revisions and lease IDs keep growing when writes are lost."""

import shutil

import pytest
import raft_py
from raft_harness import etcd_api, eventually
from raft_harness.cli import raft_server
from raft_harness.ports import free_ports
from raft_harness.watch_stream import Watch


def recover(data, peers, *options):
    done = raft_server("recover", "--data-dir", data, "--peers", peers, "--yes", "--force", *options)
    assert done.code == 0, done


def lock(node):
    """Returns a new lease and the revision of a key with it."""
    lease = node.http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
    return lease, node.http.post("/api/set", {"key": "lock", "value": 1, "lease": lease}).ok()["revision"]


@pytest.mark.parametrize(("version", "snapshots"), [(7, 0), (6, 0), (5, 1), (3, 2)])
def test_each_recovery_continues_above_all_lost_writes(make_cluster, tmp_path, version, snapshots):
    cluster = make_cluster(1, arguments=[f"--max-cluster-version={version}"]).start()
    node = cluster[0]
    for _ in range(snapshots):
        node.http.post("/api/snapshot", {}).ok()
    kept = node.http.set_key("kept", 1).ok()["revision"]
    node.copy_data(tmp_path / "old")
    for _ in range(2):
        lost_lease, lost_revision = [lock(node) for _ in range(10)][-1]
        node.kill()
        node.wipe()
        shutil.copytree(tmp_path / "old", node.data)
        recover(node.data, cluster.peers)
        lease, revision = lock(cluster.start()[0])
        assert lease > lost_lease
        assert revision > lost_revision
        assert node.http.get_key("kept").ok()["revision"] == kept
        with Watch(node, f"?since={lost_revision}") as watch:
            assert watch.last().kind == "compacted"


@pytest.mark.parametrize("snapshots", [1, 3])
def test_recover_does_without_a_corrupt_latest_snapshot(make_cluster, snapshots):
    cluster = make_cluster(1, arguments=["--max-cluster-version=5"]).start()
    node = cluster[0]
    for n in range(snapshots):
        node.set_eventually(f"k{n}", n)
        node.http.post("/api/snapshot", {}).ok()
    node.set_eventually("last", 1)
    expected = node.store()
    node.kill()
    latest = max(node.data.glob("snapshot-*"))
    latest.write_bytes(latest.read_bytes()[:-8] + b"corrupt!")
    recover(node.data, cluster.peers, "--no-revision-bump")
    assert cluster.start().assert_stores_equal() == expected
    assert node.status()["level"] == 5


class Total:
    def __init__(self):
        self.total = 0

    @raft_py.replicated
    def add(self, amount):
        self.total += amount
        return self.total


@pytest.mark.parametrize("version", [3, 6])
def test_a_cluster_with_only_a_state_machine_is_recovered(tmp_path, version):
    [port] = free_ports(1)
    settings = {"peers": {"a": f"127.0.0.1:{port}"}, "data_dir": tmp_path / "a", "request_timeout": 30}
    with raft_py.RaftNode(
        "a", port, state_machine=(total := Total()), max_cluster_version=version, **settings
    ):
        total.add(1)
    recover(tmp_path / "a", f"a=127.0.0.1:{port}")
    for expected in (2, 3):
        with raft_py.RaftNode("a", port, state_machine=(total := Total()), **settings) as node:
            assert total.add(1) == expected
            node.snapshot()


def test_all_protocols_and_members_agree_on_bumped_revisions(stable_cluster):
    node = stable_cluster.followers()[0]
    http, once = node.http, {"Idempotency-Key": "once"}
    eventually(lambda: node.status()["level"] >= 6, "the cluster version is raised")
    before = http.set_key("k", 0, headers=once).ok()["revision"]
    assert http.post("/api/bump_revision", {"revision": 2**60}).status == 400
    with Watch(node, f"?since={before}") as watch:
        assert http.post("/api/bump_revision", {"revision": 5000}).ok()["revision"] == 5000
        assert http.set_key("k", 0, headers=once).ok()["revision"] == before
        revisions = [
            http.set_key("k", 1).ok()["revision"],
            http.delete_key("k").ok()["revision"],
            http.post("/api/txn", {"then": [{"set": {"key": "k", "value": 2}}]}).ok()["revision"],
            etcd_api.put(http, "k"),
        ]
        assert [change.id for change in watch.changes(4)] == revisions
        assert min(revisions) > 5000
    # This revision is ahead of the store's, because nothing changes.
    with Watch(node, f"?since={http.delete_key('missing').ok()['revision']}") as watch:
        assert http.set_key("k", 3).ok()["revision"] == watch.changes(1)[0].id
        assert http.post("/api/bump_revision", {"mark_compacted": True}).ok()["revision"] > 10**15
        assert watch.last().kind == "compacted"

    for _ in range(3):
        http.post("/api/snapshot", {}).ok()
    node.kill()
    node.wipe()
    node.start().set_eventually("k", 4)
    [revision] = {member.http.get_key("k").ok()["revision"] for member in stable_cluster}
    assert revision > 10**15

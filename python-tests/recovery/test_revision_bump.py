"""Revisions and lease IDs keep growing when writes are lost."""

import json
import shutil

import pytest
import raft_py
from raft_harness import JoiningNode, etcd_api, eventually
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
@pytest.mark.full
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


@pytest.mark.parametrize("version", [6, 7])
@pytest.mark.full
def test_the_etcd_term_does_not_decrease_after_a_rollback_and_a_bump(make_cluster, version):
    cluster = make_cluster(1, arguments=[f"--max-cluster-version={version}"]).start()
    node = cluster[0]

    def etcd_term():
        node.set_eventually("k", 1)
        status = node.http.post("/v3/maintenance/status", {}).ok()
        header = node.http.post("/v3/kv/range", {"key": "aw=="}).ok()["header"]
        assert status["raftTerm"] == status["header"]["raft_term"] == header["raft_term"]
        return int(header["raft_term"])

    eventually(lambda: node.status()["level"] == version, "the cluster version is raised")
    assert etcd_term() == node.status()["term"]
    for _ in range(2):
        cluster.wait_stored()
        node.take_disk_image()
        for _ in range(2):
            node.kill()
            cluster.start()
        before = etcd_term()
        node.kill()
        node.restore_disk_image()
        cluster.start()
        node.http.post("/api/bump_revision", {"mark_compacted": True}).ok()
        # A node of the previous release reports the real term, and all nodes must agree.
        assert etcd_term() > before if version == 7 else etcd_term() == node.status()["term"]


@pytest.mark.parametrize("snapshots", [1, 3])
@pytest.mark.full
def test_recover_skips_a_corrupt_latest_snapshot(make_cluster, snapshots):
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
@pytest.mark.full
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


@pytest.mark.parametrize(("version", "snapshots"), [(3, 0), (5, 2), (None, 0), (None, 2)])
@pytest.mark.full
def test_recover_warns_before_it_ends_a_version_hold(make_cluster, version, snapshots):
    cluster = make_cluster(1, arguments=[f"--max-cluster-version={version}"] if version else []).start()
    node = cluster[0]
    for n in range(snapshots + 1):
        node.set_eventually("k", n)
        if n:
            node.http.post("/api/snapshot", {}).ok()
    level = node.status()["level"]
    node.kill()
    command = ("recover", "--data-dir", node.data)
    report = json.loads(raft_server(*command, "--output=json").out)
    assert (report["cluster_version"], report["new_cluster_version"]) == (level, max(level, 6))
    bumped, kept = raft_server(*command).out, raft_server(*command, "--no-revision-bump").out
    done = raft_server(*command, "--no-revision-bump", "--peers", cluster.peers, "--force", "--yes").out
    if version is None:
        assert "cluster version" not in bumped + kept + done
        assert "--max-cluster-version" not in done
    else:
        assert f"raises the cluster version from {version} to 6" in bumped
        assert f"Start the nodes with --max-cluster-version {version}," in kept
        assert f"{node.data} --max-cluster-version {version}\n" in done


def recover_all(cluster, peers):
    directories = [f"--data-dir={node.data}" for node in cluster]
    done = raft_server("recover", *directories, "--force", "--peers", peers, "--yes")
    assert done.code == 0, done


@pytest.mark.full
def test_images_of_stopped_nodes_reuse_no_revision_after_a_forced_recovery(cluster):
    kept = lock(cluster[0])
    cluster.wait_stored()
    cluster.kill_all()
    for node in cluster:
        node.take_disk_image()
    cluster.start()[0].set_eventually("lost", 1)
    lost = [lock(cluster[0]) for _ in range(5)][-1]
    cluster.kill_all()
    for node in cluster:
        node.restore_disk_image()
    recover_all(cluster, cluster.peers)
    cluster.start()[0].set_eventually("new", 1)
    assert cluster.assert_stores_equal() == {"lock": 1, "new": 1}
    assert cluster[0].http.get_key("lock").ok()["revision"] == kept[1]
    assert all(new > old for new, old in zip(lock(cluster[0]), lost, strict=True))


@pytest.mark.full
@pytest.mark.parametrize(("copies", "snapshots"), [(1, 0), (3, 2)])
def test_a_staging_copy_is_a_cluster_of_its_own(stable_cluster, make_cluster, copies, snapshots):
    original, staging = stable_cluster, make_cluster(copies)
    for _ in range(snapshots):
        original[0].http.post("/api/snapshot", {}).ok()
    for n, copy in enumerate(staging):
        original[0].set_eventually("k", n)
        original.wait_stored()
        original[n].copy_data(copy.data)
    term = original[0].status()["term"]
    recover_all(staging, staging.peers)
    staging.start()
    staging.nodes.append(JoiningNode(staging, "joined", free_ports(1)[0]).start().wait_healthy())
    staging[-1].set_eventually("staging", 1)
    assert staging.assert_stores_equal() == {"k": copies - 1, "staging": 1}
    assert staging[0].status()["cluster_id"] != original[0].status()["cluster_id"]
    assert original.assert_stores_equal() == {"k": copies - 1}
    for node in original:
        assert node.status()["term"] == term
        assert not {"duplicate", "unwelcome", "went_back"} & set(node.problem_codes())
        assert not any(copy.address in node.log_text() for copy in staging)

"""No ordinary mistake makes a second cluster acknowledge a write, and a node that waits says why.

The simulator has the variations (`raft-sim/src/world/sole_voters.rs`).
"""

import time
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, JoiningNode, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server
from raft_harness.cluster import if_reachable
from raft_harness.ports import free_ports
from raft_harness.tls import TlsCluster
from raft_py import NoLeaderError, RaftClient, RaftNode
from raft_py.batteries import ReplCounter

# Longer than a node on loopback needs to elect itself.
ELECTION_SECONDS = 2


def start_alone(node: Node) -> Node:
    """Starts it with `--single`. Its next start uses the usual `--peers`."""
    command = [*node.command()[:3], "--single"]
    node.command = lambda: command  # type: ignore[method-assign]
    node.start()
    del node.command
    return node


def write_alone(node: Node, value: str) -> None:
    start_alone(node).set_eventually("k", value)
    node.stop()


def reason(node: Node, code: str, text: str = "") -> str:
    """Waits until the node reports this problem, and returns its detail and advice."""

    def find() -> str | None:
        texts = [f"{it['detail']}. {it['advice']}" for it in node.why()["reasons"] if it["code"] == code]
        return next((found for found in texts if text in found), None)

    return eventually(lambda: if_reachable(find), f"{node} reports {code} with {text!r}")


def assert_accepts_no_write(*nodes: Node) -> None:
    for node in nodes:
        node.wait_responding()
    end = time.monotonic() + ELECTION_SECONDS
    while time.monotonic() < end:
        for node in nodes:
            assert node.http.post("/api/set?timeout_ms=300", {"key": "k", "value": "lost"}).status == 503


def assert_all_vote(cluster: Cluster, value: str) -> None:
    cluster.start()
    for node in cluster:
        eventually(lambda node=node: [*node.member_roles().values()] == ["voter"] * len(cluster), "all vote")
    assert cluster.assert_stores_equal() == {"k": value}


def recover(node: Node, *options: str) -> CommandResult:
    peers = f"{node.node_id}={node.address}"
    return raft_server("recover", "--data-dir", node.data, "--peers", peers, "--yes", *options)


def back_up(address: str, file: Path) -> None:
    done = raft_server("backup", "--output", file, "--endpoints", address)
    assert done.code == 0, done


def restore(file: Path, node: Node) -> None:
    done = raft_server("restore", file, node.node_id, node.address, "--data-dir", node.data)
    assert done.code == 0, done


def test_new_nodes_wait_until_the_single_node_has_restarted(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    first, second, third = cluster
    start_alone(first).set_eventually("k", "kept")
    second.start()
    assert "restart node_0 with that list" in reason(second, "awaiting_peers", "waits until node_0")
    assert not {"not_added", "unwelcome"} & set(second.problem_codes())

    first.stop()
    first.start()
    reason(first, "awaiting_peers", "node_2 (connection refused")
    assert "node_2" in first.http.post("/api/set?timeout_ms=300", {"key": "k", "value": 1}).json()["detail"]
    eventually(lambda: "awaiting_peers" in first.log_text(), "it logs whom it waits for")
    third.start()
    assert_all_vote(cluster, "kept")


@pytest.mark.full
@pytest.mark.parametrize("disk", ["empty", "old"])
def test_the_first_node_of_a_grown_cluster_does_not_lead_alone(make_cluster: MakeCluster, disk: str) -> None:
    cluster = make_cluster()
    first = cluster[0]
    write_alone(first, "old")
    first.take_disk_image()
    assert_all_vote(cluster, "old")
    first.set_eventually("k", "new")
    cluster.wait_stored()
    cluster.kill_all()
    if disk == "old":
        first.restore_disk_image()
    else:
        first.wipe()
    assert_accepts_no_write(first.start())
    assert_all_vote(cluster, "new")


@pytest.mark.full
def test_four_new_nodes_wait_for_the_host_with_the_data(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(5)
    write_alone(cluster[0], "kept")
    assert_accepts_no_write(*(node.start() for node in cluster.nodes[1:]))
    reason(cluster[1], "awaiting_peers", "node_0 (connection refused")
    assert_all_vote(cluster, "kept")


@pytest.mark.full
def test_a_trial_directory_does_not_replace_the_real_data(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    real, trial, new = cluster
    write_alone(real, "real")
    write_alone(trial, "trial")
    assert_accepts_no_write(trial.start(), new.start())
    real.start()
    for node in real, trial:
        assert "--single on an unused port" in reason(node, "separate_cluster", "different clusters")
    assert_accepts_no_write(*cluster)
    trial.kill()
    trial.wipe()
    assert_all_vote(cluster, "real")


@pytest.mark.full
def test_workers_do_not_fail_over_to_a_peer_in_another_cluster(make_cluster: MakeCluster) -> None:
    real, trial = make_cluster(2)
    write_alone(real, "real")
    start_alone(trial).set_eventually("k", "trial")
    peers = {host.node_id: host.address for host in (real, trial)}
    settings = {"peers": peers, "data_dir": real.data, "request_timeout": TIMEOUT}
    with RaftNode(real.node_id, real.port, workers=True, **settings) as node:
        reason(real, "separate_cluster", "different clusters")
        with pytest.raises(NoLeaderError, match="separate clusters"):
            node.set("k", "lost")
        with pytest.raises(NoLeaderError, match="separate clusters"):
            node.get("k")
        # Another client belongs to neither node, and a stray node must not stop it.
        with RaftClient([real.address, trial.address], timeout=TIMEOUT) as client:
            assert client.get("k") == "trial"


@pytest.mark.full
def test_a_trial_directory_with_join_acknowledges_nothing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2).start()
    trial = JoiningNode(cluster, "trial", free_ports(1)[0])
    write_alone(trial, "trial")
    process = trial.start().process
    cluster.nodes.append(trial)

    def has_exited() -> bool:
        write = if_reachable(lambda: trial.http.post("/api/set?timeout_ms=300", {"key": "k", "value": 1}))
        if write is not None and write.status == 200:
            pytest.fail("it has acknowledged a write in its own cluster")
        return process is not None and not process.running

    eventually(has_exited, "it exits")
    assert "--join names cluster" in trial.log_text()


@pytest.mark.full
def test_a_restored_node_accepts_no_write_beside_the_old_members(cluster: Cluster, tmp_path: Path) -> None:
    restored, old, _ = cluster
    restored.set_eventually("k", "old")
    back_up(restored.address, tmp_path / "backup")
    restored.stop()
    old.set_eventually("k", "new")
    restored.wipe()
    restore(tmp_path / "backup", restored)
    start_alone(restored).wait_healthy().stop()
    assert_accepts_no_write(restored.start())
    reason(restored, "separate_cluster")
    assert old.http.get_key("k").ok()["value"] == "new"


@pytest.mark.full
def test_embedded_nodes_start_with_their_usual_peers_after_a_restore(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    hosts = make_cluster()
    peers = {host.node_id: host.address for host in hosts}

    def start_all() -> tuple[list[RaftNode], list[ReplCounter]]:
        counters = [ReplCounter() for _ in hosts]
        settings = {"peers": peers, "request_timeout": TIMEOUT}
        nodes = [
            RaftNode(host.node_id, host.port, data_dir=host.data, shared={"hits": hits}, **settings).start()
            for host, hits in zip(hosts, counters, strict=True)
        ]
        return nodes, counters

    nodes, counters = start_all()
    with nodes[0], nodes[1], nodes[2]:
        counters[0].inc()
        back_up(hosts[0].address, tmp_path / "backup")
    for host in hosts:
        host.wipe()
    restore(tmp_path / "backup", hosts[0])
    nodes, counters = start_all()
    with nodes[0], nodes[1], nodes[2]:
        assert [hits.inc() for hits in counters] == [2, 3, 4]
        eventually(lambda: [*hosts[0].member_roles().values()] == ["voter"] * 3, "all vote")


def test_old_members_accept_no_write_beside_their_recovered_successor(cluster: Cluster) -> None:
    recovered, *old = cluster
    recovered.set_eventually("k", "old")
    cluster.wait_stored()
    cluster.kill_all()
    assert recover(recovered).code == 0
    start_alone(recovered).set_eventually("k", "recovered")
    assert_accepts_no_write(*(node.start() for node in old))
    assert "move its data directory aside" in reason(old[0], "separate_cluster", "node_0 was recovered")

    # They do not resume while the recovered node restarts.
    recovered.stop()
    assert_accepts_no_write(*old)
    for node in old:
        node.kill()
        node.wipe()
    assert_all_vote(cluster, "recovered")


@pytest.mark.parametrize("kind", [Cluster, pytest.param(TlsCluster, marks=pytest.mark.full)])
def test_recover_refuses_beside_a_running_quorum(make_cluster: MakeCluster, kind: type[Cluster]) -> None:
    cluster = make_cluster(kind=kind).start()
    stopped, running, _ = cluster
    stopped.stop()
    running.set_eventually("k", "later")
    refused = recover(stopped)
    assert refused.code == 2, refused
    assert f"node_1 still runs at {running.address}" in refused.err
    assert not list(stopped.data.glob("replaced-*"))

    assert recover(stopped, "--force").code == 0
    running.set_eventually("k", "still")

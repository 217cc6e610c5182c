"""A single node is joined by another, or restarted with a peer list.

The simulator has the variations (`raft-sim/src/world/sole_voters.rs`).
"""

import pytest
from raft_harness import MakeCluster, Process, eventually, server_binary
from raft_harness.cli import run_client
from raft_harness.cluster import Cluster, if_reachable
from raft_harness.ports import free_ports
from raft_harness.python_binding import run
from raft_harness.tls import TlsCluster


def write_as_single_node(cluster, key):
    nodes, cluster.nodes = cluster.nodes, cluster.nodes[:1]
    cluster[0].start().set_eventually(key, 1)
    cluster[0].stop()
    cluster.nodes = nodes


def test_a_single_node_adds_its_peer_list_and_keeps_its_data(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    first, second, _ = cluster
    write_as_single_node(cluster, "kept")
    first.start()
    eventually(lambda: "awaiting_peers" in first.problem_codes_if_reachable(), "it waits for the others")
    assert "--join" not in str(first.status()["problems"])

    cluster.start()
    for node in cluster:
        eventually(lambda node=node: list(node.member_roles().values()) == ["voter"] * 3, "all three vote")
    assert "not_replicated" not in first.problem_codes()
    first.kill()
    second.set_eventually("later", 2)
    assert second.store()["kept"] == 1


@pytest.mark.parametrize("kind", [Cluster, pytest.param(TlsCluster, marks=pytest.mark.full)])
def test_a_member_on_the_directory_of_a_single_node_acknowledges_nothing(make_cluster, kind):
    cluster = make_cluster(kind=kind)
    first = cluster[0]
    write_as_single_node(cluster, "trial")
    first.take_disk_image()
    first.wipe()
    cluster.start()[0].set_eventually("real", 1)
    first.stop()
    first.copy_data(real := cluster.directory / "real")
    first.restore_disk_image()

    first.start()
    assert (
        eventually(lambda: if_reachable(lambda: first.http.set_key("lost", 1).status), "it responds") == 503
    )
    eventually(lambda: "separate_cluster" in first.problem_codes(), "it has met its peers")
    assert (first.http.set_key("lost", 1).status, first.http.get("/api/get/real").status) == (503, 503)
    assert first.store() == {"trial": 1}
    assert "not_replicated" not in first.problem_codes()
    eventually(lambda: "separate_cluster" in first.log_text(), "it logs the reason")
    assert first.problem_codes().count("separate_cluster") == 1
    assert "restart it on the right one" in first.why()["reasons"][0]["advice"]
    assert "client members" not in str(first.why()), "it refuses membership changes"

    first.stop()
    first.wipe()
    real.rename(first.data)
    assert cluster.start().assert_stores_equal() == {"real": 1}


@pytest.mark.full
def test_the_loss_of_another_member_is_not_blamed_on_the_data_directory(tmp_path):
    ports = dict(zip("ab", free_ports(2), strict=True))
    address = f"127.0.0.1:{ports['a']}"

    def start(name, *options):
        return Process([server_binary(), name, str(ports[name]), *options], tmp_path / name, tmp_path)

    def explain_outage():
        explanation = run_client(address, "why").out
        return explanation if "a has no leader" in explanation else None

    peers = ",".join(f"{name}=127.0.0.1:{port}" for name, port in ports.items())
    first = start("a", "--peers", peers)
    second = start("b", "--peers", peers)
    try:
        eventually(lambda: run_client(address, "set", "k", "1").code == 0, "both vote")
        first.kill()
        first = start("a", "--single")
        eventually(lambda: "started_as_single" in run_client(address, "why").out, "it names the restart")
        second.kill()
        assert "data directory" not in eventually(explain_outage, "a has lost its quorum")

        # A new process cannot tell this outage from a start on the wrong directory.
        first.kill()
        first = start("a", "--single")
        eventually(
            lambda: "belongs to a cluster with b" in run_client(address, "why").out, "it gives the hint"
        )
    finally:
        first.kill()
        second.kill()


@pytest.mark.full
def test_python_reports_a_separate_cluster_without_a_log_handler(tmp_path):
    done = run(f"""
        import io
        from raft_harness import eventually
        from raft_harness.ports import free_ports

        ports = dict(zip("ab", free_ports(2)))
        def node(name, **members):
            return RaftNode(name, ports[name], data_dir={str(tmp_path)!r} + "/" + name, **members)

        for name in ports:
            with node(name, single=True, request_timeout=TIMEOUT) as single:
                single.set("k", name)
        peers = {{name: f"127.0.0.1:{{port}}" for name, port in ports.items()}}
        sys.stderr = printed = io.StringIO()
        try:
            with node("a", peers=peers), node("b", peers=peers):
                eventually(lambda: printed.getvalue().count("separate_cluster") >= 2, "both print it", 30)
        finally:
            sys.stderr = sys.__stderr__
    """)
    assert done.returncode == 0, done.stderr

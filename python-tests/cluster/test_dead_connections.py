"""Nodes and clients leave connections that lead nowhere, and keep those that are only slow."""

import signal
from pathlib import Path

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, Node, eventually, namespaces
from raft_harness.cli import raft_server
from raft_harness.high_latency import BYTES_PER_SECOND, LowBandwidthCluster, ProxiedCluster, ProxiedNode
from raft_harness.ports import free_ports
from raft_harness.proxy import LatencyProxy
from raft_harness.stateful_set import StatefulSet
from raft_harness.tls import Certificates

REASON = namespaces.unavailable_reason()
needs_namespaces = pytest.mark.skipif(REASON is not None, reason=str(REASON))


@pytest.mark.parametrize("size", [2, pytest.param(5, marks=pytest.mark.full)])
@pytest.mark.full
def test_silent_peer_connections_are_replaced(make_cluster, size):
    cluster = make_cluster(size, kind=LowBandwidthCluster).start()
    for node in cluster:
        node.proxy.silence()
    for node in cluster:
        node.set_eventually("k", 1)


@pytest.mark.full
def test_a_message_that_takes_longer_than_the_ping_timeout_arrives(make_cluster):
    arguments = ["--request-timeout", "60s", "--log-level", "info,raft_node::node::transport=debug"]
    cluster = make_cluster(2, kind=LowBandwidthCluster, arguments=arguments).start()
    leader = cluster.wait_for_leader()
    leader.http.set_key("large", "x" * 7 * BYTES_PER_SECOND, timeout=60).ok()
    assert "a stream to a peer ended" not in leader.log_text()


class DistantTlsNode(ProxiedNode):
    def command(self) -> list[str | Path]:
        return [*super().command(), *Certificates(self.cluster.directory).options(self.node_id)]


class DistantTlsCluster(ProxiedCluster):
    def _make_nodes(self, size: int) -> list[Node]:
        Certificates.make(self.directory, *(f"node_{n}" for n in range(size)))
        proxies = [LatencyProxy(port, 0.3) for port in free_ports(size)]
        return [DistantTlsNode(self, f"node_{n}", proxy) for n, proxy in enumerate(proxies)]


@pytest.mark.full
def test_members_and_clients_connect_with_tls_at_a_round_trip_of_600_ms(make_cluster):
    cluster = make_cluster(kind=DistantTlsCluster)
    for node in cluster:
        node.start()
    env = {"RAFT_TLS_CA": str(cluster.directory / "ca.crt"), "RAFT_ENDPOINTS": cluster.endpoints}
    assert raft_server("client", "set", "k", "v", "--timeout", "60s", env=env, timeout=70).err == ""


@needs_namespaces
@pytest.mark.full
def test_members_reconnect_during_a_dns_outage(make_cluster):
    cluster = make_cluster(kind=StatefulSet).start()
    cluster.publish_names([])
    cluster.isolate(cluster[0])
    eventually(lambda: cluster[0].problem_codes().count("peer_unreachable") == 2, "its connections end")
    cluster.heal()
    cluster[0].set_eventually("k", 1)


@needs_namespaces
@pytest.mark.full
def test_clients_leave_two_partitioned_nodes_long_before_their_timeout(make_cluster):
    cluster = make_cluster(5, kind=namespaces.NamespaceCluster).start()
    cluster.split(cluster.nodes[:2], cluster.nodes[2:])
    for node in cluster.nodes[:2]:
        node.wait_without_leader()
    for command in (["set", "k", "v"], ["get", "k"], ["lock", "l", "--", "true"], ["snapshot"]):
        done = cluster.client("--endpoints", cluster.endpoints, "--timeout", "10m", *command, timeout=40)
        assert done.code == 0, done


def test_a_draining_node_is_not_ready_but_serves_until_another_signal(make_cluster):
    cluster = make_cluster(arguments=["--drain-delay", "10m"], env=LONG_REQUEST_TIMEOUT).start()
    node = cluster[0]
    node.process.send(signal.SIGTERM)
    eventually(lambda: node.http.get("/readyz").code == "shutting_down", "it is not ready")
    node.set_eventually("k", 1)
    assert node.http.get("/livez").status == 200
    assert raft_server("client", "safe-to-stop", "node_1", "--endpoints", cluster.endpoints).code != 0
    node.process.send(signal.SIGINT)
    assert node.process.wait() == 0


@pytest.mark.full
def test_a_node_stops_after_its_drain_delay(make_cluster):
    node = make_cluster(1, arguments=["--drain-delay", "200"]).start()[0]
    assert node.stop() == 0
    assert "draining" in node.log_text()

"""A worker's linearizable reads begin at its own node, but only where that saves a round trip."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cluster import LONG_ELECTION_TIMEOUTS, Cluster, MakeCluster, Node
from raft_harness.high_latency import ProxiedCluster
from raft_harness.proxy import LatencyProxy, ThrottlingProxy
from raft_harness.python_binding import make_leader
from raft_py import RaftClient, RaftNode

READS = 50


class Hosts(ProxiedCluster):
    def _make_proxy(self, port: int) -> ThrottlingProxy:
        return ThrottlingProxy(port, float("inf"))


class Regions(ProxiedCluster):
    def _make_proxy(self, port: int) -> ThrottlingProxy:
        return LatencyProxy(port, 0.05)


@contextlib.contextmanager
def worker_beside_a_follower(hosts: Cluster) -> Iterator[tuple[RaftNode, RaftClient]]:
    """Yields a worker on the first host, and a client of the leader, which is on the second."""
    own, leader = hosts[0], hosts[1]
    peers = {node.node_id: node.address for node in hosts} | {own.node_id: f"{own.host}:{own.port}"}
    worker = RaftNode(own.node_id, own.port, peers=peers, client_only=True, request_timeout=TIMEOUT)
    with RaftClient([leader.address], timeout=TIMEOUT) as client, worker:
        make_leader(client, leader.node_id)
        hosts.wait_settled()
        worker.set("key", "old")  # The first write discovers the leader.
        yield worker, client


def requests_to(node: Node) -> float:
    return sum(count for name, count in node.metrics().items() if name.startswith("raft_http_requests_total"))


def serves_the_reads(node: Node, worker: RaftNode) -> bool:
    before = requests_to(node)
    for _ in range(READS):
        worker.get("key")
    return requests_to(node) - before >= READS


def test_the_own_follower_serves_linearizable_reads(make_cluster: MakeCluster) -> None:
    hosts = make_cluster(arguments=LONG_ELECTION_TIMEOUTS).start()
    with worker_beside_a_follower(hosts) as (worker, client):
        eventually(lambda: serves_the_reads(hosts[0], worker), "the follower serves them")
        for n in range(READS):
            client.set("key", n)
            assert worker.get("key") == n


@pytest.mark.full
@pytest.mark.parametrize(("kind", "problem"), [(Regions, "link_slow"), (Hosts, "peer_unreachable")])
def test_it_serves_them_with_slow_links_or_an_absent_member(
    make_cluster: MakeCluster, kind: type[Cluster], problem: str
) -> None:
    hosts = make_cluster(kind=kind, arguments=LONG_ELECTION_TIMEOUTS).start()
    hosts.wait_settled()
    if problem == "peer_unreachable":
        hosts[2].kill()
    eventually(lambda: problem in hosts[0].problem_codes(), "the problem is reported")
    with worker_beside_a_follower(hosts) as (worker, _):
        eventually(lambda: serves_the_reads(hosts[0], worker), "the follower serves them")
        assert problem in hosts[0].problem_codes()


@pytest.mark.full
def test_with_five_voters_the_leader_serves_them(make_cluster: MakeCluster) -> None:
    hosts = make_cluster(5, arguments=LONG_ELECTION_TIMEOUTS).start()
    with worker_beside_a_follower(hosts) as (worker, _):
        eventually(lambda: serves_the_reads(hosts[1], worker), "the leader serves them")
        assert not any(serves_the_reads(hosts[0], worker) for _ in range(10))


@pytest.mark.full
@pytest.mark.parametrize("fault", ["kill", "pause", "partition"])
def test_they_avoid_an_unavailable_node_and_return(make_cluster: MakeCluster, fault: str) -> None:
    hosts = make_cluster(kind=Hosts, arguments=LONG_ELECTION_TIMEOUTS).start()
    own = hosts[0]
    with worker_beside_a_follower(hosts) as (worker, client):
        eventually(lambda: serves_the_reads(own, worker), "the follower serves them")
        with contextlib.ExitStack() as recovery:
            if fault == "partition":
                recovery.enter_context(own.proxy.paused())
            else:
                getattr(own, fault)()
                recovery.callback(own.start if fault == "kill" else own.resume)
            client.set("key", "new")
            assert worker.get("key") == "new"
            eventually(lambda: serves_the_reads(hosts[1], worker), "the leader serves them")
        own.wait_healthy()
        eventually(lambda: serves_the_reads(own, worker), "the follower serves them again")

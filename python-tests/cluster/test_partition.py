"""Network partitions that silently drop packets, while connections stay open.

A leader that is partitioned from the quorum never serves a linearizable read or acknowledges a write. After
the partition heals, it becomes a follower.
"""

import time

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, MakeCluster, Node, Unreachable, eventually
from raft_harness.namespaces import NamespaceCluster, NamespaceHttp, NamespaceNode, unavailable_reason

REASON = unavailable_reason()
pytestmark = [pytest.mark.full, pytest.mark.skipif(REASON is not None, reason=str(REASON))]


@pytest.fixture(params=[()], ids=["default"])
def network(request: pytest.FixtureRequest, make_cluster: MakeCluster) -> NamespaceCluster:
    cluster = make_cluster(3, kind=NamespaceCluster, arguments=request.param)
    assert isinstance(cluster, NamespaceCluster)
    cluster.start()
    cluster.wait_for_leader()
    return cluster


def outcome(node: Node, kind: str, timeout_ms: int = 400) -> tuple[int, object]:
    """The status and value of a read or write. The status is 0 if there was no response."""
    assert isinstance(node, NamespaceNode)
    cluster = node.cluster
    assert isinstance(cluster, NamespaceCluster)
    door = NamespaceHttp(cluster.hub, node.host, node.port, timeout=3)
    try:
        if kind == "read":
            reply = door.get(f"/api/get/k?timeout_ms={timeout_ms}")
        else:
            reply = door.post(f"/api/set?timeout_ms={timeout_ms}", {"key": "k", "value": "from the past"})
    except Unreachable:
        return 0, None
    finally:
        door.close()
    return reply.status, reply.json().get("value")


@pytest.mark.parametrize("network", [(), LONG_ELECTION_TIMEOUTS], indirect=True, ids=["default", "calm"])
def test_a_leader_partitioned_from_the_quorum(network: NamespaceCluster) -> None:
    leader = network.wait_for_leader()
    term = leader.status()["term"]
    leader.http.set_key("k", "old").ok()
    majority = network.others(leader)
    network.isolate(leader)

    # It serves nothing from the start, even while it still believes that it is the leader.
    early = [outcome(leader, kind) for kind in ("read", "write", "read", "write")]
    assert all(status in (0, 503, 504) for status, _ in early), early

    majority[0].set_eventually("k", "new")
    new = eventually(
        lambda: next((n for n in majority if n.status()["state"] == "leader"), None), "a new leader"
    )
    for node in majority:
        assert node.http.get_key("k").ok()["value"] == "new"
    late = [outcome(leader, kind) for kind in ("read", "write") * 3]
    assert all(status in (0, 503, 504) for status, _ in late), late
    assert leader.http.get_key("k", consistency="stale").ok()["value"] == "old", "stale is stale"
    eventually(lambda: leader.status()["state"] != "leader", "it steps down by itself (CheckQuorum)")
    leader.wait_without_leader()
    why = leader.why()
    assert {r["node_id"] for r in why["reasons"]} >= {n.node_id for n in majority}, why
    assert leader.status()["term"] <= new.status()["term"], "cut off, it does not run up the term (PreVote)"

    new_term = new.status()["term"]
    assert new_term > term
    network.heal()
    eventually(lambda: leader.status()["state"] == "follower", "it follows")
    eventually(lambda: leader.status()["leader_id"] in {n.node_id for n in majority}, "one of the others")
    if network.arguments:
        assert new.status()["term"] == new_term, "its return caused no election"
    assert leader.http.get_key("k").ok()["value"] == "new"
    assert network.assert_stores_equal()["k"] == "new"


def test_reads_at_the_start_of_a_partition(network: NamespaceCluster) -> None:
    """Reads continue on the partitioned leader while a new leader accepts a write.

    No read may return the old value once the new one is acknowledged.
    """
    for n in range(3):
        leader = network.wait_for_leader()
        leader.http.set_key("k", f"old {n}").ok()
        majority = network.others(leader)
        network.isolate(leader)
        majority[0].set_eventually("k", f"new {n}")
        for _ in range(5):
            status, value = outcome(leader, "read", 200)
            assert status in (0, 503, 504) or value == f"new {n}"
        network.heal()
        network.wait_healthy()
        network.assert_stores_equal()


@pytest.mark.parametrize("network", [LONG_ELECTION_TIMEOUTS], indirect=True, ids=["calm"])
def test_a_follower_that_was_partitioned_causes_no_election(network: NamespaceCluster) -> None:
    leader = network.wait_for_leader()
    term = leader.status()["term"]
    follower, other = network.followers()
    network.isolate(follower)
    follower.wait_without_leader()
    for n in range(100):
        (leader, other)[n % 2].http.set_key(f"k/{n}", n).ok()
    status, _ = outcome(follower, "read")
    assert status in (503, 504)
    network.heal()
    follower.wait_healthy()
    assert len(network.assert_stores_equal()) == 100
    assert network.wait_for_leader().status()["term"] == term


@pytest.mark.parametrize("network", [LONG_ELECTION_TIMEOUTS], indirect=True, ids=["calm"])
def test_a_chain(network: NamespaceCluster) -> None:
    """The leader and one follower cannot reach each other, but both reach the third node.

    Writes continue, and leadership stabilises instead of flapping.
    """
    leader = network.wait_for_leader()
    cut, middle = network.followers()
    network.cut(leader, cut)
    for n in range(50):
        middle.set_eventually(f"k/{n}", n)
    term = middle.status()["term"]
    time.sleep(5)  # some election timeouts in which nothing should happen
    for n in range(50, 60):
        middle.set_eventually(f"k/{n}", n)
    assert middle.status()["term"] <= term + 1
    network.heal()
    network.wait_healthy()
    assert len(network.assert_stores_equal()) == 60


def test_all_nodes_are_partitioned_and_healed(network: NamespaceCluster) -> None:
    first, second, third = network.nodes
    first.http.set_key("k", 1).ok()
    for one, other in ((first, second), (second, third), (first, third)):
        network.cut(one, other)
    for node in network:
        node.wait_without_leader()
        assert outcome(node, "write")[0] in (503, 504)
    network.heal()
    network.wait_healthy()
    second.set_eventually("k", 2)
    assert network.assert_stores_equal()["k"] in (2, "from the past")


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_replace_spares_a_member_that_only_the_new_host_cannot_reach(
    make_cluster: MakeCluster, role: str
) -> None:
    cluster = make_cluster(4, kind=NamespaceCluster, arguments=LONG_ELECTION_TIMEOUTS)
    assert isinstance(cluster, NamespaceCluster)
    new = cluster.nodes.pop()
    try:
        leader = cluster.start().wait_for_leader()
    finally:
        cluster.nodes.append(new)
    assert isinstance(new, NamespaceNode)
    old = leader if role == "leader" else cluster.others(leader)[0]
    cluster.cut(new, old)
    new.joins = True
    cluster.arguments += ["--replace", old.node_id]
    new.start()
    reason = "cannot ask the leader" if role == "leader" else "which still runs"
    eventually(lambda: reason in new.log_text(), "it spares the member")
    assert set(leader.member_roles()) == {"node_0", "node_1", "node_2"}

    old.kill()
    roles = {node.node_id: "voter" for node in cluster.alive}
    eventually(lambda: new.member_roles() == roles, "it replaces the dead member")

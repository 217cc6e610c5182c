"""`why`, `status`, `safe-to-stop` and the metrics agree on the state of the cluster."""

import json
from functools import partial

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, JoiningNode, eventually, namespaces
from raft_harness.cli import raft_server
from raft_harness.ports import free_ports
from raft_py import RaftClient, RaftNode
from raft_py.batteries import ReplCounter

pytestmark = pytest.mark.full

REASON = namespaces.unavailable_reason()


@pytest.mark.parametrize("size", [3, 4, 5])
def test_all_interfaces_count_the_same_failures(make_cluster, size):
    cluster = make_cluster(size, arguments=LONG_ELECTION_TIMEOUTS).start()
    client = partial(raft_server, "client", "--endpoints", cluster.endpoints)

    def agree(tolerance):
        leader = cluster.wait_for_leader()
        for command in ("status", "why"):
            done = client(command, "-o", "json")
            verdict = json.loads(done.out)["verdict"]
            assert (done.code, verdict["leader_id"]) == (0, leader.node_id)
            assert verdict["failure_tolerance"] == tolerance
        assert leader.metrics().get("raft_failure_tolerance") == tolerance
        assert all(node.metrics()["raft_has_quorum"] for node in cluster.alive)
        table = client("status").out
        assert "no endpoint could be reached" not in table
        for node, row in zip(cluster, table.splitlines()[1:], strict=False):
            assert row.startswith(node.node_id)
            assert client("safe-to-stop", node.node_id).code == int(node.running and tolerance == 0)
        return '"nobody" is not a member' in client("safe-to-stop", "nobody").one_line_error()

    for tolerance in range(size - cluster.majority, -1, -1):
        eventually(partial(agree, tolerance), f"the tolerance is {tolerance}", interval=0.3)
        cluster.wait_for_leader().kill()
    for node in cluster.alive:
        node.wait_without_leader()
        assert node.metrics()["raft_has_quorum"] == 0
        assert node.metrics()["raft_election_timeout_seconds"] == 1
    assert (client("status").code, client("safe-to-stop", "node_0").code) == (3, 3)
    assert "No node that responded is part of a quorum" in client("why").out


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.parametrize("fault", ["isolated", "cut from the leader"])
def test_why_reports_the_majority_from_any_endpoint(make_cluster, fault):
    cluster = make_cluster(kind=namespaces.NamespaceCluster, arguments=LONG_ELECTION_TIMEOUTS).start()
    leader = cluster.wait_for_leader()
    minority, other = cluster.others(leader)
    cluster.split([minority], [leader, other] if fault == "isolated" else [leader])
    minority.wait_without_leader()
    for node in minority, leader:
        eventually(lambda node=node: "peer_unreachable" in node.problem_codes(), "the connection ends")
    for nodes in [minority], [minority, other, leader], [other, minority]:
        said = cluster.client("why", "--endpoints", ",".join(node.address for node in nodes)).out
        assert said.startswith(f"{leader.node_id} leads, but {minority.node_id} ")
        assert "leads with a quorum. Available voters: 2 of 3." in said
        assert "recover" not in said
        assert "replace" not in said


def test_a_member_that_joined_is_not_said_to_have_lost_its_data(cluster):
    joined = JoiningNode(cluster, "joined", free_ports(1)[0]).start()
    cluster.nodes.append(joined)
    joined.wait_healthy()
    eventually(lambda: all(node.member_roles().get("joined") == "voter" for node in cluster), "it votes")
    leader = cluster.wait_for_leader()
    observer = cluster[0] if leader is joined else leader
    for node in cluster.others(observer, joined):
        node.kill()
    observer.wait_without_leader()
    assert "majority_lost" not in observer.problem_codes()
    joined.kill()
    joined.wipe()
    # Without a leader nobody adds it again, but the members still connect to it.
    joined.start()
    eventually(lambda: "joined lost all data" in str(observer.why()), "a real loss is reported")


@pytest.mark.parametrize("size", [1, 3])
def test_there_is_no_verdict_on_two_clusters_that_both_have_a_leader(make_cluster, size):
    one, other = (make_cluster(n, arguments=LONG_ELECTION_TIMEOUTS).start() for n in (size, 3))

    def client(nodes, *command):
        return raft_server("client", "--endpoints", ",".join(node.address for node in nodes), *command)

    for nodes in [*one, *other], [*other, *one], [one[-1], other.followers()[0]]:
        stop, status = client(nodes, "safe-to-stop", "node_0"), client(nodes, "status")
        assert "different clusters" in stop.one_line_error()
        assert (status.code, status.err) == (2, stop.err)
        assert all(node.address in status.out for node in nodes)
        assert "quorum" not in status.out
        assert json.loads(client(nodes, "status", "-o", "json").out)["verdict"] is None
    assert client(other, "status").code == 0

    for node in other.others(other[0]):
        node.kill()
    other[0].wait_without_leader()
    assert client([other[0], *one], "status").code == 0
    assert "different clusters" in client([other[0], *one], "safe-to-stop", "node_0").one_line_error()


def test_a_single_holder_of_the_cluster_version_is_no_problem(make_cluster):
    cluster = make_cluster(arguments=["--max-cluster-version=5"])
    cluster[1].start()
    cluster.arguments = []
    cluster.start()

    def is_shown_as_held():
        for node in cluster:
            why = node.why()
            assert "held at 5 by --max-cluster-version" in why["summary"]
            assert why["reasons"] == []
        return cluster[0].why()["summary"].endswith("on node_1)")

    eventually(is_shown_as_held, "all members report the hold")
    why = raft_server("client", "--endpoints", cluster.endpoints, "why", "-o", "json")
    assert json.loads(why.out)["reasons"] == []


def test_members_with_different_state_machines_get_the_advice_for_a_refusal():
    ports = free_ports(3)
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=True)}
    with (
        RaftNode("a", ports[0], peers=peers, ephemeral=True, state_machine=ReplCounter()),
        RaftNode("b", ports[1], peers=peers, ephemeral=True),
        RaftClient([peers["a"], peers["b"]]) as client,
    ):

        def refusals():
            return [it for it in client.explain()["reasons"] if "state machine" in it["detail"]]

        eventually(lambda: len(refusals()) == 2, "each refuses the other")
        assert all("fix the problem that it reports" in it["advice"] for it in refusals())
        waiting = [it["advice"] for it in client.explain()["reasons"] if it["code"] == "not_admitted"]
        assert [advice.partition(".")[0] for advice in waiting] == ["Start c"] * 2

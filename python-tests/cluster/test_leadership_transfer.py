"""Leadership transfer, through every interface."""

import json
import statistics
import time
from typing import Any

import pytest
from raft_harness import Cluster, Node, eventually
from raft_harness.cli import raft_server
from raft_harness.load import Load


def leader_of(cluster: Cluster) -> str:
    return str(cluster.wait_for_leader().node_id)


def wait_for_followers(cluster: Cluster) -> None:
    """A leader refuses a transfer to a follower that has not responded in its term."""
    eventually(
        lambda: all(peer["match_index"] for peer in cluster.wait_for_leader().status()["peers"].values()),
        "all followers have responded",
    )


def transfer_leadership(asked: Node, target: Node) -> dict[str, Any]:
    """Retries, because a new leader or a busy host may refuse the first request."""

    def answer() -> dict[str, Any] | None:
        reply = asked.http.post("/api/transfer", {"node_id": target.node_id})
        assert reply.status in (200, 409), reply.body
        return reply.json() if reply.status == 200 else None

    found: dict[str, Any] = eventually(answer, f"{target} leads")
    return found


def test_through_any_node_to_a_named_target(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    leader_of(cluster)
    for target in cluster:
        for asked in cluster:
            answer = transfer_leadership(asked, target)
            assert (answer["success"], answer["leader_id"]) == (True, target.node_id)
            assert target.status()["state"] == "leader"
            assert target.status()["term"] == answer["term"]


@pytest.mark.full
def test_without_a_named_target(stable_cluster: Cluster) -> None:
    before = leader_of(stable_cluster)
    answer = stable_cluster[0].http.post("/api/transfer", {}).ok()
    assert answer["leader_id"] != before
    assert stable_cluster.wait_for_leader().node_id == answer["leader_id"]


def refusal_reason(node: Node, target: str) -> str:
    """The reason why the transfer to this node is refused."""
    reply = node.http.post("/api/transfer", {"node_id": target})
    assert (reply.status, reply.code) == (409, "conflict"), reply.body
    return str(reply.json()["reason"])


@pytest.mark.full
def test_an_invalid_transfer_is_refused_and_changes_nothing(stable_cluster: Cluster) -> None:
    leader = stable_cluster.wait_for_leader()
    gone, asked = stable_cluster.others(leader)
    gone.kill()
    term = leader.status()["term"]
    for node in leader, asked:
        eventually(lambda: refusal_reason(node, "nobody") == "no_such_member", f"{node} knows nobody")  # noqa: B023
        eventually(lambda: refusal_reason(node, gone.node_id) == "not_connected", f"{node} misses one")  # noqa: B023
    for body in [{"node_id": ""}, {"node_id": "a b"}, {"node_id": 1}, {"to": "node_0"}, []]:
        assert asked.http.post("/api/transfer", body).code == "bad_request"
    assert (leader.status()["state"], leader.status()["term"]) == ("leader", term)


@pytest.mark.full
def test_from_the_cli(stable_cluster: Cluster) -> None:
    wait_for_followers(stable_cluster)
    endpoints = ["--endpoints", stable_cluster.endpoints]
    said = raft_server("client", "transfer", "node_1", *endpoints)
    assert (said.code, said.out.startswith("node_1 leads term ")) == (0, True), said
    wait_for_followers(stable_cluster)
    said = raft_server("client", "transfer", "--output", "json", *endpoints)
    assert json.loads(said.out)["leader_id"] in ("node_0", "node_2"), said
    said = raft_server("client", "transfer", "nobody", *endpoints)
    assert (said.code, "nobody is not a member" in said.one_line_error()) == (2, True), said


@pytest.mark.full
def test_under_load_nothing_is_lost(stable_cluster: Cluster) -> None:
    """Transfers leadership twenty times while clients write, and prints the duration of each transfer."""
    leader_of(stable_cluster)
    gaps = []
    with Load(stable_cluster.nodes) as load:
        load.wait_for_progress(30)
        for turn in range(20):
            target = stable_cluster[turn % 3]
            began = time.monotonic()
            reply = stable_cluster[(turn + 1) % 3].http.post("/api/transfer", {"node_id": target.node_id})
            if reply.status == 200:
                gaps.append((time.monotonic() - began) * 1000)
            load.wait_for_progress(20)
    assert len(gaps) >= 15
    print(f"leadership was handed over {len(gaps)} times, in {statistics.median(gaps):.1f} ms (median)")
    print(load.assert_nothing_lost(stable_cluster.assert_stores_equal()))

"""Links with a high latency or a low bandwidth."""

import asyncio
import re
from functools import partial

import pytest
from raft_harness import MakeCluster, Node, eventually
from raft_harness.high_latency import (
    BYTES_PER_SECOND,
    DistantMemberCluster,
    HighLatencyCluster,
    LowBandwidthCluster,
)
from raft_py import AsyncRaftClient

pytestmark = pytest.mark.full


def test_default_timeouts_adapt_and_every_node_serves_reads(make_cluster):
    cluster = make_cluster(kind=HighLatencyCluster)
    cluster.start()
    term = cluster.wait_for_leader().status()["term"]
    for n, node in enumerate(cluster):
        node.http.set_key("k", n).ok()
        assert [other.http.get_key("k").ok()["value"] for other in cluster] == [n] * 3
    assert cluster.wait_for_leader().status()["term"] == term
    for node in cluster:
        eventually(lambda node=node: node.http.get("/readyz").status == 200, f"{node} is ready")


def test_a_distant_member_that_was_wiped_gets_its_vote_back(make_cluster):
    cluster = make_cluster(kind=DistantMemberCluster)
    cluster.start()
    distant = cluster[0]
    distant.kill()
    distant.wipe()
    distant.start()
    distant.wait_responding()

    def votes_again():
        # After a linearizable read, the node has the configuration that made it a learner.
        is_current = distant.http.get_key("k").status == 200
        return is_current and [member["role"] for member in distant.status()["members"]] == ["voter"] * 3

    eventually(votes_again, "the distant member is a voter")
    cluster[1].kill()
    eventually(lambda: cluster[2].http.set_key("k", 1).status == 200, "it forms a quorum with one other")


def test_timeouts_that_are_set_to_their_default_values_do_not_adapt(make_cluster):
    cluster = make_cluster(kind=HighLatencyCluster, arguments=["--election-timeout-max", "300"])
    for node in cluster:
        node.start()
    cluster[0].wait_responding()
    eventually(lambda: "timeout is 150 to 300 ms" in cluster[0].why()["summary"], "why blames the timeouts")


def test_why_names_the_settings_that_fix_a_timeout_below_the_round_trip(make_cluster):
    cluster = make_cluster(kind=DistantMemberCluster, arguments=["--heartbeat-interval", "40"])
    for node in cluster:
        node.start()
    near = cluster[1].wait_responding()

    def advice():
        reasons = [r for r in near.why()["reasons"] if r["code"] == "link_slow" and r["node_id"] == "node_0"]
        return [reason["advice"] for reason in reasons if "is fixed" in reason["advice"]]

    assert "heartbeat-interval" in eventually(advice, "why blames the settings")[0]


def test_a_value_that_takes_many_election_timeouts_to_arrive_causes_no_election(make_cluster):
    timeouts = ["--election-timeout-min", "1000", "--election-timeout-max", "1100"]
    cluster = make_cluster(kind=LowBandwidthCluster, arguments=[*timeouts, "--request-timeout", "60s"])
    cluster.start(30)
    leader = cluster.wait_for_leader()
    term = leader.status()["term"]
    for node in leader, next(node for node in cluster if node is not leader):
        node.http.set_key("large", "x" * 3 * BYTES_PER_SECOND, timeout=60).ok()
    assert cluster.wait_for_leader().status()["term"] == term


def test_a_burst_at_the_only_follower_causes_no_election(make_cluster):
    """The follower's acknowledgements wait behind its forwarded writes for several election timeouts."""
    timeouts = ["--election-timeout-min", "2000", "--election-timeout-max", "2100"]
    cluster = make_cluster(kind=LowBandwidthCluster, arguments=[*timeouts, "--request-timeout", "60s"])
    cluster.start(30)
    leader = cluster.wait_for_leader()
    follower, absent = cluster.others(leader)
    absent.kill()
    term = leader.status()["term"]
    # Each value is too short to count as contact while it arrives.
    value = "x" * (BYTES_PER_SECOND // 100)

    async def write_burst():
        async with AsyncRaftClient([f"{follower.host}:{follower.port}"], timeout=60) as client:
            await asyncio.gather(*(client.set(f"k/{n}", value) for n in range(600)))

    asyncio.run(write_burst())
    assert (cluster.leader(), leader.status()["term"]) == (leader, term)


def test_fixed_timeouts_that_are_too_short_are_named_and_the_suggested_ones_work(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(kind=HighLatencyCluster, arguments=["--election-timeout-max", "250"])
    for node in cluster:
        node.start()

    def late(node: Node) -> str | None:
        return next((r["advice"] for r in node.why()["reasons"] if r["code"] == "votes_late"), None)

    for node in cluster:
        node.wait_responding()
    advice = [eventually(partial(late, node), f"{node} says why", 30) for node in cluster]
    assert cluster.leader() is None

    def blames_only_the_timeouts() -> bool:
        why = cluster[0].why()
        assert "peer_silent" not in [reason["code"] for reason in why["reasons"]]
        assert "the election timeout is 150 to 250 ms" in why["summary"]
        return True

    # A peer counts as silent until one of its own votes has been measured.
    eventually(blames_only_the_timeouts, "the votes of both peers have arrived", 60)

    suggested = re.findall(r"(--[a-z-]+) (\d+)", advice[0])
    assert [name for name, _ in suggested] == [
        "--election-timeout-min",
        "--election-timeout-max",
        "--heartbeat-interval",
    ]
    cluster.kill_all()
    cluster.arguments = [word for setting in suggested for word in setting]
    cluster.start(30)
    term = cluster.wait_for_leader().status()["term"]
    for n in range(10):
        cluster[n % 3].http.set_key(f"k/{n}", n).ok()
    assert cluster.wait_for_leader().status()["term"] == term, "the leader stays"

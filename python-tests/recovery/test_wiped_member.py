"""A member returns with a wiped data directory.

It may have forgotten a vote, so it must not vote until the others have demoted it to a learner, it has caught
up, and a configuration change has promoted it.

RAFT_WIPES sets the number of wipes (4; 20 for the full proof).
"""

import os
import random
import time

import pytest
from raft_harness import Cluster, MakeCluster, Node, eventually
from raft_harness.load import Load
from raft_harness.seeds import seed

WIPES = int(os.environ.get("RAFT_WIPES", "4"))
SEED = seed()


# The message says what is wrong, what the node must not do, and both remedies.
EXPECTED_PHRASES = [
    "lost its data",
    "must not vote",
    "wait: it catches up",
    "put its original data directory back",
    "If two nodes were started with this ID",
]


def assert_reports_wipe(wiped: Node) -> None:
    phrases = [*EXPECTED_PHRASES, f"it was started with {wiped.data} (incarnation"]

    def told() -> bool:
        reasons = [r for r in wiped.why()["reasons"] if r["code"] == "wiped"]
        return any(all(word in f"{r['detail']}. {r['advice']}" for word in phrases) for r in reasons)

    eventually(told, f"{wiped} says at /api/why that it was wiped, and what to do")
    health = wiped.http.get("/health")
    assert health.status == 503, "without a vote it is not healthy"
    assert health.json()["detail"]
    eventually(lambda: all(word in wiped.log_text() for word in phrases), "its log says so too")


def assert_equal(nodes: list[Node]) -> None:
    first, second = nodes
    eventually(lambda: first.store() == second.store(), f"{first} and {second} agree")


def wait_vote(wiped: Node) -> None:
    def votes() -> bool:
        # Until it is known as a learner, it reports itself as a follower that may not participate.
        return wiped.why()["ok"] and wiped.status()["state"] in ("follower", "leader")

    eventually(votes, f"{wiped} is no learner any more")


def wait_voting(wiped: Node, leader: Node) -> None:
    """Waits until it is a voter again, and all nodes have applied its promotion."""
    wait_vote(wiped)
    for value in (1, 2):
        leader.set_eventually("since", value)
    eventually(lambda: wiped.store() == leader.store(), f"{wiped} has all of it")


def test_a_wiped_member_rejoins_automatically(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    cluster[0].http.set_key("k", "v").ok()
    cluster.wait_settled()
    leader = cluster.wait_for_leader()
    wiped, survivor = cluster.followers()
    wiped.kill()
    wiped.wipe()
    wiped.start().wait_responding()
    leader.http.set_key("still", "works").ok()
    wait_voting(wiped, leader)
    assert_equal([wiped, survivor])

    # The survivor needs it for a quorum, both for elections and for writes.
    leader.kill()
    survivor.set_eventually("again", 1)
    assert_equal([wiped, survivor])
    leader.start().wait_healthy()
    assert_equal([leader, wiped])
    assert leader.store() == {"k": "v", "still": "works", "since": 2, "again": 1}


@pytest.mark.full
def test_a_wiped_member_does_not_vote_without_the_others_and_says_why(cluster: Cluster) -> None:
    cluster[0].http.set_key("k", "v").ok()
    cluster.wait_settled()
    leader = cluster.wait_for_leader()
    wiped, survivor = cluster.followers()
    wiped.kill()
    wiped.wipe()
    # The survivor has all data, and the wiped node's vote would give it a quorum. It must not get that vote.
    leader.kill()
    wiped.start().wait_responding()
    assert_reports_wipe(wiped)
    assert survivor.http.post("/api/set?timeout_ms=500", {"key": "no", "value": 1}).status in (503, 504)
    assert wiped.status()["voted_for"] is None
    why = survivor.why()
    assert not why["ok"]
    assert any(r["node_id"] == wiped.node_id for r in why["reasons"]), why

    leader.start().wait_responding()
    survivor.wait_healthy()
    survivor.set_eventually("again", 1)
    wiped.wait_healthy()
    assert_equal([leader, survivor])
    assert_equal([leader, wiped])
    assert survivor.store() == {"k": "v", "again": 1}


@pytest.mark.deadline(90 + 20 * WIPES)
@pytest.mark.long
def test_wiped_at_many_moments_under_load(
    make_cluster: MakeCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each case has its own cluster under load.

    A random member, sometimes the leader, is killed, wiped and restarted after a random delay. Another member
    is sometimes killed while it rejoins, and always once it has rejoined.
    """
    chance = random.Random(SEED)
    figures = []
    for _ in range(WIPES):
        cluster = make_cluster().start()
        with Load(cluster.nodes, writers=4, pace=0.005, seed=SEED, server_timeout_ms=150) as load:
            load.wait_for_progress(chance.randrange(1, 80))
            wiped = chance.choice(cluster.nodes)
            others = cluster.others(wiped)
            wiped.kill()
            wiped.wipe()
            if chance.random() < 0.5:
                load.wait_for_progress(chance.randrange(1, 40))
            wiped.start().wait_responding()
            if chance.random() < 0.5:
                time.sleep(chance.random() / 2)
                victim = chance.choice(others)
                victim.kill()
                victim.start()
            load.wait_for_progress(20)
            wiped.wait_healthy()
            load.wait_for_progress(20)
            wait_vote(wiped)
            load.wait_for_progress(20)
            victim = chance.choice(others)
            victim.kill()
            load.wait_for_progress(20)
            victim.start()
            load.wait_for_progress(20)
        for node in cluster:
            node.wait_healthy()
        assert_equal([others[0], others[1]])
        assert_equal([others[0], wiped])
        tally = load.assert_nothing_lost(others[0].store())
        figures.append(tally)
        cluster.close()
    acked = sum(tally.acked for tally in figures)
    with capsys.disabled():
        print(f"\nwiped at {WIPES} moments, seed {SEED}: {acked} writes acknowledged, 0 lost, all vote again")
    assert acked > 40 * WIPES

"""Network latency that exceeds the default timeouts."""

import re
from functools import partial

from raft_harness import MakeCluster, Node, eventually
from raft_harness.high_latency import HighLatencyCluster


def test_the_timeouts_are_named_and_the_suggested_ones_work(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=HighLatencyCluster)
    for node in cluster:
        node.start()

    def late(node: Node) -> str | None:
        return next((r["advice"] for r in node.why()["reasons"] if r["code"] == "votes_late"), None)

    for node in cluster:
        node.wait_responding()
    advice = [eventually(partial(late, node), f"{node} says why", 30) for node in cluster]
    assert cluster.leader() is None
    why = cluster[0].why()
    assert "peer_silent" not in [reason["code"] for reason in why["reasons"]]
    assert "the election timeout is 150 to 300 ms" in why["summary"]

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

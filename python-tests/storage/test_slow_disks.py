"""Clusters with default settings on disks whose every sync is slow.

The simulator has the variations (`raft-sim/src/world/slow_disks.rs`).
"""

import time

import pytest
from raft_harness import MakeCluster, eventually
from raft_harness.disk_faults import FaultyDiskCluster

TTL = 3


@pytest.mark.parametrize(
    "millis",
    [
        pytest.param(100, marks=pytest.mark.long),
        pytest.param(400, marks=pytest.mark.full),
        pytest.param(1000, marks=pytest.mark.long),
    ],
)
def test_three_nodes_bootstrap_fail_over_and_end_a_ttl(
    make_cluster: MakeCluster, timed: bool, millis: int
) -> None:
    cluster = make_cluster(kind=FaultyDiskCluster, arguments=["--request-timeout=30s"])
    assert isinstance(cluster, FaultyDiskCluster)
    for node in cluster:
        cluster.faulty(node).set_disk_fault(f"slow {millis}")
    started = time.monotonic()
    cluster.start()[0].set_eventually("before", 1)

    leader = cluster.wait_for_leader()
    killed = time.monotonic()
    leader.kill()
    cluster.others(leader)[0].set_eventually("after", 1)
    leader = cluster.wait_for_leader()

    sent, term = time.monotonic(), leader.status()["term"]
    leader.http.post("/api/set", {"key": "window", "value": 1, "ttl_ms": TTL * 1000}).ok()
    acknowledged = time.monotonic()

    def has_expired() -> bool:
        leader.http.set_key("load", 1).ok()
        return "window" not in leader.store()

    eventually(has_expired, "the TTL ends under continuous writes")
    ended = time.monotonic()
    print(f"start {killed - started:.1f} s, failover {sent - killed:.1f} s, TTL {ended - acknowledged:.1f} s")
    assert ended - sent >= TTL
    assert leader.store().keys() == {"before", "after", "load"}
    if timed:
        # The expiry waits for two syncs, and so does the write after which the test sees it.
        assert ended - acknowledged < TTL + 4 * millis / 1000 + 0.5
        assert leader.status()["term"] == term

"""The age of a lease survives restarts, within the bound of docs/reference/guarantees.md."""

import itertools
import time

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_py import Lock, RaftClient

MIN_TICK_INTERVAL = 0.25


def grant(node: Node, ttl: float) -> int:
    eventually(lambda: node.status()["level"] >= 7, "the cluster has a lease clock")
    return int(node.http.post("/api/leases", {"ttl_ms": int(ttl * 1000)}).ok()["lease"])


def age(node: Node, lease: int) -> float:
    info = eventually(lambda: node.http.get(f"/api/leases/{lease}").ok(), "the lease is found")
    return float(info["ttl_ms"] - info["remaining_ms"]) / 1000


def test_a_restart_keeps_the_age_without_the_downtime(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()
    node, began = cluster[0], time.monotonic()
    lease = grant(node, 3600)
    # The lease counts from the first of these ticks.
    ticked = node.status()["last_applied"] + 5
    eventually(lambda: node.status()["last_applied"] >= ticked, "the leader ticks")
    node.kill()
    uptime = time.monotonic() - began
    time.sleep(1)  # The downtime.
    began = time.monotonic()
    cluster.start()
    assert 4 * MIN_TICK_INTERVAL <= age(node, lease) <= uptime + time.monotonic() - began


@pytest.mark.long
def test_a_ttl_expires_and_a_lock_is_kept_through_rolling_kills(cluster: Cluster) -> None:
    ttl, period, outage, kills, unrecorded = 20, 3.0, 0.0, 0, 0.0
    grant(cluster[0], 1)
    with RaftClient(cluster.endpoints.split(","), timeout=30) as client, Lock(client, "held", 10) as lock:
        token, began = lock.token, time.monotonic()
        client.set("code", 1, ttl=ttl)
        leader, leads_since = cluster.wait_for_leader(), began - period
        for node in itertools.cycle(cluster):
            until = time.monotonic() + period
            while (exists := "code" in client) and time.monotonic() < until:
                time.sleep(0.05)
            lasted = time.monotonic() - began
            assert lock.is_held
            # The TTL, the grace period, the first interval, and a second for the requests of this test.
            assert lasted <= 2 * ttl + ttl / 4 + unrecorded + outage + 1
            if not exists:
                break
            killed = time.monotonic()
            was_leader = node is cluster.wait_for_leader()
            node.kill()
            client.set("probe", kills := kills + 1)
            outage += time.monotonic() - killed
            if was_leader:
                unrecorded += max(MIN_TICK_INTERVAL, min(ttl, killed - leads_since) / 4)
            if (current := cluster.wait_for_leader()) is not leader:
                leader, leads_since = current, killed
            node.start().wait_healthy()
        print(f"a TTL of {ttl} s ended after {lasted:.1f} s, {kills} kills and {outage:.1f} s of outages")
        assert lasted >= ttl
        assert (lock.is_held, lock.token, len(client.keys("held/"))) == (True, token, 1)


@pytest.mark.long
@pytest.mark.deadline(900)
def test_an_idle_cluster_with_many_long_ttls_writes_at_most_one_entry_a_minute(
    stable_cluster: Cluster,
) -> None:
    leader = stable_cluster.wait_for_leader()
    grant(leader, 86_400)
    elected, term = time.monotonic(), leader.status()["term"]
    for batch in range(1000):
        sets = [{"set": {"key": f"{batch}/{n}", "value": 1, "ttl_ms": 86_400_000}} for n in range(100)]
        leader.http.post("/api/txn", {"then": sets}).ok()
    assert leader.status()["keys"] == 100_000
    # A new leader ticks more often. After four minutes, each tick is followed by a minute without one.
    leader.http.close()  # The node would close an idle connection.
    time.sleep(max(0, elected + 240 - time.monotonic()))
    first = leader.status()["last_log_index"]
    eventually(lambda: leader.status()["last_log_index"] > first, "the leader ticks", 120)
    leader.http.close()
    time.sleep(59)
    assert (leader.status()["term"], leader.status()["last_log_index"]) == (term, first + 1)

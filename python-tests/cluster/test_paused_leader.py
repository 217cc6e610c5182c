"""A leader that is paused with SIGSTOP must not serve stale data when it resumes."""

import re
import threading
import time

import pytest
from raft_harness import TIMEOUT, Cluster, Http, Response, Unreachable
from raft_harness.load import Load


def test_a_paused_leader_serves_no_stale_read(stable_cluster: Cluster) -> None:
    """While the leader is paused, requests wait in its sockets, and a new leader overwrites the key.

    After resuming, the old leader may return an error or the new value, but never the old value.
    """
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    term = leader.status()["term"]
    leader.http.set_key("k", "old").ok()
    leader.pause()
    answers: list[tuple[str, Response | None]] = []

    def ask(kind: str) -> None:
        door = Http(leader.host, leader.port)
        try:
            reply = door.get_key("k") if kind == "read" else door.set_key("written-to-the-old-leader", kind)
        except Unreachable:
            answers.append((kind, None))
        else:
            answers.append((kind, reply))

    kinds = ["read"] * 4 + [f"write {n}" for n in range(4)]
    askers = [threading.Thread(target=ask, args=(kind,), daemon=True) for kind in kinds]
    for asker in askers:
        asker.start()
    survivor = cluster.others(leader)[0]
    survivor.set_eventually("k", "new")
    assert survivor.http.get_key("k").ok()["value"] == "new"
    assert not answers
    leader.resume()
    for asker in askers:
        asker.join(TIMEOUT)
        assert not asker.is_alive()
    for kind, reply in answers:
        if kind == "read" and reply is not None and reply.status == 200:
            assert reply.json()["value"] == "new"
    leader.wait_healthy()
    new = cluster.wait_for_leader()
    assert new is not leader or leader.status()["term"] > term
    assert leader.status()["term"] > term
    store = cluster.assert_stores_equal()
    assert store["k"] == "new"
    acked = [kind for kind, reply in answers if reply is not None and reply.status == 200 and kind != "read"]
    if acked:
        assert store["written-to-the-old-leader"] in [kind for kind in kinds if kind.startswith("write")]


@pytest.mark.full
def test_a_paused_node_does_not_report_a_slow_disk(cluster: Cluster) -> None:
    with Load(cluster.nodes, timeout=5.0) as load:
        for node in cluster:
            load.wait_for_progress(50)
            node.pause()
            time.sleep(1)
            node.resume()
        load.wait_for_progress(50)
    # A false report would include the pause. A real stall of this host's disk is reported after 300 ms.
    assert not [node for node in cluster if re.search(r"disk has not answered for [\d.]+s", node.log_text())]


@pytest.mark.full
def test_a_paused_follower_is_reported_and_catches_up(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    term = leader.status()["term"]
    follower, other = cluster.followers()
    follower.pause()
    began = time.monotonic()
    n = 0
    while n < 100 or time.monotonic() < began + 2.5:
        (leader, other)[n % 2].http.set_key(f"k/{n % 100}", n).ok()
        n += 1
    # Its kernel keeps the connections open.
    assert not leader.status()["peers"][follower.node_id]["reachable"]
    assert {(r["code"], r["node_id"]) for r in leader.why()["reasons"]} == {("peer_silent", follower.node_id)}
    follower.resume()
    follower.wait_healthy()
    assert len(cluster.assert_stores_equal()) == 100
    assert cluster.wait_for_leader().status()["term"] == term, "PreVote: a sleeper disturbs nobody"

"""The nodes' event history: `GET /api/history`, `raft-server client history`, and the dashboard's stream."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.cli import raft_server
from raft_harness.cluster import delete_at_once
from raft_harness.disk_faults import FaultyDiskCluster

TIMEOUTS = ("--election-timeout-min", "400", "--election-timeout-max", "600")
CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")


def history(cluster: Cluster, *options: str) -> str:
    """One endpoint is enough: the client asks the other members too."""
    done = raft_server("client", "history", "--endpoints", cluster.alive[0].address, *options)
    assert done.code == 0, done.err
    return done.out


def outages(cluster: Cluster) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(history(cluster, "--output", "json"))["outages"]
    return found


def changes(node: Node, token: str = "") -> Iterator[str]:
    """The events that the page gets."""
    with closing(HTTPConnection(node.host, node.port, timeout=TIMEOUT)) as connection:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        connection.request("GET", "/api/dashboard/events?changes", headers=headers)
        answer = connection.getresponse()
        while event := answer.readline() + answer.readline() + answer.readline():
            yield event.decode()


@pytest.mark.full
def test_it_reports_why_each_leader_was_lost(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=FaultyDiskCluster, arguments=TIMEOUTS).start()
    assert isinstance(cluster, FaultyDiskCluster)

    def replaced(old: Node) -> None:
        eventually(lambda: cluster.leader() not in (None, old), "another node leads")
        cluster.wait_for_leader().set_eventually("k", 1)

    def pause(old: Node) -> None:
        old.pause()
        replaced(old)
        old.resume()

    def kill(old: Node, end: Callable[[], object], wipe: bool = False) -> None:
        end()
        replaced(old)
        if wipe:
            old.wipe()
        old.start()

    def fill(old: Node) -> None:
        cluster.faulty(old).set_disk_fault("cow")
        old.http.set_key("k", 2)
        replaced(old)
        cluster.faulty(old).clear_disk_fault()

    def abandon(old: Node) -> None:
        for other in cluster.others(old):
            other.pause()
        old.wait_without_leader()
        # The timeout is for the paused members, but the running one can miss it too.
        text = eventually(lambda: history(cluster, "--timeout", "300"), "the old leader responds in time")
        assert "There is no leader. Writes have been down for" in text
        for other in cluster.others(old):
            other.resume()

    faults: list[tuple[str, Callable[[Node], object]]] = [
        ("handed over", lambda old: old.http.post("/api/transfer", {}).ok()),
        ("was paused", pause),
        ("lost contact with the majority", abandon),
        ("could not extend its log", fill),
        ("died", lambda old: kill(old, old.kill)),
        ("was stopped", lambda old: kill(old, old.stop)),
        ("died and lost its disk", lambda old: kill(old, old.kill, wipe=True)),
    ]
    for cause, fault in faults:
        cluster.wait_settled()
        old = cluster.wait_for_leader()
        term = old.status()["term"]
        begun = time.time()
        fault(old)
        cluster.wait_healthy()
        cluster.wait_for_leader().set_eventually("k", 3)
        cluster.wait_settled()
        took = time.time() - begun
        last = next(outage for outage in outages(cluster) if outage["term"] > term)
        assert (last["old_leader"], last["cause"]) == (old.node_id, cause), history(cluster, "--all")
        assert 0 < last["down_us"] / 1e6 < took + 0.3
    text = history(cluster)
    print(text)
    assert re.search(r"\* +The leader node_\d died and lost its disk\. node_\d leads term \d+\. Writes", text)
    # The node itself may be readmitted before a peer's refusal reaches it.
    assert re.search(rf"{old.node_id} +started without data", text)
    assert f"met {old.node_id} with another data directory" in text
    assert "pre-vote" not in text
    assert re.search(r"node_\d +gave node_\d its vote", history(cluster, "--all"))


@pytest.mark.full
def test_it_reports_dropped_events_and_missing_files(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(arguments=TIMEOUTS).start()
    cluster.wait_for_leader().set_eventually("k", 1)
    assert "unknown time" not in history(cluster), "a new cluster has lost no leader"
    cluster.kill_all()
    killed = time.time()
    cluster.start()
    cluster.wait_for_leader().set_eventually("k", 2)
    text = history(cluster)
    assert re.search(r"Nothing is known before [\d-]+ [\d:.]+ UTC\.\n.* for an unknown time\.$", text)
    assert not re.search(r"node_\d, node_\d +(was|has|.* its) ", text)
    assert json.loads(history(cluster, "--output", "json"))["known_from_us"] / 1e6 > killed - 0.3
    cluster.wait_stored()
    old = cluster.wait_for_leader()
    delete_at_once(old.data)
    eventually(lambda: f"The leader {old.node_id} lost its files." in history(cluster), "it names the cause")
    assert "full disk" not in history(cluster)


def test_since_gives_only_what_is_new(shared_cluster: Cluster) -> None:
    leader = shared_cluster.wait_for_leader()
    leader.http.set_key("x", 9).ok()
    asked = time.time()
    whole = leader.http.get("/api/history").ok()
    assert whole["events"][0]["kind"] == "started"
    assert asked - 1 < (whole["origin_us"] + whole["now_us"]) / 1e6 < time.time() + 1
    assert [(entry["text"], entry["committed"]) for entry in whole["log"]][-1] == ("x=9", True)
    leader.http.post("/api/snapshot", {}).ok()
    later = leader.http.get(f"/api/history?since={whole['seq']}").ok()
    assert [event["step"] for event in later["events"] if event["kind"] == "snapshot"] == ["taken"]
    assert not [event for event in later["events"] if event in whole["events"]]
    assert leader.http.get("/api/history?since=x").code == "bad_request"


@pytest.mark.full
def test_an_idle_page_gets_less_than_2_kb_a_second(shared_cluster: Cluster) -> None:
    shared_cluster.wait_settled()
    # The first viewer's first event does not wait for a slow member.
    earlier = changes(shared_cluster[0])
    polled = 0
    while polled < 3:
        polled += next(earlier).count('"kind":"started"')
    events = changes(shared_cluster[0])
    assert next(events).count('"kind":"started"') == 3, "the first event has all that the members remember"
    begun = time.monotonic()
    size = 0
    while time.monotonic() < begun + 2:
        size += len(next(events))
    assert size / (time.monotonic() - begun) < 2000


@pytest.mark.full
def test_only_those_who_may_read_all_keys_see_the_log(make_cluster: MakeCluster, tmp_path: Path) -> None:
    root = "0123456789abcdef"
    (tmp_path / "token").write_text(root)
    (tmp_path / "token").chmod(0o600)
    node = make_cluster(1, arguments=["--token-file", str(tmp_path / "token")]).start()[0]

    def ask(token: str, method: str, path: str, body: object = None) -> Any:
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        return node.http.request(method, path, json.dumps(body).encode() if body else None, headers).ok()

    for name, prefixes in [("all", []), ("some", ["app/", "etc/"])]:
        made = ask(root, "POST", "/api/tokens", {"name": name, "role": "read", "prefixes": prefixes})
        for key in ("app/a/sea", "secret", "etc/seed"):
            ask(root, "POST", "/api/set", {"key": key, "value": 9})
        for told in (
            json.dumps(ask(made["token"], "GET", "/api/history")),
            next(changes(node, made["token"])),
        ):
            assert '"write"' in told
            assert ("secret=9" in told) == (name == "all")
    found = ask(made["token"], "GET", "/api/dashboard/contents?contains=SE")
    assert ([item["key"] for item in found["items"]], found["count"]) == (["app/a/sea", "etc/seed"], 2)
    found = ask(made["token"], "GET", "/api/dashboard/contents?folders=true")
    assert found["folders"] == [
        {"prefix": "app/", "keys": 1, "bytes": 10},
        {"prefix": "etc/", "keys": 1, "bytes": 9},
    ]
    assert node.http.get("/api/history").status == 401

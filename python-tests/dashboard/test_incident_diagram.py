"""The incident diagram for real failures: it shows the cause at once, and matches the nodes' recordings.

RAFT_PICTURE_SECONDS=600 opens the second page ten minutes later, and requires the full precision.
"""

import os
import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser
from raft_harness import Cluster, MakeCluster, Node, eventually
from raft_harness.browser import NARROW, Dashboard, DashboardServer
from raft_harness.cli import raft_server
from raft_harness.disk_faults import FaultyDiskCluster, FaultyDiskNode
from raft_harness.incident_diagram import IncidentText, assert_accessible, assert_fits, read_incident
from raft_harness.namespaces import NamespaceCluster, inside

LATER_SECONDS = int(os.environ.get("RAFT_PICTURE_SECONDS", "0"))
SOON_MS = 300
EXACT_MS = 2
TIMEOUTS = ("--election-timeout-min", "600", "--election-timeout-max", "900")

pytestmark = pytest.mark.deadline(LATER_SECONDS + 300)

# Records the Unix time of the frame that first draws each cause together with a new leader.
RECORD_CAUSES = """() => {
  const picture = document.querySelector("#picture");
  window.drawn = {};
  new MutationObserver(() => {
    const { cause } = picture.dataset;
    if (!picture.querySelector(".headline").textContent.includes(" took over ")) return;
    requestAnimationFrame(() => { drawn[cause] ??= Date.now(); });
  }).observe(picture, { attributes: true, childList: true, subtree: true });
}"""
RECORDED = re.compile(r"^ *([\d.]+) .*from (\w+): (RequestVote|VoteReply) term=(\d+) (\S+)", re.MULTILINE)

# The Unix time in milliseconds at which each message arrived, by its kind, sender and receiver.
Arrivals = dict[tuple[str, str, str], float]


def history(node: Node) -> dict[str, Any]:
    found: dict[str, Any] = node.http.get("/api/history").ok()
    return found


def event_time(nodes: list[Node], **fields: object) -> float:
    """The Unix time in milliseconds of the first event with these fields."""
    times: list[float] = [
        (run["origin_us"] + event["at_us"]) / 1000
        for run in map(history, nodes)
        for event in run["events"]
        if fields.items() <= event.items()
    ]
    return min(times)


def recorded(node: Node, term: int) -> Arrivals:
    """The requests and the granted votes of a term in a node's recording, in the order of their arrival."""
    origin = history(node)["origin_us"] / 1000
    return {
        ("vote" if kind == "RequestVote" else "yes", sender, node.node_id): origin + float(seconds) * 1000
        for seconds, sender, kind, of_term, rest in RECORDED.findall(raft_server("replay", node.data).out)
        if int(of_term) == term and not rest.startswith("refused")
    }


def arrivals(story: IncidentText, term: int) -> Arrivals:
    """The same messages in the diagram's table."""
    of_term = [message for message in story.messages if message.text.endswith(f"in term {term}")]
    return {(m.kind, m.sender, m.receiver): m.arrived for m in of_term if m.arrived is not None}


def has_snapshot(node: Node) -> bool:
    return any(event.get("step") == "taken" for event in history(node)["events"])


def successor(cluster: Cluster, old: Node) -> Node:
    return eventually(lambda: None if (new := cluster.leader()) is old else new, "another node leads")


def kill(cluster: Cluster, leader: Node, _: Dashboard) -> Callable[[], float]:
    """Injects a failure, like the functions below. Returns a function for the time of its first evidence."""
    leader.kill()
    return lambda: event_time(cluster.alive, kind="disconnected", peer=leader.node_id, process_died=True)


def lose_disk(cluster: Cluster, leader: Node, _: Dashboard) -> Callable[[], float]:
    leader.kill()
    successor(cluster, leader)
    leader.wipe()
    leader.start()
    return lambda: event_time(cluster.others(leader), kind="new_disk", peer=leader.node_id)


def pause(_: Cluster, leader: Node, dashboard: Dashboard) -> Callable[[], float]:
    leader.pause()
    # From outside, a pause looks like a partition, and the diagram must not guess.
    dashboard.page.wait_for_function("() => drawn.silent", polling=100)
    assert f"{leader.node_id} stopped responding" in read_incident(dashboard.page).facts
    resumed = time.time() * 1000
    leader.resume()
    return lambda: resumed


def fill_disk(_cluster: Cluster, leader: Node, _: Dashboard) -> Callable[[], float]:
    assert isinstance(leader, FaultyDiskNode)
    leader.set_disk_fault("cow")
    leader.http.post("/api/set?timeout_ms=100", {"key": "x", "value": 9})
    return lambda: event_time([leader], kind="disk_full")


def cut(cluster: Cluster, leader: Node, _: Dashboard) -> Callable[[], float]:
    assert isinstance(cluster, NamespaceCluster)
    cluster.isolate(leader)
    leader.http.post("/api/set?timeout_ms=100", {"key": "x", "value": 9})
    return lambda: event_time([leader], kind="sent")


@dataclass(frozen=True)
class ObservedIncident:
    """What an open page has shown of a failure, and how soon."""

    url: str
    cluster: Cluster
    old: Node
    story: IncidentText
    delay_ms: float


Failure = Callable[[Cluster, Node, Dashboard], Callable[[], float]]


def assert_finished(dashboard: Dashboard, cluster: Cluster, cause: str, name: str) -> None:
    assert_fits(dashboard.page)
    if cause == "died" or LATER_SECONDS:
        assert_accessible(dashboard.page)
        dashboard.screenshot(f"picture-{cause}-{name}", whole=True)
    dashboard.assert_clean(*(f"http://{node.address}" for node in cluster))


def watch(cluster: Cluster, dashboard: Dashboard, failure: Failure, cause: str) -> ObservedIncident:
    """Makes the leader fail, and compares the diagram with the recordings."""
    old = cluster.wait_for_leader()
    for key, value in (("x", 1), ("y", 2), ("x", 3)):
        old.http.set_key(key, value).ok()
    dashboard.find(".logs .label").get_by_text("x=3").first.wait_for()
    dashboard.wait_health("ok").page.evaluate(RECORD_CAUSES)
    evidence = failure(cluster, old, dashboard)
    drawn: float = dashboard.page.wait_for_function(f"() => drawn.{cause}", polling=100).json_value()
    new = successor(cluster, old)
    term = new.status()["term"]
    delay = drawn - max(evidence(), event_time([new], kind="role", role="leader", term=term))

    def complete() -> tuple[IncidentText, Arrivals] | None:
        """The recordings and the page each get the last votes a moment later."""
        real = {message: at for node in cluster.others(old) for message, at in recorded(node, term).items()}
        story = read_incident(dashboard.page)
        has_votes = sum(kind == "yes" and to == new.node_id for kind, _, to in real) >= cluster.majority - 1
        return (story, real) if has_votes and real.keys() <= arrivals(story, term).keys() else None

    story, real = eventually(complete, "the picture has all recorded messages", 30)
    error = max(abs(arrivals(story, term)[message] - at) for message, at in real.items())
    print(f"{cause}: drawn after {delay:.0f} ms, at most {error:.2f} ms from the recordings")
    if LATER_SECONDS:
        assert error < EXACT_MS
    assert story.title.startswith(f"{new.node_id} took over from {old.node_id} in ")
    voters = [sender for kind, sender, to in real if kind == "yes" and to == new.node_id]
    assert victory(story).startswith(f"{' and '.join(voters[: cluster.majority - 1])} vote"), "in their order"
    assert_finished(dashboard, cluster, cause, "wide")
    return ObservedIncident(dashboard.url, cluster, old, story, delay)


def victory(story: IncidentText) -> str:
    (step,) = (step for step in story.steps if " a majority: " in step)
    return step


def assert_same_later(browser: Browser, seen: ObservedIncident, event: str) -> None:
    """A page opened later, on a phone, shows the same incident as the first page, and lists the event."""
    later = Dashboard(browser, seen.url, size=NARROW, theme="dark", view="history")
    first = seen.story
    term = int(victory(first).rstrip(".").rpartition(" ")[2])
    # A busy host may have caused further incidents meanwhile.
    shown = later.find(f'#picture[data-cause="{first.cause}"] .steps').get_by_text(f"leads term {term}.")

    def is_found() -> bool:
        if shown.count() == 0:
            earlier = later.page.get_by_role("button", name="Earlier")
            (earlier if earlier.is_enabled() else later.page.get_by_role("button", name="Latest")).press(
                "Enter"
            )
        return shown.count() > 0

    eventually(is_found, "it shows the election", 30, 0.3)
    then = arrivals(first, term)
    eventually(lambda: then.keys() <= arrivals(read_incident(later.page), term).keys(), "it has all messages")
    second = read_incident(later.page)
    # Two measurements of the nodes' clocks may differ in the title's last digit.
    assert second.title.partition(" in ")[0] == first.title.partition(" in ")[0]
    assert victory(second) == victory(first)
    if LATER_SECONDS:
        assert max(abs(arrivals(second, term)[message] - at) for message, at in then.items()) < EXACT_MS
    listed = later.find("#history li").filter(has_text=f"{seen.old.node_id} {event}").first
    assert re.search(r"\d\d:\d\d:\d\d\.\d{3}$", listed.locator("time").inner_text())
    assert_finished(later, seen.cluster, first.cause, "phone")
    later.close()


@pytest.mark.long
def test_failures_of_the_leader(make_cluster: MakeCluster, browser: Browser) -> None:
    failures: list[tuple[Failure, str, int, str]] = [
        (kill, "died", 5, "went down"),
        (pause, "paused", 3, "steps down: "),
        (fill_disk, "disk_full", 3, "cannot extend its log"),
        (lose_disk, "lost_disk", 3, "has lost its disk"),
    ]
    all_seen = []
    for failure, cause, size, event in failures:
        cluster = make_cluster(size, kind=FaultyDiskCluster, arguments=TIMEOUTS).start()
        if failure is fill_disk:
            # A full disk causes a snapshot, and only a recording from after the oldest one can be replayed.
            cluster.wait_for_leader().http.post("/api/snapshot", {}).ok()
            for node in cluster:
                eventually(partial(has_snapshot, node), f"{node} has a snapshot")
            cluster.kill_all()
            cluster.start()
        dashboard = Dashboard(browser, f"http://{cluster.followers()[0].address}/", view="history")
        all_seen.append((watch(cluster, dashboard, failure, cause), event))
        dashboard.close()
    time.sleep(LATER_SECONDS)
    for seen, event in all_seen:
        assert_same_later(browser, seen, event)
    if LATER_SECONDS:
        assert max(seen.delay_ms for seen, _ in all_seen) < SOON_MS


def test_a_leader_that_is_partitioned(
    network: NamespaceCluster, browser_inside: Browser, tmp_path: Path
) -> None:
    """The page's server reaches all nodes, so it learns at once what the old leader did."""
    alone = DashboardServer(network, tmp_path / "dashboard.log")
    try:
        with inside(network.hub):
            alone.start()
        dashboard = Dashboard(browser_inside, alone.url, view="history")
        seen = watch(network, dashboard, cut, "cut")
        assert dashboard.find(".logs .entry.open .label").all_inner_texts() == ["x=9"]
        network.heal()
        dashboard.find(".logs .undone").get_by_text("x=9").wait_for(timeout=30_000)
        assert read_incident(dashboard.page).facts.endswith("1 unacknowledged write was discarded")
        dashboard.close()
        time.sleep(LATER_SECONDS)
        assert_same_later(browser_inside, seen, "drops entry")
        if LATER_SECONDS:
            assert seen.delay_ms < SOON_MS
    finally:
        alone.kill()

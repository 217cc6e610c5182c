"""The dashboard reports killed and paused nodes promptly, and keeps working."""

import time
from collections.abc import Callable

import pytest
from playwright.sync_api import Route
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, JoiningNode, MakeCluster, eventually
from raft_harness.browser import ANSWERED, Dashboard, DashboardServer, PageState
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.cluster import Node
from raft_harness.ports import free_ports

SOON = 0.5
# The timeout of the page's requests.
REQUEST_SECONDS = 4
SERVERS = ["node", pytest.param("alone", marks=pytest.mark.long)]


@pytest.fixture(params=SERVERS)
def served_by(request: pytest.FixtureRequest) -> str:
    """The server of the page: a node, or `raft-server dashboard`."""
    return str(request.param)


def serve(served_by: str, node: Node, make_dashboard_server: MakeDashboardServer) -> Node | DashboardServer:
    return node if served_by == "node" else make_dashboard_server(node.cluster)


def kill(node: Node) -> float:
    """Sends SIGKILL, and returns the monotonic time just before."""
    now = time.monotonic()
    node.kill()
    return now


def shown_after(dashboard: Dashboard, since: float, what: str, shows: Callable[[PageState], bool]) -> float:
    """Prints and returns the seconds from a given time until the page first displayed a state."""
    moment = dashboard.wait_shown(lambda moment: moment.at > since and shows(moment), what)
    took = moment.at - since
    print(f"{what}: after {took * 1000:.0f} ms")
    return took


# Records the page's first message, however briefly it is shown.
RECORD_SENTENCES = """() => {
  const sentence = document.getElementById("sentence");
  window.sentences = [];
  const observer = new MutationObserver(() => window.sentences.push(sentence.textContent));
  observer.observe(sentence, { childList: true, characterData: true, subtree: true });
}"""


def test_it_reports_that_the_leader_was_killed(
    make_cluster: MakeCluster,
    served_by: str,
    make_dashboard_server: MakeDashboardServer,
    open_dashboard: OpenDashboard,
    timed: bool,
) -> None:
    # On a busy host, the leader could change while the page loads.
    cluster = make_cluster(arguments=() if timed else LONG_ELECTION_TIMEOUTS).start()
    leader = cluster.wait_for_leader()
    other = cluster.others(leader)[0]
    other.http.set_key("kept", 1).ok()
    dashboard = open_dashboard(serve(served_by, other, make_dashboard_server)).wait_health("ok")
    dashboard.page.evaluate(RECORD_SENTENCES)
    killed = kill(leader)
    down = shown_after(
        dashboard, killed, f"{leader.node_id} is down", lambda now: now.members[leader.node_id] == "down"
    )
    led = shown_after(
        dashboard, killed, "another one leads", lambda now: now.leader not in ("none", leader.node_id)
    )
    if timed:
        assert down < SOON
        assert led < 2 * SOON
    sentences = dashboard.page.evaluate("sentences")
    assert not any("election timeout" in said for said in sentences), "nobody waits for one after a kill"
    new = cluster.wait_for_leader()
    eventually(
        lambda: dashboard.text("#sentence") == f"{new.node_id} leads, 2 of 3 members are up", "who leads"
    )
    assert f"{leader.node_id} is down. One more failure would stop all writes." in dashboard.text(
        "#health-note"
    )
    # A poll that was in flight fails with another error.
    dashboard.card(leader.node_id).get_by_text("Connection refused").wait_for()
    assert dashboard.card(leader.node_id).locator(".state").inner_text() == "Down"
    assert dashboard.card(leader.node_id).locator("use").get_attribute("href") == "#shape-down"
    lag = dashboard.card(leader.node_id).locator(".lag")
    eventually(lambda: lag.inner_text() == "No contact with the leader", "nobody knows how far its log is")
    eventually(
        lambda: (
            f"{new.node_id} was elected leader in term {new.status()['term']}" in dashboard.text("#history")
        ),
        "history",
    )
    assert f"{leader.node_id} went down" in dashboard.text("#history")
    eventually(lambda: "Last updated" in dashboard.card(leader.node_id).inner_text(), "its figures are old")
    assert dashboard.submit("set", "after", "the kill") == "Set “after”"
    assert dashboard.submit("get", "kept") == "“kept” is a number"
    assert dashboard.row("after").locator(".value").inner_text() == '"the kill"'
    dashboard.screenshot(f"leader-killed-{served_by}")
    leader.start()
    dashboard.wait_health("ok")
    assert f"{leader.node_id} is back" in dashboard.text("#history")


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_it_continues_with_another_node(
    cluster: Cluster, open_dashboard: OpenDashboard, role: str, timed: bool
) -> None:
    leader = cluster.wait_for_leader()
    node = leader if role == "leader" else cluster.others(leader)[0]
    node.http.set_key("kept", 1).ok()
    dashboard = open_dashboard(node).wait_health("ok")
    killed = kill(node)
    down = shown_after(
        dashboard,
        killed,
        f"its own node, the {role}, is down",
        lambda now: now.members[node.node_id] == "down",
    )
    live = shown_after(
        dashboard,
        killed,
        "live from another",
        lambda now: now.link == "live" and node.node_id not in now.link_text,
    )
    if timed:
        assert down < SOON
        assert live < SOON
    assert not any(moment.link == "old" for moment in dashboard.timeline())
    dashboard.wait_health("degraded")
    assert dashboard.submit("set", "after", "the kill") == "Set “after”"
    assert dashboard.submit("get", "kept") == "“kept” is a number"
    assert dashboard.row("after").locator(".value").inner_text() == '"the kill"'
    history = dashboard.text("#history")
    assert f"{node.node_id} went down" in history
    assert "The dashboard switched to node_" in history
    node.start()
    dashboard.wait_health("ok")


def test_without_a_quorum_it_says_why_and_marks_stale_data(
    cluster: Cluster,
    served_by: str,
    make_dashboard_server: MakeDashboardServer,
    open_dashboard: OpenDashboard,
) -> None:
    survivor = cluster.wait_for_leader()
    survivor.http.set_key("kept", "still here").ok()
    dashboard = open_dashboard(serve(served_by, survivor, make_dashboard_server), theme="dark").wait_health(
        "ok"
    )
    dead = cluster.others(survivor)
    for node in dead:
        node.kill()
    dashboard.wait_health("down")
    assert dashboard.text("#sentence") == "There is no quorum"
    assert "1 of 3; the quorum is 2. Writes and linearizable reads fail" in dashboard.text("#health-note")
    dashboard.find("#reasons").wait_for(state="visible")
    eventually(lambda: dashboard.text("#reasons-title") == "Why there is no leader", "it says why")
    answer = dashboard.find(f'.answer[data-node="{survivor.node_id}"]')

    def says_why() -> bool:
        reasons = survivor.why()["reasons"]
        shown = answer.inner_text()
        return bool(reasons) and all(r["detail"] in shown and r["advice"] in shown for r in reasons)

    eventually(says_why, "the node's own answer")
    dashboard.open_view("keys").page.wait_for_selector('#contents[data-old="true"]')
    assert "Stale read: " in dashboard.text("#as-of")
    assert dashboard.row("kept").locator(".value").inner_text() == '"still here"'
    assert dashboard.open_view("overview").text("#fact-leader") == "none"
    assert dashboard.card(survivor.node_id).locator(".lag").inner_text() == "No leader"
    assert not dashboard.card(dead[0].node_id).locator(".lag").is_visible(), "it follows nobody anyway"
    asks = "It is requesting pre-votes, and starts a new term only if a quorum grants them."
    eventually(lambda: asks in dashboard.card(survivor.node_id).inner_text(), "what a pre-candidate is")
    dashboard.screenshot(f"no-majority-{served_by}")
    dashboard.open_editor().find("#key").fill("late")
    began = time.monotonic()
    dashboard.find("#do-set").click()
    dashboard.wait_text("#outcome .title", "Setting “late” …")
    dead[0].start()
    survivor.set_eventually("kept", "after the outage")
    has_outlasted_the_request = time.monotonic() - began > REQUEST_SECONDS
    dashboard.page.wait_for_function(ANSWERED, arg="")
    if has_outlasted_the_request and dashboard.text("#outcome .title") != "Set “late”":
        dashboard.find("#do-set").click()
    dashboard.wait_health("degraded")
    dashboard.page.wait_for_selector('#contents[data-old="false"]')
    dashboard.open_view("overview")
    assert not dashboard.find("#reasons").is_visible() or "Problems" in dashboard.text("#reasons-title")
    dashboard.wait_text("#outcome .title", "Set “late”")


def test_a_write_of_unknown_outcome_is_retried_idempotently(
    cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(cluster[0]).wait_health("ok")
    names: list[str | None] = []

    def lose_the_answer(route: Route) -> None:
        names.append(route.request.headers.get("idempotency-key"))
        problem = {
            "code": "timeout",
            "title": "Timed out",
            "detail": "no majority answered",
            "status": 504,
        }
        if len(names) == 1:
            # The write is applied, but its response is lost.
            route.fetch()
            route.fulfill(status=504, content_type="application/problem+json", json=problem)
        else:
            route.continue_()

    dashboard.page.route("**/api/set*", lose_the_answer)
    assert dashboard.submit("set", "once", "1") == "Timed out"
    assert dashboard.find("#outcome").get_attribute("data-level") == "unsure"
    assert "The write may or may not have been applied." in dashboard.text("#outcome")
    written = cluster[0].http.get_key("once").ok()["revision"]
    dashboard.find("#outcome").get_by_role("button", name="Retry").click()
    dashboard.wait_text("#outcome .title", "Set “once”")
    assert names[0] is not None
    assert names == [names[0]] * 2
    assert f"revision {written}." in dashboard.text("#outcome"), "it happened once"


def test_it_marks_its_data_as_stale_when_all_nodes_are_down(
    cluster: Cluster,
    served_by: str,
    make_dashboard_server: MakeDashboardServer,
    open_dashboard: OpenDashboard,
) -> None:
    node = cluster.others(cluster.wait_for_leader())[0]
    node.http.set_key("kept", 1).ok()
    server = serve(served_by, node, make_dashboard_server)
    dashboard = open_dashboard(server, view="keys").wait_health("ok")
    dashboard.page.wait_for_selector("#rows > li")
    cluster.kill_all()
    eventually(lambda: dashboard.find("#health").get_attribute("data-level") in ("lost", "down"), "no claim")
    if served_by == "node":
        eventually(lambda: "No node is responding: last updated" in dashboard.text("#link"), "old")
        assert f"{node.node_id} went down" in dashboard.text("#history")
        assert dashboard.text("#as-of") == "This list could not be updated, and may be stale"
    else:
        eventually(lambda: dashboard.text("#sentence") == "No member is responding", "nobody is there")
    assert dashboard.row("kept").is_visible(), "what was there is still shown"
    dashboard.screenshot(f"all-gone-{served_by}")
    if served_by == "node":
        assert dashboard.submit("set", "k", "v") == "The request got no response"
    cluster.start()
    dashboard.wait_health("ok")
    if served_by == "node":
        dashboard.find("#outcome").get_by_role("button", name="Retry").click()
        dashboard.wait_text("#outcome .title", "Set “k”")
    assert dashboard.find("#link").get_attribute("data-state") == "live"
    dashboard.page.wait_for_selector('#contents[data-old="false"]')


def test_the_standalone_page_shows_no_state_when_its_server_is_down(
    cluster: Cluster, make_dashboard_server: MakeDashboardServer, open_dashboard: OpenDashboard
) -> None:
    alone = make_dashboard_server(cluster)
    dashboard = open_dashboard(alone).wait_health("ok")
    alone.kill()
    dashboard.wait_health("lost")
    assert dashboard.text("#sentence") == "The cluster is unreachable"
    assert dashboard.text("#link").startswith("The dashboard's server is not responding: last updated")
    dashboard.screenshot("server-gone")
    alone.start()
    dashboard.wait_health("ok")
    assert dashboard.text("#link") == "Live"


def test_it_reports_a_paused_node_and_fails_over(
    stable_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    leader = stable_cluster.wait_for_leader()
    paused, other = stable_cluster.others(leader)
    dashboard, watcher = open_dashboard(paused).wait_health("ok"), open_dashboard(other).wait_health("ok")
    paused.pause()
    card = watcher.card(paused.node_id)
    eventually(lambda: card.locator(".state").inner_text() == "Not responding", "it is silent")
    assert watcher.card(leader.node_id).locator(".lag").inner_text() == "1 follower"
    assert card.locator("use").get_attribute("href") == "#shape-silent"
    eventually(
        lambda: paused.node_id not in dashboard.text("#link"), "its own page goes on with another node"
    )
    dashboard.wait_health("degraded")
    for n in range(7):
        leader.http.set_key(f"missed/{n}", n).ok()
    eventually(lambda: "7 entries behind the leader" in card.locator(".lag").inner_text(), "how far it lags")
    assert card.locator(".lag").get_attribute("data-behind") == "true"
    paused.resume()
    watcher.wait_health("ok")
    eventually(lambda: card.locator(".lag").inner_text() == "In sync", "it has caught up")


@pytest.mark.long
def test_the_others_wait_for_a_paused_leader(
    make_cluster: MakeCluster,
    served_by: str,
    make_dashboard_server: MakeDashboardServer,
    open_dashboard: OpenDashboard,
) -> None:
    slow = ["--election-timeout-min", "6000", "--election-timeout-max", "8000", "--heartbeat-interval", "300"]
    cluster = make_cluster(arguments=slow).start()
    leader = cluster.wait_for_leader()
    dashboard = open_dashboard(
        serve(served_by, cluster.others(leader)[0], make_dashboard_server)
    ).wait_health("ok")
    leader.pause()
    waits = "The leader is not responding: the others wait for their election timeout"
    dashboard.wait_text("#sentence", waits)
    new = cluster.others(leader)
    eventually(
        lambda: dashboard.text("#fact-leader") in [node.node_id for node in new], "another one leads", 40
    )
    leader.resume()
    dashboard.wait_health("ok")


def test_it_shows_who_joins_and_who_leaves(
    stable_cluster: Cluster,
    served_by: str,
    make_dashboard_server: MakeDashboardServer,
    open_dashboard: OpenDashboard,
) -> None:
    leader = stable_cluster.wait_for_leader()
    stays, leaves = stable_cluster.others(leader)
    dashboard = open_dashboard(serve(served_by, stays, make_dashboard_server)).wait_health("ok")
    dashboard.wait_text("#health-note", "Quorum 2 of 3; tolerates 1 failure.")

    # It has not started yet, so it is shown as down, but not as missing.
    node = JoiningNode(stable_cluster, "node_3", free_ports(1)[0])
    learner = {"node_id": "node_3", "address": node.address, "learner": True}
    leader.http.post("/api/members", learner).ok()
    dashboard.wait_text("#sentence", f"{leader.node_id} leads, 3 of 4 members are up")
    dashboard.wait_text("#health-note", "node_3 is down. The cluster tolerates 1 more failure.")
    node.start()
    stable_cluster.nodes.append(node)
    dashboard.wait_text("#sentence", f"All 4 members are up, {leader.node_id} leads")
    dashboard.wait_text("#health-note", "3 of 4 members vote. Quorum 2 of 3; tolerates 1 failure.")
    assert dashboard.card("node_3").locator(".state").inner_text() == "Learner"
    assert dashboard.card("node_3").locator("use").get_attribute("href") == "#shape-learner"
    dashboard.screenshot(f"learner-{served_by}")

    leader.http.post("/api/members", {"node_id": "node_3", "promote": True}).ok()
    dashboard.wait_text("#health-note", "Quorum 3 of 4; tolerates 1 failure.")
    eventually(
        lambda: dashboard.card("node_3").locator(".state").inner_text() == "Follower", "it is a follower"
    )
    leader.http.request("DELETE", f"/api/members/{leaves.node_id}").ok()
    dashboard.wait_text("#sentence", f"All 3 members are up, {leader.node_id} leads")
    if served_by == "alone":
        # It was given that address, and a node listens there.
        note = dashboard.card(leaves.node_id).locator(".card-note")
        eventually(lambda: note.inner_text().startswith("It is not a member of the cluster."), "its card")
    assert leaves.stop() == 0
    eventually(lambda: dashboard.card(leaves.node_id).count() == 0, "nothing is shown of it")
    dashboard.wait_text("#health-note", "Quorum 2 of 3; tolerates 1 failure.")
    told = dashboard.text("#history")
    for event in [
        "node_3 was added as a learner",
        "node_3 became a voter",
        f"{leaves.node_id} was removed",
    ]:
        assert told.count(event) == 1, told

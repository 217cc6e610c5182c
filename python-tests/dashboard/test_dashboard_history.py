"""The History view says what `client history` says, and only about the present cluster."""

import re
import time

import pytest
from playwright.sync_api import expect
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, MakeCluster
from raft_harness.browser import TIMEOUT_MS
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.cli_fixtures import Cli

DASHBOARD_VIEW = "history"
expect.set_options(timeout=TIMEOUT_MS)


def test_an_open_page_forgets_the_previous_cluster(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard, make_dashboard_server: MakeDashboardServer
) -> None:
    cluster = make_cluster(arguments=["--ephemeral", *LONG_ELECTION_TIMEOUTS]).start()
    dashboard = open_dashboard(make_dashboard_server(cluster)).wait_health("ok")
    for _ in range(2):
        cluster.wait_for_leader().http.post("/api/transfer", {"node_id": cluster.followers()[0].node_id}).ok()
    expect(dashboard.find("#history")).to_contain_text("transfers leadership")
    cluster.kill_all()
    expect(dashboard.find("#history")).to_contain_text("went down")
    status = cluster.start().wait_for_leader().status()
    expect(dashboard.find("#cluster-id")).to_have_attribute("title", status["cluster_id"])
    title = f"{status['node_id']} won the election of term {status['term']}"
    expect(dashboard.find("#picture .headline")).to_have_text(title)
    expect(dashboard.find("#history")).not_to_contain_text(re.compile("transfers leadership|went down"))


def test_a_revision_of_the_previous_cluster_allows_no_write(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    cluster = make_cluster(1, arguments=["--ephemeral"]).start()
    node = cluster[0]
    revision = 0
    while revision < 20:
        revision = node.http.set_key("k", "old").ok()["revision"]
    dashboard = open_dashboard(node, view="keys?key=k")
    expect(dashboard.find("#value")).to_have_value("old")
    cluster.kill_all()
    cluster.start()
    while node.http.set_key("k", "new").ok()["revision"] < revision:
        pass
    expect(dashboard.find("#cluster-id")).to_have_attribute("title", node.status()["cluster_id"])
    assert dashboard.submit("set", "k", "mine") == "“k” has changed since you read it"


def test_a_key_is_not_attached_to_a_lease_that_has_the_id_of_one_in_the_previous_cluster(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    cluster = make_cluster(1, arguments=["--ephemeral"]).start()
    node = cluster[0]
    node.http.post("/api/leases", {"lease": 5, "ttl_ms": 600_000}).ok()
    node.http.post("/api/set", {"key": "k", "value": "old", "lease": 5}).ok()
    dashboard = open_dashboard(node, view="keys?key=k")
    expect(dashboard.find("#value")).to_have_value("old")
    cluster.kill_all()
    cluster.start()
    node.http.post("/api/leases", {"lease": 5, "ttl_ms": 60_000}).ok()
    expect(dashboard.find("#cluster-id")).to_have_attribute("title", node.status()["cluster_id"])
    assert dashboard.submit("set", "k", "mine") == "“k” has changed since you read it"
    dashboard.page.get_by_role("button", name="Overwrite").click()
    expect(dashboard.find("#outcome")).to_contain_text("Committed")
    (item,) = node.http.get("/api/dashboard/contents").ok()["items"]
    assert item["lease"] != "5"
    assert item["ttl_ms"] == 600_000


def test_an_outage_begins_when_the_leader_dies(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    timing = ["--heartbeat-interval=900", "--election-timeout-min=3000", "--election-timeout-max=4000"]
    cluster = make_cluster(arguments=timing).start()
    leader = cluster.wait_for_leader()
    other = cluster.others(leader)[0]
    dashboard = open_dashboard(other).wait_health("ok")

    def since_heartbeat_ms() -> float:
        history = other.http.get("/api/history").ok()
        return float(history["now_us"] - history["beats"][-1]["at_us"]) / 1000

    while not 300 < since_heartbeat_ms() < 500:
        time.sleep(0.02)
    leader.kill()
    facts = dashboard.find("#picture .subline")
    expect(facts).to_contain_text("no write could commit for")
    amount, unit = facts.inner_text().rpartition(" for ")[2].split()
    outage = Cli(other).json("history")["outages"][-1]
    shown_ms = float(amount) * (1000 if unit == "s" else 1)
    assert shown_ms == pytest.approx(outage["down_us"] / 1000, abs=100)


def test_a_large_delete_is_listed(stable_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    node = stable_cluster.followers()[0]
    for prefix, count in (("few/", 99), ("many/", 120)):
        sets = [{"set": {"key": f"{prefix}{n}", "value": n}} for n in range(count)]
        node.http.post("/api/txn", {"then": sets}).ok()
        revision = node.http.post("/api/delete", {"prefix": prefix}).ok()["revision"]
    events = [(it["members"], it["text"]) for it in Cli(node).json("history")["events"]]
    deletes = [event for event in events if "deleted" in event[1]]
    assert deletes == [([node.node_id], f"deleted 120 keys at revision {revision}")]
    listed = open_dashboard(stable_cluster.wait_for_leader()).find("#history .what")
    expect(listed.filter(has_text="deleted")).to_have_text([f"120 keys were deleted at revision {revision}"])

"""What the dashboard says about members and operations is true, also after the cluster has changed."""

import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from playwright.sync_api import Browser, Route, expect
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, JoiningNode, MakeCluster, eventually
from raft_harness.browser import TIMEOUT_MS, Dashboard
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.http import Http
from raft_harness.ports import free_ports, is_free
from raft_harness.process import Process, server_binary

expect.set_options(timeout=TIMEOUT_MS)


def choose(dashboard: Dashboard, operation: str) -> None:
    if not dashboard.find("#manage-dialog").is_visible():
        dashboard.find("#manage").click()
    dashboard.page.get_by_role("radio", name=operation).check()


def confirm(dashboard: Dashboard) -> None:
    dashboard.find("#manage-go").click()
    dashboard.page.get_by_role("button", name="Confirm").click()


@pytest.mark.parametrize("served_by", ["node", "alone"])
def test_a_member_is_known_by_its_name_in_the_configuration(
    stable_cluster: Cluster,
    open_dashboard: OpenDashboard,
    make_dashboard_server: MakeDashboardServer,
    served_by: str,
) -> None:
    leader = stable_cluster.wait_for_leader()
    alias = {"node_id": "alias", "address": f"localhost:{stable_cluster[1].port}", "learner": True}
    leader.http.post("/api/members", alias).ok()
    dashboard = open_dashboard(leader if served_by == "node" else make_dashboard_server(stable_cluster))
    expect(dashboard.card("alias")).to_contain_text("Another node responds at this address: node_1.")
    dashboard.screenshot(f"alias-{served_by}")
    choose(dashboard, "Remove")
    options = dashboard.find("#manage-member option").all_inner_texts()[1:]
    assert sorted(text.split()[0] for text in options) == ["alias", "node_0", "node_1", "node_2"]
    dashboard.find("#manage-member").select_option(label="alias (down)")
    confirm(dashboard)
    expect(dashboard.find("#manage-outcome")).to_contain_text("alias was removed")
    assert [member["node_id"] for member in leader.status()["members"]] == ["node_0", "node_1", "node_2"]


def test_a_namesake_in_another_cluster_is_no_member(
    stable_cluster: Cluster, make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    stranger = make_cluster(1).start()[0]
    leader = stable_cluster.wait_for_leader()
    if leader is stable_cluster[0]:
        leader.http.post("/api/transfer", {"node_id": "node_1"}).ok()
    stable_cluster[1].http.request("DELETE", "/api/members/node_0").ok()
    namesake = {"node_id": "node_0", "address": stranger.address, "learner": True}
    stable_cluster[1].http.post("/api/members", namesake).ok()
    dashboard = open_dashboard(stable_cluster[1])
    expect(dashboard.card("node_0")).to_contain_text("node_0 of another cluster")
    expect(dashboard.find('.card[data-state="leader"]')).to_have_count(1)


def test_a_node_that_is_removed_and_added_again(
    stable_cluster: Cluster, open_dashboard: OpenDashboard, make_dashboard_server: MakeDashboardServer
) -> None:
    leader = stable_cluster.wait_for_leader()
    node = stable_cluster.others(leader)[0]
    dashboard = open_dashboard(make_dashboard_server(stable_cluster)).wait_health("ok")
    leader.http.request("DELETE", f"/api/members/{node.node_id}").ok()
    expect(dashboard.card(node.node_id).locator(".state")).to_have_text("Not a member")
    dashboard.screenshot("removed-member")
    leader.http.post("/api/members", {"node_id": node.node_id, "address": node.address}).ok()
    later = open_dashboard(leader)
    expect(later.find("#history")).to_contain_text(f"{node.node_id} became a voter")
    assert "lost its disk" not in later.text("#history")


def test_a_result_goes_away_when_it_is_no_longer_true(
    stable_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    old = stable_cluster.wait_for_leader()
    new = stable_cluster.others(old)[0]
    dashboard = open_dashboard(old).wait_health("ok")
    result = dashboard.find("#manage-outcome")
    choose(dashboard, "Transfer")
    dashboard.find("#manage-member").select_option(new.node_id)
    confirm(dashboard)
    expect(result).to_contain_text(f"{new.node_id} leads term")
    expect(dashboard.find("#fact-leader")).to_have_text(new.node_id)
    new.kill()
    expect(result).to_be_hidden()

    def time_out(route: Route) -> None:
        route.fulfill(status=504, json={"code": "timeout", "title": "Timed out", "detail": ""})

    successor = JoiningNode(stable_cluster, "node_3", free_ports(1)[0])
    dashboard.page.route("**/api/members?*", time_out)
    dashboard.wait_health("degraded")
    choose(dashboard, "Replace")
    dashboard.find("#manage-member").select_option(new.node_id)
    dashboard.find("#manage-name").fill("node_3")
    dashboard.find("#manage-address").fill(successor.address)
    confirm(dashboard)
    expect(result).to_contain_text("Still in progress")
    stable_cluster.nodes.remove(new)
    stable_cluster.nodes.append(successor)
    old.http.post("/api/members", {"node_id": "node_3", "address": successor.address, "learner": True}).ok()
    successor.start()
    replacement = {"node_id": "node_3", "address": successor.address, "replaces": new.node_id}
    old.http.post("/api/members", replacement).ok()
    expect(result).to_have_text(f"Finished: Replace {new.node_id} with node_3")
    dashboard.screenshot("replacement-finished")
    dashboard.find("#manage-close").click()
    dashboard.find("#manage").click()
    expect(result).to_be_hidden()


def test_a_backup_can_be_cancelled_and_a_dead_node_gets_no_request(
    stable_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    home = stable_cluster.followers()[0]
    dashboard = open_dashboard(home).wait_health("ok")
    dashboard.page.route("**/api/backup?*", lambda _: None)
    choose(dashboard, "Backup")
    confirm(dashboard)
    expect(dashboard.find("#manage-outcome")).to_contain_text("Waiting for the backup")
    dashboard.screenshot("backup-waits")
    dashboard.find("#manage-cancel").click()
    expect(dashboard.find("#manage-outcome")).to_contain_text("The download was cancelled")
    home.kill()
    expect(dashboard.find("#manage-obstacle")).to_contain_text(f"{home.node_id} served this page, and is not")
    assert dashboard.find("#manage-go").get_attribute("aria-disabled") == "true"


def test_silent_members_are_not_promised_as_a_reserve(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    slow = ["--election-timeout-min", "6000", "--election-timeout-max", "8000"]
    cluster = make_cluster(arguments=slow).start()
    leader = cluster.wait_for_leader()
    dashboard = open_dashboard(leader).wait_health("ok")
    for node in cluster.others(leader):
        node.pause()
    eventually(lambda: "1 of 3 members are up" in dashboard.text("#sentence"), "both are silent")
    assert "tolerates" not in dashboard.text("#health-note")


@pytest.mark.parametrize("operation", ["Add", "Replace"])
def test_a_new_member_that_times_out_has_not_started(
    stable_cluster: Cluster,
    open_dashboard: OpenDashboard,
    make_dashboard_server: MakeDashboardServer,
    operation: str,
) -> None:
    def hurry(route: Route) -> None:
        route.continue_(url=route.request.url.replace("timeout_ms=60000", "timeout_ms=3000"))

    address = f"127.0.0.1:{free_ports(1)[0]}"
    dashboard = open_dashboard(make_dashboard_server(stable_cluster)).wait_health("ok")
    dashboard.page.route("**/api/members?*", hurry)
    choose(dashboard, operation)
    if operation == "Replace":
        dashboard.find("#manage-member").select_option(stable_cluster.followers()[0].node_id)
    dashboard.find("#manage-name").fill("node_3")
    dashboard.find("#manage-address").fill(address)
    confirm(dashboard)
    result = dashboard.find("#manage-outcome")
    expect(result).to_contain_text("Still in progress")
    assert f"node_3 has not started, or the leader cannot reach it at {address}." in result.inner_text()
    assert "no answer in time" not in result.inner_text()


def test_a_page_links_to_members_that_it_may_not_reach(stable_cluster: Cluster, browser: Browser) -> None:
    old = list(stable_cluster)
    dashboard = Dashboard(browser, f"http://{old[0].address}/").wait_health("ok")
    new = JoiningNode(stable_cluster, "node_3", free_ports(1)[0])
    stable_cluster.nodes.append(new)
    new.start()
    old[0].http.post("/api/members", {"node_id": "node_3", "address": new.address}).ok()
    old[0].http.post("/api/transfer", {"node_id": "node_3"}).ok()
    for node in old:
        new.http.request("DELETE", f"/api/members/{node.node_id}").ok()
    expect(dashboard.card("node_3")).to_have_attribute("data-state", "leader")
    for node in old:
        node.kill()
    dashboard.wait_health("lost")
    expect(dashboard.find("#sentence")).to_have_text("This page cannot connect to the newer members")
    dashboard.screenshot("newer-members")
    dashboard.find("#health").get_by_role("link", name="node_3").click()
    expect(dashboard.find("#sentence")).to_have_text("node_3 is up, as a single node")
    dashboard.close()


def test_a_local_cluster_starts_after_a_member_was_removed(
    open_dashboard: OpenDashboard, tmp_path: Path
) -> None:
    first = next(port for port in free_ports(50) if all(is_free(port + n) for n in (1, 2, 3)))
    command = [server_binary(), "cluster", "--base-port", str(first), "--dashboard-port", str(first + 3)]

    @contextmanager
    def run_cluster(log: str) -> Iterator[str]:
        process = Process([*command, *LONG_ELECTION_TIMEOUTS], tmp_path / log, tmp_path)
        try:
            eventually(lambda: "Ctrl-C stops" in process.output(), "it prints its ports")
            yield process.output()
        finally:
            process.send(signal.SIGINT)
            process.wait()

    with run_cluster("first.log"):
        Http("127.0.0.1", first + 1).request("DELETE", "/api/members/node_0").ok()
    with run_cluster("second.log") as output:
        assert "A cluster of 2 nodes is running" in output
        assert re.search(r"node_0 .*, removed from the cluster", output)
        assert f":{first}/api" not in output
        url = output.partition("The dashboard is at ")[2].split()[0]
        expect(open_dashboard(SimpleNamespace(url=url)).find("#sentence")).to_contain_text("All 2 members")

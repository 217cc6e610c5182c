"""Each view recovers from a failed request, also if nothing happens in the cluster afterwards."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Route, expect
from raft_harness import Cluster
from raft_harness.browser import TIMEOUT_MS, Dashboard
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.cluster import Node

expect.set_options(timeout=TIMEOUT_MS)

# Every view sends these.
COMMON_PATHS = {"/api/dashboard/events", "/api/dashboard/permissions", "/api/dashboard/contents"}
# For each view, its other requests, and an element with its text once the view has loaded.
VIEWS = {
    "overview": ([], "#fact-up", "1 of 1"),
    "members": ([], "#members", "node_0"),
    "history": ([], "#history", "node_0"),
    "objects": ([], "#no-objects", "no replicated objects"),
    "keys": ([], "#as-of", "1–2 · As of revision"),
    "keys?view=tree": ([], "#rows", "app/"),
    "keys?view=tree&prefix=a": ([], "#largest", "app/ 1 key · 14 bytes"),
    "keys?contains=name": ([], "#rows", "app/name"),
    "keys?key=app/name": (["/api/raw"], "#outcome", "is a string"),
    "queues": (["/api/queues"], "#no-queues", "No queues"),
    "queues?queue=mail&state=waiting": (["/api/queues/jobs"], "#no-jobs", "no such jobs"),
    "leases": (["/api/dashboard/leases"], "#no-leases", "There are no leases"),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A single node, so that the page cannot ask another. It has no lease, whose ticks would be commits."""
    with Cluster(tmp_path_factory.mktemp("idle"), 1, arguments=["--ephemeral"]) as cluster:
        node = cluster.start()[0]
        node.set_eventually("app/name", "Raft")
        node.set_eventually("session", 1)
        yield node


def fail_each_request_once(dashboard: Dashboard, status: int | None) -> set[str]:
    """Loads the page again. Returns the paths whose first request has failed, with the status or without."""
    failed: set[str] = set()

    def intercept(route: Route) -> None:
        path = urlsplit(route.request.url).path
        if path in failed:
            route.continue_()
            return
        failed.add(path)
        if status is None:
            route.abort("connectionfailed")
        else:
            route.fulfill(
                status=status, json={"code": "no_leader", "title": "No leader", "detail": "no leader"}
            )

    url = dashboard.page.url
    dashboard.page.goto("about:blank")
    dashboard.page.route(re.compile("/api/"), intercept)
    dashboard.page.goto(url)
    return failed


@pytest.mark.parametrize("status", [None, 502, 503], ids=["no response", "proxy", "node"])
@pytest.mark.parametrize("view", VIEWS)
def test_a_view_recovers(node: Node, open_dashboard: OpenDashboard, view: str, status: int | None) -> None:
    paths, selector, text = VIEWS[view]
    dashboard = open_dashboard(node, view=view)
    failed = fail_each_request_once(dashboard, status)
    if "key=" in view:
        dashboard.find("#outcome").get_by_role("button", name="Retry").click()
    expect(dashboard.find(selector)).to_be_visible()
    expect(dashboard.find(selector)).to_contain_text(text)
    expect(dashboard.find("#link")).to_have_attribute("data-state", "live")
    expect(dashboard.find("body")).to_have_attribute("data-read-only", "false")
    if view.startswith("keys"):
        expect(dashboard.find("#contents")).to_have_attribute("data-old", "false")
    assert failed == COMMON_PATHS | set(paths)
    # A queue's view always links to its failed jobs.
    dashboard.find("#job-states").evaluate("links => links.style.display = 'none'")
    assert not re.search("(?i)stale|fail(ed|s)|not responding|no leader|no quorum", dashboard.text("main"))


@pytest.mark.parametrize("status", [None, 502, 503], ids=["no response", "proxy", "node"])
@pytest.mark.parametrize("view", ["list", "tree", "search"])
def test_a_filter_recovers(node: Node, open_dashboard: OpenDashboard, view: str, status: int | None) -> None:
    dashboard = open_dashboard(node, view=f"keys?view={view}")
    failed = fail_each_request_once(dashboard, status)
    expect(dashboard.find("#as-of")).to_contain_text("1–2 · As of revision")
    # While the page loads, it may read twice anyway.
    failed.clear()
    dashboard.find("#prefix").fill("sess")
    expect(dashboard.find("#as-of")).to_contain_text("1–1 · As of revision")
    assert "/api/dashboard/contents" in failed


@pytest.mark.parametrize(("view", "selector"), [("keys", "#as-of"), ("leases", "#leases-problem")])
def test_a_failed_request_is_not_shown_as_a_cluster_failure(
    node: Node, open_dashboard: OpenDashboard, view: str, selector: str
) -> None:
    dashboard = open_dashboard(node, view=view)
    dashboard.page.route(re.compile("/api/dashboard/(contents|leases)"), lambda route: route.abort())
    dashboard.page.reload()
    dashboard.wait_health("ok")
    expect(dashboard.find(selector)).to_contain_text("be updated")
    assert "No node" not in dashboard.text("body")

"""Fixtures for the dashboard tests. conftest.py loads this file as a plugin."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser

from raft_harness.browser import ARGUMENTS, BROWSER, Dashboard, DashboardServer, chromium
from raft_harness.c_toolchain import require_tools
from raft_harness.cluster import Cluster, Node
from raft_harness.namespaces import NamespaceCluster, unavailable_reason

OpenDashboard = Callable[..., Dashboard]
MakeDashboardServer = Callable[[Cluster], DashboardServer]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """One browser per test file.

    It cannot be per session: while Playwright's synchronous API is open, asyncio.run fails in this thread,
    and other tests need it.
    """
    require_tools(BROWSER)
    with chromium() as found:
        yield found


@pytest.fixture
def open_dashboard(browser: Browser, request: pytest.FixtureRequest) -> Iterator[OpenDashboard]:
    """Opens the dashboard of a node or of a standalone dashboard server.

    After the test, each page gets a screenshot and must pass `assert_clean`. It may send requests only to its
    own origin and, if a node serves it, to the members. A test file's `DASHBOARD_VIEW` is the default view.
    """
    default_view = getattr(request.module, "DASHBOARD_VIEW", "")
    opened: list[tuple[Dashboard, list[str]]] = []

    def open_(server: Node | DashboardServer, **options: Any) -> Dashboard:
        members = [f"http://{node.address}" for node in server.cluster] if isinstance(server, Node) else []
        url = f"http://{server.address}/" if isinstance(server, Node) else server.url
        dashboard = Dashboard(browser, url, **{"view": default_view, **options})
        opened.append((dashboard, members))
        return dashboard

    yield open_
    name = re.sub(r"[^\w]+", "-", request.node.name.removeprefix("test_")).strip("-")
    try:
        for number, (dashboard, members) in enumerate(opened):
            dashboard.screenshot(f"{name}-{number}" if number else name)
            dashboard.assert_clean(*members)
    finally:
        for dashboard, _ in opened:
            dashboard.close()


@pytest.fixture
def make_dashboard_server(tmp_path: Path) -> Iterator[MakeDashboardServer]:
    """Starts `raft-server dashboard` for a cluster."""
    made: list[DashboardServer] = []

    def make(cluster: Cluster) -> DashboardServer:
        made.append(DashboardServer(cluster, tmp_path / f"dashboard{len(made)}.log").start())
        return made[-1]

    yield make
    for alone in made:
        alone.kill()


@pytest.fixture
def network(make_cluster: Callable[..., Cluster]) -> NamespaceCluster:
    """Three nodes in network namespaces, so that they can be partitioned."""
    reason = unavailable_reason()
    if reason is not None:
        pytest.skip(reason)
    calm = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
    cluster = make_cluster(3, kind=NamespaceCluster, arguments=calm)
    assert isinstance(cluster, NamespaceCluster)
    cluster.start()
    cluster.wait_for_leader()
    return cluster


@pytest.fixture
def browser_inside(browser: Browser, network: NamespaceCluster, tmp_path: Path) -> Iterator[Browser]:
    """A browser that reaches every node, however they are partitioned."""
    starter = tmp_path / "chromium"
    starter.write_text(f'#!/bin/sh\nexec ip netns exec {network.hub} {BROWSER} "$@"\n')
    starter.chmod(0o755)
    *arguments, resolver_rules = ARGUMENTS
    arguments.append(f"{resolver_rules}, EXCLUDE 10.77.0.*")
    inside = browser.browser_type.launch(executable_path=starter, args=arguments)
    yield inside
    inside.close()

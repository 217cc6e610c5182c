"""The dashboard shows who holds a lock, and what fills the store."""

import os
import socket

import pytest
from playwright.sync_api import expect
from raft_harness import TIMEOUT, Cluster
from raft_harness.browser import NARROW, TIMEOUT_MS, WIDE, Dashboard
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.incident_diagram import assert_accessible, assert_fits
from raft_py import Lock, RaftClient, Semaphore, TooLargeError

MARKUP = "<img src=x onerror=alert(1)>"
expect.set_options(timeout=TIMEOUT_MS)
each_size = pytest.mark.parametrize("size", [WIDE, NARROW], ids=["desktop", "phone"])


def check_layout(dashboard: Dashboard, name: str) -> None:
    assert_fits(dashboard.page)
    assert_accessible(dashboard.page)
    dashboard.screenshot(name)


@each_size
def test_locks_and_semaphores_name_their_holders(
    shared_cluster: Cluster, open_dashboard: OpenDashboard, size: tuple[int, int]
) -> None:
    with RaftClient([shared_cluster[0].address], timeout=TIMEOUT) as client:
        exports = Semaphore(client, "exports", 3, ttl=300)
        with exports, exports, exports, Lock(client, "report", 300), client.lease(300) as lease:
            client.set(f"{MARKUP}/{lease.id}", {"raft:holder": MARKUP}, lease=lease)
            dashboard = open_dashboard(shared_cluster[0], size=size)
            dashboard.page.get_by_role("link", name="Leases").press("Enter")
            process = f"{socket.gethostname()} (pid {os.getpid()})"
            expect(dashboard.find("#lock-rows code")).to_have_text([MARKUP, *4 * [process]])
            expect(dashboard.find('[data-lock="exports"]')).to_contain_text("0 waiting3 of 3 permits held")
            check_layout(dashboard, f"usage-holders-{size[0]}")


@each_size
def test_a_full_store_leads_to_its_largest_folder(
    make_cluster, open_dashboard: OpenDashboard, size: tuple[int, int]
) -> None:
    node = make_cluster(1, arguments=["--max-store-mib=1", "--max-keys=100"]).start()[0]
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        for n in range(24):
            client.set(f"app-{n:02}/name", n)
        client.set(f"uploads{MARKUP}/videos/1", bytes(900 << 10))
        with pytest.raises(TooLargeError, match="the dashboard's tree of keys"):
            client.set("more", bytes(900 << 10))
    dashboard = open_dashboard(node, size=size)
    expect(dashboard.find(".quota")).to_have_text(["25% of 100", "87% of 1.0 MiB"])
    expect(dashboard.find("#reasons")).to_contain_text("The store uses 0.9 MiB")
    expect(dashboard.find("#reasons")).to_contain_text("/#/keys?view=tree")
    check_layout(dashboard, f"usage-overview-{size[0]}")
    dashboard.page.get_by_role("link", name="KiB").press("Enter")
    expect(dashboard.row("app-00/")).to_contain_text("1 key · 12 bytes")
    expect(dashboard.find("#largest")).to_have_text(f"Largest folder uploads{MARKUP}/ 1 key · 900.0 KiB")
    check_layout(dashboard, f"usage-folders-{size[0]}")
    dashboard.find("#largest button").press("Enter")
    dashboard.find("#largest").get_by_role("button", name="videos/").press("Enter")
    expect(dashboard.find("#largest")).to_be_hidden()
    expect(dashboard.find("#path button").last).to_be_focused()


def test_the_size_is_shown_without_a_quota(
    make_cluster, open_dashboard: OpenDashboard, make_dashboard_server: MakeDashboardServer
) -> None:
    cluster = make_cluster(1, arguments=["--max-store-mib=0"]).start()
    dashboard = open_dashboard(make_dashboard_server(cluster))
    expect(dashboard.find("#fact-bytes")).to_have_text("0 bytes")
    cluster[0].http.set_key("a", "x" * 2048).ok()
    expect(dashboard.find("#fact-bytes")).to_have_text("2.0 KiB")
    expect(dashboard.find(".quota")).to_have_text(["", "No quota"])

"""The dashboard's views and their URLs, with the data of Kubernetes and Patroni."""

import re

import pytest
from playwright.sync_api import expect
from raft_harness import Cluster, etcd_data
from raft_harness.browser import NARROW, TIMEOUT_MS, WIDE
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.etcd_data import PATRONI, kubernetes_object
from raft_harness.incident_diagram import assert_accessible, assert_fits

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
# JavaScript's numbers cannot represent these.
PATRONI_LEASE, WAITER, HOLDER, EVENTS_LEASE = (0x694D77AA9E38260F + n for n in range(4))
# An element of each view that appears once its data has loaded.
VIEWS = {
    "overview": "#history li",
    "keys": "#rows > li",
    "leases": "#lock-rows tr",
    "members": ".card dl",
    "history": "#picture .hour svg",
}
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture
def filled(shared_cluster: Cluster) -> Cluster:
    """This file's cluster, with Kubernetes objects, a Patroni cluster, and a lock with two contenders."""
    http = shared_cluster[0].http
    if http.get_key("jobs/readme").ok()["found"]:
        return shared_cluster
    pod, event = kubernetes_object("v1", "Pod", 2000), kubernetes_object("v1", "Event")
    etcd_data.put(http, {f"/registry/pods/team-{n % 3}/web-{n:02}": pod for n in range(30)})
    events = etcd_data.grant(http, EVENTS_LEASE, 3600)
    etcd_data.put(http, {f"/registry/events/default/web.{n}": event for n in range(10)}, events)
    etcd_data.write_patroni(http, etcd_data.grant(http, PATRONI_LEASE))
    # The older key holds the lock, although it sorts last. etcd clients name the lease in hexadecimal.
    etcd_data.put(http, {f"jobs/{HOLDER}": b"worker-1"}, etcd_data.grant(http, HOLDER))
    etcd_data.put(http, {f"jobs/{WAITER:x}": b""}, etcd_data.grant(http, WAITER))
    etcd_data.put(http, {"jobs/readme": b"not a contender"})
    return shared_cluster


def test_folders_and_keys_have_urls(filled: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(filled[0], view="keys?view=tree&prefix=/registry/")
    page, rows = dashboard.page, dashboard.find("#rows .key")
    expect(rows).to_have_text(["events/", "pods/"])
    rows.last.click()
    expect(rows).to_have_text(["team-0/", "team-1/", "team-2/"])
    assert page.url.endswith("/#/keys?view=tree&prefix=/registry/pods/")
    dashboard.open_view("members").open_view("keys")
    assert page.url.endswith("prefix=/registry/pods/"), "the tab returns to the folder"
    page.evaluate("() => history.go(-3)")
    expect(rows).to_have_text(["events/", "pods/"])

    page.get_by_role("radio", name="Search").check()
    dashboard.find("#prefix").fill("LEADER")
    page.get_by_role("button", name=f"Edit {PATRONI}leader").click()
    assert page.url.endswith(f"/#/keys?view=search&contains=LEADER&key={PATRONI}leader")
    page.reload()
    expect(rows).to_have_text([f"{PATRONI}leader"])
    expect(dashboard.find("#value")).to_have_value("pg-1")

    for fragment, view in {
        "#contents": "keys",
        "#happened": "history",
        "#/unknown?%": "overview",
        "#/history?at=1e99": "history",
        "#members": "members",
    }.items():
        page.goto(dashboard.url + fragment)
        expect(dashboard.find(f'#tabs [data-view="{view}"]')).to_have_attribute("aria-current", "page")


def test_a_link_shows_its_key_on_a_phone(filled: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(filled[0], size=NARROW, view=f"keys?key={PATRONI}leader")
    expect(dashboard.find("#rows > li").first).to_be_attached()
    expect(dashboard.find("#value")).to_have_value("pg-1")
    expect(dashboard.find("#value")).to_be_in_viewport()


def test_the_tree_omits_the_open_folder_from_keys(filled: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(filled[0], view="keys?view=tree&prefix=/registry/pods/team-0/")
    expect(dashboard.find("#rows .key").first).to_have_text("web-00")


def test_an_event_links_to_its_incident(filled: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(filled[0])
    dashboard.page.get_by_role("link", name=" was elected leader in term ").last.click()
    expect(dashboard.page).to_have_url(re.compile(r"#/history\?at=[\d.]+$"))
    dashboard.page.reload()
    expect(dashboard.find("#picture .headline")).to_contain_text("won the election of term")
    expect(dashboard.page.get_by_role("button", name="Latest")).to_be_enabled()
    dashboard.page.get_by_role("button", name="Latest").click()
    expect(dashboard.page).to_have_url(re.compile("#/history$"))
    dashboard.find("#picture .steps li").first.click()
    expect(dashboard.page).to_have_url(re.compile(r"#/history\?at=[\d.]+$"))


def test_leases_and_lock_holders(
    filled: Cluster, open_dashboard: OpenDashboard, make_dashboard_server: MakeDashboardServer
) -> None:
    http = filled[0].http
    dashboard = open_dashboard(make_dashboard_server(filled), view="leases")
    locks = dashboard.find("#lock-rows tr > *")
    expect(locks).to_contain_text(["jobs", "1 waiting", f"worker-1Lease {HOLDER}"])
    expect(dashboard.find(f'[data-lease="{EVENTS_LEASE}"]')).to_contain_text("and 7 more keys")
    patroni = dashboard.find(f'[data-lease="{PATRONI_LEASE}"]')
    for text in (str(PATRONI_LEASE), f"hex {PATRONI_LEASE:x}", "TTL 10 min", f"{PATRONI}leader pg-1"):
        expect(patroni).to_contain_text(text)

    # A key that is overwritten without its lease still blocks the others, until that lease ends.
    etcd_data.put(http, {f"jobs/{HOLDER}": b"detached"})
    expect(locks).to_contain_text(["jobs", "1 waiting", f"detachedLease {HOLDER}"])
    http.request("DELETE", f"/api/leases/{HOLDER}").ok()
    expect(locks).to_contain_text(["jobs", "0 waiting", f"jobs/{WAITER:x}Lease {WAITER} · fencing token"])
    dashboard.find("#lock-prefix").fill("other")
    expect(dashboard.find("#no-locks")).to_have_text("No matching locks.")

    extra = [etcd_data.grant(http, lease) for lease in range(1, 51)]
    # The link to the next page already appears before the last grant.
    dashboard.find(f'[data-lease="{extra[-1]}"]').wait_for()
    dashboard.find("#leases-next").click()
    expect(dashboard.find("#lease-rows tr")).to_have_count(3)
    patroni.get_by_role("link", name=f"{PATRONI}leader").click()
    expect(dashboard.find("#value")).to_have_value("pg-1")
    for lease in extra:
        http.request("DELETE", f"/api/leases/{lease}").ok()


@pytest.mark.parametrize(
    ("size", "theme"),
    [
        (NARROW, "dark"),
        pytest.param(NARROW, "light", marks=pytest.mark.long),
        pytest.param(WIDE, "dark", marks=pytest.mark.long),
        pytest.param(WIDE, "light", marks=pytest.mark.long),
    ],
)
def test_each_view_starts_on_the_first_screen_and_is_accessible(
    filled: Cluster, open_dashboard: OpenDashboard, size: tuple[int, int], theme: str
) -> None:
    dashboard = open_dashboard(filled[0], size=size, theme=theme).wait_health("ok")
    for view, selector in VIEWS.items():
        expect(dashboard.open_view(view).find(selector).first).to_be_in_viewport()
        assert dashboard.find("#sentence").is_visible()
        assert_fits(dashboard.page)
        assert_accessible(dashboard.page)
        dashboard.screenshot(f"view-{view}-{size[0]}-{theme}")


def test_a_held_cluster_version_is_shown(make_cluster, open_dashboard: OpenDashboard) -> None:
    cluster = make_cluster(1, arguments=["--max-cluster-version=5"]).start()
    note = open_dashboard(cluster[0]).wait_health("ok").find("#held-version")
    expect(note).to_have_text("The cluster version is held at 5 by --max-cluster-version on node_0.")
    expect(note).to_be_visible()
    cluster[0].stop()
    cluster.arguments = []
    cluster.start()
    expect(note).to_be_hidden()

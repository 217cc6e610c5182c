"""The Keys view opens on the list, and draws keys and values as they are."""

import pytest
from playwright.sync_api import expect
from raft_harness import Cluster
from raft_harness.browser import NARROW
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.incident_diagram import assert_accessible

DASHBOARD_VIEW = "keys"
LAPTOP = (1366, 768)
ARABIC, HEBREW = "تقارير/2026/03", "שלום/עולם (ישן)!"
PERSIAN, FAMILY, HEART = "می\u200cخواهم", "👨\u200d👩\u200d👧", "❤\ufe0f"
# The left edge of the first character of each segment.
SEGMENT_EDGES = """element => {
  const edges = [];
  const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  let previous = "/";
  while (walker.nextNode()) {
    for (const [at, char] of walker.currentNode.data.split("").entries()) {
      const range = new Range();
      range.setStart(walker.currentNode, at);
      range.setEnd(walker.currentNode, at + 1);
      if (previous === "/") edges.push(range.getBoundingClientRect().left);
      previous = char;
    }
  }
  return edges;
}"""


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    http = shared_cluster.wait_for_leader().http
    values = {"app/motd": "line\n" * 12, "app/text": "some words, " * 12, ARABIC: PERSIAN, HEBREW: "a\u200db"}
    for key, value in {**values, f"emoji/{FAMILY}{HEART}": FAMILY, "in\u200dvisible\ufe0f": ""}.items():
        http.set_key(key, value).ok()
    http.request("PUT", "/api/raw/bytes", b"raw", {"content-type": "application/octet-stream"}).ok()
    return shared_cluster


@pytest.mark.parametrize("size", [LAPTOP, NARROW], ids=["laptop", "phone"])
def test_the_editor_appears_on_demand(
    cluster: Cluster, open_dashboard: OpenDashboard, size: tuple[int, int]
) -> None:
    dashboard = open_dashboard(cluster[0], size=size)
    expect(dashboard.row("app/motd")).to_be_in_viewport()
    expect(dashboard.find("#use")).to_be_hidden()
    assert max(dashboard.find(".folded").evaluate_all("all => all.map((e) => e.offsetHeight)")) < 45
    assert_accessible(dashboard.page)
    dashboard.screenshot(f"keys-list-{size[0]}")
    dashboard.row("app/motd").get_by_role("button", name="Show all").click()
    assert dashboard.row("app/motd").locator(".value").inner_text().count("line") == 12

    dashboard.row(HEBREW).get_by_role("button", name="Edit").click()
    expect(dashboard.find("#value")).to_have_value("a\u200db")
    expect(dashboard.find("#value")).to_be_in_viewport()
    assert_accessible(dashboard.page)
    dashboard.screenshot(f"keys-editor-{size[0]}")
    dashboard.find("#value").fill("typed")
    dashboard.find("#close-editor").click()
    dashboard.find("#outcome").get_by_role("button", name="Discard them and close").click()
    expect(dashboard.find("#use")).to_be_hidden()
    expect(dashboard.find("#new-key")).to_be_focused()
    assert "key=" not in dashboard.page.url


def test_a_new_key_overwrites_and_inherits_nothing(cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    http = cluster[0].http
    dashboard = open_dashboard(cluster[0], view="keys?key=bytes")
    expect(dashboard.find("#as-bytes")).to_be_checked()
    dashboard.find("#ttl").fill("1h")
    dashboard.find("#new-key").click()
    expect(dashboard.find("#operations-title")).to_have_text("New key")
    assert dashboard.submit("set", "colour", "blue") == "Set “colour”"
    (row,) = http.get("/api/keys?key=colour").ok()["items"]
    assert (row["value"], row.get("lease")) == ("blue", None)
    dashboard.find("#new-key").click()
    assert dashboard.submit("set", "colour", "red") == "“colour” already exists"
    assert http.get_key("colour").ok()["value"] == "blue"


def test_a_long_key_widens_the_column_of_all_keys(cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    session = "app/cache/:1:django.contrib.sessions.cache" + "s" * 50
    cluster[0].http.set_key(session, 1).ok()
    dashboard = open_dashboard(cluster[0], size=LAPTOP)
    long_key, short_key = (dashboard.row(key).locator(".key") for key in (session, "app/text"))
    height = "element => element.offsetHeight"
    assert long_key.evaluate(height) <= 2 * short_key.evaluate(height) + 1
    edges = dashboard.find("#rows .value").evaluate_all("all => all.map((it) => it.offsetLeft)")
    assert len(set(edges)) == 1
    cluster[0].http.post("/api/delete", {"key": session}).ok()


def test_right_to_left_text_and_emoji(cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(cluster[0])
    for key in (ARABIC, HEBREW):
        edges = dashboard.row(key).locator(".key").evaluate(SEGMENT_EDGES)
        assert (edges, len(edges)) == (sorted(edges), key.count("/") + 1)
    assert dashboard.row(HEBREW).locator(".key bdi").all_inner_texts() == HEBREW.split("/")
    for key, shown in [(ARABIC, PERSIAN), (f"emoji/{FAMILY}{HEART}", FAMILY), (HEBREW, "a\\u200db")]:
        assert dashboard.row(key).locator(".value").inner_text() == f'"{shown}"'
    expect(dashboard.row("in\\u200dvisible\\ufe0f")).to_be_visible()

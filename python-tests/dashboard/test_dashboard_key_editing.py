"""Editing keys in the dashboard: nothing is deleted, emptied or overwritten by accident."""

import itertools
import json
import re
import threading
from collections.abc import Iterator

import pytest
from playwright.sync_api import Route
from raft_harness import Cluster, eventually
from raft_harness.browser import ANSWERED, NARROW, WIDE, Dashboard
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.http import Http

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
DASHBOARD_VIEW = "keys"


@pytest.fixture
def empty_cluster(shared_cluster: Cluster) -> Iterator[Cluster]:
    """This file's cluster, empty before and after the test."""
    yield shared_cluster
    node = shared_cluster.wait_for_leader()
    for key in node.store():
        node.http.delete_key(key).ok()


def value_of(cluster: Cluster, key: str) -> object:
    """A key's value, or the string `none` if it is not set."""
    reply = cluster[0].http.get_key(key).ok()
    return reply["value"] if reply["found"] else "none"


def undo_and_wait(dashboard: Dashboard) -> None:
    """Presses Undo and waits for its result. The store changes before the page gets the response."""
    before = dashboard.text("#outcome")
    dashboard.find("#outcome").get_by_role("button", name="Undo").click()
    dashboard.page.wait_for_function(ANSWERED, arg=before)


@pytest.mark.parametrize(
    "size",
    [pytest.param(WIDE, marks=pytest.mark.long), pytest.param((1280, 500), marks=pytest.mark.long), NARROW],
)
def test_clicks_on_next_turn_pages_and_nothing_else(
    empty_cluster: Cluster, open_dashboard: OpenDashboard, size: tuple[int, int]
) -> None:
    for n in range(65):
        empty_cluster[0].http.set_key(f"page/{n:02}", "long " * (n % 20)).ok()
    dashboard = open_dashboard(empty_cluster[0], size=size)
    dashboard.page.wait_for_selector("#rows > li")
    # As for a user who has scrolled to the end of the page.
    dashboard.row("page/19").scroll_into_view_if_needed()
    pager = dashboard.find("#next").bounding_box()
    assert pager is not None
    x, y = pager["x"] + pager["width"] / 2, pager["y"] + pager["height"] / 2
    dashboard.page.mouse.click(x, y, click_count=3, delay=20)
    dashboard.wait_text("#as-of", "61–65 · ", whole=False)
    assert dashboard.find("#next").bounding_box() == pytest.approx(pager, abs=2), "it stays in its place"
    for _ in range(3):
        dashboard.page.mouse.click(x, y, delay=20)
    assert dashboard.find("[data-armed], [data-deleted=true]").count() == 0
    assert len(empty_cluster.wait_for_leader().store()) == 65
    top = dashboard.find("#rows > li").first.bounding_box()
    assert top is not None
    assert top["y"] >= pager["y"], "the page is seen from its beginning"
    for page in ("41–60", "21–40", "1–20"):
        dashboard.find("#previous").click()
        dashboard.wait_text("#as-of", f"{page} · ", whole=False)
    dashboard.find("#previous").click(force=True)
    assert dashboard.text("#as-of").startswith("1–20 · ")


def test_a_double_click_deletes_nothing(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("kept", 1).ok()
    dashboard = open_dashboard(empty_cluster[0])
    delete = dashboard.row("kept").locator("button.danger")
    delete.dblclick()
    assert delete.inner_text() == "Confirm"
    assert value_of(empty_cluster, "kept") == 1


def test_a_slow_second_click_confirms_a_delete(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("gone", 1).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.row("gone").locator("button.danger").click()
    dashboard.page.wait_for_timeout(450)
    dashboard.page.mouse.down(click_count=2)
    dashboard.page.mouse.up(click_count=2)
    dashboard.find('#rows > li[data-key="gone"][data-deleted]').wait_for()


def test_a_double_click_sets_once(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.open_editor().find("#key").fill("once")
    dashboard.find("#value").fill("1")
    dashboard.page.evaluate("() => { window.sent = 0; addEventListener('submit', () => sent++); }")
    dashboard.find("#do-set").dblclick()
    dashboard.wait_text("#outcome .title", "Set “once”")
    assert dashboard.page.evaluate("sent") == 1
    dashboard.wait_text("#history-zone", "Times in UTC", whole=False)


def test_get_loads_the_value_that_set_would_change(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    values = {"text": "two\nlines", "number": 1.5, "crlf": "a\r\nb", "object": {"a": [1]}, "empty": ""}
    for key, value in values.items():
        empty_cluster[0].http.set_key(key, value).ok()
    dashboard = open_dashboard(empty_cluster[0])
    for key, value in values.items():
        dashboard.submit("get", key)
        dashboard.find("#do-set").click()
        dashboard.wait_text("#outcome .title", f"Set “{key}”")
        assert value_of(empty_cluster, key) == value
    assert dashboard.submit("get", "none") == "“none” is not set"
    assert dashboard.find("#value").input_value() == "", "the value of another key is gone"

    # Reading the current value does not discard what the user typed.
    dashboard.find("#key").fill("number")
    dashboard.find("#value").fill("typed")
    dashboard.find("#do-get").click()
    dashboard.wait_text("#outcome .title", "“number” is a number")
    assert dashboard.find("#value").input_value() == "typed"
    assert dashboard.text("#outcome pre") == "1.5"
    dashboard.find("#outcome").get_by_role("button", name="Edit this value").click()
    assert dashboard.find("#value").input_value() == "typed"
    dashboard.find("#outcome").get_by_role("button", name="Discard them").click()
    assert dashboard.find("#value").input_value() == "1.5"


def test_a_concurrent_change_is_not_overwritten_unasked(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    http = empty_cluster[0].http
    http.set_key("shared", "first").ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.row("shared").get_by_role("button", name="Edit").click()
    eventually(lambda: dashboard.find("#value").input_value() == "first", "it is there to be changed")
    http.set_key("shared", "somebody else's").ok()
    assert dashboard.submit("set", "shared", "mine") == "“shared” has changed since you read it"
    assert '"somebody else\'s"' in dashboard.text("#outcome")
    assert value_of(empty_cluster, "shared") == "somebody else's"
    is_seen = "e => e.getBoundingClientRect().bottom <= innerHeight"
    assert dashboard.find("#outcome").evaluate(is_seen), "the question is where it can be seen"
    dashboard.find("#outcome").get_by_role("button", name="Overwrite").click()
    dashboard.wait_text("#outcome .title", "Set “shared”")
    assert value_of(empty_cluster, "shared") == "mine"
    # The next edit is based on the value that was just set.
    assert dashboard.submit("set", "shared", "mine again") == "Set “shared”"
    http.set_key("shared", "not mine").ok()
    assert dashboard.submit("delete", "shared") == "“shared” has changed since you read it"
    http.delete_key("shared").ok()
    assert dashboard.submit("delete", "shared") == "“shared” does not exist"


def test_a_change_in_the_last_moment_is_not_overwritten(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    """Another client writes after the page has read the key, and before the page's write arrives."""
    http = empty_cluster[0].http
    http.set_key("shared", "first").ok()
    dashboard = open_dashboard(empty_cluster[0])
    theirs: list[str] = []

    def be_late(route: Route) -> None:
        if theirs:
            http.set_key("shared", theirs.pop()).ok()
        route.continue_()

    dashboard.page.route(re.compile("/api/(set|delete)"), be_late)
    answer = dashboard.find("#outcome")
    changed = "“shared” has changed since you read it"
    assert dashboard.submit("get", "shared") == "“shared” is a string"
    theirs[:] = ["second"]
    assert dashboard.submit("set", "shared", "mine") == changed
    assert '"second"' in answer.inner_text()
    theirs[:] = ["third"]
    answer.get_by_role("button", name="Overwrite").click()
    eventually(lambda: '"third"' in answer.inner_text(), "it asks again")
    assert value_of(empty_cluster, "shared") == "third"
    theirs[:] = ["fourth"]
    answer.get_by_role("button", name="Force").click()
    dashboard.wait_text("#outcome .title", "Set “shared”")
    assert 'Previous value:\n"fourth"' in answer.inner_text().replace("\n\n", "\n"), "what it really replaced"
    theirs[:] = ["fifth"]
    answer.get_by_role("button", name="Undo").click()
    dashboard.wait_text("#outcome .title", changed)
    assert value_of(empty_cluster, "shared") == "fifth"
    theirs[:] = ["sixth"]
    dashboard.submit("get", "shared")
    assert dashboard.submit("delete", "shared") == changed
    assert value_of(empty_cluster, "shared") == "sixth"


def test_an_overwritten_or_deleted_value_can_be_restored(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    http = empty_cluster[0].http
    exact = '{"b": 1.0, "a": 12345678901234567890}'
    http.request("PUT", "/api/raw/exact", exact.encode(), {"content-type": "application/json"}).ok()
    dashboard = open_dashboard(empty_cluster[0])

    # The user sets a key without having read it. Its type changes only once Text is selected.
    assert dashboard.overwrite("exact", "").startswith("“exact” holds JSON")
    assert dashboard.overwrite("exact", "", "Text") == "Set “exact”"
    assert exact in dashboard.text("#outcome"), "it says what it replaced"
    undo_and_wait(dashboard)
    assert http.get("/api/raw/exact").body.decode() == exact, "it is as it was"
    assert dashboard.submit("delete", "exact") == "Deleted “exact”"
    undo_and_wait(dashboard)
    assert http.get("/api/raw/exact").body.decode() == exact, "it is back"

    assert dashboard.submit("delete", "exact") == "Deleted “exact”"
    http.set_key("exact", "new").ok()
    undo_and_wait(dashboard)
    dashboard.wait_text("#outcome .title", "“exact” has changed since you read it")
    assert value_of(empty_cluster, "exact") == "new"


def test_a_row_shows_that_its_key_was_deleted_and_offers_to_restore_it(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    for n in range(20):
        empty_cluster[0].http.set_key(f"row/{n:02}", n).ok()
    empty_cluster[0].http.request(
        "PUT", "/api/raw/row/19", b"\xff\x00", {"content-type": "application/octet-stream"}
    ).ok()
    dashboard = open_dashboard(empty_cluster[0], size=NARROW)
    last, before = dashboard.row("row/19"), dashboard.row("row/18")
    last.scroll_into_view_if_needed()
    delete = last.locator("button.danger")
    delete.click()
    delete.click()
    undo = last.get_by_role("button", name="Undo")
    undo.wait_for()
    assert undo.evaluate("e => e.getBoundingClientRect().bottom <= innerHeight"), "where it can be seen"
    assert undo.evaluate("e => e === document.activeElement"), "the keyboard is there too"
    assert value_of(empty_cluster, "row/19") == "none"
    # A listing that no longer has the key leaves the row alone.
    empty_cluster[0].http.set_key("row/18", "changed").ok()
    eventually(lambda: before.locator(".value").inner_text() == '"changed"', "the other row is new")
    undo.click()
    eventually(lambda: empty_cluster[0].http.get("/api/raw/row/19").body == b"\xff\x00", "it is back")
    eventually(lambda: last.locator(".kind").is_visible(), "the row shows it")


def test_a_change_leaves_the_other_rows_alone(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    for name in "abcd":
        empty_cluster[0].http.set_key(name, f"value of {name}").ok()
    dashboard = open_dashboard(empty_cluster[0])
    armed = dashboard.row("b").locator("button.danger")
    armed.click()
    dashboard.row("c").locator(".value").evaluate("e => getSelection().selectAllChildren(e)")

    def changed(key: str, value: str) -> None:
        empty_cluster[0].http.set_key(key, value).ok()
        eventually(lambda: dashboard.row(key).locator(".value").inner_text() == f'"{value}"', "it is new")

    changed("d", "another")
    changed("aa", "a new row above")
    empty_cluster[0].http.delete_key("a").ok()
    eventually(lambda: dashboard.row("a").count() == 0, "a row less above")
    assert dashboard.page.evaluate("() => getSelection().toString()") == '"value of c"'
    assert armed.evaluate("e => e === document.activeElement")
    changed("b", "in the row itself")
    assert armed.evaluate("e => e === document.activeElement")


def test_large_values_are_fetched_on_demand(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    large = "é" * 500_000
    json_type = {"content-type": "application/json"}
    for n in range(5):
        empty_cluster[0].http.request("PUT", f"/api/raw/large/{n}", f'"{large}"'.encode(), json_type).ok()
    dashboard = open_dashboard(empty_cluster[0])
    received: list[int] = []
    dashboard.page.on("response", lambda got: received.append(int(got.headers.get("content-length", 0))))
    for n in range(3):
        empty_cluster[0].http.set_key("counter", n).ok()
        dashboard.page.wait_for_selector(f'#rows > li[data-key="counter"] .value >> text="{n}"')
    assert received
    assert max(received) < 20_000, "a listing has the beginning of each value"
    value = dashboard.row("large/0").locator(".value")
    assert value.inner_text().startswith('"ééé')
    assert len(value.inner_text()) < 200
    value.get_by_role("button", name="Show all 976.6 KiB").click()
    eventually(lambda: len(value.inner_text()) > 500_000, "all of it")
    dashboard.row("large/1").get_by_role("button", name="Edit").click()
    eventually(lambda: dashboard.find("#value").input_value() == large, "it can be changed")


def test_no_key_is_invisible_or_out_of_reach(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    shown = {
        ".": ".",
        "..": "..",
        "a/../b": "a/../b",
        " ": "\\u0020",
        " a b ": "\\u0020a b\\u0020",
        "a\u00a0b": "a\\u00a0b",
        "\u3164": "\\u3164",
        "a?b#c%2F&d+e": "a?b#c%2F&d+e",
    }
    for key in shown:
        body = json.dumps({"key": key, "value": f"of {key}"}).encode()
        empty_cluster[0].http.request("POST", "/api/set", body, {"content-type": "application/json"}).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.page.wait_for_selector("#rows > li")
    found = dashboard.find("#rows > li .key").all_inner_texts()
    assert sorted(found) == sorted(shown.values())
    for key, name in shown.items():
        row = dashboard.find("#rows > li").filter(has=dashboard.page.get_by_text(name, exact=True))
        row.get_by_role("button", name="Edit").click()
        dashboard.page.wait_for_function(
            "of => document.querySelector('#value').value === of", arg=f"of {key}"
        )
        dashboard.find("#do-delete").click()
        dashboard.wait_text("#outcome .title", f"Deleted “{name}”")
    assert empty_cluster.wait_for_leader().store() == {}


SLOW_LISTINGS = """() => {
  const plain = window.fetch;
  window.fetch = async (url, options) => {
    if (String(url).includes("/contents")) await new Promise((done) => setTimeout(done, 900));
    options?.signal?.throwIfAborted();
    return plain(url, options);
  };
}"""


def test_contents_can_be_filtered_while_somebody_writes(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    for key in ("apple", "pear"):
        empty_cluster[0].http.set_key(key, 1).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.page.wait_for_selector("#rows > li")
    dashboard.page.evaluate(SLOW_LISTINGS)
    ended = threading.Event()

    def write() -> None:
        http = Http(empty_cluster[1].host, empty_cluster[1].port)
        for n in itertools.count():
            if ended.wait(0.05):
                return
            http.set_key("counter", n).ok()

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        dashboard.find("#prefix").fill("pe")
        eventually(lambda: dashboard.find("#rows .key").all_inner_texts() == ["pear"], "the filtered page")
        dashboard.find("#prefix").fill("counter")
        value = dashboard.row("counter").locator(".value")
        value.wait_for()
        seen = value.inner_text()
        eventually(lambda: value.inner_text() != seen, "it follows the writes")
    finally:
        ended.set()
        writer.join(10)


def test_a_key_keeps_its_lease(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    http = empty_cluster[0].http
    lease = http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
    http.post("/api/set", {"key": "leased", "value": "a", "lease": lease}).ok()

    def now() -> tuple[object, object]:
        (row,) = http.get("/api/keys?key=leased").ok()["items"] or [{}]
        return row.get("value"), row.get("lease")

    dashboard = open_dashboard(empty_cluster[0])
    dashboard.row("leased").get_by_role("button", name="Edit").click()
    eventually(lambda: dashboard.find("#value").input_value() == "a", "it is there to be changed")
    assert dashboard.submit("set", "leased", "b") == "Set “leased”"
    assert "The key expires in " in dashboard.text("#outcome")
    assert now() == ("b", lease)
    assert dashboard.submit("delete", "leased") == "Deleted “leased”"
    undo_and_wait(dashboard)
    assert now() == ("b", lease), "it is back, with its lease"
    assert dashboard.submit("delete", "leased") == "Deleted “leased”"
    http.request("DELETE", f"/api/leases/{lease}").ok()
    undo_and_wait(dashboard)
    dashboard.wait_text("#outcome .title", "“leased” was not set")
    dashboard.find("#outcome").get_by_role("button", name="Set without expiry").click()
    dashboard.wait_text("#outcome .title", "Set “leased”")
    assert now() == ("b", None)


def test_what_was_typed_is_not_discarded_unasked(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    empty_cluster[0].http.set_key("other", 1).ok()
    dashboard = open_dashboard(empty_cluster[0])
    asks = """() => {
      const closing = new Event("beforeunload", { cancelable: true });
      dispatchEvent(closing);
      return closing.defaultPrevented;
    }"""
    assert dashboard.page.evaluate(asks) is False
    dashboard.open_editor().find("#key").fill("new")
    dashboard.find("#value").fill("a long value")
    assert dashboard.page.evaluate(asks) is True
    dashboard.row("other").get_by_role("button", name="Edit").click()
    dashboard.wait_text("#outcome .title", "You have unsaved changes")
    assert dashboard.find("#key").input_value() == "new"
    assert dashboard.find("#value").input_value() == "a long value"
    dashboard.find("#outcome").get_by_role("button", name="Discard them and edit “other”").click()
    eventually(lambda: dashboard.find("#value").input_value() == "1", "the other key's value")
    assert dashboard.find("#key").input_value() == "other"
    assert dashboard.page.evaluate(asks) is False

    # An empty field has nothing to lose.
    dashboard.find("#value").fill("")
    assert dashboard.page.evaluate(asks) is False
    dashboard.row("other").get_by_role("button", name="Edit").click()
    eventually(lambda: dashboard.find("#value").input_value() == "1", "the value is back")


def test_a_long_key_stays_inside_the_page(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("k" * 70, 1).ok()
    dashboard = open_dashboard(empty_cluster[0], size=NARROW)
    dashboard.open_editor().find("#value").fill("typed")
    dashboard.row("k" * 70).get_by_role("button", name="Edit").click()
    button = dashboard.find("#outcome").get_by_role("button", name="Discard them")
    box = button.bounding_box()
    assert box is not None
    assert box["x"] + box["width"] <= NARROW[0]


def test_no_elements_overlap_on_a_phone(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    lease = empty_cluster[0].http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
    for size in (5, 30, 60, 120):
        for _ in range(2):
            key = ("customers/" * 12)[:size]
            empty_cluster[0].http.post("/api/set", {"key": key, "value": "v" * size, "lease": lease}).ok()
    dashboard = open_dashboard(empty_cluster[0], size=NARROW)
    dashboard.page.wait_for_selector("#rows > li")
    overlapping = """rows => rows.filter((row) => {
      const box = (name) => row.querySelector(name).getBoundingClientRect();
      const [key, value, kind] = [box(".key"), box(".value"), box(".kind")];
      return key.bottom > value.top + 1 || value.right > kind.left + 1 || value.width < 120;
    }).map((row) => row.dataset.key)"""
    assert dashboard.find("#rows > li").evaluate_all(overlapping) == []
    dashboard.find("#rows > li").last.scroll_into_view_if_needed()


@pytest.mark.full
def test_the_dashboards_own_port_passes_conditions_on(
    empty_cluster: Cluster, make_dashboard_server: MakeDashboardServer
) -> None:
    http = Http("localhost", make_dashboard_server(empty_cluster).port)
    json_type = {"content-type": "application/json"}
    http.set_key("relayed", 1).ok()
    first = http.get("/api/raw/relayed").headers["etag"]
    http.request("PUT", "/api/raw/relayed", b"2", {**json_type, "if-match": first}).ok()
    for reply in (
        http.request("PUT", "/api/raw/relayed", b"3", {**json_type, "if-match": first}),
        http.set_key("relayed", 3, {"if-none-match": "*"}),
    ):
        assert reply.code == "condition_failed"
        assert reply.json()["current"]["value"] == 2


def test_a_ttl_is_set_kept_removed_and_restored(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(empty_cluster[0])

    def save(ttl: str, value: str) -> str:
        dashboard.open_editor().find("#ttl").fill(ttl)
        return dashboard.submit("set", "session", value)

    def stored() -> dict[str, object]:
        return empty_cluster[0].http.get("/api/dashboard/contents").ok()["items"][0]

    for invalid in ("60", "-5s", "0s"):
        assert save(invalid, "a").startswith(f"Invalid TTL “{invalid}”")
    assert value_of(empty_cluster, "session") == "none"
    save("1h30m", "a")
    assert (stored()["ttl_ms"], dashboard.find("#ttl").input_value()) == (5_400_000, "")
    save("none", "b")
    assert "lease" not in stored()
    for name in ("Undo", "Set with a TTL of 90 min"):
        dashboard.find("#outcome").get_by_role("button", name=name).click()
    dashboard.wait_text("#outcome .title", "Set “session”")
    first = stored()
    assert (first["start"], first["ttl_ms"]) == ('"a"', 5_400_000)
    save("", "two\nlines \\n")
    assert stored()["lease"] == first["lease"]
    dashboard.wait_text("#rows .kind", "string · version 4 · expires in 8", whole=False)
    assert dashboard.text("#rows .value") == '"two\nlines \\\\n"'


def test_the_editor_validates_and_formats_json(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    dashboard = open_dashboard(empty_cluster[0])
    editor = dashboard.find("#value")
    assert dashboard.submit("set", "config", '\n{"a": 1\n"b": 2}', "JSON").startswith("Invalid JSON")
    assert dashboard.text("#editor-lines [data-error]") == '"b": 2}'
    editor.fill('{"a":1.0,"b":[12345678901234567890]}')
    dashboard.find("#format-json").click()
    assert editor.input_value() == '{\n  "a": 1.0,\n  "b": [\n    12345678901234567890\n  ]\n}'
    assert editor.get_attribute("aria-invalid") == "false"
    editor.fill(json.dumps({"long": "some words, " * 90, "unbroken": "é" * 99}, indent="\t") + "\n")
    width, hidden = editor.evaluate("e => [e.clientWidth, e.scrollHeight - e.clientHeight]")
    assert (width > 0.85 * WIDE[0], hidden) == (True, 0)

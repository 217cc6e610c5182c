"""The dashboard of a healthy cluster in a browser: display, actions and resistance to script injection."""

import json
import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Error
from raft_harness import Cluster, eventually
from raft_harness.browser import NARROW, WIDE, Dashboard, DashboardServer
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.cluster import Node
from raft_harness.process import REPOSITORY

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
DASHBOARD_VIEW = "keys"
SERVERS = ["node", pytest.param("alone", marks=pytest.mark.long)]

HOSTILE = [
    "<script>raftTest.run(1)</script>",
    "<img src=x onerror=raftTest.run(2)>",
    "\"'><svg onload=raftTest.run(3)>",
    "javascript:raftTest.run(4)",
    "</textarea></li></ul><iframe srcdoc='<script>parent.raftTest.run(5)</script>'>",
    "{{constructor.constructor('raftTest.run(6)')()}} ${raftTest.run(7)}",
    "&lt;b&gt; &amp; ' \" ` \\ \\u0041",
    "__proto__",
]


@pytest.fixture
def empty_cluster(shared_cluster: Cluster) -> Iterator[Cluster]:
    """This file's cluster, empty before and after the test."""
    yield shared_cluster
    node = shared_cluster.wait_for_leader()
    for key in node.store():
        node.http.delete_key(key).ok()


@pytest.fixture(params=SERVERS)
def server(
    request: pytest.FixtureRequest, empty_cluster: Cluster, make_dashboard_server: MakeDashboardServer
) -> Node | DashboardServer:
    """The server of the page: a follower, or `raft-server dashboard`."""
    return empty_cluster.followers()[0] if request.param == "node" else make_dashboard_server(empty_cluster)


def shape_of(dashboard: Dashboard, node_id: str) -> str | None:
    return dashboard.card(node_id).locator("use").get_attribute("href")


def colour_of(dashboard: Dashboard, node_id: str) -> str:
    found: str = dashboard.card(node_id).locator(".shape").evaluate("e => getComputedStyle(e).color")
    return found


def keys(dashboard: Dashboard) -> list[str]:
    found: list[str] = dashboard.find("#rows > li").evaluate_all("rows => rows.map(row => row.dataset.key)")
    return found


def test_it_shows_each_member_as_it_is(
    empty_cluster: Cluster, server: Node | DashboardServer, open_dashboard: OpenDashboard
) -> None:
    for n in range(12):
        empty_cluster[n % 3].http.set_key(f"key/{n}", n).ok()
    empty_cluster.wait_settled()
    dashboard = open_dashboard(server, view="members").wait_health("ok")
    leader = empty_cluster.wait_for_leader()

    def shows_members() -> bool:
        for node in empty_cluster:
            status = node.status()
            shown = {
                "Term": status["term"],
                "Voted for": status["voted_for"] or "nobody",
                "Last log index": status["last_log_index"],
                "Commit index": status["commit_index"],
                "Applied": status["last_applied"],
            }
            facts = dashboard.facts(node.node_id)
            assert {name: facts[name] for name in shown} == {
                name: str(value) for name, value in shown.items()
            }
            assert dashboard.card(node.node_id).locator(".address").inner_text() == node.address
            role = "leader" if node is leader else "follower"
            assert dashboard.card(node.node_id).locator(".state").inner_text() == role.capitalize()
            assert shape_of(dashboard, node.node_id) == f"#shape-{role}"
            lag = "2 followers" if node is leader else "In sync"
            assert dashboard.card(node.node_id).locator(".lag").inner_text() == lag
        follower, other = (node.node_id for node in empty_cluster.others(leader))
        assert (
            colour_of(dashboard, follower)
            == colour_of(dashboard, other)
            != colour_of(dashboard, leader.node_id)
        )
        return True

    # A member that misses one poll is briefly shown as not responding.
    eventually(shows_members, "the cards match the members")
    status = leader.status()
    dashboard.open_view("overview")

    def shows_cluster() -> bool:
        assert dashboard.text("#sentence") == f"All 3 members are up, {leader.node_id} leads"
        assert dashboard.text("#fact-leader") == leader.node_id
        assert dashboard.text("#fact-term") == str(status["term"])
        assert dashboard.text("#fact-commit") == str(status["commit_index"])
        assert dashboard.text("#fact-up") == "3 of 3"
        assert dashboard.text("#fact-keys") == "12"
        assert dashboard.text("#cluster-id") == f"cluster {status['cluster_id'][:8]}"
        live = f"Live, from {server.node_id}" if isinstance(server, Node) else "Live"
        assert dashboard.text("#link") == live
        return not dashboard.find("#reasons").is_visible()

    eventually(shows_cluster, "the overview matches the cluster, and lists no problems")


def test_it_gets_updates_through_one_stream(
    empty_cluster: Cluster, server: Node | DashboardServer, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(server).wait_health("ok")
    dashboard.page.wait_for_selector("#empty-title")
    assert dashboard.text("#empty-title") == "The store is empty"
    leader = empty_cluster.wait_for_leader()
    for n in range(2):
        revision = leader.http.set_key("live", n).ok()["revision"]
        dashboard.wait_text("#fact-commit", str(revision))
        dashboard.page.wait_for_selector(f'#rows > li[data-key="live"] >> text="{n}"')
    dashboard.wait_text("#fact-keys", "1")
    paths = [url.removeprefix(dashboard.url) for url in dashboard.requests]
    assert paths.count("api/dashboard/events?changes") == 1
    assert paths.count("api/dashboard/permissions") == 1
    asked = {path.partition("?")[0].removeprefix("api/dashboard/") for path in paths if "api/" in path}
    assert asked == {"events", "contents", "permissions"}, "it asks for nothing again and again"


def test_it_sets_gets_and_deletes(
    empty_cluster: Cluster, server: Node | DashboardServer, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(server).wait_health("ok")
    http = empty_cluster[0].http
    assert dashboard.submit("get", "greeting") == "“greeting” is not set"
    assert dashboard.submit("set", "greeting", "héllo “you”") == "Set “greeting”"
    assert "Committed at revision" in dashboard.text("#outcome")
    assert http.get_key("greeting").ok()["value"] == "héllo “you”"
    assert dashboard.submit("get", "greeting") == "“greeting” is a string"
    assert dashboard.find("#value").input_value() == "héllo “you”"
    exact = '{"b": 1.0, "a": 12345678901234567890}'
    assert dashboard.submit("set", "exact", exact, "JSON") == "Set “exact”"
    assert http.get("/api/raw/exact").body.decode() == exact
    assert dashboard.submit("get", "exact") == "“exact” is an object"
    assert dashboard.find("#value").input_value() == exact
    assert dashboard.submit("set", "bytes", "3q2+7w==", "Base64") == "Set “bytes”"
    assert http.get("/api/raw/bytes").body == b"\xde\xad\xbe\xef"
    assert dashboard.submit("get", "bytes") == "“bytes” is bytes"
    assert dashboard.submit("set", "broken", "{", "JSON").startswith("Invalid JSON")
    assert http.get_key("broken").ok()["found"] is False
    dashboard.submit("get", "greeting")
    assert dashboard.submit("delete", "greeting") == "Deleted “greeting”"
    assert dashboard.submit("delete", "greeting") == "“greeting” does not exist"
    assert dashboard.submit("get", "").startswith("Enter a key")
    eventually(lambda: keys(dashboard) == ["bytes", "exact"], "the contents are what is left")
    assert dashboard.row("exact").locator(".value").inner_text() == exact
    assert dashboard.row("bytes").locator(".kind").inner_text() == "4 bytes"
    lease = http.post("/api/leases", {"ttl_ms": 60_000}).ok()["lease"]
    http.post("/api/set", {"key": "exact", "value": 2, "lease": lease}).ok()
    dashboard.wait_text('[data-key="exact"] .kind', "number · version 2 · expires in ", whole=False)


def test_the_contents_are_paged(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    expected = sorted([f"page/{n:02}" for n in range(42)] + ["other/é"], key=str.encode)
    for key in expected:
        empty_cluster[0].http.set_key(key, f"value of {key}").ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.page.wait_for_selector("#rows > li")
    seen: list[str] = []
    for first, last in ((1, 20), (21, 40), (41, 43)):
        dashboard.wait_text("#as-of", f"{first}–{last} · ", whole=False)
        seen += keys(dashboard)
        if last < 43:
            dashboard.find("#next").click()
    assert seen == expected
    assert dashboard.find("#next").get_attribute("aria-disabled") == "true"
    dashboard.find("#previous").click()
    eventually(lambda: keys(dashboard) == expected[20:40], "the page before")
    dashboard.find("#prefix").fill("other/")
    eventually(lambda: keys(dashboard) == ["other/é"], "keys that start with what was typed")
    assert not dashboard.find("#pager").is_visible(), "one page needs no pager"
    dashboard.find("#prefix").fill("<b>none")
    eventually(lambda: dashboard.text("#empty-title") == "No key starts with “<b>none”", "nothing found")
    dashboard.find("#prefix").fill("")
    eventually(lambda: keys(dashboard) == expected[:20], "the first page again")


def test_a_row_is_edited_and_deleted(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("row", {"n": 1}).ok()
    dashboard = open_dashboard(empty_cluster[0])
    row = dashboard.row("row")
    row.get_by_role("button", name="Edit row").click()
    assert dashboard.find("#key").input_value() == "row"
    eventually(lambda: dashboard.find("#value").input_value() == '{"n": 1}', "its value is there")
    dashboard.find("#value").fill('{"n": 2}')
    dashboard.find("#do-set").click()
    eventually(lambda: row.locator(".value").inner_text() == '{"n": 2}', "the row has the new value")
    delete = row.locator("button.danger")
    delete.click()
    assert delete.inner_text() == "Confirm"
    dashboard.find("#key").focus()
    eventually(lambda: delete.inner_text() == "Delete", "whoever goes elsewhere does not mean it")
    assert empty_cluster[0].http.get_key("row").ok()["found"] is True
    delete.click()
    delete.click()
    row.get_by_role("button", name="Undo").wait_for()
    assert empty_cluster[0].http.get_key("row").ok()["found"] is False


def test_what_a_field_cannot_hold_is_edited_as_it_is(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    """Input fields drop line breaks from keys, and normalise those in values."""
    key, value = "two\nlines", "carriage\rreturn"
    empty_cluster[0].http.set_key(key, value).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.find("#rows").get_by_role("button", name="Edit").click()
    eventually(lambda: "\\r" in dashboard.find("#value").input_value(), "a line break that a field has not")
    dashboard.find("#do-set").click()
    dashboard.wait_text("#outcome .title", "Set “two\\u000alines”")
    assert empty_cluster[0].http.get_key(key).ok()["value"] == value
    assert empty_cluster[0].http.get_key("twolines").ok()["found"] is False
    dashboard.submit("set", "twolines", "another key")
    assert empty_cluster[0].http.get_key("twolines").ok()["value"] == "another key"


def test_markup_in_text_is_escaped(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    http = empty_cluster[0].http
    others = ["\u202egnirts\u202c", "nul\0and\ttab", "ends in \U0001f680", "k" * 4096]
    for text in HOSTILE + others:
        http.set_key(text, text).ok()
        http.set_key(f"z{text}"[:4000], {text[:500]: [text]}).ok()
    dashboard = open_dashboard(empty_cluster[0])
    seen: dict[str, str] = {}
    for first in ("1–20", "21–24"):
        dashboard.wait_text("#as-of", first, whole=False)
        for more in dashboard.find("#rows .more").all():
            more.click()
        # Where a button shows all, the text is in an element of its own.
        text_of = "es => es.map(e => (e.querySelector('span') ?? e).innerText)"
        shown, values = (dashboard.find(f"#rows {part}").evaluate_all(text_of) for part in (".key", ".value"))
        seen |= dict(zip(shown, values, strict=True))
        dashboard.find("#next").click(force=True)
    for text in HOSTILE:
        assert seen[text] == json.dumps(text)
        assert json.loads(seen[f"z{text}"]) == {text: [text]}
    assert "\\u202egnirts\\u202c" in seen
    for text in HOSTILE[::3] + others:
        title = dashboard.submit("get", text)
        assert title.endswith("is a string"), title
    for text in HOSTILE[:2]:
        assert dashboard.overwrite(text, text).startswith("Set “")
        dashboard.find("#prefix").fill(text)
        dashboard.wait_text("#rows .key", text)
        dashboard.find("#prefix").fill(f"no {text}")
        dashboard.wait_text("#empty-title", f"No key starts with “no {text}”")
    made = ":is(#rows, #outcome, #empty, #stored-as) :is(script, img, svg, iframe, b)"
    assert dashboard.find(made).count() == 0


def test_text_is_legible_however_it_was_written(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    """Many clients, Python's json among them, write é as an escape."""
    body = b'{"key":"escaped","value":"\\u00e9\\u4e16 \\ud83d\\ude80 \\u0022 \\\\u0041 \\u202e"}'
    empty_cluster[0].http.request("POST", "/api/set", body, {"content-type": "application/json"}).ok()
    dashboard = open_dashboard(empty_cluster[0])
    value = dashboard.row("escaped").locator(".value")
    shown = '"é世 🚀 \\u0022 \\\\u0041 \\u202e"'
    assert value.inner_text() == shown


def test_nothing_but_the_pages_own_files_may_run(
    empty_cluster: Cluster, server: Node | DashboardServer, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(server).wait_health("ok")
    answer = dashboard.page.request.get(dashboard.url)
    policy = dict(part.partition(" ")[::2] for part in answer.headers["content-security-policy"].split("; "))
    members = " ".join(node.address for node in empty_cluster)
    sources = f"'self' {members}" if isinstance(server, Node) else "'self'"
    assert re.fullmatch(r"'self' 'sha256-[\w+/=]{44}'", policy.pop("script-src")), "and the one in the page"
    assert policy == {
        "default-src": "'none'",
        "style-src": "'self'",
        "img-src": "'self' data:",
        "connect-src": sources,
        "base-uri": "'none'",
        "form-action": "'none'",
        "frame-ancestors": "'none'",
        "require-trusted-types-for": "'script'",
        "trusted-types": "'none'",
    }
    assert answer.headers["x-content-type-options"] == "nosniff"
    # Checks that the content security policy is enforced, and that this test detects a violation.
    with pytest.raises(Error, match="TrustedHTML"):
        dashboard.page.evaluate("() => { document.body.innerHTML = '<img src=x onerror=raftTest.run(1)>'; }")
    with pytest.raises(Error, match="TrustedScript"):
        dashboard.page.evaluate("() => document.body.setAttribute('onclick', 'raftTest.run(2)')")
    dashboard.page.evaluate("() => document.body.append(document.createElement('style'))")
    with pytest.raises(AssertionError):
        dashboard.assert_clean(*(f"http://{node.address}" for node in empty_cluster))
    executed: list[str] = dashboard.page.evaluate("() => raftTest.executed")
    assert executed == []
    dashboard.page.reload()
    dashboard.complaints.clear()


def test_it_is_used_by_keyboard_alone(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("first", 1).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.page.wait_for_selector("#rows > li")
    keyboard = dashboard.page.keyboard
    visited: list[str] = []
    for _ in range(13):
        keyboard.press("Tab")
        visited.append(dashboard.find(":focus").evaluate("e => e.id || e.ariaLabel || e.value || e.text"))
    assert visited[:6] == ["Overview", "Keys", "Queues", "Leases", "Members", "History"]
    assert visited[6:] == ["manage", "theme", "new-key", "prefix", "list", "Edit first", "Delete first"]
    dashboard.find("#new-key").press("Enter")
    for name in ("key", "text", "value", "ttl", "as-bytes", "do-get", "do-set", "do-delete", "new-key"):
        assert dashboard.find(":focus").evaluate("e => e.id || e.value") == name
        keyboard.press("Tab")
    dashboard.find("#key").focus()
    keyboard.type("typed")
    keyboard.press("Enter")
    eventually(lambda: dashboard.text("#outcome .title") == "“typed” is not set", "Enter gets")
    keyboard.press("Tab")
    keyboard.press("ArrowRight")
    keyboard.press("Tab")
    keyboard.type("[1, 2]")
    keyboard.press("Control+Enter")
    eventually(lambda: dashboard.text("#outcome .title") == "Set “typed”", "Ctrl+Enter sets")
    assert empty_cluster[0].http.get_key("typed").ok()["value"] == [1, 2]
    dashboard.find("#key").focus()
    dashboard.requests.clear()
    with dashboard.page.expect_response("**/api/set*"):
        keyboard.press("Control+Enter")
    keyboard.press("Enter")
    eventually(lambda: dashboard.text("#outcome .title") == "“typed” is an array", "and is got again")
    asked = [url.partition("?")[0].rpartition("/")[2] for url in dashboard.requests if "/contents" not in url]
    assert asked == ["raw", "set", "raw"], "what was there, the change, and the key again"


def test_everything_has_its_name_and_changes_are_announced(
    empty_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    empty_cluster[0].http.set_key("named", 1).ok()
    dashboard = open_dashboard(empty_cluster[0]).wait_health("ok")
    dashboard.page.wait_for_selector("#rows > li")
    page = dashboard.page
    page.get_by_role("button", name="Edit named").click()
    dashboard.wait_text("#operations-title", "Edit key")
    for role, names in {
        "button": [
            "Get",
            "Set",
            "Delete",
            "New key",
            "Edit named",
            "Delete named",
            "Switch between light and dark",
        ],
        "textbox": ["Key", "Value"],
        "searchbox": ["Keys that start with"],
        "radio": ["Text", "JSON", "Base64"],
        "heading": [dashboard.text("#sentence"), "Keys", "Edit key"],
        "region": ["Keys", "Edit key"],
    }.items():
        for name in names:
            found = page.get_by_role(role, name=name, exact=True)  # type: ignore[arg-type]
            assert found.count() == 1, (role, name)
    for selector in ("#sentence", "#link-text", "#outcome"):
        # Screen readers would not announce a live region that is hidden until it has content.
        announced = "e => e.closest('[role=status]')?.checkVisibility()"
        assert dashboard.find(selector).evaluate(announced), f"{selector} is announced"
    unnamed = "es => es.filter(e => !e.labels?.length && !e.innerText && !e.ariaLabel).map(e => e.outerHTML)"
    assert dashboard.find(":is(button, input, textarea)").evaluate_all(unnamed) == []
    dashboard.open_view("overview")
    for node in empty_cluster:
        assert page.get_by_role("article", name=f"{node.node_id}: ").count() == 1
        assert page.get_by_role("heading", name=node.node_id, exact=True).count() == 1
    for name in ("Members", "Recent events"):
        assert page.get_by_role("region", name=name, exact=True).count() == 1


def brightness(dashboard: Dashboard) -> int:
    """The brightness of the page's background, from 0 to 765."""
    colour: str = dashboard.find("body").evaluate("e => getComputedStyle(e).backgroundColor")
    return sum(map(int, colour.removeprefix("rgb(").removesuffix(")").split(",")))


def test_both_themes(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    empty_cluster[0].http.set_key("name", "Raft").ok()
    dashboard = open_dashboard(empty_cluster[0], theme="dark").wait_health("ok")
    dashboard.page.wait_for_selector("#rows > li")
    assert brightness(dashboard) < 150, "as the system has it"
    dashboard.screenshot("theme-dark")
    dashboard.page.emulate_media(color_scheme="light")
    assert brightness(dashboard) > 600
    dashboard.screenshot("theme-light")
    dashboard.find("#theme").click()
    assert brightness(dashboard) < 150, "as it was chosen"
    dashboard.page.reload()
    dashboard.wait_health("ok")
    assert brightness(dashboard) < 150, "it is remembered"
    dashboard.find("#theme").click()
    assert brightness(dashboard) > 600


def test_long_keys_and_values_fit(empty_cluster: Cluster, open_dashboard: OpenDashboard) -> None:
    for n in range(6):
        empty_cluster[0].http.set_key(f"{n}{'long-' * n * 20}", "x" * n * 400).ok()
        empty_cluster[0].http.set_key(f"{n}b{'k' * n * 100}", {"a" * n * 90: [n] * n * 30}).ok()
    dashboard = open_dashboard(empty_cluster[0])
    dashboard.page.wait_for_selector("#rows > li")
    for more in dashboard.find("#rows .more").all():
        more.click()
    dashboard.submit("get", keys(dashboard)[-1])
    wide = "es => es.filter(e => e.getBoundingClientRect().right > innerWidth + 1).map(e => e.outerHTML)"
    cut = "es => es.filter(e => e.scrollWidth > e.clientWidth + 1).map(e => e.outerHTML)"
    texts = dashboard.find("button, dt, dd, h1, h2, .state, .lag, .hint, .as-of, .key, .value")
    for width, height in (WIDE, (768, 1024), NARROW):
        dashboard.page.set_viewport_size({"width": width, "height": height})
        assert dashboard.find("main *").evaluate_all(wide) == []
        assert dashboard.page.evaluate("() => document.documentElement.scrollWidth") == width
        assert texts.evaluate_all(cut) == []


def test_the_documented_screenshots_exist_and_are_small() -> None:
    """python-tests/regenerate_images.py creates them."""
    for name in ("dashboard-dark", "picture-light", "picture-dark"):
        picture = REPOSITORY / f"docs/images/{name}.png"
        assert picture.read_bytes().startswith(b"\x89PNG")
        assert picture.stat().st_size < 300 * 1024
    assert "docs/images/picture-light.png" in (REPOSITORY / "README.md").read_text()

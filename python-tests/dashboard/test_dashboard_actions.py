"""An action does what the screen shows, and does it once."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Route, expect
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster, eventually
from raft_harness.browser import TIMEOUT_MS, Dashboard
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.cluster import Node
from raft_harness.job_queues import fail_job, failed_numbers
from raft_py import RaftClient

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
DASHBOARD_VIEW = "keys?key=k"
KEEP_ARMED = """() => {
  const plain = setTimeout;
  window.setTimeout = (action, ms) => plain(action, ms === 3000 ? 600_000 : ms);
}"""
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture
def node(shared_cluster: Cluster) -> Node:
    return shared_cluster[0]


@pytest.fixture
def client(node: Node) -> Iterator[RaftClient]:
    """A client of a store that has only the key `k`."""
    node.http.post("/api/delete", {"prefix": ""}).ok()
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        client.set("k", "first")
        yield client


@pytest.fixture
def editor(node: Node, client: RaftClient, open_dashboard: OpenDashboard) -> Dashboard:
    """The page with `k` in the form."""
    dashboard = open_dashboard(node)
    expect(dashboard.find("#value")).to_have_value(client.get("k"))
    return dashboard


def offer(dashboard: Dashboard, name: str) -> Locator:
    return dashboard.find("#outcome").get_by_role("button", name=name)


def expect_result(dashboard: Dashboard, title: str) -> None:
    expect(dashboard.find("#outcome .title")).to_have_text(title)


@pytest.mark.parametrize(("field", "text"), [("#value", "merged"), ("#ttl", "1h"), ("#key", "other")])
def test_a_prompt_ends_when_the_form_changes(
    editor: Dashboard, client: RaftClient, field: str, text: str
) -> None:
    client.set("k", "theirs")
    assert editor.submit("set", "k", "mine") == "“k” has changed since you read it"
    editor.find(field).fill(text)
    assert not offer(editor, "Overwrite").is_visible()
    assert '"theirs"' in editor.text("#outcome"), "the other value stays in sight"
    editor.screenshot("prompt-ended")
    editor.find("#do-set").click()
    key = editor.find("#key").input_value()
    if key == "k":
        offer(editor, "Overwrite").click()
    expect_result(editor, f"Set “{key}”")
    assert client.get(key) == editor.find("#value").input_value()
    assert ("The key expires in" in editor.text("#outcome")) == (field == "#ttl")


def test_retry_is_offered_only_for_the_text_that_was_sent(editor: Dashboard, client: RaftClient) -> None:
    held: list[Route] = []
    editor.page.route("**/api/set*", lambda route: held.append(route), times=1)
    editor.find("#value").fill("sent")
    editor.find("#do-set").click()
    eventually(lambda: editor.text("#key") == "" and held, "the write is under way")
    editor.find("#value").fill("typed meanwhile")
    held[0].fulfill(status=504, json={"code": "timeout", "title": "Timed out", "detail": ""})
    expect_result(editor, "Timed out")
    assert not offer(editor, "Retry").is_visible()
    editor.find("#value").fill("sent")
    offer(editor, "Retry").click()
    expect_result(editor, "Set “k”")
    assert client.get("k") == "sent"


def test_overwrite_stores_the_type_in_the_hint(editor: Dashboard, client: RaftClient) -> None:
    for key, hint, stored in [("k", 'the string "123"', "123"), ("unread", "the number 123", 123)]:
        client.set(key, 5)
        editor.submit("set", key, "123")
        assert editor.text("#stored-as") == f"Stored as {hint}"
        offer(editor, "Overwrite").click()
        expect_result(editor, f"Set “{key}”")
        assert client.get(key) == stored


def test_a_key_that_has_expired_meanwhile_is_offered_its_ttl(editor: Dashboard, node: Node) -> None:
    lease = node.http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
    node.http.post("/api/set", {"key": "leased", "value": "a", "lease": lease}).ok()
    editor.submit("get", "leased")
    node.http.request("DELETE", f"/api/leases/{lease}").ok()
    editor.submit("set", "leased", "b")
    offer(editor, "Overwrite").click()
    offer(editor, "Set with a TTL of 10 min").click()
    expect_result(editor, "Set “leased”")
    assert node.http.get("/api/keys?key=leased").ok()["items"][0]["lease"]


def test_a_conflict_shows_the_whole_value(editor: Dashboard, client: RaftClient) -> None:
    client.set("k", "x" * 5000 + " the difference")
    editor.submit("set", "k", "mine")
    offer(editor, "Show all").click()
    assert "the difference" in editor.text("#outcome")


def test_base64_and_text_stand_for_the_same_bytes(editor: Dashboard, client: RaftClient) -> None:
    def switch(name: str) -> str:
        editor.page.get_by_role("radio", name=name).click()
        return editor.find("#value").input_value()

    client.set("crlf", b"a\r\nb")
    editor.submit("get", "crlf")
    assert [switch("Base64"), switch("Text")] == ["YQ0KYg==", "a\nb"]
    client.set("binary", b"\xff\x00")
    editor.submit("get", "binary")
    assert switch("Text") == "/wA="
    assert "was not converted" in editor.text("#outcome")
    assert switch("Base64") == "/wA="


def test_pasted_base64_is_not_encoded_again(editor: Dashboard, client: RaftClient) -> None:
    editor.find("#value").fill("AAEC/w==")
    editor.page.get_by_role("radio", name="Base64").check()
    editor.find("#do-set").click()
    expect_result(editor, "Set “k”")
    assert client.get("k") == b"\x00\x01\x02\xff"


@pytest.mark.parametrize(("existing", "button"), [(7, "#do-set"), (b"\xff", "#do-set"), (7, "#do-get")])
def test_the_type_of_a_taken_key_is_not_kept_for_another(
    editor: Dashboard, client: RaftClient, existing, button
) -> None:
    client.set("taken", existing)
    editor.find("#key").fill("taken")
    editor.find("#value").fill("12345")
    editor.find(button).click()
    offer(editor, "Overwrite" if button == "#do-set" else "Edit this value").wait_for()
    editor.find("#key").fill("free")
    editor.find("#do-set").click()
    expect_result(editor, "Set “free”")
    assert client.get("free") == "12345"


def test_the_url_names_the_key_in_the_form(editor: Dashboard, client: RaftClient) -> None:
    client.set("other", "second")
    editor.find("#value").fill("typed")
    editor.row("other").get_by_role("button", name="Edit").click()
    expect_result(editor, "You have unsaved changes")
    assert editor.page.url.endswith("key=k")
    editor.page.evaluate("() => { location.hash = '#/keys?key=linked' }")
    offer(editor, "edit “linked”").wait_for()
    assert editor.page.evaluate("() => location.hash") == "#/keys?key=k"
    offer(editor, "edit “linked”").click()
    expect(editor.page).to_have_url(f"{editor.url}#/keys?key=linked")


@pytest.mark.parametrize("first", ["finished", "slow"])
def test_ctrl_enter_twice_writes_once(editor: Dashboard, first: str) -> None:
    # Both presses get their times here, so that the host's speed does not matter.
    def press(at: int) -> None:
        script = """(field, at) => {
          const options = { key: "Enter", ctrlKey: true, bubbles: true, cancelable: true };
          const event = new KeyboardEvent("keydown", options);
          field.dispatchEvent(Object.defineProperty(event, "timeStamp", { value: at }));
        }"""
        editor.find("#value").evaluate(script, at)

    held: list[Route] = []
    editor.page.route("**/api/set*", lambda route: held.append(route), times=1)
    editor.find("#value").fill("mine")
    editor.requests.clear()
    press(0)
    eventually(lambda: editor.text("#key") == "" and held, "the write is under way")
    if first == "slow":
        press(2000)
    held[0].continue_()
    expect_result(editor, "Set “k”")
    if first == "finished":
        press(200)
    offer(editor, "Undo").click()
    expect(editor.find("#value")).to_have_value("first")
    assert sum("/api/raw" in url for url in editor.requests) == 2, "each write reads the key first"


def test_a_double_click_retries_one_job(
    node: Node, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    for n in range(12):
        queue = fail_job(client, "mail", n)
    first = failed_numbers(client, "mail")[0]
    dashboard = open_dashboard(node, view="queues?queue=mail&state=failed")
    rows = dashboard.find("#job-rows li")
    retry = rows.nth(8).get_by_role("button", name="Retry")
    retry.click()
    expect(rows).to_have_count(11)
    assert dashboard.page.evaluate("() => scrollY") > 300, "the list keeps its position"
    # The second click arrives when the next job is under the pointer.
    retry.hover()
    dashboard.page.mouse.down(click_count=2)
    dashboard.page.mouse.up(click_count=2)
    rows.first.get_by_role("button", name="Retry").click()
    expect(dashboard.find("#job-outcome")).to_have_text(f"Job {first} of mail was requeued.")
    assert queue.counts().failed == 10


def test_an_edited_job_keeps_its_exception(
    node: Node, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    fail_job(client, "mail", "ann", "no such user")
    client.set(client.keys("mail/failed/")[0], "anne")
    dashboard = open_dashboard(node, view="queues")
    assert "no such user" in dashboard.text(".jobs .exception")


def test_base64_with_stray_bits_is_refused(editor: Dashboard, client: RaftClient) -> None:
    client.set("binary", b"\xde\xad\xbe\xef")
    editor.submit("get", "binary")
    assert editor.submit("set", "binary", "3q2+7x==", "Base64").startswith("Invalid Base64")
    assert client.get("binary") == b"\xde\xad\xbe\xef"
    assert editor.submit("set", "binary", "3q2+7g==", "Base64") == "Set “binary”"
    assert client.get("binary") == b"\xde\xad\xbe\xee"


@pytest.mark.parametrize(
    ("text", "hint", "stored"),
    [
        ('{"$base64":"hello"}', "the object", {"$base64": "hello"}),
        ('{"$base64":"3q2+7x=="}', "the object", {"$base64": "3q2+7x=="}),
        ('{"\\u0024base64":"aGk\\u003d"}', "2 bytes", b"hi"),
    ],
)
def test_json_stands_for_bytes_exactly_if_the_node_says_so(
    editor: Dashboard, client: RaftClient, text: str, hint: str, stored: object
) -> None:
    client.set("k", b"\xff")
    editor.submit("get", "k")
    editor.find("#value").fill("")
    editor.page.get_by_role("radio", name="JSON").check()
    editor.find("#as-bytes").uncheck()
    editor.find("#value").fill(text)
    assert editor.text("#stored-as").startswith(f"Stored as {hint}")
    assert editor.submit("set", "k") == "Set “k”"
    assert client.get("k") == stored
    offer(editor, "Undo").click()
    eventually(lambda: client.get("k") == b"\xff", "the bytes are back")


def test_a_refused_conversion_keeps_the_format(editor: Dashboard, client: RaftClient) -> None:
    client.set("binary", binary := b"\x00\xff\x10\x80\x00\n")
    editor.submit("get", "binary")
    editor.page.get_by_role("radio", name="Text").click()
    assert "was not converted" in editor.text("#outcome")
    assert editor.submit("set", "binary") == "Set “binary”"
    assert client.get("binary") == binary


@pytest.mark.parametrize(
    ("before", "after", "says"),
    [(None, 600_000, "It now expires in 9 min."), (600_000, None, "It no longer expires.")],
)
def test_a_conflict_names_a_changed_ttl(
    editor: Dashboard, node: Node, before: int | None, after: int | None, says: str
) -> None:
    node.http.post("/api/set", {"key": "k", "value": "a", "ttl_ms": before}).ok()
    editor.submit("get", "k")
    node.http.post("/api/set", {"key": "k", "value": "a", "ttl_ms": after and after - 1}).ok()
    editor.submit("set", "k", "mine")
    assert f"{says} Overwrite keeps that." in editor.text("#outcome")
    editor.screenshot("conflict-with-ttl")
    offer(editor, "Overwrite").click()
    expect_result(editor, "Set “k”")
    assert bool(node.http.get("/api/keys?key=k").ok()["items"][0].get("lease")) == bool(after)


def test_a_row_deletes_only_the_value_that_it_showed(editor: Dashboard, client: RaftClient) -> None:
    row = editor.row("k")
    expect(row.locator(".value")).to_have_text('"first"')
    # The button stays armed, however slow the host is.
    editor.page.evaluate(KEEP_ARMED)
    row.locator("button.danger").click()
    client.set("k", "unseen")
    expect(row.locator(".value")).to_have_text('"unseen"')
    row.get_by_role("button", name="Confirm").press("Enter")
    expect(row.locator(".said .title")).to_have_text("“k” has changed since you read it")
    assert (row.locator(".said pre").inner_text(), client.get("k")) == ('"unseen"', "unseen")
    editor.screenshot("row-asks")
    row.get_by_role("button", name="Delete anyway").click()
    expect(row.locator(".said .title")).to_have_text("Deleted")


def test_the_form_asks_before_it_deletes_an_unread_key(editor: Dashboard, client: RaftClient) -> None:
    client.set("unread", "precious")
    assert editor.submit("delete", "unread") == "“unread” has a value that you have not read"
    assert (editor.text("#outcome pre"), client.get("unread")) == ('"precious"', "precious")
    offer(editor, "Delete anyway").click()
    expect_result(editor, "Deleted “unread”")


@pytest.mark.parametrize("existing", [7, b"\xff"])
def test_an_overwritten_type_is_not_kept_for_another_key(
    editor: Dashboard, client: RaftClient, existing: object
) -> None:
    client.set("taken", existing)
    editor.find("#key").fill("taken")
    editor.find("#value").fill("8")
    editor.find("#do-set").click()
    offer(editor, "Overwrite").click()
    expect_result(editor, "Set “taken”")
    assert editor.submit("set", "free") == "Set “free”"
    assert client.get("free") == "8"


def test_a_changing_row_keeps_its_clicks_and_stays_open(editor: Dashboard, client: RaftClient) -> None:
    def change(n: int) -> None:
        client.set("busy", {"n": n, "text": "x" * 3000, "end": n})
        expect(row.locator(".value")).to_contain_text(re.compile(f'"n": ?{n}'))

    row = editor.row("busy")
    # From the second version on, the row names it, which moves the button.
    change(9)
    change(0)
    for n, name in enumerate(("Format", "Show all"), 1):
        row.get_by_role("button", name=name).hover()
        editor.page.mouse.down()
        change(n)
        editor.page.mouse.up()
    expect(row.locator(".formatted")).to_be_visible()
    change(3)
    expect(row.locator(".value")).to_contain_text(re.compile('"end": ?3'))

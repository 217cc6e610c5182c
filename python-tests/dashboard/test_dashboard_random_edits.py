"""Random edits in the form, beside another client. The CLI must find what the page has shown."""

import base64
import json
import random
from dataclasses import dataclass
from typing import Any

from playwright.sync_api import Locator
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster
from raft_harness.browser import Dashboard
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.cli_fixtures import Cli
from raft_harness.seeds import seed

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
DASHBOARD_VIEW = "keys"
ROUNDS = 40
KEYS = ("a", "b", "c")
TEXTS = (
    *("8", "true", "", "é <b>\nline", '"quoted"', '{"n": [1.5, null]}'),
    *("AP8QgAAK", "3q2+7w==", "3q2+7x==", "aGl=", "aGk=", "_-8="),
    *('{"$base64":"hello"}', '{"$base64":"AP8="}', '{"$base64":"AP9="}', '{"\\u0024base64":"AP8="}'),
)
FORM = """() => {
  const { kind, key, value } = document.querySelector("#operations").elements;
  const [ttl, asBytes, hint] = ["#ttl", "#as-bytes", "#stored-as"].map((id) => document.querySelector(id));
  return [key.value, kind.value, value.value, asBytes.checked, ttl.value, hint.textContent];
}"""
# Each outcome has new elements, even if its text is that of the previous one.
MARK_OUTCOME = '() => document.querySelector("#outcome .title")?.classList.add("seen")'
NEW_OUTCOME = '#outcome:not([data-level="busy"]) .title:not(.seen)'
HINTS = {str: "string", int: "number", bool: "boolean", dict: "object", bytes: " byte"}


@dataclass(frozen=True)
class Stored:
    value: Any
    expires: bool


def decode(value: Any) -> Any:
    """Returns the bytes that a JSON value stands for, or else the value."""
    if isinstance(value, dict) and list(value) == ["$base64"] and len(value["$base64"]) % 4 == 0:
        data = base64.b64decode(value["$base64"])
        if base64.b64encode(data).decode() == value["$base64"]:
            return data
    return value


def meaning(kind: str, text: str, as_bytes: bool) -> Any:
    """Returns the value that a reader of the form expects."""
    if kind == "base64":
        return base64.b64decode(text, altchars=b"-_")
    if as_bytes:
        return text.encode()
    return text if kind == "text" else decode(json.loads(text))


class Session:
    def __init__(self, dashboard: Dashboard, cli: Cli, choices: random.Random) -> None:
        self.dashboard = dashboard
        self.cli = cli
        self.random = choices
        self.unseen: dict[str, str] = {}
        """The values that the other client has written, and the form has not shown."""
        self.form: list[Any] = []
        """The form when a button was last pressed."""
        self.writes = 0

    def store(self) -> dict[str, Stored]:
        records = json.loads(self.cli.ok("export"))
        return {it["key"]: Stored(decode(it["value"]), "ttl_ms" in it) for it in records}

    def press(self, button: Locator) -> str:
        """Returns the title of the outcome."""
        self.form = self.dashboard.page.evaluate(FORM)
        self.dashboard.page.evaluate(MARK_OUTCOME)
        button.click()
        return self.dashboard.find(NEW_OUTCOME).inner_text()

    def offer(self, name: str) -> Locator:
        return self.dashboard.find("#outcome").get_by_role("button", name=name, exact=True)

    def interfere(self, key: str) -> None:
        number = self.random.randrange(10**6, 10**7)
        binary = base64.b64encode(b"\xff%d" % number).decode()
        value = self.random.choice([number, f"text {number}", {"n": number}, {"$base64": binary}])
        ttl_ms = self.random.choice([None, 3_600_000])
        self.cli.node.http.post("/api/set", {"key": key, "value": value, "ttl_ms": ttl_ms}).ok()
        self.unseen[key] = str(number)

    def edit(self) -> None:
        find = self.dashboard.find
        if self.random.random() < 0.5:
            find("#key").fill(self.random.choice(KEYS))
        if self.random.random() < 0.4:
            find("#value").fill("")
            self.press(find("#do-get"))
            self.unseen.pop(find("#key").input_value(), None)
        for _ in range(self.random.randrange(4)):
            choice = self.random.random()
            if choice < 0.45:
                find("#value").fill(self.random.choice(TEXTS))
            elif choice < 0.8:
                find(f"#operations [value={self.random.choice(['text', 'json', 'base64'])}]").click()
            elif choice < 0.9 and find("#as-bytes").is_visible():
                find("#as-bytes").click()
            else:
                find("#ttl").fill(self.random.choice(["", "1h", "none"]))

    def submit(self) -> None:
        key = self.dashboard.find("#key").input_value()
        if self.random.random() < 0.3:
            self.interfere(key)
        before = self.store()
        is_delete = self.random.random() < 0.2
        title = self.press(self.dashboard.find("#do-delete" if is_delete else "#do-set"))
        confirm = self.offer("Delete anyway" if is_delete else "Overwrite")
        if confirm.is_visible():
            prompt = self.dashboard.text("#outcome")
            assert self.store() == before
            assert self.unseen.get(key, "") in prompt
            assert ("expires in" in prompt) == (key in before and before[key].expires)
            title = self.press(confirm)
        elif title.startswith(("Set ", "Deleted ")):
            assert key not in self.unseen, "it has replaced a value that it had not shown"
        expected = dict(before)
        if title == f"Set “{key}”":
            expected[key] = self.shown(before.get(key))
        elif title == f"Deleted “{key}”":
            del expected[key]
        after = self.store()
        assert repr(sorted(after.items())) == repr(sorted(expected.items())), (title, self.form)
        if title.startswith(("Set ", "Deleted ")):
            self.unseen.pop(key, None)
            self.writes += 1
            self.maybe_undo(before)

    def shown(self, old: Stored | None) -> Stored:
        _, kind, text, as_bytes, ttl, hint = self.form
        value = meaning(kind, text, as_bytes)
        assert HINTS[type(value)] in hint
        return Stored(value, ttl == "1h" or (ttl == "" and old is not None and old.expires))

    def maybe_undo(self, before: dict[str, Stored]) -> None:
        if self.offer("Undo").is_visible() and self.random.random() < 0.3:
            if self.press(self.offer("Undo")).endswith("was not set"):
                self.press(self.offer("Set with a TTL of 60 min"))
            assert self.store() == before


def test_the_cli_finds_what_the_form_has_shown(
    shared_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    node = shared_cluster[0]
    node.http.post("/api/delete", {"prefix": ""}).ok()
    dashboard = open_dashboard(node).open_editor()
    dashboard.find("#key").fill(KEYS[0])
    session = Session(dashboard, Cli(node), random.Random(seed()))
    for _ in range(ROUNDS):
        session.edit()
        session.submit()
    assert session.writes >= ROUNDS // 5

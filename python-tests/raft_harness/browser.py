"""Drives the dashboard in Debian's Chromium with Playwright.

A `Dashboard` is a page in its own browser context. It records the page's requests and errors and, through
`browser_observer.js`, what it displayed and when. `assert_clean` checks these records.
"""

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

from playwright.sync_api import Browser, ConsoleMessage, Error, Locator, Page, sync_playwright

from raft_harness.cluster import Cluster
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY, Process, server_binary
from raft_harness.waiting import TIMEOUT, eventually

# The headless shell uses less CPU time. It is a separate package.
BROWSER = "chromium-headless-shell" if shutil.which("chromium-headless-shell") else "chromium"
ARGUMENTS = (
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    # Blocks name resolution, so that neither the page nor the browser reaches other hosts.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
)
OBSERVER = Path(__file__).with_name("browser_observer.js")
SCREENSHOTS = REPOSITORY / "target/screenshots"
WIDE, NARROW = (1280, 800), (390, 844)
TIMEOUT_MS = 1000 * TIMEOUT
ANSWERED = """before => {
  const outcome = document.querySelector("#outcome");
  return !outcome.hidden && outcome.dataset.level !== "busy" && outcome.innerText !== before;
}"""


@contextmanager
def chromium() -> Iterator[Browser]:
    """Launches Debian's Chromium. No browser is ever downloaded."""
    path = shutil.which(BROWSER)
    assert path, "chromium is not installed"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=ARGUMENTS)
        yield browser
        browser.close()


@dataclass(frozen=True)
class PageState:
    """What the page displayed from `at` on, in seconds of `time.monotonic`."""

    at: float
    link: str
    link_text: str
    level: str
    sentence: str
    leader: str
    members: dict[str, str]
    """The state on each member's card."""


class DashboardServer:
    """`raft-server dashboard` for a cluster, on a free port."""

    def __init__(self, cluster: Cluster, log: Path, arguments: Sequence[str] = ()) -> None:
        self.cluster, self.log, self.arguments = cluster, log, arguments
        (self.port,) = free_ports(1)
        self.url = f"http://localhost:{self.port}/"
        self.process: Process | None = None
        self.printed_url = ""

    def start(self) -> Self:
        """Starts the server and waits until it logs that it is serving."""
        options = ["--port", str(self.port), "--endpoints", self.cluster.endpoints, *self.arguments]
        said = self.log.stat().st_size if self.log.exists() else 0
        process = self.process = Process([server_binary(), "dashboard", *options], self.log)
        eventually(lambda: "Ctrl-C" in process.output(said), "the dashboard is served")
        self.printed_url = process.output(said).partition(" is at ")[2].partition(". ")[0]
        return self

    def kill(self) -> None:
        """kill -9."""
        if self.process is not None:
            self.process.kill()


class Dashboard:
    """The dashboard at `url`, in its own browser context. `view` is the URL fragment after `#/`."""

    def __init__(
        self, browser: Browser, url: str, size: tuple[int, int] = WIDE, theme: str = "light", view: str = ""
    ) -> None:
        self.url = url
        self.context = browser.new_context(
            viewport={"width": size[0], "height": size[1]},
            color_scheme="dark" if theme == "dark" else "light",
            reduced_motion="reduce",
        )
        self.context.set_default_timeout(TIMEOUT_MS)
        self.context.add_init_script(path=OBSERVER)
        self.requests: list[str] = []
        self.complaints: list[str] = []
        self.context.on("request", lambda request: self.requests.append(request.url))
        self.context.on("console", self._on_console)
        self.context.on("weberror", lambda error: self.complaints.append(f"uncaught: {error.error}"))
        self.context.on("dialog", lambda dialog: self.complaints.append(f"dialog: {dialog.message}"))
        self.page: Page = self.context.new_page()
        self.page.goto(f"{url}#/{view}" if view else url)

    def _on_console(self, message: ConsoleMessage) -> None:
        # Chromium logs every failed request, and those are expected because tests kill nodes.
        if message.type in ("error", "warning") and "Failed to load resource" not in message.text:
            self.complaints.append(f"console: {message.text}")

    def close(self) -> None:
        self.context.close()

    def open_view(self, view: str) -> Self:
        """Switches to a view with its tab, unless it is open."""
        if self.find("body").get_attribute("data-view") != view:
            self.find(f'#tabs [data-view="{view}"]').click()
            self.page.wait_for_selector(f'body[data-view="{view}"]')
        return self

    def find(self, selector: str) -> Locator:
        return self.page.locator(selector)

    def card(self, node_id: str) -> Locator:
        return self.page.locator(f'.card[data-node="{node_id}"]')

    def row(self, key: str) -> Locator:
        """The row of a key in the key list."""
        return self.page.locator("#rows > li").filter(
            has=self.page.locator(".key").get_by_text(key, exact=True)
        )

    def text(self, selector: str) -> str:
        return self.page.locator(selector).inner_text()

    def facts(self, node_id: str) -> dict[str, str]:
        """The fields of a member's card by name, without the narrow spaces in numbers."""
        card = self.card(node_id)
        names, values = card.locator("dt").all_inner_texts(), card.locator("dd").all_inner_texts()
        return {name: value.replace("\u202f", "") for name, value in zip(names, values, strict=True)}

    def open_editor(self) -> Self:
        """Shows the form with New key, unless it is shown."""
        if not self.open_view("keys").find("#use").is_visible():
            self.find("#new-key").click()
        return self

    def overwrite(self, key: str, value: str, kind: str = "Text") -> str:
        """Sets an existing key that the page has not read, confirms that, and returns the result's title."""
        assert self.submit("set", key, value, kind) == f"“{key}” already exists"
        before = self.text("#outcome")
        self.find("#outcome").get_by_role("button", name="Overwrite").click()
        self.page.wait_for_function(ANSWERED, arg=before)
        return self.text("#outcome .title")

    def submit(self, what: str, key: str, value: str | None = None, kind: str = "Text") -> str:
        """Fills in the form, presses a button, and returns the title of the result."""
        self.open_editor().find("#key").fill(key)
        if value is not None:
            radio = self.page.get_by_role("radio", name=kind, exact=True)
            if not radio.is_checked():
                self.find("#value").clear()  # Binary data does not convert to text.
            radio.check()
            self.find("#value").fill(value)
        before = self.find("#outcome").inner_text() if self.find("#outcome").is_visible() else ""
        self.find(f"#do-{what.lower()}").click()
        self.page.wait_for_function(ANSWERED, arg=before)
        return self.text("#outcome .title")

    def timeline(self) -> list[PageState]:
        """Everything that the page has displayed since it was opened."""
        zero = self._time_origin()
        found: list[dict[str, Any]] = self.page.evaluate("() => raftTest.timeline")
        return [PageState(**{**moment, "at": zero + moment["at"] / 1000}) for moment in found]

    def _time_origin(self) -> float:
        """The page's time origin in `time.monotonic`, accurate to half of the shortest round trip."""
        best = (float("inf"), 0.0)
        for _ in range(8):
            before = time.monotonic()
            now: float = self.page.evaluate("() => performance.now()")
            after = time.monotonic()
            best = min(best, (after - before, (before + after) / 2 - now / 1000))
        return best[1]

    def wait_shown(
        self, shows: Callable[[PageState], bool], what: str, timeout: float = TIMEOUT
    ) -> PageState:
        """Waits for a matching state, and returns the first one since the page was opened."""

        def first() -> PageState | None:
            return next((moment for moment in self.timeline() if shows(moment)), None)

        return eventually(first, f"the page shows {what}: {self.find('main').inner_text()}", timeout, 0.05)

    def wait_health(self, level: str) -> "Dashboard":
        """Waits until the page reports this cluster health: ok, degraded, electing or down."""
        self.page.wait_for_selector(f'#health[data-level="{level}"]')
        return self

    def wait_text(self, selector: str, expected: str, whole: bool = True) -> None:
        """Waits until an element's text equals or starts with the given text."""

        def says() -> bool:
            found = self.find(selector).first.text_content(timeout=TIMEOUT_MS)
            return found == expected if whole else (found or "").startswith(expected)

        eventually(says, f"{selector} says {expected!r}")

    def screenshot(self, name: str, whole: bool = False, directory: Path = SCREENSHOTS) -> Path:
        """Saves a screenshot as a PNG."""
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / f"{name}.png"
        self.page.screenshot(path=path, full_page=whole, animations="disabled")
        return path

    def assert_clean(self, *origins: str) -> None:
        """Asserts that there was no injected script, CSP violation, uncaught error or request to other
        origins.
        """
        assert self.complaints == []
        try:
            found = self.page.evaluate("() => [raftTest.executed, raftTest.violations]")
        except Error as error:
            raise AssertionError(f"the page is gone: {error}") from error
        assert found == [[], []]
        strangers = [url for url in self.requests if _origin(url) not in {_origin(self.url), *origins}]
        assert strangers == []


def _origin(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"

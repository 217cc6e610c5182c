"""Logging in to the dashboard of a cluster with TLS and tokens."""

import base64
import hashlib
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect
from raft_harness import LONG_ELECTION_TIMEOUTS
from raft_harness.browser import ARGUMENTS, BROWSER, TIMEOUT_MS, Dashboard
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import run
from raft_harness.tls import TlsCluster

ROOT = "the-token-of-all-nodes"
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsCluster]:
    directory = tmp_path_factory.mktemp("secured")
    (directory / "token").write_text(ROOT)
    arguments = ["--token-file", str(directory / "token"), *LONG_ELECTION_TIMEOUTS]
    with TlsCluster(directory, arguments=arguments) as cluster:
        cluster.headers = {"authorization": f"Bearer {ROOT}"}
        yield cluster.start()


def key_hash(certificate: Path) -> str:
    """The hash of a certificate's public key, as Chromium takes it."""
    pem = run(["openssl", "x509", "-in", certificate, "-pubkey", "-noout"]).out
    key = base64.b64decode("".join(pem.splitlines()[1:-1]))
    return base64.b64encode(hashlib.sha256(key).digest()).decode()


@pytest.fixture
def dashboard(browser: Browser, secured: TlsCluster) -> Iterator[Dashboard]:
    """The first node's page, in a browser that trusts only the nodes' keys."""
    require_tools("openssl")
    hashes = [key_hash(secured.certificates.directory / f"{node.node_id}.crt") for node in secured]
    arguments = [*ARGUMENTS, f"--ignore-certificate-errors-spki-list={','.join(hashes)}"]
    trusting = browser.browser_type.launch(executable_path=shutil.which(BROWSER), args=arguments)
    try:
        dashboard = Dashboard(trusting, f"https://{secured[0].address}/", view="keys?key=private")
        yield dashboard
        dashboard.assert_clean(*(f"https://{node.address}" for node in secured))
    finally:
        trusting.close()


def log_in(dashboard: Dashboard, token: str) -> None:
    dashboard.find("#token").fill(token)
    dashboard.page.get_by_role("button", name="Log in").click()


def test_a_new_login_starts_with_an_empty_page(secured: TlsCluster, dashboard: Dashboard) -> None:
    http = secured[0].http
    http.set_key("private", "card 4111").ok()
    admin = http.post("/api/tokens", {"name": "admin", "role": "admin"}).ok()["token"]
    guest = http.post("/api/tokens", {"name": "guest", "role": "read", "prefixes": ["public/"]}).ok()["token"]
    log_in(dashboard, admin)
    expect(dashboard.find("#value")).to_have_value("card 4111")
    dashboard.find("#value").press_sequentially(" unsaved")
    http.request("DELETE", "/api/tokens/admin").ok()
    log_in(dashboard, guest)
    expect(dashboard.find("#read-only")).to_have_text("The token guest is read-only.")
    assert dashboard.find("#value").input_value() == ""
    assert "4111" not in dashboard.page.content()


def test_a_login_says_that_it_waits(dashboard: Dashboard) -> None:
    dashboard.find("#token").wait_for()
    dashboard.page.route("**/api/dashboard/events*", lambda route: route.abort())
    log_in(dashboard, ROOT)
    assert "Checking the token" in dashboard.text("#login")
    dashboard.screenshot("login-waits")
    dashboard.page.unroute("**/api/dashboard/events*")
    dashboard.wait_health("ok")


def test_a_login_over_tls_continues_on_another_node(secured: TlsCluster, dashboard: Dashboard) -> None:
    log_in(dashboard, ROOT)
    dashboard.wait_health("ok")
    secured[0].kill()
    try:
        expect(dashboard.find("#link-text")).to_have_text(re.compile("Live, from node_[12]"))
        dashboard.wait_health("degraded")
        assert dashboard.submit("set", "over/tls", "1") == "Set “over/tls”"
    finally:
        secured[0].start().wait_healthy()

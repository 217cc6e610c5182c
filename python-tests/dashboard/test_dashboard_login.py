"""Logging in to the dashboard of a cluster with TLS and tokens."""

import base64
import hashlib
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, eventually
from raft_harness.browser import ARGUMENTS, BROWSER, TIMEOUT_MS, Dashboard
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import run
from raft_harness.job_queues import fail_job
from raft_harness.path_proxy import path_prefix_proxy
from raft_harness.tls import TlsCluster
from raft_py import RaftClient, Tls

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


def test_a_cancelled_logout_keeps_the_token_and_the_draft(dashboard: Dashboard) -> None:
    dashboard.page.on("dialog", lambda dialog: dialog.dismiss())
    log_in(dashboard, ROOT)
    expect(dashboard.find("#outcome .title")).to_contain_text("“private” is")
    dashboard.find("#value").fill("draft")
    dashboard.open_view("members").find("#logout").click(no_wait_after=True)
    expect(dashboard.find("#outcome .title")).to_have_text("You have unsaved changes", use_inner_text=True)
    assert dashboard.submit("set", "private") == "Set “private”"
    dashboard.find("#value").fill("another draft")
    dashboard.find("#logout").click()
    dashboard.page.get_by_role("button", name="Discard them and log out").click()
    expect(dashboard.find("#login")).to_be_visible()
    assert dashboard.page.evaluate("() => sessionStorage.length") == 0


def test_the_title_asks_for_a_login_after_a_revocation(secured: TlsCluster, dashboard: Dashboard) -> None:
    http = secured[0].http
    log_in(dashboard, http.post("/api/tokens", {"name": "brief", "role": "read"}).ok()["token"])
    dashboard.wait_health("ok")
    http.request("DELETE", "/api/tokens/brief").ok()
    dashboard.page.wait_for_selector('body[data-old="true"][data-login="true"]')
    assert dashboard.page.title() == "⚠ Raft: Log in to see the cluster"


@pytest.mark.parametrize("role", ["admin", "read"])
@pytest.mark.parametrize("through", ["tls", "proxy"])
def test_every_view_works_with_a_token(
    secured: TlsCluster, dashboard: Dashboard, through: str, role: str
) -> None:
    node = secured.wait_for_leader()
    name = f"{through}-{role}"
    token = node.http.post("/api/tokens", {"name": name, "role": role}).ok()["token"]
    node.http.post("/api/set", {"key": f"{name}/session", "value": "leased", "ttl_ms": 600_000}).ok()
    tls = Tls(ca=secured.certificates.authority)
    with (
        RaftClient([node.address], token=ROOT, tls=tls, timeout=TIMEOUT) as client,
        path_prefix_proxy(node, secured.certificates.context()) as origin,
    ):
        queue = fail_job(client, name, "ann", "no such user")
        if through == "proxy":
            dashboard.url = f"{origin}/raft/"
            dashboard.page.goto(dashboard.url)
            dashboard.requests.clear()
        log_in(dashboard, token)
        dashboard.wait_health("ok")
        expect(dashboard.open_view("members").find(".card")).to_have_count(3)
        expect(dashboard.open_view("history").find("#history")).to_contain_text("was elected leader")
        expect(dashboard.open_view("leases").find("#lease-rows")).to_contain_text(f"{name}/session")
        dashboard.open_view("keys").find("#prefix").fill(f"{name}/s")
        expect(dashboard.row(f"{name}/session").locator(".value")).to_have_text('"leased"')
        dashboard.open_view("queues").page.get_by_role("link", name=f"1 failed in {name}").click()
        expect(dashboard.find("#job-rows .exception")).to_have_text("ValueError: no such user")
        retry = dashboard.page.get_by_role("button", name="Retry all")
        if role == "read":
            expect(retry).to_be_hidden()
            expect(dashboard.find("#manage")).to_be_hidden()
        else:
            retry.click()
            dashboard.page.get_by_role("button", name="Retry 1 job").click()
            eventually(lambda: queue.counts().waiting == 1, "the job is requeued")
            assert dashboard.submit("set", f"{name}/new", "1") == f"Set “{name}/new”"
            dashboard.find("#manage").click()
            dashboard.page.get_by_role("radio", name="Snapshot").check()
            dashboard.find("#manage-go").click()
            dashboard.page.get_by_role("button", name="Confirm").click()
            expect(dashboard.find("#manage-outcome")).to_contain_text("The snapshot ends at entry")
        if through == "proxy":
            assert [url for url in dashboard.requests if not url.startswith(dashboard.url)] == []

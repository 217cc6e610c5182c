"""Access tokens in each client: the CLI, Python, C and the dashboard."""

import asyncio
import ctypes
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, Cluster, eventually
from raft_harness.browser import TIMEOUT_MS, Dashboard, DashboardServer
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.c_toolchain import prefix
from raft_harness.cli import CommandResult, raft_server
from raft_harness.http import Http
from raft_harness.libraft import STATUS, Library
from raft_harness.proxy import ResponseLossProxy
from raft_py import (
    AsyncRaftClient,
    BadRequestError,
    ConflictError,
    ForbiddenError,
    RaftClient,
    UnauthorizedError,
)

ROOT = "the-token-of-all-nodes"


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The file with the root token, as Windows saves it."""
    path = tmp_path_factory.mktemp("tokens") / "root"
    path.write_text(f"\ufeff{ROOT}\r\n")
    return path


@pytest.fixture(scope="module")
def guarded(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that require a token."""
    arguments = ["--token-file", str(root)]
    with Cluster(
        tmp_path_factory.mktemp("guarded"), arguments=arguments, env=LONG_REQUEST_TIMEOUT
    ) as cluster:
        yield cluster.start()


@pytest.fixture
def admin(guarded: Cluster) -> Iterator[RaftClient]:
    """A client with the root token. It revokes the test's tokens afterwards."""
    with RaftClient(guarded.endpoints.split(","), timeout=TIMEOUT, token=ROOT) as client:
        yield client
        for token in client.tokens()["tokens"]:
            client.revoke_token(token["name"])


@pytest.mark.parametrize("caller", ["cli", "python"])
@pytest.mark.full
def test_a_retried_revocation_has_its_first_result(guarded, admin, caller):
    admin.add_token("retried", role="read")
    with ResponseLossProxy(guarded[0].port, b'"revoked"') as proxy:
        endpoint = f"127.0.0.1:{proxy.port}"
        if caller == "cli":
            arguments = ["--endpoints", endpoint, "tokens", "revoke", "retried"]
            assert raft_server("client", *arguments, env={"RAFT_TOKEN": ROOT}).code == 0
        else:
            with RaftClient([endpoint], timeout=TIMEOUT, token=ROOT) as client:
                assert client.revoke_token("retried")
        assert proxy.has_lost_response
    assert not admin.revoke_token("retried")


@pytest.mark.full
def test_the_cli(guarded: Cluster, root: Path, tmp_path: Path) -> None:
    def client(*arguments: str | Path, **env: str) -> CommandResult:
        return raft_server("client", "--endpoints", guarded.endpoints, *arguments, env=env)

    refused = client("get", "app/name").one_line_error()
    assert "requires a token: set RAFT_TOKEN, or name a file in RAFT_TOKEN_FILE" in refused
    added = client("--token-file", root, "tokens", "add", "app", "--role", "write", "--prefix", "app/")
    assert added.code == 0, added
    assert "Created app, which has the role write for keys that start with" in added.err
    token = tmp_path / "app"
    token.write_text(added.out)
    for env in ({"RAFT_TOKEN": added.out}, {"RAFT_TOKEN_FILE": str(token)}):
        assert client("set", "app/name", "Raft", **env).code == 0
        assert client("get", "app/name", **env).out == "Raft\n"
    assert "app/" in client("set", "other", "1", "--token-file", token).one_line_error()
    assert "admin" in client("tokens", "list", "--token-file", token).one_line_error()
    listed = client("tokens", "list", RAFT_TOKEN_FILE=str(root))
    assert [line.split()[:2] for line in listed.out.splitlines()] == [["NAME", "ROLE"], ["app", "write"]]
    assert client("status", RAFT_TOKEN_FILE=str(root)).out.count("node_") >= 3
    assert client("lock", "app/lock", "--token-file", token, "--", "echo", "held").out == "held\n"
    backup = raft_server(
        "backup", "--endpoints", guarded.endpoints, "--token-file", root, "-o", tmp_path / "b"
    )
    assert backup.code == 0, backup
    assert client("tokens", "revoke", "app", "--token-file", root).code == 0
    assert client("tokens", "revoke", "app", "--token-file", root).code == 1
    refused = client("get", "app/name", "--token-file", token).one_line_error()
    assert "does not accept the token: it was revoked" in refused
    assert added.out.strip() not in refused


def test_python(guarded: Cluster, admin: RaftClient, monkeypatch: pytest.MonkeyPatch) -> None:
    endpoints = guarded.endpoints.split(",")
    with (
        RaftClient(endpoints, timeout=TIMEOUT) as nobody,
        pytest.raises(UnauthorizedError, match="requires a token"),
    ):
        nobody.get("k")
    admin.set("app/k", 1)
    token = admin.add_token("reader", "read", ["app/"])
    with pytest.raises(ConflictError):
        admin.add_token("reader", "read")
    tokens = admin.tokens()
    assert tokens["required"]
    (known,) = tokens["tokens"]
    assert (known["name"], known["role"], known["prefixes"]) == ("reader", "read", ["app/"])
    monkeypatch.setenv("RAFT_TOKEN", token)
    in_endpoint = [f"http://{token}@{endpoints[0]}", *endpoints[1:]]
    with pytest.raises(BadRequestError, match="has a token as its user name"):
        RaftClient([f"raft://{token}@{endpoints[0]}"])
    for client in (
        RaftClient(endpoints, timeout=TIMEOUT),
        RaftClient([f"raft://:{token}@{endpoints[0]}"], timeout=TIMEOUT),
        RaftClient(in_endpoint, timeout=TIMEOUT),
        RaftClient(endpoints, token=f"{token}\n", timeout=TIMEOUT),
    ):
        with client:
            assert client.get("app/k") == 1
            assert token not in repr(client)
            with pytest.raises(ForbiddenError, match="app/"):
                client.get("k")
            with pytest.raises(ForbiddenError, match="write"):
                client.set("app/k", 2)
    assert admin.revoke_token("reader")
    assert not admin.revoke_token("reader")
    with (
        RaftClient(endpoints, timeout=TIMEOUT) as revoked,
        pytest.raises(UnauthorizedError, match="revoked") as refusal,
    ):
        revoked.get("app/k")
    assert token not in str(refusal.value)


@pytest.mark.full
def test_asyncio(guarded: Cluster) -> None:
    endpoints = guarded.endpoints.split(",")

    async def use() -> None:
        async with AsyncRaftClient(endpoints, timeout=TIMEOUT, token=ROOT) as client:
            token = await client.add_token("writer", "write")
            async with AsyncRaftClient(endpoints, timeout=TIMEOUT, token=token) as writer:
                await writer.set("k", 1)
                with pytest.raises(ForbiddenError, match="admin"):
                    await writer.tokens()
            assert [known["name"] for known in (await client.tokens())["tokens"]] == ["writer"]
            assert await client.revoke_token("writer")

    asyncio.run(use())


@pytest.mark.full
def test_calls_on_one_connection_are_checked_one_by_one(guarded: Cluster) -> None:
    endpoints = guarded.endpoints.split(",")

    async def use() -> None:
        async with AsyncRaftClient(endpoints, timeout=TIMEOUT, token=ROOT) as client:
            token = await client.add_token("many", "write", ["many/"])
            async with AsyncRaftClient(endpoints, timeout=TIMEOUT, token=token) as writer:

                async def refusals(prefix: str) -> set[type[BaseException]]:
                    keys = [f"{prefix}/{n}" for n in range(50)]
                    calls = [writer.set(key, 1) for key in keys] + [writer.get(key) for key in keys]
                    answers = await asyncio.gather(*calls, return_exceptions=True)
                    return {type(answer) for answer in answers if isinstance(answer, BaseException)}

                assert await refusals("many") == set()
                assert await refusals("other") == {ForbiddenError}
                assert await client.revoke_token("many")
                assert await refusals("many") == {UnauthorizedError}

    asyncio.run(use())


def test_c(guarded: Cluster) -> None:
    library = Library(prefix().library)
    config = library.made("raft_client_config_new")
    library.ok("raft_client_config_set_endpoints", config, guarded.endpoints.encode())
    revision = ctypes.c_uint64()

    def set_key() -> int:
        client = library.made("raft_client_open", config)
        place = ctypes.addressof(revision)
        status: int = library.raft_client_set(client, b"c", b"x", 1, 1000 * TIMEOUT, place)
        library.raft_client_free(client)
        return status

    assert set_key() == STATUS["RAFT_UNAUTHORIZED"]
    bad = library.raft_client_config_set_token(config, b"two words")
    assert (bad, "two words" in library.message()) == (STATUS["RAFT_BAD_REQUEST"], False)
    library.ok("raft_client_config_set_token", config, ROOT.encode())
    assert set_key() == STATUS["RAFT_OK"]
    library.raft_client_config_free(config)


def log_in(dashboard: Dashboard, token: str) -> None:
    dashboard.find("#token").fill(token)
    dashboard.page.get_by_role("button", name="Log in").click()


@pytest.mark.full
def test_the_dashboard_asks_for_a_token(
    guarded: Cluster, admin: RaftClient, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(guarded[0])
    dashboard.page.wait_for_selector("#login")
    assert dashboard.text("#login-title") == "This cluster requires an access token"
    assert not dashboard.find("#health").is_visible()
    assert dashboard.text("#login-error") == ""
    log_in(dashboard, "two words")
    dashboard.wait_text("#login-error", "Invalid token", whole=False)
    log_in(dashboard, "wrong-but-well-formed")
    eventually(lambda: len(dashboard.text("#login-error")) > 20, "the node refuses the wrong token")
    assert dashboard.find("#login").is_visible()

    token = admin.add_token("viewer", "write")
    log_in(dashboard, f" {token} ")
    dashboard.wait_health("ok")
    assert not dashboard.find("#login").is_visible()
    assert dashboard.submit("set", "greeting", "hello") == "Set “greeting”"
    dashboard.page.reload()
    dashboard.wait_health("ok")
    assert dashboard.submit("get", "greeting") == "“greeting” is a string"

    # The revocation changes the log, so the page reads the contents again.
    admin.revoke_token("viewer")
    dashboard.page.wait_for_selector("#login")
    assert dashboard.text("#login-error") != ""
    log_in(dashboard, ROOT)
    dashboard.wait_health("ok")
    dashboard.page.get_by_role("button", name="Log out").click()
    dashboard.page.wait_for_selector("#login")
    assert dashboard.page.evaluate("() => sessionStorage.length") == 0


@pytest.mark.full
def test_the_dashboard_hides_what_the_token_may_not_do(
    guarded: Cluster, admin: RaftClient, open_dashboard: OpenDashboard
) -> None:
    admin.set("app/shown", 1)
    dashboard = open_dashboard(guarded[0], view="keys?key=app/shown")
    actions = dashboard.find("#manage, #do-set, #do-delete, [data-key='app/shown'] button").locator(
        "visible=true"
    )
    for role, prefixes, expected in [
        ("read", [], ["View"]),
        ("admin", ["app/"], ["Set", "Delete", "Edit", "Delete"]),
        ("backup", [], ["Manage", "View"]),
    ]:
        log_in(dashboard, admin.add_token(f"hidden-{role}", role=role, prefixes=prefixes))
        expect(dashboard.find("#value")).to_have_value("1", timeout=TIMEOUT_MS)
        expect(actions).to_have_text(expected, timeout=TIMEOUT_MS)
        if role == "backup":
            dashboard.find("#manage").click()
            assert dashboard.text("#manage-go") == "Download a backup …"
            assert dashboard.find("#manage-dialog").get_by_role("radio").count() == 0
            dashboard.find("#manage-close").click()
        with dashboard.page.expect_navigation():
            dashboard.find("#logout").click()
        admin.revoke_token(f"hidden-{role}")
    admin.delete("app/shown")


@pytest.mark.full
def test_a_prefix_token_sees_the_store_size_but_only_its_own_folders(
    guarded: Cluster, admin: RaftClient, open_dashboard: OpenDashboard
) -> None:
    admin.set("sizes/own/a", 1)
    admin.set("sizes/other/a", bytes(1 << 20))
    dashboard = open_dashboard(guarded[0])
    log_in(dashboard, admin.add_token("sizes", role="read", prefixes=["sizes/own/"]))
    dashboard.page.get_by_role("link", name="1.0 MiB").click()
    expect(dashboard.find("#largest")).to_contain_text("sizes/ 1 key · 12 bytes", timeout=TIMEOUT_MS)
    admin.delete(prefix="sizes/")


@pytest.mark.full
def test_a_lease_with_hidden_keys_is_not_shown_as_empty(
    guarded: Cluster, admin: RaftClient, open_dashboard: OpenDashboard
) -> None:
    with admin.lease(60) as lease:
        admin.set("hidden/key", 1, lease=lease)
        dashboard = open_dashboard(guarded[0], view="leases")
        log_in(dashboard, admin.add_token("empty-leases", role="read", prefixes=["own/"]))
        row = dashboard.find(f'[data-lease="{lease.id}"]')
        expect(row).to_contain_text("No keys that your token can read", timeout=TIMEOUT_MS)


@pytest.mark.full
def test_a_prefix_token_sees_only_its_own_locks_and_leased_keys(guarded: Cluster, admin: RaftClient) -> None:
    token = admin.add_token("leases", role="read", prefixes=["own/"])
    with admin.lease(60) as lease:
        # More locks of others than a response has come first. The lock "own" is outside the prefix, but its
        # keys are within it.
        for name in [*(f"other/{n}" for n in range(101)), "own", "own/a", "own/a.b", "own/b"]:
            admin.set(f"{name}/{lease.id}", 1, lease=lease)
        headers = {"authorization": f"Bearer {token}"}
        page = guarded[1].http.request("GET", "/api/dashboard/leases", None, headers).ok()
        assert [lock["name"] for lock in page["locks"]] == ["own", "own/a", "own/a.b", "own/b"]
        (listed,) = [it for it in page["leases"] if it["lease"] == str(lease.id)]
        first_keys = sorted(f"{lock['name']}/{lease.id}" for lock in page["locks"])[:3]
        assert [item["key"] for item in listed["keys"]] == first_keys
        assert (listed["key_count"], page["more_locks"]) == (4, False)


@pytest.mark.full
def test_the_dashboard_takes_the_token_to_another_node(
    guarded: Cluster, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(guarded[0])
    dashboard.page.wait_for_selector("#login")
    log_in(dashboard, ROOT)
    dashboard.wait_health("ok")
    guarded[0].kill()
    try:
        dashboard.wait_text("#link-text", "Live, from node_", whole=False)
        eventually(lambda: "node_0" not in dashboard.text("#link-text"), "it follows another node")
        dashboard.wait_health("degraded")
        assert dashboard.submit("set", "failover", "again") == "Set “failover”"
    finally:
        guarded[0].start().wait_healthy()


@pytest.mark.full
def test_the_dashboard_without_a_node_has_a_token_of_its_own(
    guarded: Cluster, root: Path, tmp_path: Path, open_dashboard: OpenDashboard
) -> None:
    alone = DashboardServer(guarded, tmp_path / "log", ["--token-file", str(root)]).start()
    try:
        dashboard = open_dashboard(SimpleNamespace(url=alone.printed_url)).wait_health("ok")
        assert "secret" not in dashboard.page.url
        assert dashboard.submit("set", "alone", "hello") == "Set “alone”"
        assert not dashboard.find("#login").is_visible()

        bookmark = open_dashboard(alone)
        bookmark.page.wait_for_selector("#login")
        log_in(bookmark, ROOT)
        bookmark.wait_health("ok")

        alone.kill()
        alone.start()
        dashboard.page.wait_for_selector("#login")
        dashboard.page.goto(alone.printed_url)
        dashboard.wait_health("ok")
    finally:
        alone.kill()


def test_the_dashboard_lends_its_token_only_to_its_user(guarded: Cluster, root: Path, tmp_path: Path) -> None:
    alone = DashboardServer(guarded, tmp_path / "log", ["--token-file", str(root)]).start()
    secret = alone.printed_url.partition("#secret=")[2]
    try:
        with closing(Http("127.0.0.1", alone.port)) as http:
            assert [http.get(path).status for path in ("/", "/dashboard/main.js")] == [200, 200]
            for path in ("/api/get/k", "/api/backup", "/api/dashboard/events"):
                assert http.get(path).status == 401
            for token, status in [(secret, 200), (ROOT, 200), (secret[:-1], 401), ("", 401)]:
                headers = {"authorization": f"Bearer {token}"}
                assert http.request("GET", "/api/get/k", None, headers).status == status
    finally:
        alone.kill()


@pytest.mark.parametrize("protocol", ["raft-frames", "raft-http2"])
def test_the_liveness_probe_never_switches_protocols(guarded: Cluster, protocol: str) -> None:
    """A proxy may publish only that path."""
    headers = f"connection: upgrade\r\nupgrade: {protocol}\r\nauthorization: Bearer {ROOT}\r\n"
    with guarded[0].http.connect() as connection:
        connection.sendall(f"GET /livez HTTP/1.1\r\nhost: x\r\n{headers}\r\n".encode())
        assert connection.recv(65536).startswith(b"HTTP/1.1 200")

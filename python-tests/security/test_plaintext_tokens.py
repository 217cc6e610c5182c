"""A client sends its token without TLS only to an address that does not ask for TLS."""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import pytest
from raft_harness import TIMEOUT, namespaces
from raft_harness.cli import raft_server
from raft_harness.tls import TlsCluster
from raft_py import ProtocolError, RaftClient, RaftError

TOKEN = "a-token-that-must-stay-secret"
HOST = "10.77.0.254"
"""The test's own address in the network of a `NamespaceCluster`."""
NEEDS_TLS = {
    "type": "urn:raft:problem:bad_request",
    "code": "bad_request",
    "detail": "this node speaks TLS only: use https://",
}
NOT_SET = {"type": "urn:raft:problem:not_found", "code": "not_found", "detail": "the key is not set"}


@pytest.fixture
def network(make_cluster) -> Iterator[None]:
    if reason := namespaces.unavailable_reason():
        pytest.skip(reason)
    with namespaces.inside(make_cluster(1, kind=namespaces.NamespaceCluster).hub):
        yield


@contextmanager
def serve(
    status: int,
    problem: dict[str, str],
    *,
    closes: bool,
    prefix: str = "/",
    port: int = 0,
    location: str = "",
) -> Iterator[tuple[str, list]]:
    """Yields the address of a server that always responds so, and each request's path and credentials.

    For a path without the prefix, it closes the connection instead.
    """
    seen = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            seen.append((self.path.partition("?")[0], self.headers["authorization"]))
            if not self.path.startswith(prefix):
                self.close_connection = True
                return
            body = json.dumps(problem).encode()
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.send_header("connection", "close" if closes else "keep-alive")
            if location:
                self.send_header("location", location)
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

    class Server(ThreadingTCPServer):
        allow_reuse_address = True

    with Server((HOST, port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{HOST}:{server.server_address[1]}", seen
        finally:
            server.shutdown()


def run(address: str, command: str):
    env = {"RAFT_TOKEN": TOKEN, "RAFT_ENDPOINTS": address}
    return raft_server(*command.split(), env=env)


OTHER_COMMANDS = ["client set k v --string", "client status", "client watch k", "backup"]


@pytest.mark.parametrize(
    "command", ["client get k", *(pytest.param(it, marks=pytest.mark.full) for it in OTHER_COMMANDS)]
)
@pytest.mark.usefixtures("network")
def test_a_node_that_requires_tls_gets_no_token(command: str) -> None:
    with serve(400, NEEDS_TLS, closes=True) as (address, seen):
        done = run(address, command)
    assert done.code != 0
    assert "RAFT_TLS_CA" in done.out + done.err
    assert set(seen) == {("/api/", None)}


@pytest.mark.parametrize(
    ("status", "text", "location"),
    [
        (400, "The plain HTTP request was sent to HTTPS port", ""),
        pytest.param(
            400, "You're speaking plain HTTP to an SSL-enabled server port", "", marks=pytest.mark.full
        ),
        pytest.param(400, "This combination of host and port requires TLS", "", marks=pytest.mark.full),
        (308, "", f"https://{HOST}/api/"),
    ],
)
@pytest.mark.usefixtures("network")
def test_a_proxy_that_asks_for_https_gets_no_token(status: int, text: str, location: str) -> None:
    with serve(status, {"error": text}, closes=True, location=location) as (address, seen):
        done = run(address, "client get k")
        with RaftClient([address], token=TOKEN, timeout=TIMEOUT) as client:
            for call in (client.get, client.delete):
                with pytest.raises(ProtocolError, match="RAFT_TLS_CA"):
                    call("k")
            with pytest.raises(RaftError):
                client.watch("k", timeout=0.5)
    assert set(seen) == {("/api/", None)}
    assert "requires HTTPS" in done.err


@pytest.mark.parametrize(
    ("status", "location"),
    [
        (400, ""),
        (302, f"https://{HOST}/login?next=/api/"),
        (302, f"https://{HOST}/api/?login"),
        (302, f"http://{HOST}/api/"),
    ],
)
@pytest.mark.full
@pytest.mark.usefixtures("network")
def test_a_proxy_that_only_misses_the_token_gets_it(status: int, location: str) -> None:
    with serve(status, {"error": "see https://docs.example"}, closes=True, location=location) as (
        address,
        seen,
    ):
        run(address, "client get k")
    assert seen[:2] == [("/api/", None), ("/api/raw/k", f"Bearer {TOKEN}")]


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.full
@pytest.mark.usefixtures("network")
def test_after_any_other_response_the_token_is_sent(closes: bool) -> None:
    with serve(404, NOT_SET, closes=closes) as (address, seen):
        run(address, "client get k")
    assert seen == [("/api/", None), ("/api/raw/k", f"Bearer {TOKEN}")]


@pytest.mark.full
@pytest.mark.usefixtures("network")
def test_the_check_needs_a_response_only_within_the_api() -> None:
    checks = [("/api/", None)]
    with serve(404, NOT_SET, closes=False, prefix="/api/") as (address, seen):
        run(address, "client get k")
    assert seen == [*checks, ("/api/raw/k", f"Bearer {TOKEN}")]
    with serve(400, NEEDS_TLS, closes=True, prefix="/api/") as (address, seen):
        run(address, "client get k")
    assert set(seen) == set(checks)
    with serve(404, NOT_SET, closes=True, prefix="/nothing") as (address, seen):
        run(address, "client get k --timeout 1s")
    assert {token for _, token in seen} == {None}


@pytest.mark.parametrize("notices_restart", [False, True])
@pytest.mark.full
@pytest.mark.usefixtures("network")
def test_a_running_client_stops_sending_its_token_once_tls_is_required(notices_restart: bool) -> None:
    with serve(404, NOT_SET, closes=True) as (address, seen):
        client = RaftClient([address], token=TOKEN, timeout=2)
        with suppress(RaftError):
            client.get("k")
    assert ("/api/raw/k", f"Bearer {TOKEN}") in seen
    with client:
        if notices_restart:
            with pytest.raises(RaftError):
                client.get("k")
        with serve(400, NEEDS_TLS, closes=True, port=int(address.partition(":")[2])) as (_, seen):
            for _ in range(3):
                with pytest.raises(RaftError, match="RAFT_TLS_CA"):
                    client.get("k")
    assert sum(token is not None for _, token in seen) == (0 if notices_restart else 1)


@pytest.mark.full
def test_a_node_without_free_connections_still_asks_for_tls(make_cluster) -> None:
    """After a 429, the client would send its token."""
    node = make_cluster(1, kind=TlsCluster, arguments=["--max-connections", "1"]).start()[0]
    node.http.close()
    with node.http.connect() as watch:
        watch.sendall(b"GET /api/watch HTTP/1.1\r\nhost: localhost\r\n\r\n")
        assert watch.recv(65536).startswith(b"HTTP/1.1 200")
        with socket.create_connection((node.host, node.port), TIMEOUT) as plain, plain.makefile("rb") as file:
            plain.sendall(b"GET /api/ HTTP/1.1\r\nhost: localhost\r\n\r\n")
            assert b"speaks TLS only" in file.read()

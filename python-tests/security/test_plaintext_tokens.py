"""A client sends its token without TLS only to an address that does not ask for TLS."""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import pytest
from raft_harness import TIMEOUT, namespaces
from raft_harness.cli import raft_server
from raft_harness.tls import TlsCluster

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
def serve(status: int, problem: dict[str, str], *, closes: bool) -> Iterator[tuple[str, list]]:
    """Yields the address of a server that always responds so, and each request's path and credentials."""
    seen = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            seen.append((self.path.partition("?")[0], self.headers["authorization"]))
            body = json.dumps(problem).encode()
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.send_header("connection", "close" if closes else "keep-alive")
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

    with ThreadingTCPServer((HOST, 0), Handler) as server:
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
    assert set(seen) == {("/livez", None)}


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.full
@pytest.mark.usefixtures("network")
def test_after_any_other_response_the_token_is_sent(closes: bool) -> None:
    with serve(404, NOT_SET, closes=closes) as (address, seen):
        run(address, "client get k")
    assert seen == [("/livez", None), ("/api/raw/k", f"Bearer {TOKEN}")]


@pytest.mark.full
def test_a_node_without_free_connections_still_asks_for_tls(make_cluster) -> None:
    """After a 429, the client would send its token."""
    node = make_cluster(1, kind=TlsCluster, arguments=["--max-connections", "1"]).start()[0]
    node.http.close()
    with node.http.connect() as watch:
        watch.sendall(b"GET /api/watch HTTP/1.1\r\nhost: localhost\r\n\r\n")
        assert watch.recv(65536).startswith(b"HTTP/1.1 200")
        with socket.create_connection((node.host, node.port), TIMEOUT) as plain, plain.makefile("rb") as file:
            plain.sendall(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n")
            assert b"speaks TLS only" in file.read()

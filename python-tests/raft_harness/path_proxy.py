"""A reverse proxy that serves a node below a path."""

import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from raft_harness.cluster import Node


class _Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    connect: Callable[[], HTTPConnection]

    def forward(self) -> None:
        target = self.path.removeprefix("/raft")
        if target == self.path:
            self.send_error(404)
            return
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        connection = type(self).connect()
        headers = {name: value for name, value in self.headers.items() if name.lower() != "connection"}
        connection.request(self.command, target if target.startswith("/") else f"/{target}", body, headers)
        answer = connection.getresponse()
        self.send_response(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in ("connection", "transfer-encoding", "content-length"):
                self.send_header(name, value)
        self.send_header("connection", "close")
        self.end_headers()
        with suppress(ConnectionError, HTTPException):
            while part := answer.read1():
                self.wfile.write(part)
        connection.close()

    do_GET = do_POST = do_DELETE = forward  # noqa: N815

    def log_message(self, *_: object) -> None: ...


@contextmanager
def path_prefix_proxy(node: Node, tls: ssl.SSLContext | None = None) -> Iterator[str]:
    """Serves the node below /raft, with or without a slash at the end. Yields the proxy's origin."""

    def connect() -> HTTPConnection:
        if tls is None:
            return HTTPConnection(node.host, node.port)
        return HTTPSConnection(node.host, node.port, context=tls)

    handler = type("Handler", (_Forwarder,), {"connect": connect})
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}"
        finally:
            proxy.shutdown()

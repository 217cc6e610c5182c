"""A store with an HTTP server of its own. PySyncObj has the same example.

python kvstorage_http.py 8000 node_0 12000      and 8001 node_1 12001, 8002 node_2 12002

curl -d 'some text' localhost:8000/key          any node takes it
curl localhost:8002/key                         and all have it
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from raft_py import RaftError, RaftNode, replicated


class Storage:
    """Texts by name."""

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}

    @replicated
    def set(self, name: str, text: str) -> None:
        """Sets a text on every node."""
        self.texts[name] = text

    @replicated
    def pop(self, name: str) -> str | None:
        """Removes a text on every node, and returns it."""
        return self.texts.pop(name, None)


storage = Storage()


class Handler(BaseHTTPRequestHandler):
    """Reads this node's copy, and writes through the log."""

    def do_GET(self) -> None:
        self.reply(storage.texts.get(self.path))

    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["content-length"])).decode()
        try:
            storage.set(self.path, text)
        except RaftError as error:
            self.send_error(503, str(error))
        else:
            self.reply("", 201)

    def do_DELETE(self) -> None:
        self.reply(storage.pop(self.path))

    def reply(self, text: str | None, status: int = 200) -> None:
        """Sends a text, or 404 if there is none."""
        body = (text or "").encode()
        self.send_response(404 if text is None else status)
        self.send_header("content-type", "text/plain; charset=utf-8")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main(http_port: str, node_id: str, port: str, members: str = "") -> None:
    peers = dict(member.split("=") for member in members.split(",")) if members else None
    with RaftNode(node_id, int(port), peers=peers, shared={"storage": storage}):
        ThreadingHTTPServer(("127.0.0.1", int(http_port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])

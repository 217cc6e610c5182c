"""Clients for etcd's API: the JSON gateway, `etcdctl`, and gRPC at the level of HTTP/2 frames."""

import base64
import json
import os
import socket
import struct
import subprocess
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import hpack

from raft_harness.cluster import Node
from raft_harness.http import Http
from raft_harness.waiting import TIMEOUT

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, END_HEADERS, ACK = 1, 4, 1


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def put(http: Http, key: str, value: str = "v", **more: object) -> int:
    """Sets a key, and returns the revision."""
    answer = http.post("/v3/kv/put", {"key": b64(key), "value": b64(value), **more}).ok()
    return int(answer["header"]["revision"])


def get(http: Http, key: str, **more: object) -> Any:
    return http.post("/v3/kv/range", {"key": b64(key), **more}).ok()


def etcdctl(endpoints: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command: list[str | Path] = ["etcdctl", "--endpoints", endpoints, "--dial-timeout", "20s", *arguments]
    env = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False)


class ChunkedResponse:
    """A streaming call of the JSON gateway, whose response is read chunk by chunk."""

    def __init__(self, node: Node, path: str, body: object, headers: str = "") -> None:
        data = json.dumps(body)
        self.socket = node.http.connect()
        head = f"POST {path} HTTP/1.1\r\nhost: localhost\r\n{headers}content-length: {len(data)}\r\n\r\n"
        self.socket.sendall((head + data).encode())
        self._file = self.socket.makefile("rb")
        self.head: list[bytes] = []

    def next(self) -> Any:
        """Returns the next chunk, which must be one document and a line end. `None` after the last one."""
        while b"" not in self.head:
            self.head.append(self._file.readline().strip())
        chunk = self._file.read(int(self._file.readline(), 16) + 2)[:-2]
        assert not chunk or chunk.endswith(b"\n"), chunk
        return json.loads(chunk) if chunk else None

    def close(self) -> None:
        self._file.close()
        self.socket.close()


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(fields: Mapping[int, int | bytes]) -> bytes:
    """Encodes a protobuf message."""
    return b"".join(
        varint(n << 3) + varint(value)
        if isinstance(value, int)
        else varint(n << 3 | 2) + varint(len(value)) + value
        for n, value in fields.items()
    )


def decode(message: bytes) -> dict[int, list[Any]]:
    """Returns the values of each field of a message."""
    at = 0

    def take() -> int:
        nonlocal at
        at += 1
        byte = message[at - 1]
        return byte if byte < 128 else byte - 128 + (take() << 7)

    fields: dict[int, list[Any]] = {}
    while at < len(message):
        tag = take()
        value = take()
        fields.setdefault(tag >> 3, []).append(message[at : at + value] if tag & 7 else value)
        at += value if tag & 7 else 0
    return fields


@dataclass
class GrpcStream:
    """What has been received on a call's stream."""

    headers: dict[str, str] = field(default_factory=dict)
    messages: list[dict[int, list[Any]]] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)
    # The body, unless it is a gRPC message.
    rest: bytearray = field(default_factory=bytearray)
    has_ended: bool = False
    reset: int | None = None


class GrpcConnection:
    """A gRPC connection. `window` is the flow-control window of each stream."""

    def __init__(self, node: Node, window: int = 1 << 30) -> None:
        self.socket: socket.socket = node.http.connect()
        self.streams: dict[int, GrpcStream] = defaultdict(GrpcStream)
        self.goaway: int | None = None
        # The last stream ID in each GOAWAY frame.
        self.last_streams: list[int] = []
        self._has_settings = False
        self._decoder = hpack.Decoder()
        self._file = self.socket.makefile("rb")
        self._last = -1
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.frame(SETTINGS, 0, 0, struct.pack(">HI", 4, window))
        self.frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        try:
            self.until(lambda: self._has_settings)
        except OSError:
            self.close()
            raise

    def frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.socket.sendall(struct.pack(">IBBI", len(payload), kind, flags, stream)[1:] + payload)

    def begin(self, path: str, headers: Mapping[str, str] | None = None) -> int:
        """Begins a call, and returns its stream."""
        usual = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost"}
        fields = {**usual, "content-type": "application/grpc", **(headers or {})}
        block = hpack.Encoder().encode([(*pair, True) for pair in fields.items()], huffman=False)
        self._last += 2
        for at in range(0, len(block), 16384):
            flags = END_HEADERS if at + 16384 >= len(block) else 0
            self.frame(CONTINUATION if at else HEADERS, flags, self._last, block[at : at + 16384])
        return self._last

    def send(self, stream: int, *messages: bytes, is_last: bool = False) -> None:
        data = b"".join(struct.pack(">BI", 0, len(message)) + message for message in messages)
        for at in range(0, len(data), 16384):
            flags = END_STREAM if is_last and at + 16384 >= len(data) else 0
            self.frame(DATA, flags, stream, data[at : at + 16384])

    def call(self, path: str, request: bytes, headers: Mapping[str, str] | None = None) -> tuple[int, str]:
        """Makes a call with one request, and returns its status."""
        stream = self.begin(path, headers)
        self.send(stream, request, is_last=True)
        return self.status(stream)

    def status(self, stream: int) -> tuple[int, str]:
        """Waits for the end of a call, and returns its code and text."""
        self.until(lambda: self.streams[stream].has_ended)
        headers = self.streams[stream].headers
        return int(headers["grpc-status"]), unquote(headers.get("grpc-message", ""))

    def messages(self, stream: int, count: int) -> list[dict[int, list[Any]]]:
        """Waits until the given number of messages has arrived."""
        self.until(lambda: len(self.streams[stream].messages) >= count)
        return self.streams[stream].messages

    def _read(self, length: int) -> bytes:
        data = self._file.read(length)
        if len(data) < length:
            raise ConnectionError("the node has closed the connection")
        return data

    def until(self, is_done: Callable[[], object]) -> None:
        """Reads frames until the condition holds."""
        while not is_done():
            head = self._read(9)
            length, kind, flags, number = struct.unpack(">IBBI", b"\0" + head)
            payload = self._read(length)
            stream = self.streams[number]
            stream.has_ended |= kind == RST_STREAM or (kind in (HEADERS, DATA) and bool(flags & END_STREAM))
            if kind == HEADERS:
                stream.headers |= {str(name): str(value) for name, value in self._decoder.decode(payload)}
            elif kind == RST_STREAM:
                stream.reset = int.from_bytes(payload)
            elif kind == GOAWAY:
                self.goaway = int.from_bytes(payload[4:8])
                self.last_streams.append(int.from_bytes(payload[:4]))
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self._has_settings = True
                # The node may have closed the connection, after frames that are still unread.
                with suppress(ConnectionError):
                    self.frame(kind, ACK, 0, payload if kind == PING else b"")
            elif kind == DATA:
                stream.rest += payload
                is_grpc = stream.headers.get("content-type") == "application/grpc"
                while is_grpc and len(stream.rest) >= (end := 5 + int.from_bytes(stream.rest[1:5])):
                    stream.messages.append(decode(bytes(stream.rest[5:end])))
                    stream.sizes.append(end)
                    stream.rest = stream.rest[end:]

    def close(self) -> None:
        self._file.close()
        self.socket.close()

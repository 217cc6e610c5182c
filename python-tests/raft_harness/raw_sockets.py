"""Sends malformed or slow requests over raw sockets."""

import contextlib
import socket
import time
from collections.abc import Iterable

from raft_harness.cluster import Node
from raft_harness.waiting import TIMEOUT


def send_raw(
    node: Node, data: bytes | Iterable[bytes], wait: float = TIMEOUT, close_write: bool = False
) -> bytes:
    """Sends the bytes, and returns what arrives until the server closes or the wait times out."""
    answer = b""
    with node.http.connect() as sock:
        sock.settimeout(wait)
        # A server may respond and close before the request is complete. The response is still readable.
        with contextlib.suppress(OSError):
            for piece in [data] if isinstance(data, bytes) else data:
                sock.sendall(piece)
            if close_write:
                sock.shutdown(socket.SHUT_WR)
        with contextlib.suppress(OSError):
            while chunk := sock.recv(65536):
                answer += chunk
                if is_complete(answer):
                    break
    return answer


def is_complete(answer: bytes) -> bool:
    """Whether this is a complete HTTP response with a Content-Length."""
    head, separator, body = answer.partition(b"\r\n\r\n")
    if not separator:
        return False
    for line in head.split(b"\r\n")[1:]:
        name, _, value = line.partition(b":")
        if name.strip().lower() == b"content-length":
            return len(body) >= int(value)
    return False


def status_of(answer: bytes) -> int | None:
    """The HTTP status in a raw response, or None if there is none."""
    parts = answer.split(b" ", 2)
    return int(parts[1]) if answer.startswith(b"HTTP/1.1 ") and parts[1].isdigit() else None


def send_slowly(sock: socket.socket, data: bytes, interval: float, most: float) -> float:
    """Sends one byte at a time until the server responds or disconnects, and returns how long that took."""
    began = time.monotonic()
    sock.settimeout(interval)
    for n in range(len(data)):
        if time.monotonic() - began > most:
            break
        try:
            sock.sendall(data[n : n + 1])
            if not sock.recv(65536):
                break
            break  # the server has responded
        except TimeoutError:
            continue
        except OSError:
            break
    return time.monotonic() - began

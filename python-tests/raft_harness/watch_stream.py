"""Reads the events of `/api/watch`."""

import http.client
import json
import socket
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from raft_harness.waiting import TIMEOUT

from .cluster import Node


@dataclass(frozen=True)
class Event:
    """A server-sent event."""

    kind: str
    id: int | None
    data: Any


class Watch:
    """A watch at one node. Iteration ends with the stream, or when the node dies."""

    def __init__(
        self,
        node: Node,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT,
        buffer: int | None = None,
    ) -> None:
        self.node = node
        self._connection = http.client.HTTPConnection(node.host, node.port, timeout=timeout)
        if buffer is not None:
            sock = socket.socket()
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
            sock.settimeout(timeout)
            sock.connect((node.host, node.port))
            self._connection.sock = sock
        self._connection.request("GET", f"/api/watch{query}", headers=dict(headers or {}))
        self._answer = self._connection.getresponse()
        assert self._answer.status == 200, self._answer.read()
        assert self._answer.getheader("content-type") == "text/event-stream"
        assert self._answer.getheader("x-accel-buffering") == "no"
        # The id of the last event, from which a later watch can resume.
        self.since: int | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        self._answer.close()
        self._connection.close()

    def __iter__(self) -> Iterator[Event]:
        while (event := self.next()) is not None:
            yield event

    def next(self) -> Event | None:
        """The next event, None at the end."""
        fields: dict[str, list[str]] = {}
        while True:
            try:
                line = self._answer.readline().decode()
            except (ConnectionError, http.client.HTTPException):
                return None
            if not line:
                return None
            if line == "\n":
                break
            name, _, value = line.removesuffix("\n").partition(": ")
            fields.setdefault(name, []).append(value)
        number = int(fields["id"][0]) if "id" in fields else None
        self.since = number if number is not None else self.since
        return Event(fields["event"][0], number, json.loads("\n".join(fields["data"])))

    def changes(self, count: int) -> list[Event]:
        """The next changes, without the events that only report progress."""
        found: list[Event] = []
        while len(found) < count:
            event = self.next()
            assert event is not None, f"the stream ended after {found}"
            if event.kind != "progress":
                assert event.kind == "change", event
                found.append(event)
        return found

    def last(self) -> Event:
        """Reads to the end and returns the last event."""
        *_, last = self
        return last

"""Clients that record their operations for the linearizability checker."""

import random
from contextlib import nullcontext
from typing import Any

from raft_harness.cluster import Cluster
from raft_harness.history import History, Operation
from raft_harness.http import Http, Response, Unreachable
from raft_harness.load import Outcome, Worker, classify_response
from raft_harness.namespaces import NamespaceCluster, inside

KEYS = [f"k{n}" for n in range(12)]
DEADLINES_MS = (200, 500, 1000, 2000)


class Client(Worker):
    """Sends one operation at a time until it is stopped."""

    PACE = 0.03
    """The mean seconds between a response and the next request, with a jitter of ±50 %."""

    def __init__(self, label: str, cluster: Cluster, history: History, seed: int) -> None:
        super().__init__(label)
        self.history = history
        self.hub = cluster.hub if isinstance(cluster, NamespaceCluster) else None
        self._random = random.Random(f"{seed} {label}")
        self._numbers = 0

    def work(self) -> None:
        # For the thread's whole lifetime, because native clients also connect from it.
        with inside(self.hub) if self.hub is not None else nullcontext():
            self.send_until_stopped()

    def send_until_stopped(self) -> None:
        try:
            while not self._stop_requested.wait(self._pause()):
                self.ask(self.draw())
        finally:
            self.close()

    def _pause(self) -> float:
        return self.PACE * self._random.uniform(0.5, 1.5)

    def draw(self) -> Operation:
        kinds, weights = ("set", "get", "delete", "get_stale"), (55, 27, 8, 10)
        kind = self._random.choices(kinds, weights)[0]
        operation = Operation(self.label, kind, self._random.choice(KEYS))
        if kind == "set":
            self._numbers += 1
            operation.value = f"{self.label}/{self._numbers}"
        return operation

    def ask(self, operation: Operation) -> None:
        raise NotImplementedError

    def close(self) -> None:
        """Closes its connections."""


def send(door: Http, operation: Operation, deadline_ms: int) -> Outcome:
    """Sends an operation once, and records the response in it."""
    headers = {} if operation.once is None else {"idempotency-key": operation.once}
    try:
        reply = _request(door, operation, deadline_ms, headers)
    except Unreachable as error:
        return Outcome.UNKNOWN if error.sent else Outcome.REFUSED
    outcome = classify_response(reply)
    if outcome is Outcome.ACKED:
        _take(operation, reply.json())
    return outcome


def _request(door: Http, operation: Operation, deadline_ms: int, headers: dict[str, str]) -> Response:
    query, timeout = f"timeout_ms={deadline_ms}", deadline_ms / 1000 + 0.5
    if operation.kind == "set":
        body = {"key": operation.key, "value": operation.value}
        return door.post(f"/api/set?{query}", body, headers, timeout)
    if operation.kind == "delete":
        return door.post(f"/api/delete?{query}", {"key": operation.key}, headers, timeout)
    consistency = "stale" if operation.kind == "get_stale" else "linearizable"
    return door.get(f"/api/get/{operation.key}?consistency={consistency}&{query}", timeout)


def _take(operation: Operation, answer: dict[str, Any]) -> None:
    if operation.kind == "delete":
        deleted = operation.deleted
        assert deleted in (None, answer["deleted"]), f"{operation} is answered {answer} when repeated"
        operation.deleted = answer["deleted"]
    elif not operation.is_write:
        operation.value = answer["value"]
    if operation.is_write or answer["found"]:
        operation.revisions.append(answer["revision"])


class RoamingClient(Client):
    """Sends each operation once, to any node that is currently running."""

    def __init__(self, label: str, cluster: Cluster, history: History, seed: int) -> None:
        super().__init__(label, cluster, history, seed)
        self.cluster = cluster
        self.doors: dict[str, Http] = {}

    def ask(self, operation: Operation) -> None:
        alive = self.cluster.alive
        if not alive:
            return
        node = self._random.choice(alive)
        door = self.doors.setdefault(node.address, Http(node.host, node.port))
        self.history.begin(operation)
        self.history.end(operation, send(door, operation, self._random.choice(DEADLINES_MS)))

    def close(self) -> None:
        for door in self.doors.values():
            door.close()

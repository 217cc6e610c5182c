"""Writers that record the outcome of every write, and an exact check of the store afterwards.

Each writer has its own keys, so that their allowed values follow from its history alone: one key per write
(`u/<writer>/<n>`), and one counter (`c/<writer>`).
"""

import itertools
import random
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from types import TracebackType
from typing import Any, Self

from raft_harness.cluster import Node
from raft_harness.http import Http, Response, Unreachable
from raft_harness.waiting import TIMEOUT, eventually


class Outcome(Enum):
    """The outcome of a write, as far as its writer knows."""

    ACKED = "acked"
    UNKNOWN = "unknown"
    REFUSED = "refused"


REFUSALS = {(429, "overloaded"), (503, "no_leader"), (503, "shutting_down")}


def classify_response(reply: Response) -> Outcome:
    """Maps a response to an outcome. Any response that the API does not document is an error."""
    if reply.status == 200:
        return Outcome.ACKED
    if (reply.status, reply.code) == (504, "timeout"):
        return Outcome.UNKNOWN
    assert (reply.status, reply.code) in REFUSALS, f"{reply.status}: {reply.body[:500]!r}"
    assert "retry-after" in reply.headers, f"{reply.status} without Retry-After"
    return Outcome.REFUSED


@dataclass
class Write:
    """One write and its outcome."""

    key: str
    value: Any
    outcome: Outcome
    revision: int = 0


@dataclass
class WriteStats:
    """The counts of outcomes, and the problems that the check found."""

    acked: int = 0
    unknown: int = 0
    refused: int = 0
    lost: int = 0
    applied_unknown: int = 0
    problems: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return (
            f"{self.acked} writes acknowledged, {self.unknown} unknown ({self.applied_unknown} found),"
            f" {self.refused} refused, {self.lost} lost"
        )


class Worker(threading.Thread):
    """A thread of a `WorkerGroup`. It works until `_stop_requested` is set."""

    def __init__(self, label: str) -> None:
        super().__init__(daemon=True)
        self.label = label
        self.error: BaseException | None = None
        self._stop_requested = threading.Event()

    def run(self) -> None:
        try:
            self.work()
        except BaseException as error:  # reported by Crowd.raise_errors
            self.error = error

    def work(self) -> None:
        raise NotImplementedError

    def request_stop(self) -> None:
        self._stop_requested.set()


class WorkerGroup:
    """A context manager that runs worker threads."""

    def __init__(self, threads: Sequence[Worker]) -> None:
        self.threads = list(threads)

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for thread in self.threads:
            thread.request_stop()
        deadline = time.monotonic() + TIMEOUT
        for thread in self.threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        if error is None:
            self.raise_errors()
            hanging = [thread.label for thread in self.threads if thread.is_alive()]
            assert not hanging, f"these hang: {hanging}"

    def raise_errors(self) -> None:
        """Fails if a thread has seen a response that the API does not allow."""
        for thread in self.threads:
            if thread.error is not None:
                raise AssertionError(f"{thread.label} failed") from thread.error


class Writer(Worker):
    """Sends one write at a time to random nodes, until it is stopped."""

    def __init__(
        self, name: str, nodes: Sequence[Node], seed: int, pace: float, timeout: float, query: str
    ) -> None:
        super().__init__(name)
        self.pace, self.timeout, self.path = pace, timeout, f"/api/set{query}"
        self.writes: list[Write] = []
        self.acked = 0
        self._doors = [Http(node.host, node.port, timeout) for node in nodes]
        self._random = random.Random(seed)

    def work(self) -> None:
        try:
            for n in itertools.count():
                if self._stop_requested.wait(self.pace):
                    return
                unique = n % 2 == 0
                self._write(f"u/{self.label}/{n}" if unique else f"c/{self.label}", n)
        finally:
            for door in self._doors:
                door.close()

    def _write(self, key: str, n: int) -> None:
        door = self._random.choice(self._doors)
        value = f"{self.label} wrote {n}"
        try:
            reply = door.post(self.path, {"key": key, "value": value}, timeout=self.timeout)
        except Unreachable as error:
            self.writes.append(Write(key, value, Outcome.UNKNOWN if error.sent else Outcome.REFUSED))
            return
        outcome = classify_response(reply)
        revision = reply.json()["revision"] if outcome is Outcome.ACKED else 0
        self.acked += outcome is Outcome.ACKED
        self.writes.append(Write(key, value, outcome, revision))

    def set_targets(self, nodes: Sequence[Node]) -> None:
        """Uses these nodes from the next write on."""
        self._doors = [Http(node.host, node.port, self.timeout) for node in nodes]


class Load(WorkerGroup):
    """Several writers; a context manager that stops them."""

    def __init__(
        self,
        nodes: Sequence[Node],
        writers: int = 4,
        pace: float = 0.002,
        timeout: float = 7.0,
        seed: int = 0,
        server_timeout_ms: int | None = None,
    ) -> None:
        query = "" if server_timeout_ms is None else f"?timeout_ms={server_timeout_ms}"
        self.writers = [Writer(f"w{n}", nodes, seed * 1000 + n, pace, timeout, query) for n in range(writers)]
        super().__init__(self.writers)

    def set_targets(self, nodes: Sequence[Node]) -> None:
        """Redirects the writers after a membership change."""
        for writer in self.writers:
            writer.set_targets(nodes)

    @property
    def acked(self) -> int:
        return sum(writer.acked for writer in self.writers)

    def wait_for_progress(self, acks: int = 20, timeout: float = TIMEOUT) -> None:
        """Waits until the given number of further writes is acknowledged."""
        before = self.acked
        eventually(lambda: self.acked >= before + acks, f"{acks} more writes are acknowledged", timeout)

    def check(self, store: dict[str, Any]) -> WriteStats:
        """Checks a store against all writes."""
        tally = WriteStats()
        written: dict[str, list[Write]] = {}
        for write in itertools.chain.from_iterable(writer.writes for writer in self.writers):
            written.setdefault(write.key, []).append(write)
        for key, writes in written.items():
            _check_key(tally, key, writes, store)
        for key in store.keys() - written.keys():
            tally.problems.append(f"{key!r} is there, and nobody wrote it")
        return tally

    def assert_nothing_lost(self, store: dict[str, Any]) -> WriteStats:
        """Like `check`, and fails on any problem."""
        tally = self.check(store)
        assert not tally.problems, f"{tally}; {len(tally.problems)} problems:\n" + "\n".join(
            tally.problems[:10]
        )
        return tally


def _check_key(tally: WriteStats, key: str, writes: list[Write], store: dict[str, Any]) -> None:
    """The key must hold its last acknowledged write, or one with an unknown outcome.

    A write with an unknown outcome may take effect even after a later one, because it was never reported as
    failed.
    """
    count = {outcome: sum(w.outcome is outcome for w in writes) for outcome in Outcome}
    tally.acked += count[Outcome.ACKED]
    tally.unknown += count[Outcome.UNKNOWN]
    tally.refused += count[Outcome.REFUSED]
    acked = [w for w in writes if w.outcome is Outcome.ACKED]
    unknown = {w.value for w in writes if w.outcome is Outcome.UNKNOWN}
    revisions = [w.revision for w in acked]
    if revisions != sorted(set(revisions)):
        tally.problems.append(f"{key!r}: revisions of writes one after another do not grow: {revisions}")
    value = store.get(key)
    if value is not None and value in unknown:
        tally.applied_unknown += 1
    elif acked and value != acked[-1].value:
        tally.lost += 1
        tally.problems.append(f"{key!r} holds {value!r}, but {acked[-1].value!r} was acknowledged")
    elif not acked and value is not None:
        tally.problems.append(f"{key!r} holds {value!r}, though it was refused or never written")

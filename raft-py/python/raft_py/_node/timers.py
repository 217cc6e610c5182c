"""Calls the methods with `@replicated(at=…)` when they are due, while this node leads.

Replicas skip a call that comes too early or twice (`_objects/timer.py`), so this need only try often enough.
"""

from __future__ import annotations

import contextlib
import math
import time
import weakref
from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from raft_py import _threads
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import RaftError
from raft_py._log import warn_in_background
from raft_py._objects.machine_host import MachineHost, describe_error
from raft_py._objects.replicated_members import timer_calls
from raft_py._objects.timer import TimerReading

if TYPE_CHECKING:
    from raft_py._node.local_node import LocalNode

# Between two readings of `at` after changes, and between two calls unless they work off a backlog.
_MIN_PAUSE_SECONDS = 0.05
# How soon a timer notices that the clock was set, or that an outage has ended.
_MAX_PAUSE_SECONDS = 1.0
# A slow function `at` is followed by a pause of so many times its duration.
_PAUSE_FACTOR = 10
# How often a node checks whether it leads.
_LEADERSHIP_SECONDS = 0.1
# An undeclared exception makes every node take a snapshot, so retries become rare.
_FIRST_RETRY_SECONDS = 1.0
_MAX_RETRY_SECONDS = 60.0
# After so many calls for one time, the node warns. It does not slow down, because a backlog looks the same.
_MANY_CALLS = 100
# How often a lasting problem is logged.
_WARNING_SECONDS = 60.0
# How long `paused` waits for calls in flight.
_MAX_CALL_SECONDS = 10.0


class _Wait(NamedTuple):
    """The seconds until a timer's next step."""

    after_change: float
    without_change: float


_FOLLOWER_WAIT = _Wait(_LEADERSHIP_SECONDS, _LEADERSHIP_SECONDS)


class Timers:
    """The timers of one start of a node. Each has a thread, so that a blocked object delays no other."""

    def __init__(self, node: LocalNode) -> None:
        # A strong reference would keep a new node from replacing this one.
        self._node = weakref.ref(node)
        self._active: set[_TimerCaller] = set()
        """Those that refer to the node at present."""
        self._is_paused = False
        self._is_leader = False
        self._next_status = 0.0

    def start(self, hosts: Iterable[MachineHost]) -> bool:
        """Starts the threads, which end with the node. Returns False if one cannot start."""
        callers = [_TimerCaller(host, call) for host in hosts for call in timer_calls(host.machine)]
        return all(_threads.start_thread(partial(self._run, caller)) for caller in callers)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Within this, no timer refers to the node."""
        try:
            self._is_paused = True
            deadline = time.monotonic() + _MAX_CALL_SECONDS
            while self._active and time.monotonic() < deadline:
                _threads.sleep(0.01)
            yield
        finally:
            self._is_paused = False

    def _run(self, caller: _TimerCaller) -> None:
        while True:
            try:
                self._active.add(caller)
                wait = _FOLLOWER_WAIT if self._is_paused else self._step(caller)
            finally:
                self._active.discard(caller)
            if wait is None:
                return
            caller.wait(wait)

    def _step(self, caller: _TimerCaller) -> _Wait | None:
        """Returns None once the node has stopped."""
        node = self._node()
        if node is None or not node.is_open or node.timers is not self:
            return None
        try:
            return caller.step(node) if self._leads(node) else _FOLLOWER_WAIT
        except RaftError:  # An outage, or a halted object. The node reports both.
            return _Wait(_LEADERSHIP_SECONDS, _MAX_PAUSE_SECONDS)

    def _leads(self, node: LocalNode) -> bool:
        """The timers share one status. A call of a former leader does no harm."""
        if (now := time.monotonic()) >= self._next_status:
            self._next_status = now + _LEADERSHIP_SECONDS
            self._is_leader = node.handle().native.status(None)["state"] == "leader"
        return self._is_leader


class _TimerCaller:
    """Reads the time of one timer, and calls its method."""

    def __init__(self, host: MachineHost, call: dict[str, Any]) -> None:
        self._host = host
        self._call = call
        self._seen = 0
        """The count of changes when the time was last requested."""
        self._is_current = False
        """Whether `_due` belongs to that count."""
        self._due = math.inf
        self._calls = 0
        """How many calls this node has made for that time."""
        self._backoff = 0.0
        self._retry_at = 0.0
        self._next_warnings: dict[str, float] = {}
        """When each kind of problem may be logged again."""

    def wait(self, wait: _Wait) -> None:
        """Blocks the thread until the next step."""
        _threads.sleep(wait.after_change)
        if wait.without_change > wait.after_change:
            self._host.changed.wait(self._seen, wait.without_change - wait.after_change)

    def step(self, node: LocalNode) -> _Wait:
        """Calls the method if it is due."""
        pause = 0.0
        if not self._is_current or self._host.changed.count != self._seen:
            pause = self._read(node)
        if (left := self._seconds_left()) > 0:
            return _Wait(min(pause, left), left)
        called_for = self._due
        began = time.time()
        self._call_method(node)
        pause = self._read(node)
        if called_for < self._due <= began:  # The method works off a backlog in steps.
            return _Wait(0, 0)
        return _Wait(pause, self._seconds_left())

    def _seconds_left(self) -> float:
        left = max(self._due - time.time(), self._retry_at - time.monotonic())
        return min(left, _MAX_PAUSE_SECONDS)

    def _read(self, node: LocalNode) -> float:
        """Reads the time between two commands. Returns the seconds until it may be read again."""
        self._is_current = False
        self._seen = self._host.changed.count
        query = {**self._call, "proxy": "due"}
        reading = TimerReading(*run_blocking(node.query(Mode.BLOCKING, query, self._host.on, "stale", None)))
        self._is_current = reading.problem is None  # A failure may end without a change of the state.
        if reading.problem is not None:
            self._warn("at", f"cannot run, because its function `at` {reading.problem}")
        due = math.inf if reading.due is None else reading.due
        if due != self._due:
            self._due = due
            self._calls = 0
            self._backoff = self._retry_at = 0.0
        return min(max(_PAUSE_FACTOR * reading.cpu_seconds, _MIN_PAUSE_SECONDS), _MAX_PAUSE_SECONDS)

    def _call_method(self, node: LocalNode) -> None:
        self._is_current = False
        command = self._host.protocol.encode_command({**self._call, "strict": True})
        result = run_blocking(node.commit(Mode.BLOCKING, command, self._host.on, None))
        self._calls += 1
        try:
            self._host.protocol.decode_result(result)
            self._backoff = 0.0
        except Exception as error:
            self._backoff = min(max(2 * self._backoff, _FIRST_RETRY_SECONDS), _MAX_RETRY_SECONDS)
            self._retry_at = time.monotonic() + self._backoff
            self._warn(type(error).__name__, f"raised {describe_error(error)}")
        if self._calls == _MANY_CALLS:
            advice = "move that time, or do more in each call"
            self._warn("calls", f"was called {_MANY_CALLS} times for one time: {advice}")

    def _warn(self, kind: str, problem: str) -> None:
        if (now := time.monotonic()) < self._next_warnings.get(kind, now):
            return
        self._next_warnings[kind] = now + _WARNING_SECONDS
        timer = f"The timer {self._call.get('on', self._host.name)}.{self._call['call']}()"
        warn_in_background(f"{timer} {problem}", is_visible=True)

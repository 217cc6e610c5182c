"""Lets other greenlets run while one of them waits for the cluster.

gevent and eventlet switch greenlets only in the functions that they have patched, so a blocking native call
stops all greenlets of its thread. A greenlet therefore starts its call as asyncio does. Another greenlet, the
reader, waits for the descriptor that signals the results. Neither package is imported unless the program has
patched its sockets with it.
"""

from __future__ import annotations

import contextlib
import math
import sys
import time
from collections.abc import Callable, Hashable
from functools import partial
from importlib import import_module
from types import BuiltinFunctionType
from typing import Any, NamedTuple

from raft_py import _interpreter_exit, _native, _threads
from raft_py._errors import CallInterruptedError, ForkedError, NotRunningError
from raft_py._platform import now

_IsWanted = Callable[[], bool]
# Seconds between a waiting call's checks that it is still wanted, and that its node or client is still open.
_CHECK_INTERVAL = 0.25
# Seconds between the checks of a condition that another thread changes.
_POLL_INTERVAL = 0.02
# Seconds after which such checks end, because their greenlets may no longer wait.
_POLL_DURATION = 10.0
# The calls that end with their caller's wait. All others complete: a time limit that passes during a
# computation fires at the next switch, which is often in a cleanup, such as the release of a lock.
_CANCELLABLE = ("watch", "wait_for_changes", "wait_for_jobs", "wait_for_object", "grant")
# Holds the thread's `inbox`, and the only reference to its `results`, whose descriptors must close when the
# thread ends. The hub and its suspended greenlets outlive the thread, and can keep the inbox alive.
_thread_state = _threads.native_local()


class _Library(NamedTuple):
    """What gevent and eventlet both offer."""

    new_event: Callable[[], Any]
    spawn: Callable[[Callable[[], None]], object]
    wait_until_readable: Callable[..., object]


def _gevent() -> _Library:
    return _Library(
        new_event=import_module("gevent.event").Event,
        spawn=import_module("gevent").spawn_raw,
        wait_until_readable=import_module("gevent.socket").wait_read,
    )


def _eventlet() -> _Library:
    return _Library(
        new_event=import_module("eventlet.green.threading").Event,
        spawn=import_module("eventlet").spawn_n,
        wait_until_readable=partial(import_module("eventlet.hubs").trampoline, read=True),
    )


def _current_greenlet() -> object:
    return sys.modules["greenlet"].getcurrent()


class _NotReadableError(Exception):
    """A wait for a descriptor has timed out."""


class _Call:
    """A call in flight. It is a future to the native module, which must run no Python code to complete it: a
    signal handler could raise an exception there, and the result would be lost."""

    done = bool  # A built-in that returns False.

    def __init__(self, ended: Any, arrived: dict[Any, Any]) -> None:
        self.ended = ended
        """The event for which the caller waits."""
        self.outcome: Any = None
        """The result or the exception."""
        self.set_result = partial(arrived.__setitem__, ended)
        self.set_exception = self.set_result


class _Inbox:
    """Passes results on to the greenlets of one hub."""

    def __init__(self, hub: object, library: _Library) -> None:
        self._hub = hub
        self._library = library
        self._process = _native.Process()
        # It runs only while calls wait. A forked child of eventlet that inherits a registration of the
        # descriptor can hang its parent.
        self._reader: object = None
        self._callers: set[object] = set()
        # The keys of both are the calls' events.
        self._waiting: dict[Any, _Call] = {}
        self._arrived: dict[Any, Any] = {}
        self._polls: dict[Hashable, Any] = {}
        """The event for each condition that greenlets wait for."""

    def belongs_to(self, hub: object) -> bool:
        """Whether it serves this hub in this process."""
        return hub is self._hub and self._process.is_here()

    def is_used_by(self, greenlet: object) -> bool:
        """Whether a greenlet is the reader, or is within a call."""
        return greenlet is self._reader or greenlet in self._callers

    def sleep(self, seconds: float) -> None:
        """Lets the other greenlets run for so long."""
        self._library.new_event().wait(seconds)

    def poll(self, key: Hashable, is_met: Callable[[], bool], seconds: float) -> None:
        """Implements `poll`."""
        if (ended := self._polls.get(key)) is None:
            ended = self._polls[key] = self._library.new_event()
            self._library.spawn(partial(self._poll_for_all, key, is_met))
        ended.wait(seconds)

    def _poll_for_all(self, key: Hashable, is_met: Callable[[], bool]) -> None:
        try:
            end = now() + _POLL_DURATION
            while not is_met() and now() < end:
                self.sleep(_POLL_INTERVAL)
        finally:
            self._polls.pop(key).set()

    def call(
        self,
        native: _native.Cluster,
        name: str,
        arguments: tuple[Any, ...],
        is_wanted: _IsWanted | None,
        seconds: float,
    ) -> Any:
        """Calls a native method. Returns its result, or None after `seconds`."""
        call = _Call(self._library.new_event(), self._arrived)
        caller = _current_greenlet()
        task = None
        try:
            self._callers.add(caller)
            self._waiting[call.ended] = call
            task = getattr(native, name)(*arguments, (_thread_state.results, call))
            native.start_batch()
            self._wait(call, seconds, partial(self._check, native, task, is_wanted))
        finally:
            self._callers.discard(caller)
            self._waiting.pop(call.ended, None)
            if task is not None and name in _CANCELLABLE:
                task.cancel()
        if isinstance(call.outcome, BaseException):
            raise call.outcome
        return call.outcome

    def _wait(self, call: _Call, seconds: float, check: Callable[[], None]) -> None:
        end = now() + seconds
        while (left := end - now()) > 0:
            if self._reader is None:  # Ctrl-C may also have ended it during this call.
                self._library.spawn(self._read)
            if call.ended.wait(min(left, _CHECK_INTERVAL)):
                return
            check()

    def _check(self, native: _native.Cluster, task: _native.Task, is_wanted: _IsWanted | None) -> None:
        """Raises an exception if a call cannot end, or is no longer wanted."""
        if not self._process.is_here():
            raise ForkedError("this call belongs to the parent process")
        if not native.has_thread:
            raise NotRunningError("the node or client was closed during the call", maybe_happened=True)
        if is_wanted is not None and not is_wanted():
            task.cancel()
            raise CallInterruptedError("the call was cancelled", maybe_happened=True)

    def _read(self) -> None:
        if self._reader is not None:  # Several callers have spawned one.
            return
        try:
            self._reader = _current_greenlet()
            while self._process.is_here():
                self._deliver()
                if not self._waiting:
                    return
                descriptor = _thread_state.results.fileno()
                with contextlib.suppress(_NotReadableError):
                    self._library.wait_until_readable(
                        descriptor, timeout=_CHECK_INTERVAL, timeout_exc=_NotReadableError()
                    )
        finally:
            self._reader = None

    def _deliver(self) -> None:
        """Wakes the callers whose results have arrived. If this is interrupted, the next reader continues."""
        _thread_state.results.settle()
        for ended, outcome in list(self._arrived.items()):
            if (call := self._waiting.get(ended)) is not None:
                call.outcome = outcome
                ended.set()
                self._waiting.pop(ended, None)
            del self._arrived[ended]


def _inbox() -> _Inbox | None:
    """Returns this thread's inbox, or None if the caller must block the thread."""
    if _interpreter_exit.exiting_thread is not None:  # The background threads end then.
        return None
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("socket"):
        hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
        return _inbox_of(hub, hub, _gevent)
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched("socket"):
        hub = sys.modules["eventlet.hubs"].get_hub()
        return _inbox_of(hub, hub.greenlet if hub.running else None, _eventlet)
    return None


def _inbox_of(hub: object, loop_greenlet: object, library: Callable[[], _Library]) -> _Inbox | None:
    caller = _current_greenlet()
    # A thread without an event loop has no other greenlets. The loop itself must not wait, and it is the
    # caller if a signal handler runs while all other greenlets wait.
    if loop_greenlet is None or loop_greenlet is caller:
        return None
    inbox: _Inbox | None = getattr(_thread_state, "inbox", None)
    if inbox is None or not inbox.belongs_to(hub):
        inbox = _Inbox(hub, library())
        _thread_state.results = _native.Results()
        _thread_state.inbox = inbox
    # A signal handler or a finalizer that runs in the reader, or within another call, would wait for itself.
    return None if inbox.is_used_by(caller) else inbox


def can_yield() -> bool:
    """Whether `sleep` lets other greenlets run."""
    return _inbox() is not None or not isinstance(time.sleep, BuiltinFunctionType)


def sleep(seconds: float) -> None:
    """As `time.sleep`, but it also yields if the program has patched only its sockets."""
    if (inbox := _inbox()) is None:
        time.sleep(seconds)
    else:
        inbox.sleep(seconds)


def poll(key: Hashable, is_met: Callable[[], bool], seconds: float) -> None:
    """Yields until another thread has made a condition true, which cannot wake a greenlet. One greenlet
    checks it for all that give the same key. This may return earlier."""
    if (inbox := _inbox()) is None:
        time.sleep(min(seconds, _POLL_INTERVAL))
    else:
        inbox.poll(key, is_met, seconds)


def call_yielding(
    native: _native.Cluster, name: str, *arguments: Any, is_wanted: _IsWanted | None = None
) -> Any:
    """Calls a native method, and yields to other greenlets meanwhile if it can. If one of them interrupts the
    caller, as `gevent.Timeout` does, a request still completes, and its result is discarded."""
    if (inbox := _inbox()) is None:
        return getattr(native, name)(*arguments, is_wanted)
    return inbox.call(native, name, arguments, is_wanted, math.inf)


def begin_watch(
    native: _native.Cluster, path: str, timeout: float | None, is_wanted: _IsWanted | None = None
) -> _native.Watcher | YieldingWatcher:
    """Begins a watch. If it can, it yields to other greenlets, now and while it waits for changes."""
    watcher = call_yielding(native, "watch", path, timeout, is_wanted=is_wanted)
    if isinstance(watcher, _native.Watcher):
        return watcher
    return YieldingWatcher(native, watcher, is_wanted)


class YieldingWatcher:
    """As the native `Watcher`, but it yields without polling. `close` does not end another caller's wait."""

    def __init__(
        self, native: _native.Cluster, watcher: _native.AsyncWatcher, is_wanted: _IsWanted | None
    ) -> None:
        self._native = native
        self._watcher = watcher
        self._is_wanted = is_wanted
        self.revision = watcher.began
        """All changes up to this revision were returned."""

    def next(self, timeout: float | None) -> Any:
        """Waits for the next changes. Returns None if there are none in time."""
        if (response := self._take()) is not None:
            return response
        self._wait(math.inf if timeout is None else timeout)
        return self._take()

    def _take(self) -> Any:
        idle_revision = self._watcher.idle_revision  # First, because changes can arrive at any time.
        response = self._native.received_changes(self._watcher, self.revision)
        if response is not None:
            self.revision = response["revision"]
        elif self._native.has_thread:  # After `close`, changes that have arrived are withheld.
            self.revision = max(self.revision, idle_revision)
        return response

    def _wait(self, seconds: float) -> None:
        arguments = self._watcher, self.revision
        if (inbox := _inbox()) is not None:
            inbox.call(self._native, "wait_for_changes", arguments, self._is_wanted, seconds)
            return
        # The interpreter exits, or another thread continues the caller's generator.
        end = now() + seconds
        with contextlib.suppress(CallInterruptedError):
            self._native.wait_for_changes(*arguments, lambda: now() < end)

    def close(self) -> None:
        """Ends the watch."""
        self._watcher.close()

"""`changes`, which tells threads, tasks and greenlets that a replicated object may have changed."""

from __future__ import annotations

import asyncio
import copy
import math
import sys
import threading
import time

from raft_py import _interpreter_exit
from raft_py._errors import BadRequestError, ConfigError, NotRunningError
from raft_py._kv import greenlets
from raft_py._kv.requests import checked_seconds
from raft_py._objects.change_poller import RENEWAL_SECONDS, ChangePoller, poller_of
from raft_py._objects.change_signal import ChangeSignal
from raft_py._objects.replicated import binding_of, check_may_wait, proxy_of

# On Windows, Ctrl-C does not interrupt the wait for a lock.
_MAX_BLOCKING_SECONDS = 0.25 if sys.platform == "win32" else RENEWAL_SECONDS
# eventlet does not switch greenlets for a wait of 0.
_YIELD_SECONDS = 0.0001


def changes(shared: object, *, timeout: float | None = None) -> Changes:
    """Returns an iterator for `for` and `async for`. It yields True at once, and then whenever a replicated
    object may have changed. So a loop that reads the object each time always sees its latest state. Several
    commands may be reported as one, and a report may have no change.

    A loop outlasts outages and halts, and there is nothing to close. All loops of a process share one request
    for each proxy.

    >>> from raft_py import changes
    >>> from raft_py.batteries import ReplCounter
    >>> from raft_py.testing import RaftCluster
    >>> with RaftCluster(ReplCounter) as cluster:
    ...     here, there, _ = cluster.state_machines
    ...     _ = there.add(2)
    ...     any(here.get() == 2 for _ in changes(here))
    True

    Args:
        shared: an object that a node or client was given.
        timeout: after so many seconds without a change, the iterator yields False.

    Raises:
        ConfigError: no node or client has the object.
        NotRunningError: in the loop, once the node has stopped or the client is closed.
    """
    if proxy_of(shared) is None and binding_of(shared) is None:
        raise ConfigError(
            f"no node or client has this {type(shared).__name__}: use the object that it was given, not a "
            "part or a copy of it"
        )
    seconds = math.inf if timeout is None else float(checked_seconds("timeout", timeout))
    if not seconds >= 0:
        raise BadRequestError(f"timeout is {timeout!r}: give a number of seconds from 0, or None")
    return Changes(shared, seconds)


class Changes:
    """What `changes` returns. A cancelled wait loses nothing."""

    def __init__(self, shared: object, timeout: float) -> None:
        self._shared = shared
        self._timeout = timeout
        self._signal: ChangeSignal | None = None
        self._seen = 0

    def __iter__(self) -> Changes:
        return self

    def __next__(self) -> bool:
        check_may_wait("changes")
        deadline = time.monotonic() + self._timeout
        if can_yield := greenlets.can_yield():
            greenlets.sleep(_YIELD_SECONDS)  # An object that always changes must not starve other greenlets.
        while (signal := self._unchanged_signal()) is not None:
            if (left := deadline - time.monotonic()) <= 0:
                return False
            if can_yield:
                _poll(signal, self._seen, min(left, RENEWAL_SECONDS))
            else:
                signal.wait(self._seen, min(left, _MAX_BLOCKING_SECONDS))
        return True

    def __aiter__(self) -> Changes:
        return self

    async def __anext__(self) -> bool:
        check_may_wait("changes")
        deadline = time.monotonic() + self._timeout
        await asyncio.sleep(0)  # Nor other tasks.
        while (signal := self._unchanged_signal()) is not None:
            if (left := deadline - time.monotonic()) <= 0:
                return False
            await signal.wait_in_loop(self._seen, min(left, RENEWAL_SECONDS))
        return True

    def _unchanged_signal(self) -> ChangeSignal | None:
        """Returns what to wait for. If there is a change instead, this takes it, and returns None."""
        if isinstance(self._signal, ChangePoller) and (error := self._signal.error) is not None:
            self._signal = None
            raise copy.copy(error)  # Other loops raise it too.
        signal = _signal_of(self._shared)
        count = signal.count
        if signal is self._signal and count == self._seen:
            return signal
        self._signal = signal
        self._seen = count
        return None


def _poll(signal: ChangeSignal, seen: int, seconds: float) -> None:
    greenlets.poll((signal, seen), lambda: signal.count != seen, seconds)


def _signal_of(shared: object) -> ChangeSignal:
    """An object can become a proxy, as in a forked child, and a proxy can get another client."""
    if _interpreter_exit.exiting_thread == threading.get_ident():
        raise NotRunningError("the interpreter is exiting, so changes are no longer reported")
    if _interpreter_exit.exiting_thread is not None:
        raise SystemExit  # `threading` ends a daemon thread without a traceback.
    if (proxy := proxy_of(shared)) is not None:
        return poller_of(proxy)
    binding = binding_of(shared)
    node = None if binding is None else binding.node()
    if binding is None or not (binding.is_standalone or (node is not None and node.is_open)):
        raise NotRunningError(f"the node of this {type(shared).__name__} does not run: call start()")
    return binding.host.changed

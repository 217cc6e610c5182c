"""How the threads and tasks of one process wait for each other, without requests to the cluster.

Nothing here uses a mutex, which could deadlock after a fork, or in a signal handler or finalizer. Each change
is a single operation on a list or set, which is atomic.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from bisect import bisect_left, insort
from collections.abc import Awaitable, Callable
from types import BuiltinMethodType
from typing import NamedTuple

from raft_py import _native
from raft_py._kv import greenlets
from raft_py._kv.recipe_io import Deadline
from raft_py._platform import call_in_loop

# Seconds until a sleeping waiter notices what nobody wakes it for, such as a closed client.
_CHECK_INTERVAL = 0.5
# Beyond so many waiters, each checks less often, so that their checks cannot fill an event loop.
_MAX_CHECKS_PER_INTERVAL = 100
# How often a greenlet that has only a native lock tests it during one sleep.
_POLLS_PER_SLEEP = 50
_MIN_GATE_WIDTH = 16


def check_interval(waiters: int) -> float:
    """Returns for how many seconds each of so many waiters sleeps, unless it is woken."""
    return _CHECK_INTERVAL * max(1, waiters / _MAX_CHECKS_PER_INTERVAL)


class Alarm:
    """Lets one thread or task sleep until another one wakes it."""

    def __init__(self) -> None:
        self._process = _native.Process()

    def wake(self) -> None:
        """Ends the current sleep, or else the next one. Any thread may call this."""
        raise NotImplementedError

    async def sleep(self, seconds: float) -> None:
        """Sleeps until it is woken, or the time has passed."""
        raise NotImplementedError

    def is_abandoned(self) -> bool:
        """Whether its thread or task will never run again. A forked child has no threads of its parent."""
        return not self._process.is_here()


class ThreadAlarm(Alarm):
    """The alarm of a thread or greenlet."""

    def __init__(self) -> None:
        super().__init__()
        # It is unlocked while a wake-up is pending. An `Event` would take a mutex.
        self._signal = threading.Lock()
        self._signal.acquire()
        self._thread = threading.get_native_id()

    def wake(self) -> None:
        """As `Alarm.wake`. A lock of eventlet cannot wake another thread, so that sleeps on."""
        if type(self._signal).__module__.startswith("eventlet") and threading.get_native_id() != self._thread:
            return
        with contextlib.suppress(RuntimeError):
            self._signal.release()

    async def sleep(self, seconds: float) -> None:
        """Blocks the thread, but no other greenlets."""
        is_native = isinstance(self._signal.acquire, BuiltinMethodType)
        if not (is_native and greenlets.can_yield()):
            self._signal.acquire(timeout=seconds)
            return
        # The program has patched sockets or `sleep`, but not threads.
        deadline = Deadline(seconds)
        while deadline.left() and not self._signal.acquire(blocking=False):
            greenlets.sleep(seconds / _POLLS_PER_SLEEP)


class TaskAlarm(Alarm):
    """The alarm of a task in the running event loop."""

    def __init__(self) -> None:
        super().__init__()
        self._loop = asyncio.get_running_loop()
        self._woken = asyncio.Event()

    def wake(self) -> None:
        """As `Alarm.wake`."""
        call_in_loop(self._loop, self._woken.set)

    async def sleep(self, seconds: float) -> None:
        """As `Alarm.sleep`."""
        timer = self._loop.call_later(seconds, self._woken.set)
        try:
            await self._woken.wait()
        finally:
            timer.cancel()
        self._woken.clear()


class Place(NamedTuple):
    """A waiter at a gate. No two have the same `order` and `key`."""

    order: int
    """The creation revision of its key."""
    key: str
    alarm: Alarm


class Gate:
    """Lets only the first waiters for a lock or semaphore send requests, while the others sleep.

    A gate grants nothing, so exclusion does not depend on it. It admits at least as many waiters as there are
    permits, so it stops a waiter for whom a permit is free only behind stalled ones that have lost their
    keys. Holders do not count.
    """

    def __init__(self, permits: int) -> None:
        self._width = max(permits, _MIN_GATE_WIDTH)
        self._places: list[Place] = []
        # The waiters that no longer need to be woken.
        self._admitted: set[Place] = set()

    async def run(self, place: Place, wait: Callable[[], Awaitable[int]]) -> int:
        """Occupies a place during a wait, which begins with `admit`, and returns a fencing token or 0."""
        try:
            insort(self._places, place)
            token = await wait()
            # Whoever is ahead of a holder has a permit too, or has stalled and lost its key.
            passed = self.nearest_before(place, len(self._places)) if token else []
            self._leave(*passed, place)
            self._wake(passed)
        except BaseException:  # Not `finally`: a signal handler can interrupt `_leave` too.
            self._leave(place)
            raise
        return token

    async def admit(self, place: Place, deadline: Deadline, should_wait: Callable[[], bool]) -> bool:
        """Sleeps until the place is among the first, or `should_wait` is false. Returns False on timeout."""
        while bisect_left(self._places, place) >= self._width and should_wait():
            if abandoned := [it for it in self._places[: self._width] if it.alarm.is_abandoned()]:
                self._leave(*abandoned)
            elif deadline.left() <= 0:
                return False
            else:
                await place.alarm.sleep(min(deadline.left(), self.check_interval()))
        self._admitted.add(place)
        return True

    def check_interval(self) -> float:
        """Returns the shortest interval at which all its waiters may do periodic work, in seconds."""
        return check_interval(len(self._places))

    def nearest_before(self, place: Place, count: int) -> list[Place]:
        """Returns up to `count` waiters that directly precede a place."""
        position = bisect_left(self._places, place)
        # Other threads may leave between the search and the copy.
        return [it for it in self._places[max(0, position - count) : position] if it < place]

    def _leave(self, *places: Place) -> None:
        for place in places:
            with contextlib.suppress(ValueError):
                self._places.remove(place)
            self._admitted.discard(place)
        # Other threads may have left at the same moment, so more than one waiter may be next.
        self._wake(self._places[: self._width])

    def _wake(self, places: list[Place]) -> None:
        for place in places:
            if place not in self._admitted and not place.alarm.is_abandoned():
                place.alarm.wake()

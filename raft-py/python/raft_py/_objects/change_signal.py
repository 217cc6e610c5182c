"""Wakes the threads and tasks that wait for an object to change."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterable

from raft_py import _threads
from raft_py._platform import call_in_loop


class ChangeSignal:
    """Counts changes. The object's thread calls `notify`, so that takes no lock, and its cost does not depend
    on the number of waiters. A wait may end early."""

    def __init__(self) -> None:
        self.count = 0
        self._gate: dict[None, threading.Lock] = {}
        """A held lock, while threads wait. `setdefault` and `pop` are atomic."""
        self._tasks: dict[asyncio.AbstractEventLoop, set[asyncio.Future[None]]] = {}

    def notify(self) -> None:
        """Ends all waits."""
        self.count += 1
        if self._gate and (gate := self._gate.pop(None, None)) is not None:
            gate.release()
        if self._tasks:
            for loop in self._tasks.copy():
                if (futures := self._tasks.pop(loop, None)) is not None:
                    call_in_loop(loop, _wake, futures)

    def wait(self, seen: int, seconds: float) -> None:
        """Blocks the thread until `count` differs from `seen`."""
        gate = self._gate.setdefault(None, _threads.held_lock())
        if self.count == seen and gate.acquire(timeout=seconds):
            gate.release()  # Each thread wakes the next.

    async def wait_in_loop(self, seen: int, seconds: float) -> None:
        """As `wait`, for a task."""
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()
        timeout = loop.call_later(seconds, _wake, [woken])
        futures = self._tasks.setdefault(loop, set())
        try:
            futures.add(woken)
            if self.count == seen:
                await woken
        finally:
            timeout.cancel()
            futures.discard(woken)
            if not futures and self._tasks.get(loop) is futures:
                self._tasks.pop(loop, None)


def _wake(futures: Iterable[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)

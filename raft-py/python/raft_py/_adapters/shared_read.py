"""Lets concurrent tasks share a linearizable read."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class SharedRead(Generic[T]):
    """A read that begins in the next iteration of the event loop. Until then, other tasks can join it."""

    def __init__(self, read: Callable[[], Awaitable[T]]) -> None:
        self._has_begun = False
        self._callers = 0
        self._task = asyncio.create_task(self._run(read))

    async def _run(self, read: Callable[[], Awaitable[T]]) -> T:
        self._has_begun = True
        return await read()

    @property
    def can_join(self) -> bool:
        """Whether its result includes all writes that were acknowledged until now."""
        is_here = self._task.get_loop() is asyncio.get_running_loop()
        return is_here and self._callers > 0 and not self._has_begun

    async def result(self, timeout: float) -> T:
        """Waits for the result, or raises `asyncio.TimeoutError`. The read ends with its last caller."""
        self._callers += 1
        try:
            await asyncio.wait([self._task], timeout=timeout)
            if not self._task.done():
                raise asyncio.TimeoutError
            return self._task.result()
        finally:
            self._callers -= 1
            if self._callers == 0:
                self._task.cancel()

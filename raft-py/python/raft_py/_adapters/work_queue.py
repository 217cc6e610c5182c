"""Moves the jobs of a work queue to a channel of the channel layer.

A program may poll with timeouts that are shorter than a request. So a cancelled `receive` leaves its wait,
and a job that it has removed, to the next one. If none follows, the job returns to its place in the queue.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any, cast

from raft_py._adapters.connection import Connection
from raft_py._adapters.pubsub import LOG
from raft_py._errors import RaftError
from raft_py._kv import requests
from raft_py._kv.async_store import AsyncStore
from raft_py._kv.recipe_io import AsyncIo, RecipeIo
from raft_py._log import warn_visibly
from raft_py._recipes.queue_calls import ITEMS, QueueCalls, RemovedItem

# Seconds for which a job is kept for the next `receive`.
_HOLD_TIME = 2.0
# Seconds for which a cancelled `receive` waits for the response to a removal.
_REMOVAL_TIMEOUT = 1.0
# Seconds between attempts to take a job in an outage.
_RETRY_DELAY = 0.5


def job_key(queue: str) -> str:
    """Returns a new job's key. As in channels_redis, the senders' clocks order the jobs. A counter's key
    would never expire."""
    return f"{queue}{ITEMS}{time.time_ns():020}-{os.urandom(6).hex()}"


class _Job:
    """One that was removed from the queue."""

    def __init__(self, item: RemovedItem, expiry: float) -> None:
        self.item = item
        self._expiry = expiry
        self.is_settled = asyncio.Event()
        self.is_held = True
        """False once it is received, dropped, or on its way back."""

    def give_up(self) -> None:
        """Any thread may call this."""
        self.is_held = False

    def settle(self) -> None:
        self.is_held = False
        self.is_settled.set()

    def put_back(self) -> requests.Operation:
        """The expiry begins again. The remaining time would depend on the sender's clock."""
        return requests.Key(self.item.key).set(self.item.value, ttl=self._expiry)

    async def send_back(self, io: RecipeIo) -> None:
        await io.send(requests.transact((), [self.put_back()], ()))


class WorkQueue:
    """The receivers of one work queue in one event loop. It adds one job at a time to `messages`."""

    def __init__(self, store: Connection, name: str, expiry: float, messages: asyncio.Queue[Any]) -> None:
        self._io = AsyncIo(cast(AsyncStore, store))
        self._forget_undo: Callable[[object], None] = lambda _: None
        self._queue = QueueCalls(name, item_ttl=expiry)
        self._expiry = expiry
        self._messages = messages
        self._receivers = 0
        self._has_receiver = asyncio.Event()
        self._is_not_removing = asyncio.Event()
        self._is_not_removing.set()
        self._job: _Job | None = None
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = False
        self._timer: asyncio.TimerHandle | None = None

    async def receive(self, next_message: Callable[[], Awaitable[Any]]) -> Any:
        """Returns the next job, or another message of the channel."""
        self._add_receiver()
        try:
            while isinstance(message := await next_message(), _Job):
                if message.is_held:
                    self._forget(message)
                    return message.item.value
                message.settle()
            return message
        except asyncio.CancelledError:
            # The program may close its client next, which puts back only a job that is known.
            if self._receivers == 1 and not self._is_not_removing.is_set():
                with contextlib.suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._is_not_removing.wait(), _REMOVAL_TIMEOUT)
            raise
        finally:
            self._remove_receiver()

    def flush(self) -> None:
        """Drops the job that it holds, and takes no more."""
        if self._job:
            self._forget(self._job)
        self._stop()

    def _add_receiver(self) -> None:
        self._receivers += 1
        self._has_receiver.set()
        if self._timer:
            self._timer.cancel()
        if self._task is None or self._task.done() or self._is_stopped:
            self._is_stopped = False
            self._task = asyncio.ensure_future(self._run(self._task))

    def _remove_receiver(self) -> None:
        self._receivers -= 1
        if not self._receivers:
            self._has_receiver.clear()
            self._timer = asyncio.get_running_loop().call_later(_HOLD_TIME, self._stop)

    def _stop(self) -> None:
        self._is_stopped = True
        if self._task:
            self._task.cancel()

    def _forget(self, job: _Job) -> None:
        job.settle()
        self._forget_undo(job)

    async def _run(self, previous: asyncio.Task[None] | None) -> None:
        if previous:  # The job that it puts back comes first.
            await asyncio.wait([previous])
            del previous
        has_warned = False
        while self._receivers:
            try:
                await self._queue.wait(self._io, math.inf)
                if item := await self._remove():
                    await self._hold(_Job(item, self._expiry))
            except RaftError as error:  # noqa: PERF203
                if not has_warned:
                    warn_visibly(LOG, f"the channel layer cannot take a job, and retries: {error}")
                has_warned = True
                await asyncio.sleep(_RETRY_DELAY)

    async def _remove(self) -> RemovedItem | None:
        """Removes a job, but only for a receiver that waits."""
        while not self._receivers:
            await self._has_receiver.wait()
        self._is_not_removing.clear()
        try:
            return await self._queue.try_get(self._io)
        finally:
            self._is_not_removing.set()

    async def _hold(self, job: _Job) -> None:
        """Offers a job to the receivers. A cancellation, or closing the client, puts it back."""
        on_close = self._io.backend.handle().undo_on_close
        self._job = job
        self._forget_undo = on_close.discard
        self._messages.put_nowait(job)
        try:
            on_close.add(job, job.give_up, job.put_back)
            await job.is_settled.wait()
        except asyncio.CancelledError:
            if job.is_held:
                job.give_up()
                on_close.discard(job)
                with contextlib.suppress(RaftError):  # Unlike `send`, this outlasts a second cancellation.
                    await self._io.take_or_undo(job.send_back, lambda _: asyncio.sleep(0))
            raise
        finally:
            on_close.discard(job)
            self._job = None

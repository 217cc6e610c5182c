"""The loops with which `claim`, `get` and `jobs` wait for a job and then take it."""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from raft_py import _models
from raft_py._errors import OUTAGE_ERRORS, RETRY_DELAY, QueueEmptyError, TooLargeError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline, RecipeIo
from raft_py._kv.requests import Operation
from raft_py._log import RECIPES_LOG, warn_visibly
from raft_py._recipes.queue_calls import Claim, KeptResult, QueueCalls, RemovedItem, unclaim
from raft_py._recipes.recipe_algorithms import retry_during_outage

# Seconds between attempts to claim a job while the store's reserve is used up.
_FULL_STORE_DELAY = 0.25


async def _wait(io: RecipeIo, queue: QueueCalls, deadline: Deadline) -> None:
    if not await queue.wait(io, deadline.left()):
        raise QueueEmptyError(f"the queue {queue.name} stayed empty")


async def _claim_batch(io: RecipeIo, queue: QueueCalls, limit: int, deadline: Deadline) -> list[Claim]:
    """Waits until it has claimed at least one job."""
    has_warned = False
    while True:
        await _wait(io, queue, deadline)
        try:
            if claims := await retry_during_outage(io, deadline, partial(queue.try_claim, io, limit)):
                return claims
        except TooLargeError as error:  # Below cluster version 10, the quota charges a claim.
            if deadline.left() <= 0:
                raise
            if not has_warned:
                has_warned = True
                warn_visibly(
                    RECIPES_LOG, f"waiting for space to claim a job of the queue {queue.name}: {error}"
                )
            await io.pause(min(_FULL_STORE_DELAY, deadline.left()))


async def _load(io: RecipeIo, claim: Claim, model: type | None) -> Any:
    """Returns a job's value. If it cannot be read, that is a failed attempt."""
    try:
        return _models.load(model, claim.key, claim.value())
    except Exception as error:
        await claim.release(io, error)
        raise
    except BaseException:
        await unclaim(io, [claim])
        raise


async def claim(io: RecipeIo, queue: QueueCalls, model: type | None, deadline: Deadline) -> tuple[Claim, Any]:
    """Claims the first waiting job. Returns its value, too."""
    _models.check(model)
    (found,) = await _claim_batch(io, queue, 1, deadline)
    return found, await _load(io, found, model)


async def get(io: RecipeIo, queue: QueueCalls, model: type | None, deadline: Deadline) -> Any:
    """Removes the first waiting job, and returns its value."""
    _models.check(model)
    while True:
        try:
            if item := await _try_get(io, queue, model, deadline):
                return item.value
        except OUTAGE_ERRORS as error:  # noqa: PERF203
            if error.maybe_happened or deadline.left() <= 0:
                raise  # The item may be gone.
            await io.pause(RETRY_DELAY)


async def _try_get(
    io: RecipeIo, queue: QueueCalls, model: type | None, deadline: Deadline
) -> RemovedItem | None:
    if model is None:
        await _wait(io, queue, deadline)
        return await queue.try_get(io)
    # A value that does not match must stay queued, so the job is claimed before it is removed.
    (found,) = await _claim_batch(io, replace(queue, max_attempts=None), 1, deadline)
    try:
        value = _models.load(model, found.key, found.value())
        is_removed = await found.remove(io)
    except BaseException:
        await unclaim(io, [found])
        raise
    return RemovedItem(found.key, value) if is_removed else None


class JobStream:
    """The state of one `jobs` iterator: the jobs that it has claimed, but not yet returned."""

    def __init__(self, queue: QueueCalls, batch: int, timeout: float | None, model: type | None) -> None:
        _models.check(model)
        self._queue = queue
        self._batch = requests.checked_count("batch", batch)
        self._timeout = timeout
        self._model = model
        self._claimed: deque[Claim] = deque()
        self._current: Claim | None = None
        """The job that the iterator has returned last, until the iterator continues or ends."""

    async def next(self, io: RecipeIo) -> tuple[Claim, Any] | None:
        """Returns the next job with its value, or None if there is none in time."""
        self._current = None
        deadline = Deadline(self._timeout)
        try:
            while (found := self._next_held()) is None:
                self._claimed.extend(await _claim_batch(io, self._queue, self._batch, deadline))
        except QueueEmptyError:
            return None
        value = await _load(io, found, self._model)
        self._current = found
        return found, value

    def _next_held(self) -> Claim | None:
        for found in self._take_claimed():
            if found.is_held:
                return found
            found.end()
        return None

    def _take_claimed(self) -> Iterator[Claim]:
        """Another thread may take some at the same time."""
        with contextlib.suppress(IndexError):
            while True:
                yield self._claimed.popleft()

    async def acknowledge(
        self, io: RecipeIo, done: Claim, then: Iterable[Operation], result: KeptResult | None
    ) -> bool:
        """Acknowledges one of its jobs. If that is the last of a batch, the write claims the next batch."""
        claim_next = self._batch if done is self._current and not self._claimed else 0
        is_done, claims = await done.acknowledge(io, then, claim_next, result)
        self._claimed.extend(claims)
        # If the iterator has continued in another thread or task, it may be waiting, or have ended.
        if claims and done is not self._current:
            await unclaim(io, self._take_claimed())
        return is_done

    async def close(self, io: RecipeIo) -> None:
        """Returns the remaining jobs without counting their attempts."""
        self._current = None
        await unclaim(io, self._take_claimed())

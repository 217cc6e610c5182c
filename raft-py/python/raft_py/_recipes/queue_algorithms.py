"""The algorithms of `Queue` and `AsyncQueue`.

An item stays at `NAME/items/ID` until it is acknowledged. A consumer hides it from the others with the key
`NAME/claims/ID`, which ends with the consumer's lease. So redelivery needs no process that cleans up, and
keeps the item's position. `NAME/attempts/ID` counts deliveries, and `NAME/failed/ID` has the poison jobs.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any

from raft_py import _models
from raft_py._errors import (
    OUTAGE_ERRORS,
    RETRY_DELAY,
    LeaseNotFoundError,
    QueueEmptyError,
    RaftError,
)
from raft_py._kv import requests
from raft_py._kv.lease import ManagedLease
from raft_py._kv.recipe_io import Deadline, RecipeIo, WatchCondition
from raft_py._kv.requests import Condition, Key, Operation
from raft_py._log import warn_visibly
from raft_py._recipes.recipe_algorithms import list_keys, retry_during_outage, wait_for_change
from raft_py._types import KeyValue

_LOG = logging.getLogger("raft_py.recipes")

# One transaction claims the first free one of this many items, so that consumers rarely conflict.
_CANDIDATES = 8


@dataclass(frozen=True)
class QueueSettings:
    """The arguments of a queue."""

    name: str
    ttl: float
    max_attempts: int | None
    retry_delay: float


class _ItemKeys:
    """The keys of one item, derived from any of them."""

    def __init__(self, queue: str, key: str) -> None:
        self.id = key[len(queue) + 1 :].partition("/")[2]
        self.claim_name = f"{queue}/claims/{self.id}"
        self.claim = Key(self.claim_name)
        self.item = Key(f"{queue}/items/{self.id}")
        self.attempts = Key(f"{queue}/attempts/{self.id}")
        self.failed = Key(f"{queue}/failed/{self.id}")

    def delete(self) -> list[Operation]:
        """Removes the item from the queue."""
        return [self.item.delete(), self.attempts.delete()]


@dataclass(frozen=True)
class Claim:
    """One delivery of an item."""

    queue: QueueSettings
    keys: _ItemKeys
    lease: ManagedLease
    token: int
    attempt: int
    item: KeyValue

    def __str__(self) -> str:
        return f"job {self.keys.id} of the queue {self.queue.name}"

    @property
    def guard(self) -> Condition:
        """Holds until the job is acknowledged, released or lost."""
        return self.keys.claim.revision == self.token

    async def acknowledge(self, io: RecipeIo, then: Iterable[Operation]) -> bool:
        """Removes the item, and runs operations atomically with that. Returns False if the claim was lost."""
        # The claim remains until its lease ends, as proof for a retry whose first response was lost.
        proof = self.keys.claim.set("done", lease=self.lease.id)
        request = requests.transact(
            [self.guard], [proof, *self.keys.delete(), *then], [self.keys.claim.get(), self.keys.item.get()]
        )
        unknown: list[RaftError] = []

        async def send() -> requests.Transacted:
            try:
                return await io.send(request)
            except RaftError as error:
                if error.maybe_happened:
                    unknown.append(error)
                elif unknown:
                    raise unknown[0] from error
                raise

        done = await retry_during_outage(io, Deadline(self.queue.ttl), send)
        if done:
            return True
        current, item = done.results
        if current is not None and current.lease == self.lease.id:
            return True
        if unknown and item is None:
            raise unknown[0]
        return False

    async def reject(self, io: RecipeIo) -> None:
        """Ends a failed attempt. If this fails, the end of the lease releases the item."""
        with contextlib.suppress(RaftError):
            if self.queue.max_attempts is not None and self.attempt >= self.queue.max_attempts:
                await self.move_to_failed(io)
            elif self.queue.retry_delay:
                delay = self.keys.claim.set("delayed", ttl=self.queue.retry_delay)
                await io.send(requests.transact([self.guard], [delay], ()))

    async def move_to_failed(self, io: RecipeIo) -> None:
        """Stops the deliveries of a poison job."""
        move = [self.keys.failed.set(self.item.value), self.keys.claim.delete(), *self.keys.delete()]
        if await io.send(requests.transact([self.guard], move, ())):
            warn_visibly(
                _LOG,
                f"{self} has reached max_attempts={self.queue.max_attempts}, and is not delivered again: "
                "inspect it with failed(), and requeue it with retry_failed()",
            )


async def put(io: RecipeIo, name: str, value: Any) -> None:
    """Adds an item to a queue."""
    requests.value_text(value)  # A refused value must change nothing.
    number = await io.send(requests.increment(f"{name}/last", 1))
    await io.send(requests.set_(f"{name}/items/{number:020}", value))


async def _wait_for_items(io: RecipeIo, name: str, deadline: Deadline) -> list[_ItemKeys]:
    """Returns the oldest unclaimed items. The cost depends only on the number of claims."""

    async def read() -> tuple[list[_ItemKeys], int]:
        claims, revision = await list_keys(io, f"{name}/claims/", False, deadline.limit())
        items, _ = await list_keys(io, f"{name}/items/", False, deadline.limit(), len(claims) + _CANDIDATES)
        claimed = {f"{name}/items/{it.key.removeprefix(f'{name}/claims/')}" for it in claims}
        return [_ItemKeys(name, item.key) for item in items if item.key not in claimed], revision

    while True:
        free, revision = await retry_during_outage(io, deadline, read)
        if free:
            return free[:_CANDIDATES]
        if deadline.left() <= 0:
            raise QueueEmptyError(f"the queue {name} stayed empty")
        await wait_for_change(io, WatchCondition(revision, f"{name}/"), deadline.left(), None)


async def get(io: RecipeIo, name: str, model: type | None, deadline: Deadline) -> Any:
    """Removes the first unclaimed item of a queue and returns it."""
    prefix = f"{name}/items/"
    # The first item is usually unclaimed. But a claimed one must not raise the error of a model.
    is_optimistic = model is None
    while True:
        first = "" if is_optimistic else (await _wait_for_items(io, name, deadline))[0].id
        is_optimistic = False
        try:
            page = await io.send(requests.items(prefix + first, limit=1), deadline.limit())
            for item in page.items:
                keys = _ItemKeys(name, item.key)
                value = _models.load(model, item.key, item.value)
                is_free = [keys.item.created == item.created, keys.claim.absent]
                # With a shorter timeout, the response could be missed, and the item lost.
                deletion = requests.transact(is_free, keys.delete(), ())
                # Putting the item back under the same key restores its position.
                if await io.take(deletion, requests.set_(item.key, item.value)):
                    return value
        except OUTAGE_ERRORS as error:
            if error.maybe_happened or deadline.left() <= 0:
                raise  # the item may be gone
            await io.pause(RETRY_DELAY)


async def _claim_first(
    io: RecipeIo, queue: QueueSettings, lease: ManagedLease, candidates: list[_ItemKeys], deadline: Deadline
) -> Claim | None:
    """Claims the first candidate that is still free. Retries do not count as attempts."""
    owned = [(keys, [keys.claim.lease == lease.id]) for keys in candidates]
    # After a lost response, one of the candidates already has this lease.
    branches = [(is_own, _read_claim(keys)) for keys, is_own in owned]
    take = requests.first_match(
        (
            [keys.item.exists, keys.claim.absent],
            [keys.claim.set("claimed", lease=lease.id), keys.attempts.increment(), *_read_claim(keys)],
        )
        for keys in candidates
    )
    is_first_try = [keys.claim.lease != lease.id for keys in candidates]
    request = requests.transact(is_first_try, [take], [requests.first_match(branches)])
    undo = requests.first_match(
        (is_own, [keys.claim.delete(), keys.attempts.increment(-1)]) for keys, is_own in owned
    )
    back = requests.transact((), [undo], ())
    [results] = (await retry_during_outage(io, deadline, lambda: io.take(request, back))).results
    if not results or None in results:
        return None
    own, attempts, item = results[-3:]
    return Claim(queue, _ItemKeys(queue.name, item.key), lease, own.revision, attempts.value, item)


def _read_claim(keys: _ItemKeys) -> list[Operation]:
    return [keys.claim.get(), keys.attempts.get(), keys.item.get()]


async def _claim_with(io: RecipeIo, queue: QueueSettings, lease: ManagedLease, deadline: Deadline) -> Claim:
    """Claims an item. Raises LeaseNotFoundError if the lease expires first."""
    while True:
        candidates = await _wait_for_items(io, queue.name, deadline)
        if not lease.native:
            await retry_during_outage(io, deadline, lambda: lease.grant(io, deadline.limit()))
        found = await _claim_first(io, queue, lease, candidates, deadline)
        if found is None:
            continue
        if queue.max_attempts is not None and found.attempt > queue.max_attempts:
            await retry_during_outage(io, deadline, partial(found.move_to_failed, io))
            continue
        while not lease.rely(found.keys.claim_name):  # after an outage, the lease must be renewed first
            if lease.has_expired or deadline.left() <= 0:
                raise lease.expiry_error(queue.name)
            await io.pause(RETRY_DELAY)
        lease.description = str(found)
        return found


async def claim(
    io: RecipeIo, queue: QueueSettings, model: type | None, deadline: Deadline
) -> tuple[Claim, Any]:
    """Claims the first unclaimed item. Returns its value, too."""
    _models.check(model)
    while True:
        lease = ManagedLease(queue.ttl)
        try:
            found = await _claim_with(io, queue, lease, deadline)
            try:
                return found, _models.load(model, found.item.key, found.item.value)
            except ValueError:
                await found.reject(io)
                raise
        except BaseException as error:
            await io.end(lease, deadline.cleanup_timeout())
            if not isinstance(error, LeaseNotFoundError) or deadline.left() <= 0:
                raise


async def failed(io: RecipeIo, name: str, model: type | None) -> list[KeyValue]:
    """Lists the poison jobs."""
    return [_models.load_item(model, item) for item in (await list_keys(io, f"{name}/failed/", True))[0]]


async def retry_failed(io: RecipeIo, name: str) -> int:
    """Returns the poison jobs to their positions in the queue, and counts them."""
    count = 0
    for item in await failed(io, name, None):
        keys = _ItemKeys(name, item.key)
        move = [keys.failed.delete(), keys.item.set(item.value)]
        if await io.send(requests.transact([keys.failed.revision == item.revision], move, ())):
            count += 1
    return count

"""Distributed lock, semaphore and barrier algorithms, shared by the blocking and async recipes.

Each waiter creates a key with its own lease. The key's creation revision is its position in the wait queue,
so the order is fair, and a waiter leaves the queue when its process dies.
"""

from __future__ import annotations

import asyncio
import math
import re
import weakref
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeVar

from raft_py import _models, _native
from raft_py._errors import (
    OUTAGE_ERRORS,
    RETRY_DELAY,
    CompactedError,
    ForbiddenError,
    LeaseNotFoundError,
    ProtocolError,
    RaftError,
    RaftTimeoutError,
)
from raft_py._kv import requests
from raft_py._kv.lease import ManagedLease
from raft_py._kv.recipe_io import Deadline, Poll, RecipeIo, WatchCondition
from raft_py._kv.requests import Key
from raft_py._kv.watch import Change
from raft_py._log import RECIPES_LOG, warn_visibly
from raft_py._platform import now
from raft_py._types import KeyValue

T = TypeVar("T")


# Seconds of outage after which a warning is logged.
_OUTAGE_WARNING_DELAY = 5.0
# The longest time for which a waiter relies on its watch alone, in seconds. The watched node may hang.
_POLL_INTERVAL = 10.0
# What a waiter retries once it is in the queue. It has reached a node before, so a response that is not a
# node's comes from a proxy that has lost its nodes, and does not mean that the endpoints are wrong.
_WAITER_ERRORS = (*OUTAGE_ERRORS, ProtocolError)
_MAX_CONCURRENT_LISTINGS = 32
# By client and event loop. An entry exists only while a task uses it.
_listing_slots: weakref.WeakValueDictionary[object, asyncio.Semaphore] = weakref.WeakValueDictionary()
_SIGN_BIT = 1 << 63


async def retry_during_outage(
    io: RecipeIo,
    deadline: Deadline,
    attempt: Callable[[], Awaitable[T]],
    errors: tuple[type[RaftError], ...] = OUTAGE_ERRORS,
) -> T:
    """Retries through an outage. After the deadline, raises the last error."""
    warn_at = now() + _OUTAGE_WARNING_DELAY
    while True:
        try:
            return await attempt()
        except errors as error:
            if deadline.left() <= 0:
                raise
            if now() >= warn_at:
                warn_at = math.inf
                warn_visibly(RECIPES_LOG, f"still waiting for the cluster: {error}")
        await io.pause(min(RETRY_DELAY, deadline.left()))


async def wait_for_change(
    io: RecipeIo, condition: WatchCondition, seconds: float, poll: Poll | None
) -> list[Change]:
    """Waits until the condition may be met. Returns the changes of the matching revision, if one was seen.

    The watched node may hang, so this calls `poll` after `_POLL_INTERVAL` at most, or returns without one.
    """
    try:
        return await io.changes(condition, min(seconds, _POLL_INTERVAL), poll)
    except (CompactedError, *_WAITER_ERRORS):
        await io.pause(min(seconds, RETRY_DELAY))
        return []


async def _wait_while_unchanged(
    io: RecipeIo, lease: ManagedLease, condition: WatchCondition, keys: list[KeyValue], deadline: Deadline
) -> list[Change]:
    """As `wait_for_change`, but also returns once one of the keys has changed, or the lease has ended.

    The keys are polled three times per TTL, so that a hung node cannot hide a release. Listing the queue
    instead would cost all waiters together the square of its length.
    """
    are_unchanged = requests.transact([Key(item.key).revision == item.revision for item in keys], (), ())
    # An overwritten key leaves the queue when its former lease ends, and that does not change the key.
    may_leave_unchanged = any(item.version > 1 for item in keys)

    def interval() -> float:
        return min(lease.ttl / 3, deadline.left())

    async def poll() -> float:
        if may_leave_unchanged or lease.has_expired or deadline.left() <= 0:
            return 0
        return interval() if await io.send(are_unchanged, deadline.limit()) else 0

    return await wait_for_change(io, condition, interval(), poll)


def _named_leases(suffix: str) -> set[int]:
    """Returns the leases that the key `OBJECT_NAME/suffix` may be named after. Our clients write the lease in
    decimal, and etcd's in signed hexadecimal."""
    named = set()
    if re.fullmatch(r"[0-9]{1,20}", suffix):
        named.add(int(suffix))
    if re.fullmatch(r"[-+]?[0-9a-fA-F]+", suffix) and -_SIGN_BIT <= int(suffix, 16) < _SIGN_BIT:
        named.add(int(suffix, 16) % (2 * _SIGN_BIT))
    return named


async def _has_lease(io: RecipeIo, lease: int, limit: float) -> bool:
    """Whether a lease exists. That includes the leases that the caller's token may not read."""
    try:
        await io.send(requests.get_document(f"/api/leases/{lease}"), limit)
    except (LeaseNotFoundError, ForbiddenError) as error:
        return isinstance(error, ForbiddenError)
    return True


async def _is_contender(io: RecipeIo, prefix: str, item: KeyValue, limit: float) -> bool:
    """Whether a key is in the queue: it has the lease that its name gives. Rust's `is_contender` must
    agree."""
    named = _named_leases(item.key[len(prefix) :])
    if item.lease in named:
        return True
    # Overwriting a key detaches it from its lease. Its owner may not notice that, and relies on the lock
    # while the lease exists, so the key keeps its position until then.
    if item.version > 1:
        for lease in named:
            if 0 < lease < _SIGN_BIT and await _has_lease(io, lease, limit):
                return True
    return False


async def list_keys(
    io: RecipeIo, prefix: str, values: bool, timeout: float = math.inf, count: int | None = None
) -> tuple[list[KeyValue], int]:
    """Lists all keys with a prefix, or at least the first `count`. Returns their revision, too."""
    page = await io.send(requests.items(prefix, values=values, limit=count), timeout)
    items = page.items
    while page.after is not None and (count is None or len(items) < count):
        page = await io.send(requests.items(prefix, page, values=values, limit=count), timeout)
        items += page.items
    return items, page.revision


async def _list_contenders(
    io: RecipeIo, prefix: str, values: bool, limit: float = math.inf
) -> tuple[list[KeyValue], int]:
    """Lists the keys of the contenders. Returns their revision, too."""
    items, revision = await list_keys(io, prefix, values, limit)
    return [item for item in items if await _is_contender(io, prefix, item, limit)], revision


async def enqueue(
    io: RecipeIo, lease: ManagedLease, prefix: str, value: Any, deadline: Deadline
) -> tuple[int, bool]:
    """Grants the lease and joins the wait queue. Returns the creation revision of the waiter's key, and
    whether it is the only contender."""
    await retry_during_outage(io, deadline, lambda: lease.grant(io, deadline.limit()))
    request = requests.join_queue(prefix, value, lease.id)
    return await retry_during_outage(io, deadline, lambda: io.send(request, deadline.limit()))


async def _limit_listings(io: RecipeIo, deadline: Deadline, listing: Callable[[], Awaitable[T]]) -> T:
    """Runs a listing once few other tasks of this client do, or at the deadline.

    Each listing takes a connection, so a burst of waiters could use up the process's file descriptors.
    Threads are not limited: each of them takes a connection for any other call, too.
    """
    if (loop := io.event_loop()) is None:
        return await listing()
    slots = _listing_slots.setdefault((io.backend, loop), asyncio.Semaphore(_MAX_CONCURRENT_LISTINGS))
    slot = loop.create_task(slots.acquire())
    try:
        await asyncio.wait({slot}, timeout=None if math.isinf(deadline.left()) else deadline.left())
        return await listing()
    finally:
        slot.cancel()
        if slot.done():
            slots.release()


async def _list_waiters(
    io: RecipeIo, lease: ManagedLease, prefix: str, token: int, deadline: Deadline, values: bool = False
) -> tuple[list[KeyValue], KeyValue, int]:
    """Returns the keys of all contenders, this waiter's own key, and their revision. Retries through an
    outage until the deadline.

    Raises:
        LeaseNotFoundError: this waiter's key is gone.
        NotRunningError: the node or client was closed.
    """

    async def listing() -> tuple[list[KeyValue], int]:
        if lease.has_expired:
            raise lease.expiry_error(prefix)
        return await _list_contenders(io, prefix, values, deadline.limit())

    attempt = partial(_limit_listings, io, deadline, listing)
    items, revision = await retry_during_outage(io, deadline, attempt, _WAITER_ERRORS)
    own = next((item for item in items if (item.lease, item.created) == (lease.id, token)), None)
    if own is None:
        raise lease.expiry_error(prefix)
    return items, own, revision


async def acquire(
    io: RecipeIo, lease: ManagedLease, prefix: str, joined: tuple[int, bool], deadline: Deadline, permits: int
) -> int:
    """Waits until fewer than `permits` earlier contenders remain. `joined` is the result of `enqueue`.
    Returns the fencing token, or 0 on timeout."""
    token, is_alone = joined
    key = f"{prefix}{lease.id}"
    lease.set_lock_key(key, token)
    if is_alone and lease.rely(key):
        return token
    while True:
        items, own, revision = await _list_waiters(io, lease, prefix, token, deadline)
        earlier = sorted((item for item in items if item.created < token), key=_created)
        if len(earlier) < permits and lease.rely(key):
            return token
        if deadline.left() <= 0:
            return 0
        if len(earlier) < permits:
            await io.pause(RETRY_DELAY)  # After an outage, the lease must be renewed first.
        elif permits > 1:
            # Holders release in any order, so the watch counts all deletions. The poll needs only the nearest
            # `permits` contenders: while they all remain, no permit is free for this waiter.
            releases = WatchCondition(
                revision, prefix, only_deletions=True, needed=len(earlier) - permits + 1
            )
            await _wait_while_unchanged(io, lease, releases, [*earlier[-permits:], own], deadline)
        elif len(earlier) > 1:
            # Watch the waiter two positions ahead. The list is then read while the direct predecessor holds
            # the lock, so its release needs no further request. Each release wakes two waiters.
            ahead = WatchCondition(revision, key=earlier[-2].key)
            await _wait_while_unchanged(io, lease, ahead, [earlier[-2], own], deadline)
        else:
            # This waiter is next. It watches the whole queue, and takes the lock without another listing only
            # if the holder's key alone was deleted. Otherwise its own key may be gone too.
            deletions = WatchCondition(revision, prefix, only_deletions=True)
            changes = await _wait_while_unchanged(io, lease, deletions, [earlier[0], own], deadline)
            if [change.key for change in changes] == [earlier[0].key] and lease.rely(key):
                return token


def _created(item: KeyValue) -> int:
    return item.created


async def holder_value(io: RecipeIo, prefix: str, model: type | None) -> Any:
    """Returns the value that the holder publishes, which is None for a lock, or None without a holder."""
    found = min((await _list_contenders(io, prefix, True))[0], key=_created, default=None)
    if found is None:
        return None
    return _models.load(model, found.key, None if _native.names_holder(found.value) else found.value)


async def wait_at_barrier(
    io: RecipeIo, lease: ManagedLease, prefix: str, parties: int, deadline: Deadline
) -> int:
    """Grants the lease and waits until enough parties have arrived. Returns this party's arrival index.

    Each party's key has the value None at first. A party that sees enough such keys writes their arrival
    indexes into them, in one transaction. A party passes once its key has an index.
    """
    token, _ = await enqueue(io, lease, prefix, None, deadline)
    while True:
        items, own, revision = await _list_waiters(io, lease, prefix, token, deadline, values=True)
        if own.value is not None:
            return int(own.value)
        waiting = sorted((item for item in items if item.value is None), key=_created)[:parties]
        if len(waiting) == parties:
            conditions = [Key(item.key).revision == item.revision for item in waiting]
            numbers = [Key(item.key).set(n, lease=item.lease) for n, item in enumerate(waiting)]
            try:
                await io.send(requests.transact(conditions, numbers, ()), deadline.limit())
            except LeaseNotFoundError:  # A party has left since the listing.
                await io.pause(RETRY_DELAY)
            except OUTAGE_ERRORS:
                if deadline.left() <= 0:
                    raise
                await io.pause(RETRY_DELAY)
        elif deadline.left() > 0:
            await _wait_while_unchanged(io, lease, WatchCondition(revision, prefix), [own], deadline)
        else:
            # Leave only if the key is unchanged. If another party has just numbered it, the others pass the
            # barrier, and this party must pass too.
            leave = requests.transact([Key(own.key).revision == token], [Key(own.key).delete()], ())
            if await io.send(leave, deadline.limit()):
                raise RaftTimeoutError(f"{len(waiting)} of {parties} arrived in time: {prefix}")

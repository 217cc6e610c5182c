"""Distributed lock, semaphore and barrier algorithms, shared by the blocking and async recipes.

Each waiter creates a key with its own lease. The key's creation revision is its position in the wait queue,
so the order is fair, and a waiter leaves the queue when its process dies.
"""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from raft_py import _models, _native
from raft_py._errors import (
    OUTAGE_ERRORS,
    RETRY_DELAY,
    CompactedError,
    ForbiddenError,
    LeaseNotFoundError,
    RaftTimeoutError,
)
from raft_py._kv import requests
from raft_py._kv.lease import ManagedLease
from raft_py._kv.recipe_io import Deadline, RecipeIo, WatchCondition
from raft_py._kv.requests import Key
from raft_py._kv.watch import Change
from raft_py._log import RECIPES_LOG, warn_visibly
from raft_py._platform import now
from raft_py._types import KeyValue

T = TypeVar("T")


# Seconds of outage after which a warning is logged.
_OUTAGE_WARNING_DELAY = 5.0
# Seconds between polls by a waiter without a lease, in case the watched node hangs.
_POLL_INTERVAL = 10.0
_SIGN_BIT = 1 << 63


async def retry_during_outage(io: RecipeIo, deadline: Deadline, attempt: Callable[[], Awaitable[T]]) -> T:
    """Retries through an outage. After the deadline, raises the last error."""
    warn_at = now() + _OUTAGE_WARNING_DELAY
    while True:
        try:
            return await attempt()
        except OUTAGE_ERRORS as error:
            if deadline.left() <= 0:
                raise
            if now() >= warn_at:
                warn_at = math.inf
                warn_visibly(RECIPES_LOG, f"still waiting for the cluster: {error}")
        await io.pause(min(RETRY_DELAY, deadline.left()))


async def wait_for_change(
    io: RecipeIo, condition: WatchCondition, seconds: float, lease: ManagedLease | None
) -> list[Change]:
    """Waits until the condition may be met. Returns the changes of the matching revision, if one was seen.

    With a lease, this takes no longer than a third of its TTL, so a hung node cannot hide that the lock was
    released.
    """
    poll = _POLL_INTERVAL if lease is None else lease.ttl / 3
    try:
        return await io.changes(condition, min(seconds, poll))
    except (CompactedError, *OUTAGE_ERRORS):
        await io.pause(min(seconds, RETRY_DELAY))
        return []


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
    # Overwriting a key detaches it. Its owner may not notice, and relies on the lock while the lease exists.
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


async def _enqueue(
    io: RecipeIo, lease: ManagedLease, prefix: str, value: Any, deadline: Deadline
) -> tuple[int, bool]:
    """Joins the wait queue. Returns the creation revision of the waiter's key, and whether it is alone."""
    await retry_during_outage(io, deadline, lambda: lease.grant(io, deadline.limit()))
    request = requests.join_queue(prefix, value, lease.id)
    return await retry_during_outage(io, deadline, lambda: io.send(request, deadline.limit()))


async def _list_waiters(
    io: RecipeIo, lease: ManagedLease, prefix: str, token: int, deadline: Deadline, values: bool = False
) -> tuple[list[KeyValue], int]:
    """Lists the waiters' keys. Retries through an outage until the deadline.

    Raises:
        LeaseNotFoundError: this waiter's key is gone.
        NotRunningError: the node or client was closed.
    """

    async def poll() -> tuple[list[KeyValue], int]:
        if lease.has_expired:
            raise lease.expiry_error(prefix)
        return await _list_contenders(io, prefix, values, deadline.limit())

    items, revision = await retry_during_outage(io, deadline, poll)
    if all((item.lease, item.created) != (lease.id, token) for item in items):
        raise lease.expiry_error(prefix)
    return items, revision


async def acquire(
    io: RecipeIo, lease: ManagedLease, prefix: str, value: Any, deadline: Deadline, permits: int
) -> int:
    """Grants the lease and waits until fewer than `permits` earlier contenders remain. Returns the fencing
    token, or 0 on timeout."""
    token, is_alone = await _enqueue(io, lease, prefix, value, deadline)
    key = f"{prefix}{lease.id}"
    lease.set_lock_key(key, token)
    if is_alone and lease.rely(key):
        return token
    while True:
        items, revision = await _list_waiters(io, lease, prefix, token, deadline)
        earlier = sorted((item for item in items if item.created < token), key=_created)
        if len(earlier) < permits and lease.rely(key):
            return token
        if deadline.left() <= 0:
            return 0
        if len(earlier) < permits:
            await io.pause(RETRY_DELAY)  # after an outage, the lease must be renewed first
        elif permits > 1:
            # Holders release in any order.
            releases = WatchCondition(
                revision, prefix, only_deletions=True, needed=len(earlier) - permits + 1
            )
            await wait_for_change(io, releases, deadline.left(), lease)
        elif len(earlier) > 1:
            # Watch the waiter two positions ahead. The list is then read while the direct predecessor holds
            # the lock, so its release needs no further request. Each release wakes two waiters.
            await wait_for_change(io, WatchCondition(revision, key=earlier[-2].key), deadline.left(), lease)
        else:
            # Watch all waiters, because this waiter's key may be deleted too.
            changes = await wait_for_change(
                io, WatchCondition(revision, prefix, only_deletions=True), deadline.left(), lease
            )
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

    A party's value is None until one party sees enough of them and numbers them in one transaction.
    """
    token, _ = await _enqueue(io, lease, prefix, None, deadline)
    while True:
        items, revision = await _list_waiters(io, lease, prefix, token, deadline, values=True)
        passed = next(item.value for item in items if item.created == token)
        if passed is not None:
            return int(passed)
        waiting = sorted((item for item in items if item.value is None), key=_created)[:parties]
        if len(waiting) == parties:
            conditions = [Key(item.key).revision == item.revision for item in waiting]
            numbers = [Key(item.key).set(n, lease=item.lease) for n, item in enumerate(waiting)]
            try:
                await io.send(requests.transact(conditions, numbers, ()), deadline.limit())
            except LeaseNotFoundError:  # a party has left
                await io.pause(RETRY_DELAY)
            except OUTAGE_ERRORS:
                if deadline.left() <= 0:
                    raise
                await io.pause(RETRY_DELAY)
        elif deadline.left() > 0:
            await wait_for_change(io, WatchCondition(revision, prefix), deadline.left(), lease)
        else:
            # Another party may count this one at the last moment.
            own = Key(f"{prefix}{lease.id}")
            if await io.send(
                requests.transact([own.revision == token], [own.delete()], ()), deadline.limit()
            ):
                raise RaftTimeoutError(f"{len(waiting)} of {parties} arrived in time: {prefix}")

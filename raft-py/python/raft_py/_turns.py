"""The algorithms of the recipes, written once for blocking and async calls.

Whoever waits has a key of its own with a lease of its own. The revision at which the key was created is its
place in the queue. So the order is fair, and a place ends with its owner.
"""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from raft_py import _requests
from raft_py._errors import (
    AWAY,
    PAUSE,
    CompactedError,
    ConditionFailedError,
    ForbiddenError,
    LeaseNotFoundError,
    QueueEmptyError,
    RaftTimeoutError,
)
from raft_py._lease import Awaited, Clock, Io, _Lease, now
from raft_py._requests import Key, KeyValue
from raft_py._watch import Change

T = TypeVar("T")

_LOG = logging.getLogger("raft_py.recipes")

# After so many seconds without an answer, the log says why.
_SILENT = 5.0
# After so many seconds, whoever waits without a lease looks again. The node that it watches may hang.
_LOOK = 10.0
_SIGN_BIT = 1 << 63


async def patiently(io: Io, clock: Clock, attempt: Callable[[], Awaitable[T]]) -> T:
    """Tries something until it succeeds. Once the time is up, raises the error of the outage."""
    tell_at = now() + _SILENT
    while True:
        try:
            return await attempt()
        except AWAY as error:
            if clock.left() <= 0:
                raise
            if now() >= tell_at:
                tell_at = math.inf
                _LOG.warning("still waits for the cluster: %s", error)
        await io.pause(min(PAUSE, clock.left()))


async def _changed(io: Io, awaited: Awaited, seconds: float, lease: _Lease | None) -> list[Change]:
    """Waits until an awaited change may have happened. Returns the changes of its revision if it has seen it.

    With a lease, this takes no longer than the pause between two keeps of the lease. So a node that hangs
    does not hide that a turn has ended.
    """
    look = _LOOK if lease is None else lease.ttl / 3
    try:
        return await io.changes(awaited, min(seconds, look))
    except (CompactedError, *AWAY):
        await io.pause(min(seconds, PAUSE))
        return []


def _named_leases(suffix: str) -> set[int]:
    """Returns the leases that the key `NAME/suffix` may be named after. Our clients write the lease in
    decimal, and etcd's in signed hexadecimal."""
    named = set()
    if re.fullmatch(r"[0-9]{1,20}", suffix):
        named.add(int(suffix))
    if re.fullmatch(r"[-+]?[0-9a-fA-F]+", suffix) and -_SIGN_BIT <= int(suffix, 16) < _SIGN_BIT:
        named.add(int(suffix, 16) % (2 * _SIGN_BIT))
    return named


async def _has_lease(io: Io, lease: int, limit: float) -> bool:
    """Whether a lease exists. That includes the leases that the caller's token may not read."""
    try:
        await io.send(_requests.report(f"/api/leases/{lease}"), limit)
    except (LeaseNotFoundError, ForbiddenError) as error:
        return isinstance(error, ForbiddenError)
    return True


async def _is_contender(io: Io, prefix: str, item: KeyValue, limit: float) -> bool:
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


async def _listed(io: Io, prefix: str, values: bool, limit: float = math.inf) -> tuple[list[KeyValue], int]:
    """Lists the keys of the contenders. Returns their revision, too."""
    page = await io.send(_requests.items(prefix, values=values), limit)
    items = page.items
    while page.after is not None:
        page = await io.send(_requests.items(prefix, page, values=values), limit)
        items += page.items
    return [item for item in items if await _is_contender(io, prefix, item, limit)], page.revision


async def _line_up(io: Io, lease: _Lease, prefix: str, value: Any, clock: Clock) -> int:
    """Takes a place in the queue. Returns the revision at which it was created."""

    async def create() -> int:
        try:
            return await io.send(_requests.create(f"{prefix}{lease.id}", value, lease.id), clock.limit())
        except ConditionFailedError as error:  # an earlier attempt has succeeded, but the answer was lost
            if error.current is None:
                raise
            return error.current.created

    await patiently(io, clock, lambda: lease._begin(io, clock.limit()))
    return await patiently(io, clock, create)


async def _places(
    io: Io, lease: _Lease, prefix: str, token: int, clock: Clock, values: bool = False
) -> tuple[list[KeyValue], int]:
    """Lists the places. Waits for the end of an outage, until the time is up.

    Raises:
        LeaseNotFoundError: the own place is gone.
        NotRunningError: the node or client was closed.
    """

    async def look() -> tuple[list[KeyValue], int]:
        if lease._is_over:
            raise lease._gone(prefix)
        return await _listed(io, prefix, values, clock.limit())

    items, revision = await patiently(io, clock, look)
    if all((item.lease, item.created) != (lease.id, token) for item in items):
        raise lease._gone(prefix)
    return items, revision


async def take_turn(io: Io, lease: _Lease, prefix: str, value: Any, clock: Clock) -> int:
    """Begins the lease, and waits until all who came before are gone. Returns the revision of the own place,
    or 0 if the time is up."""
    token = await _line_up(io, lease, prefix, value, clock)
    key = f"{prefix}{lease.id}"
    lease._cleanup = _requests.transact([Key(key).created == token], [Key(key).delete()], ())
    while True:
        items, revision = await _places(io, lease, prefix, token, clock)
        earlier = sorted((item for item in items if item.created < token), key=_created)
        if not earlier and lease._rely(key):
            return token
        if clock.left() <= 0:
            return 0
        if not earlier:
            await io.pause(PAUSE)  # after an outage, the lease has to be kept first
        elif len(earlier) > 1:
            # Wait for the place before the previous one. The list is then read again during the turn of the
            # previous place, and its end needs no further request. Each end wakes two waiters.
            await _changed(io, Awaited(revision, key=earlier[-2].key), clock.left(), lease)
        else:
            # Watch all places, because somebody may delete the own one.
            changes = await _changed(io, Awaited(revision, prefix, only_deletions=True), clock.left(), lease)
            if [change.key for change in changes] == [earlier[0].key] and lease._rely(key):
                return token


def _created(item: KeyValue) -> int:
    return item.created


async def first(io: Io, prefix: str) -> KeyValue | None:
    """Returns the place whose turn it is."""
    return min((await _listed(io, prefix, True))[0], key=_created, default=None)


async def pass_barrier(io: Io, lease: _Lease, prefix: str, parties: int, clock: Clock) -> int:
    """Begins the lease, and waits until enough have arrived. Returns how many of them came before.

    The value of a place is None until someone sees enough of them, and numbers these in one transaction.
    """
    token = await _line_up(io, lease, prefix, None, clock)
    while True:
        items, revision = await _places(io, lease, prefix, token, clock, values=True)
        passed = next(item.value for item in items if item.created == token)
        if passed is not None:
            return int(passed)
        waiting = sorted((item for item in items if item.value is None), key=_created)[:parties]
        if len(waiting) == parties:
            conditions = [Key(item.key).revision == item.revision for item in waiting]
            numbers = [Key(item.key).set(n, lease=item.lease) for n, item in enumerate(waiting)]
            try:
                await io.send(_requests.transact(conditions, numbers, ()), clock.limit())
            except LeaseNotFoundError:  # a party has left
                await io.pause(PAUSE)
            except AWAY:
                if clock.left() <= 0:
                    raise
                await io.pause(PAUSE)
        elif clock.left() > 0:
            await _changed(io, Awaited(revision, prefix), clock.left(), lease)
        else:
            # Another party may count this one at the last moment.
            own = Key(f"{prefix}{lease.id}")
            if await io.send(_requests.transact([own.revision == token], [own.delete()], ()), clock.limit()):
                raise RaftTimeoutError(f"{len(waiting)} of {parties} have arrived in time: {prefix}")


async def put(io: Io, name: str, value: Any) -> None:
    """Adds an item to a queue."""
    number = await io.send(_requests.increment(f"{name}/last", 1))
    await io.send(_requests.set_(f"{name}/items/{number:020}", value))


async def get(io: Io, name: str, clock: Clock) -> Any:
    """Removes the first item of a queue and returns it."""
    prefix = f"{name}/items/"
    first_page = _requests.items(prefix, limit=1)
    while True:
        page = await patiently(io, clock, lambda: io.send(first_page, clock.limit()))
        if page.items:
            item = page.items[0]
            key = Key(item.key)
            # With a shorter time limit, the answer could be missed, and the item lost.
            deletion = _requests.transact([key.created == item.created], [key.delete()], ())
            # If it has to go back, the same key gives it its old place.
            try:
                if await io.take(deletion, _requests.set_(item.key, item.value)):
                    return item.value
            except AWAY as error:
                if error.maybe_happened or clock.left() <= 0:
                    raise  # the item may be gone
                await io.pause(PAUSE)
        elif clock.left() <= 0:
            raise QueueEmptyError(f"the queue {name} stayed empty")
        else:
            await _changed(io, Awaited(page.revision, prefix), clock.left(), None)

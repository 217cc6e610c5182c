"""The state of rate limits in the store. Each method serves blocking and async callers.

All times are TTLs, which the cluster's leader measures, so the clocks of the hosts decide nothing. A hit is
admitted by a condition in the transaction that counts it. That condition bounds a counter instead of
requiring that nothing has changed, so concurrent hits need not retry.
"""

from __future__ import annotations

import math
import time
from typing import NamedTuple

from raft_py._adapters.connection import Connection, escape
from raft_py._errors import LeaseNotFoundError, RaftError
from raft_py._kv import composite_requests
from raft_py._kv.requests import Key
from raft_py._types import KeyValue


class _MovingWindow(NamedTuple):
    """A moving window, as of one revision.

    `total` is the cost of all hits so far. Each hit has a key that lasts one window, and is named after the
    total before it. So the first of these keys says how much of the total has left the window. Concurrent
    hits may have read the same total. They then leave the window together, with the last of them.
    """

    total: KeyValue | None
    is_renewed: bool
    """Whether the TTL of `total` was restarted within the last window, so that it outlasts a new hit."""
    oldest: KeyValue | None

    @property
    def cost(self) -> int:
        """The cost of the hits in the window."""
        return max(0, int(self.total.value - self.oldest.value)) if self.total and self.oldest else 0


class _SlidingWindow(NamedTuple):
    """The counters of two consecutive windows. A counter lasts for its own window and the next one."""

    latest: KeyValue | None
    previous_count: int = 0
    previous_ttl: float = 0.0
    current_count: int = 0
    current_ttl: float = 0.0
    """Zero if the current window has no counter yet."""


class RateLimits:
    """The methods of a storage for `limits`. `expiry` is the length of a window in seconds."""

    def __init__(self, store: Connection, prefix: str) -> None:
        self._store = store
        self._prefix = prefix

    def _key(self, name: str, part: str) -> str:
        return f"{self._prefix}{escape(name)}#{part}"

    async def _remaining(self, item: KeyValue | None) -> float | None:
        """Returns the TTL of a key that was read, or None if it has expired or was replaced since."""
        if item is None or item.lease is None:
            return 0.0
        try:
            return await self._store.send(composite_requests.remaining_time(item.lease))
        except LeaseNotFoundError:
            return None

    async def incr(self, name: str, expiry: float, amount: int) -> int:
        """Counts a hit in a fixed window, which begins with its first hit. Returns the new count."""
        return await self._store.increment(self._key(name, "count"), amount, ttl=expiry)

    async def get(self, name: str) -> int:
        """Returns the count of a fixed window."""
        item = await self._store.item(self._key(name, "count"), consistency="linearizable")
        return 0 if item is None else int(item.value)

    async def get_expiry(self, name: str) -> float:
        """Returns when a fixed window ends, by this host's clock."""
        remaining = await self._store.ttl(self._key(name, "count"), consistency="linearizable")
        return time.time() + (remaining or 0.0)

    async def _moving_window(self, name: str) -> _MovingWindow:
        selections = [{"key": self._key(name, part)} for part in ("total", "renewed")]
        request = composite_requests.first_of_each(*selections, {"prefix": self._key(name, "hits/")})
        total, renewed, oldest = await self._store.send(request)
        return _MovingWindow(total, total is not None and renewed is not None, oldest)

    async def acquire_entry(self, name: str, limit: int, expiry: float, amount: int) -> bool:
        """Counts a hit in a moving window, unless that would exceed the limit."""
        total = Key(self._key(name, "total"))
        renewed = Key(self._key(name, "renewed"))
        while (window := await self._moving_window(name)).cost + amount <= limit:
            if amount <= 0:
                return True
            before = window.total.value if window.total else 0
            hit = Key(self._key(name, f"hits/{before:020}")).set(before, ttl=expiry)
            if window.total and window.is_renewed:
                fits = total.value < before - window.cost + limit - amount + 1
                conditions = [renewed.exists, total.created == window.total.created, fits]
                operations = [total.increment(amount), hit]
            else:
                conditions = [total.revision == (window.total.revision if window.total else 0)]
                # `renewed` lasts a window, or two after an election. The last hit needs one more.
                operations = [total.set(before + amount, ttl=3 * expiry), renewed.set(True, ttl=expiry), hit]
            if await self._store.txn(conditions, operations):
                return True
        return False

    async def get_moving_window(self, name: str, expiry: float) -> tuple[float, int]:
        """Returns the time of the oldest hit in a moving window, by this host's clock, and their cost."""
        for _ in range(3):  # The cluster may be just deleting the oldest hit.
            window = await self._moving_window(name)
            if remaining := (await self._remaining(window.oldest) if window.oldest else expiry):
                break
        return time.time() + (remaining or 0.0) - expiry, window.cost

    async def _sliding_window(self, name: str, expiry: float) -> _SlidingWindow:
        reads = [Key(self._key(name, part)).get() for part in ("latest", "earlier")]
        ttl = None
        while ttl is None:
            latest, earlier = (await self._store.txn([], reads)).results
            ttl = await self._remaining(latest)
        if ttl == 0:
            return _SlidingWindow(latest)
        if ttl <= expiry:
            return _SlidingWindow(latest, latest.value, ttl)
        if earlier is None:
            return _SlidingWindow(latest, 0, 0.0, latest.value, ttl)
        return _SlidingWindow(latest, earlier.value, ttl - expiry, latest.value, ttl)

    async def acquire_sliding_window_entry(self, name: str, limit: int, expiry: float, amount: int) -> bool:
        """Counts a hit, unless the weighted count of two windows would exceed the limit."""
        latest = Key(self._key(name, "latest"))
        earlier = Key(self._key(name, "earlier"))
        while True:
            window = await self._sliding_window(name, expiry)
            allowed = limit - math.floor(window.previous_count * window.previous_ttl / expiry)
            if window.current_count + amount > allowed:
                return False
            if window.latest and window.current_ttl:
                conditions = [latest.lease == window.latest.lease, latest.value < allowed - amount + 1]
                operations = [latest.increment(amount)]
            else:
                conditions = [latest.revision == (window.latest.revision if window.latest else 0)]
                ttl = window.previous_ttl
                operations = [
                    latest.set(amount, ttl=(ttl or expiry) + expiry),
                    earlier.set(window.previous_count, ttl=ttl) if ttl else earlier.delete(),
                ]
            if await self._store.txn(conditions, operations):
                return True

    async def get_sliding_window(self, name: str, expiry: float) -> tuple[int, float, int, float]:
        """Returns the count and the TTL of the previous window, and those of the current one."""
        window = await self._sliding_window(name, expiry)
        return window.previous_count, window.previous_ttl, window.current_count, window.current_ttl

    async def clear(self, name: str) -> None:
        """Forgets the hits of one limit."""
        await self._store.delete_all(self._key(name, ""))

    async def reset(self) -> int:
        """Forgets all hits. Returns the number of deleted keys."""
        return await self._store.delete_all(self._prefix)

    async def check(self) -> bool:
        """Whether the cluster serves requests."""
        try:
            await self.get("")
        except RaftError:
            return False
        return True

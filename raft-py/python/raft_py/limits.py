"""Storages for the package `limits`, which Flask-Limiter and slowapi use.

Importing this module registers the URI schemes `raft://` and `async+raft://`. The rest of the URI is the
import path of a node or client, as in `raft://state.node`, or endpoints.
"""

from __future__ import annotations

from functools import cached_property

from limits import storage
from limits.aio import storage as aio

from raft_py._adapters.connection import Connection, checked_prefix, location_in
from raft_py._adapters.rate_limits import RateLimits
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError, RaftError

__all__ = ["AsyncRaftStorage", "RaftStorage"]

if not hasattr(storage, "SlidingWindowCounterSupport"):
    raise ImportError('raft_py.limits needs limits 4.1 or later: run pip install "limits>=4.1"')


def _refuse_elastic(elastic_expiry: bool) -> None:
    """Only `limits` 4 has that strategy, and passes the argument at each hit."""
    if elastic_expiry:
        raise ConfigError("the storage lacks the strategy fixed-window-elastic-expiry: use moving-window")


class _Settings:
    """What both storages have in common."""

    _mode: Mode

    def __init__(
        self, uri: str = "", wrap_exceptions: bool = False, *, prefix: str = "limits/", **others: object
    ) -> None:
        if others:
            raise ConfigError(
                f"the storage has no option {', '.join(others)}: its options are prefix and wrap_exceptions. "
                "It uses the timeout of its node or client"
            )
        super().__init__(uri, wrap_exceptions=wrap_exceptions)  # type: ignore[call-arg]
        self._location = location_in(uri)
        self._prefix = checked_prefix(prefix)

    # The module that creates the storage may be the one that has the node.
    @cached_property
    def _limits(self) -> RateLimits:
        return RateLimits(Connection(self._location, self._mode), self._prefix)

    @property
    def base_exceptions(self) -> type[Exception]:
        return RaftError


class RaftStorage(
    _Settings, storage.Storage, storage.MovingWindowSupport, storage.SlidingWindowCounterSupport
):
    """The storage of `raft://`, for all three strategies. The option `prefix` begins its keys."""

    STORAGE_SCHEME = ["raft"]  # noqa: RUF012
    _mode = Mode.BLOCKING

    def incr(self, key: str, expiry: int, amount: int = 1, *, elastic_expiry: bool = False) -> int:
        _refuse_elastic(elastic_expiry)
        return run_blocking(self._limits.incr(key, expiry, amount))

    def get(self, key: str) -> int:
        return run_blocking(self._limits.get(key))

    def get_expiry(self, key: str) -> float:
        return run_blocking(self._limits.get_expiry(key))

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return run_blocking(self._limits.acquire_entry(key, limit, expiry, amount))

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        return run_blocking(self._limits.get_moving_window(key, expiry))

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return run_blocking(self._limits.acquire_sliding_window_entry(key, limit, expiry, amount))

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        return run_blocking(self._limits.get_sliding_window(key, expiry))

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        run_blocking(self._limits.clear(key))

    def clear(self, key: str) -> None:
        run_blocking(self._limits.clear(key))

    def reset(self) -> int:
        return run_blocking(self._limits.reset())

    def check(self) -> bool:
        return run_blocking(self._limits.check())


class AsyncRaftStorage(_Settings, aio.Storage, aio.MovingWindowSupport, aio.SlidingWindowCounterSupport):
    """The storage of `async+raft://`: a `RaftStorage` for asyncio."""

    STORAGE_SCHEME = ["async+raft"]  # noqa: RUF012
    _mode = Mode.ASYNC

    async def incr(self, key: str, expiry: int, amount: int = 1, *, elastic_expiry: bool = False) -> int:
        _refuse_elastic(elastic_expiry)
        return await self._limits.incr(key, expiry, amount)

    async def get(self, key: str) -> int:
        return await self._limits.get(key)

    async def get_expiry(self, key: str) -> float:
        return await self._limits.get_expiry(key)

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return await self._limits.acquire_entry(key, limit, expiry, amount)

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        return await self._limits.get_moving_window(key, expiry)

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return await self._limits.acquire_sliding_window_entry(key, limit, expiry, amount)

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        return await self._limits.get_sliding_window(key, expiry)

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        await self._limits.clear(key)

    async def clear(self, key: str) -> None:
        await self._limits.clear(key)

    async def reset(self) -> int:
        return await self._limits.reset()

    async def check(self) -> bool:
        return await self._limits.check()

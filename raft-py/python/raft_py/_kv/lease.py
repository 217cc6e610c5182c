"""Leases with automatic keep-alive."""

from __future__ import annotations

import contextlib
import math
import os
import sys
import warnings
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any

from raft_py import _native
from raft_py._errors import (
    OUTAGE_ERRORS,
    BadRequestError,
    LeaseNotFoundError,
    NotRunningError,
    RaftError,
)
from raft_py._kv import requests
from raft_py._kv.common_api import run_blocking
from raft_py._kv.recipe_io import BlockingIo, RecipeIo, async_io, run_callback
from raft_py._kv.requests import Request
from raft_py._log import LockLossWarning
from raft_py._node import interpreter_exit
from raft_py._platform import now

if TYPE_CHECKING:
    from typing_extensions import Self

    from raft_py._kv.store import Store
    from raft_py._node.async_client import AsyncRaftClient


class _Lease:
    """The base of blocking and async leases. The native module renews them and tracks their expiry."""

    __slots__ = (
        "__weakref__",
        "_cleanup",
        "_description",
        "_id",
        "_is_relied_on",
        "_is_revoked",
        "_keep_alive",
        "_loss",
        "_on_lost",
        "_process",
        "_ttl",
    )

    def __init__(self, ttl: float, on_lost: Callable[[], object] | None) -> None:
        self._keep_alive: _native.Kept | None = None
        self._ttl = requests.checked_ttl(ttl)
        self._on_lost = None if on_lost is None else partial(run_callback, on_lost)
        self._id = 0
        self._is_relied_on = self._is_revoked = False
        self._process = _native.Process()
        # Names the lease in warnings.
        self._description = ""
        # Only the lease of a lock or election has this.
        self._loss: LockLossWarning | None = None
        # Deletes a lock's key. An overwritten key outlasts its lease, and would block etcd's clients.
        self._cleanup: Callable[[], Request[Any]] | None = None

    @property
    def id(self) -> int:
        """The lease ID."""
        if not self._id:
            raise BadRequestError("the lease has not started: use it in a `with` block, or call start()")
        return self._id

    @property
    def ttl(self) -> float:
        """The time to live in seconds, counted from the last renewal."""
        return self._ttl

    @property
    def is_lost(self) -> bool:
        """Whether the lease may have expired because it was not renewed in time, or was revoked. Once this is
        true, it stays true."""
        return self._keep_alive is None or self._keep_alive.left() <= 0

    @property
    def _has_expired(self) -> bool:
        """Whether the keep-alive has stopped. That of a mere waiter continues through an outage."""
        return self._keep_alive is None or self._keep_alive.is_over

    def _gone(self, prefix: str) -> RaftError:
        """Returns the error for a waiter whose lease has expired."""
        if self._keep_alive is not None and self._keep_alive.is_closed:
            return NotRunningError(f"the node or client was closed during the wait: {prefix}")
        return LeaseNotFoundError(f"the lease of {self._ttl} seconds ended while it waited: {prefix}")

    async def _begin(self, io: RecipeIo, limit: float = math.inf) -> None:
        """Grants the lease. The program does not rely on it yet."""
        if self._id:
            raise BadRequestError("a lease can be started only once: create another one")
        interpreter_exit.register_process(os.getpid())
        began, self._process = now(), _native.Process()
        self._id = await io.send(requests.grant(self._ttl), limit)
        self._keep_alive = io.keep(self, now() - began)

    def _rely(self, key: str | None = None) -> bool:
        """Relies on the lease from now on: `on_lost` is called if it is lost, or if `key` is deleted. Returns
        False if it may have expired already."""
        self._is_relied_on = self._keep_alive is not None and self._keep_alive.rely()
        if self._is_relied_on and self._keep_alive is not None and key is not None:
            self._keep_alive.require_key(key)
        return self._is_relied_on

    async def _start(self, io: RecipeIo) -> None:
        try:
            await self._begin(io)
            if not self._rely():  # the response came too late
                await io.end(self)
                if self._on_lost is not None:
                    io.notify_lost(self._on_lost)
        except BaseException:  # from a signal handler: the caller never receives the lease
            if self._keep_alive is not None:
                self._keep_alive.end()
            raise

    async def _end(self, io: RecipeIo, limit: float = math.inf) -> None:
        """Revokes the lease. If the cluster is unavailable, retries in the background."""
        was_there = self._keep_alive is not None and self._keep_alive.end() and self._is_relied_on
        if self._is_relied_on and not was_there:
            self._warn_of_loss()
        try:
            is_gone = not await self._remove(io, min(self._ttl, limit))
        except OUTAGE_ERRORS:
            with contextlib.suppress(NotRunningError):
                io.revoke_later(self)
        except RaftError:
            pass
        else:
            if is_gone and was_there:
                self._warn_of_loss()
                if self._on_lost is not None:
                    io.notify_lost(self._on_lost)

    def _warn_of_loss(self) -> None:
        # Closing the node or client releases a lock, and a forked child never had it.
        if self._loss and self._keep_alive and not self._keep_alive.is_closed and self._process.is_here():
            self._loss.emit()

    async def _remove(self, io: RecipeIo, limit: float) -> bool:
        """Removes the lease from the cluster, which may still have one that is lost here. Returns False if it
        had ended before, or if its lock's key was gone."""
        if not self._id or self._is_revoked or not self._process.is_here():
            return True
        if self._keep_alive is not None:
            self._keep_alive.end()
        try:
            keys = await io.send(requests.revoke(self._id), limit)
        except LeaseNotFoundError:
            keys = None
        finally:
            # After an unknown outcome, too: the next response would not tell whether it had ended before.
            self._is_relied_on = False
        self._is_revoked = True
        if not keys and self._cleanup is not None:
            with contextlib.suppress(RaftError):  # The caller must still learn of the loss.
                await io.send(self._cleanup(), limit)
        return keys is not None and (keys > 0 or self._loss is None)

    def __del__(self) -> None:
        # Ctrl-C may have interrupted `__init__`.
        if hasattr(self, "_keep_alive") and not self._has_expired and not sys.is_finalizing():
            what = self._description or f"the lease {self._id}"
            warnings.warn(
                f"{what} was not released, and its object is gone: it lasts until its client is closed",
                ResourceWarning,
                source=self,
                stacklevel=2,
            )

    def __repr__(self) -> str:
        is_lost = self._id != 0 and self.is_lost
        return f"<{type(self).__name__} {self._id or 'that has not started'}{', lost' * is_lost}>"


class Lease(_Lease):
    """A lease that is kept alive by a thread. `RaftNode.lease` and `RaftClient.lease` create leases."""

    __slots__ = ("_store",)

    def __init__(self, store: Store, ttl: float, on_lost: Callable[[], object] | None = None) -> None:
        super().__init__(ttl, on_lost)
        self._store = store
        interpreter_exit.register_lease(self)

    def start(self) -> Self:
        """Grants the lease, starts its keep-alive and returns it. Raises the same errors as `set`."""
        run_blocking(self._start(BlockingIo(self._store)))
        return self

    def revoke(self) -> None:
        """Revokes the lease, which deletes its keys."""
        run_blocking(BlockingIo(self._store).end(self))

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.revoke()


class AsyncLease(_Lease):
    """A `Lease` for asyncio. `AsyncRaftClient.lease` creates leases."""

    __slots__ = ("_io",)

    def __init__(
        self, client: AsyncRaftClient | Store, ttl: float, on_lost: Callable[[], object] | None = None
    ) -> None:
        super().__init__(ttl, on_lost)
        self._io = async_io(client)

    async def start(self) -> Self:
        """As `Lease.start`."""
        await self._start(self._io)
        return self

    async def revoke(self) -> None:
        """As `Lease.revoke`."""
        await self._io.end(self)

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.revoke()

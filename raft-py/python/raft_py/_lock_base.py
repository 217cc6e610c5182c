"""The base classes of `Lock` and `Election`: mutual exclusion with a lease and a fencing token."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from raft_py import _native, _recipe_algorithms
from raft_py._common_api import run_blocking
from raft_py._errors import (
    OUTAGE_ERRORS,
    BadRequestError,
    CallInterruptedError,
    LeaseNotFoundError,
    QueueEmptyError,
    RaftError,
)
from raft_py._lease import AsyncLease, Lease, _Lease
from raft_py._log import LockLossWarning
from raft_py._platform import now
from raft_py._recipe_io import REVOKE_TIMEOUT, BlockingIo, Deadline, RecipeIo, async_io
from raft_py._requests import Condition, checked_ttl, holds_lock

if TYPE_CHECKING:
    from raft_py._async_client import AsyncRaftClient
    from raft_py._store import Store

T = TypeVar("T")

_LOG = logging.getLogger("raft_py.recipes")
# The minimum and maximum of the exponential backoff in `Election.run`, in seconds.
_BACKOFF_RANGE = 0.1, 10.0


def _checked_name(name: str | bytes | None) -> str:
    if name is None:
        raise TypeError('the name is None: it must be a str, such as "locks/report"')
    return name.decode(errors="backslashreplace") if isinstance(name, (bytes, bytearray)) else name


def current_owner() -> object:
    """Identifies the calling task, or else the thread."""
    with contextlib.suppress(RuntimeError):
        if task := asyncio.current_task():
            return task
    return threading.current_thread()


class _Waiter:
    """One attempt to acquire the lock, and the resulting ownership."""

    __slots__ = ("lease", "process", "releases", "token")

    def __init__(self, releases: int | None) -> None:
        # The release count when `run` began, if this attempt belongs to `run`.
        self.releases = releases
        self.lease: _Lease | None = None
        self.process = _native.Process()
        # The fencing token, or 0 while waiting.
        self.token = 0

    def is_holder(self) -> bool:
        """Whether the lock is certainly held at this moment."""
        return self.token != 0 and self.lease is not None and not self.lease.is_lost


class _Turn:
    """A distributed lock. An election is a lock whose key has a value."""

    # Advice in the error for a repeated acquisition.
    _advice = ""
    # How many contenders can hold it at once.
    _permits = 1

    def __init__(self, name: str, ttl: float, on_lost: Callable[[], object] | None) -> None:
        self._name, self._ttl, self._on_lost = _checked_name(name), checked_ttl(ttl), on_lost
        # Names the recipe in warnings.
        self._kind = type(self).__name__
        # At most one entry. Threads may share this object, and dictionary operations are atomic.
        self._waiters: dict[str, _Waiter] = {}
        # Leases of earlier attempts. The cluster may still have them, each with a key in the wait queue.
        self._retired_leases: list[_Lease] = []
        # The number of explicit releases.
        self._releases = 0

    @property
    def name(self) -> str:
        """The prefix of its keys."""
        return self._name

    @property
    def token(self) -> int:
        """The fencing token: the creation revision of the holder's key. Each holder has a higher token than
        all earlier ones. After the lease is lost, it stays the same until the next acquisition."""
        return self._held().token

    @property
    def guard(self) -> Condition:
        """A transaction condition that is true only while this object is the holder."""
        waiter = self._held()
        lease = 0 if waiter.lease is None else waiter.lease.id
        return holds_lock(f"{self._name}/{lease}", waiter.token, lease)

    def _held(self) -> _Waiter:
        waiter = self._waiters.get("")
        if waiter is None or not waiter.token:
            raise BadRequestError(
                f"the {type(self).__name__} {self._name} is not held, so it has no token or guard: call "
                f"{'campaign' if hasattr(self, 'campaign') else 'acquire'}() first"
            )
        return waiter

    def _is_holder(self) -> bool:
        waiter = self._waiters.get("")
        return waiter is not None and waiter.is_holder()

    def _claim(self, waiter: _Waiter) -> None:
        """Registers an attempt. Only one can exist at a time."""
        other = self._waiters.get("")
        if other is not None and ((other.token and not other.is_holder()) or not other.process.is_here()):
            self._leave()  # The lock was lost, or belongs to the parent process.
        if self._waiters.setdefault("", waiter) is not waiter:
            raise BadRequestError(
                f"this object already holds the lock, or waits for it: {self._name}. {self._advice}Other "
                "threads and tasks need an object of their own"
            )

    def _is_wanted(self, waiter: _Waiter) -> bool:
        """Whether the attempt has not been released or cancelled."""
        return self._waiters.get("") is waiter and waiter.releases in (None, self._releases)

    def _interrupted(self) -> CallInterruptedError:
        return CallInterruptedError(f"the lock was released while this call waited for it: {self._name}")

    def _leave(self) -> _Lease | None:
        waiter = self._waiters.pop("", None)
        return None if waiter is None else self._retire(waiter.lease)

    def _retire(self, lease: _Lease | None) -> _Lease | None:
        if lease is not None and lease._id:
            self._retired_leases.append(lease)
        return lease

    async def _revoke_retired_leases(self, io: RecipeIo, deadline: Deadline) -> None:
        """Revokes the leases of earlier attempts, so that this object does not wait for itself."""
        while self._retired_leases:
            lease = self._retired_leases.pop()
            try:
                await lease._remove(io, deadline.limit())
            except BaseException:
                self._retired_leases.append(lease)
                raise

    async def _acquire(self, waiter: _Waiter, io: RecipeIo, value: Any, deadline: Deadline) -> bool:
        """Waits for the lock.

        Raises:
            CallInterruptedError: it was released during the wait.
        """
        try:
            if not self._is_wanted(waiter):
                raise self._interrupted()
            token = await self._wait_in_queue(waiter, io, value, deadline)
            if not self._is_wanted(waiter):
                raise self._interrupted()
            waiter.token = token
        except RaftError:
            if self._is_wanted(waiter):
                raise
            raise self._interrupted() from None
        finally:
            if not waiter.token:
                # After a release, the releasing thread revokes the lease, which can take a moment.
                is_ended = not self._is_wanted(waiter) and (waiter.lease is None or waiter.lease._has_expired)
                if self._waiters.get("") is waiter:
                    self._leave()
                if waiter.lease is not None and not is_ended:
                    await io.end(waiter.lease, deadline.cleanup_timeout())
        return waiter.token != 0

    async def _wait_in_queue(self, waiter: _Waiter, io: RecipeIo, value: Any, deadline: Deadline) -> int:
        """Waits for the lock and returns the fencing token. Rejoins the queue if the lease expires in an
        outage."""
        while True:
            await _recipe_algorithms.retry_during_outage(
                io, deadline, lambda: self._revoke_retired_leases(io, deadline)
            )
            waiter.lease = lease = self._new_lease()
            lease._description = f"the {self._kind} {self._name}"
            lease._loss = LockLossWarning(lease._description, is_handled=self._on_lost is not None)
            try:
                return await _recipe_algorithms.acquire(
                    io, lease, f"{self._name}/", value, deadline, self._permits
                )
            except LeaseNotFoundError:
                if deadline.left() <= 0 or not self._is_wanted(waiter):
                    raise
                self._retire(lease)

    def _new_lease(self) -> _Lease:
        raise NotImplementedError

    async def _revoke_current_lease(self, io: RecipeIo) -> None:
        if (lease := self._leave()) is not None:
            await io.end(lease)

    def _backoff_after(self, error: RaftError, began: float, pause: float) -> float | None:
        """Returns the backoff of `run` after its function has raised, or None if the error is not retried.

        Args:
            error: the error.
            began: when the function began.
            pause: the previous backoff.
        """
        if isinstance(error, QueueEmptyError) or not isinstance(error, (LeaseNotFoundError, *OUTAGE_ERRORS)):
            return None
        shortest, longest = _BACKOFF_RANGE
        pause = shortest if not pause or now() - began > longest else min(2 * pause, longest)
        _LOG.warning("%s: the function failed; campaigning again in %.1f s: %s", self._name, pause, error)
        return pause

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name}{', held' * self._is_holder()}>"


class _BlockingTurn(_Turn):
    def __init__(
        self, client: Store, name: str, ttl: float = 10, *, on_lost: Callable[[], object] | None = None
    ) -> None:
        """Creates the object without contacting the cluster.

        Args:
            client: a node or client.
            name: the name that all contenders use.
            ttl: the lease's time to live: seconds until a dead holder is replaced.
            on_lost: called in another thread if the lock or leadership may have been lost. A warning is
                logged in any case.
        """
        super().__init__(name, ttl, on_lost)
        self._client = client

    def _new_lease(self) -> Lease:
        return Lease(self._client, self._ttl, self._on_lost)

    def _wait(self, value: Any, timeout: float | None, releases: int | None = None) -> bool:
        io = BlockingIo(self._client, lambda: self._is_wanted(waiter))
        deadline = Deadline(timeout)
        waiter = _Waiter(releases)
        try:
            self._claim(waiter)
            return run_blocking(self._acquire(waiter, io, value, deadline))
        except BaseException:
            self._abandon(waiter)
            raise

    def _abandon(self, waiter: _Waiter) -> None:
        """Leaves the wait queue, if still in it. A signal handler can raise an exception at any moment."""
        if self._waiters.get("") is waiter:
            self._leave()
        if waiter.lease is not None and not waiter.lease._has_expired:
            run_blocking(BlockingIo(self._client).end(waiter.lease, REVOKE_TIMEOUT))

    def _release(self) -> None:
        """Releases the lock or cancels the wait, at the program's request."""
        self._releases += 1
        self._relinquish()

    def _relinquish(self) -> None:
        waiter = self._waiters.get("")
        try:
            run_blocking(self._revoke_current_lease(BlockingIo(self._client)))
        except BaseException:
            if waiter is not None:
                self._abandon(waiter)
            raise


class _AsyncTurn(_Turn):
    def __init__(
        self,
        client: AsyncRaftClient | Store,
        name: str,
        ttl: float = 10,
        *,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        """As the blocking class. `on_lost` is called in the event loop that acquired it, or in
        another thread once that loop is closed."""
        super().__init__(name, ttl, on_lost)
        self._client = client
        # The tasks that a release cancels.
        self._waits: set[asyncio.Future[Any]] = set()

    def _new_lease(self) -> AsyncLease:
        return AsyncLease(self._client, self._ttl, self._on_lost)

    async def _wait(self, value: Any, timeout: float | None, releases: int | None = None) -> bool:
        io = async_io(self._client)
        deadline = Deadline(timeout)
        waiter = _Waiter(releases)
        self._claim(waiter)
        try:
            return await self._unless_released(self._acquire(waiter, io, value, deadline))
        except asyncio.CancelledError:
            if self._waiters.get("") is waiter:  # it had not begun, or has just succeeded
                await self._relinquish()
            raise

    async def _unless_released(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine, and cancels it on release."""
        working = asyncio.ensure_future(work)
        self._waits.add(working)
        try:
            await asyncio.wait({working})
        finally:
            self._waits.discard(working)
            if working.cancel():
                await asyncio.wait({working})
        if working.cancelled():
            raise self._interrupted()
        return working.result()

    async def _release(self) -> None:
        """Releases the lock or cancels the wait, at the program's request."""
        self._releases += 1
        for wait in list(self._waits):
            wait.cancel()
        await self._relinquish()

    async def _relinquish(self) -> None:
        await self._revoke_current_lease(async_io(self._client))

"""Locks, elections, counters, barriers and queues in the key-value store.

Each takes a node or a client, and a name. All keys of a recipe start with its name. So give each recipe a
name of its own, and use the same name everywhere.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

from raft_py import _recipe_algorithms
from raft_py._common_api import run_blocking
from raft_py._errors import RaftError
from raft_py._lease import AsyncIo, AsyncLease, BlockingIo, Deadline, Lease, RecipeIo, _Lease
from raft_py._lock_base import _AsyncTurn, _BlockingTurn
from raft_py._platform import now

if TYPE_CHECKING:
    from typing_extensions import Self

    from raft_py._async_client import AsyncRaftClient
    from raft_py._store import Store

__all__ = [
    "AsyncBarrier",
    "AsyncCounter",
    "AsyncElection",
    "AsyncLock",
    "AsyncQueue",
    "Barrier",
    "Counter",
    "Election",
    "Lock",
    "Queue",
]

T = TypeVar("T")

_ASYNC_WORK = "Election.run cannot await an async function: use AsyncElection.run"
_LOCK_ADVICE = "Do not use `with` after acquire(): call release() at the end. "


class _Named:
    _name: str

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name}>"


class Lock(_BlockingTurn):
    """A distributed lock. Waiters acquire it in first-come, first-served order.

    >>> from raft_py import Key, Lock, RaftNode
    >>> with RaftNode("solo", 12000, peers={"solo": "127.0.0.1:12000"}, ephemeral=True) as node:
    ...     with Lock(node, "locks/report") as lock:
    ...         bool(node.txn([lock.guard], [Key("report").set("done")]))
    True

    A paused process does not know at once that it has lost the lock. Fence its writes: with `guard` in the
    store, and with `token` elsewhere. A lost lock logs a warning and calls `on_lost`.
    """

    _advice = _LOCK_ADVICE

    def acquire(self, timeout: float | None = None) -> bool:
        """Waits for the lock, also through outages of the cluster. Returns False on timeout; 0 makes one
        attempt, which takes up to half a second. Call `release` at the end, not `with`: that waits for the
        lock itself. If the cluster does not respond, giving up takes up to half a second more.

        Raises:
            NoLeaderError, UnreachableError, RaftTimeoutError, OverloadedError, DiskFullError: the timeout
                expired, and the cluster is unavailable.
            OutcomeUnknownError: the same, during a write. This object does not have the lock. This is a
                RaftTimeoutError, too.
            LeaseNotFoundError: the timeout expired, and the lease was lost during the wait.
            CallInterruptedError: another thread has called `release`.
        """
        return self._wait(None, timeout)

    def release(self) -> None:
        """Releases the lock. If the cluster is unreachable, the lock expires with its lease. If
        another thread still waits in `acquire`, interrupts it. Otherwise does nothing."""
        self._release()

    @property
    def is_held(self) -> bool:
        """Whether this object holds the lock. False before its lease can expire, and about a second after
        somebody deletes its key."""
        return self._is_holder()

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()


class AsyncLock(_AsyncTurn):
    """A `Lock` for asyncio."""

    _advice = _LOCK_ADVICE

    async def acquire(self, timeout: float | None = None) -> bool:
        """As `Lock.acquire`."""
        return await self._wait(None, timeout)

    async def release(self) -> None:
        """As `Lock.release`. If the call is cancelled, the lock is still released."""
        await self._release()

    @property
    def is_held(self) -> bool:
        """Whether this object certainly holds the lock at this moment."""
        return self._is_holder()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.release()


class Election(_BlockingTurn):
    """Leader election among application processes. It is independent of the Raft cluster's leader."""

    def campaign(self, value: Any = None, timeout: float | None = None) -> bool:
        """Waits until this object leads, also through outages. `value` tells others about the leader, such as
        its address. Returns False on timeout. Raises the same errors as `Lock.acquire`."""
        return self._wait(value, timeout)

    def run(self, work: Callable[[Self], T], value: Any = None) -> T:
        """Waits until this object leads, calls `work` with it, and resigns. Returns what `work` returns.

        If leadership was lost when `work` returns, or if `work` raises one of the errors of an outage (see
        `Lock.acquire`), it campaigns again and calls `work` again. `work` should end soon once
        `is_leader` is false.

        Raises:
            CallInterruptedError: another thread has called `resign` during a wait. If it does so while `work`
                runs, this returns what `work` returns.
        """
        if inspect.iscoroutinefunction(work):
            raise TypeError(_ASYNC_WORK)
        releases, pause = self._releases, 0.0
        while True:
            BlockingIo(self._client, lambda: self._releases == releases).sleep(pause)
            self._wait(value, None, releases)
            try:
                began = now()
                done = work(self)
                if inspect.iscoroutine(done):
                    done.close()
                    raise TypeError(_ASYNC_WORK)
                if self.is_leader or self._releases != releases:
                    return done
            except RaftError as error:
                after = self._backoff_after(error, began, pause) if self._releases == releases else None
                if after is None:
                    raise
                pause = after
            finally:
                self._relinquish()

    def resign(self) -> None:
        """Lets the next candidate lead. If another thread waits in `campaign` or `run`, its wait ends."""
        self._release()

    def leader(self) -> Any:
        """Returns the leader's value, or None if there is no leader."""
        found = run_blocking(_recipe_algorithms.current_holder(BlockingIo(self._client), f"{self._name}/"))
        return None if found is None else found.value

    @property
    def is_leader(self) -> bool:
        """Whether this object certainly leads at this moment."""
        return self._is_holder()


class AsyncElection(_AsyncTurn):
    """An `Election` for asyncio."""

    async def campaign(self, value: Any = None, timeout: float | None = None) -> bool:
        """As `Election.campaign`."""
        return await self._wait(value, timeout)

    async def run(self, work: Callable[[Self], Awaitable[T]], value: Any = None) -> T:
        """As `Election.run`, but cancels `work` as soon as this object no longer leads. After `resign`, this
        raises CallInterruptedError."""
        releases, pause = self._releases, 0.0
        while True:
            await self._unless_released(asyncio.sleep(pause))
            await self._wait(value, None, releases)
            began = now()
            try:
                working = asyncio.ensure_future(work(self))
                if await self._until_lost(working):
                    done = working.result()
                    if self.is_leader or self._releases != releases:
                        return done
            except RaftError as error:
                after = self._backoff_after(error, began, pause) if self._releases == releases else None
                if after is None:
                    raise
                pause = after
            finally:
                await self._relinquish()

    async def _until_lost(self, working: asyncio.Future[T]) -> bool:
        """Awaits a task, and cancels it if leadership is lost first. Returns whether it completed."""
        waiter = self._waiters.get("")
        waits: set[asyncio.Future[Any]] = {working}
        if waiter is not None and waiter.lease is not None:
            ended = asyncio.ensure_future(
                self._client._wait(self._client._native.ended, waiter.lease._keep_alive)
            )
            # Retrieve the exception, so that asyncio does not log a closed client.
            ended.add_done_callback(lambda done: done.cancelled() or done.exception())
            waits.add(ended)
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            return working.done()
        finally:
            for wait in waits:
                wait.cancel()
            await asyncio.wait({working})

    async def resign(self) -> None:
        """As `Election.resign`."""
        await self._release()

    async def leader(self) -> Any:
        """As `Election.leader`."""
        found = await _recipe_algorithms.current_holder(AsyncIo(self._client), f"{self._name}/")
        return None if found is None else found.value

    @property
    def is_leader(self) -> bool:
        """Whether this object certainly leads at this moment."""
        return self._is_holder()


class Counter(_Named):
    """An atomic counter, stored in the key `name`."""

    def __init__(self, client: Store, name: str) -> None:
        self._client, self._name = client, name

    def add(self, by: int = 1) -> int:
        """Adds to the number, and returns the new one. No two calls with a positive `by` return the same."""
        return self._client.increment(self._name, by)

    def get(self) -> int:
        """Returns the number."""
        return int(self._client.get(self._name, 0))


class AsyncCounter(_Named):
    """A `Counter` for asyncio."""

    def __init__(self, client: AsyncRaftClient, name: str) -> None:
        self._client, self._name = client, name

    async def add(self, by: int = 1) -> int:
        """As `Counter.add`."""
        return await self._client.increment(self._name, by)

    async def get(self) -> int:
        """As `Counter.get`."""
        return int(await self._client.get(self._name, 0))


class _Meeting(_Named):
    _parties: int

    async def _wait_at_barrier(self, io: RecipeIo, lease: _Lease, timeout: float | None) -> int:
        deadline = Deadline(timeout)
        try:
            return await _recipe_algorithms.wait_at_barrier(
                io, lease, f"{self._name}/", self._parties, deadline
            )
        finally:
            await io.end(lease, deadline.cleanup_timeout())


class Barrier(_Meeting):
    """A reusable distributed barrier: processes wait until `parties` of them have arrived."""

    def __init__(self, client: Store, name: str, parties: int, ttl: float = 10) -> None:
        """Creates the object without contacting the cluster.

        Args:
            client: a node or client.
            name: the name that all parties use.
            parties: how many must arrive.
            ttl: seconds until a dead process stops counting as arrived.
        """
        self._client, self._name, self._parties, self._ttl = client, name, parties, ttl

    def wait(self, timeout: float | None = None) -> int:
        """Waits for the others, also through outages of the cluster. Returns the arrival index, from 0 to
        `parties` - 1.

        Raises:
            RaftTimeoutError: not enough have arrived in time.
            NoLeaderError, UnreachableError, OverloadedError, DiskFullError: the timeout expired, and the
                cluster is unavailable.
            LeaseNotFoundError: only this process could not reach the cluster, for `ttl` seconds. The others
                may have passed the barrier.
        """
        lease = Lease(self._client, self._ttl)
        return run_blocking(self._wait_at_barrier(BlockingIo(self._client, lambda: True), lease, timeout))


class AsyncBarrier(_Meeting):
    """A `Barrier` for asyncio."""

    def __init__(self, client: AsyncRaftClient, name: str, parties: int, ttl: float = 10) -> None:
        self._client, self._name, self._parties, self._ttl = client, name, parties, ttl

    async def wait(self, timeout: float | None = None) -> int:
        """As `Barrier.wait`."""
        lease = AsyncLease(self._client, self._ttl)
        return await self._wait_at_barrier(lease._io, lease, timeout)


class Queue(_Named):
    """A distributed FIFO queue. Each item is delivered to one consumer."""

    def __init__(self, client: Store, name: str) -> None:
        self._client, self._name = client, name

    def put(self, value: Any) -> None:
        """Adds an item. Raises the same errors as `RaftClient.set`."""
        run_blocking(_recipe_algorithms.put(BlockingIo(self._client), self._name, value))

    def get(self, timeout: float | None = None) -> Any:
        """Removes the oldest item and returns it. Waits if the queue is empty, or the cluster is unavailable.
        A removal that has begun gets the timeout of the node or client, so that its item is not lost.

        Raises:
            QueueEmptyError: the queue stayed empty.
            NoLeaderError, UnreachableError, RaftTimeoutError, OverloadedError, DiskFullError: the timeout
                expired, and the cluster is unavailable.
            OutcomeUnknownError: an item may have been removed, and is then lost. This is a RaftTimeoutError,
                too.
        """
        return run_blocking(
            _recipe_algorithms.get(BlockingIo(self._client, lambda: True), self._name, Deadline(timeout))
        )


class AsyncQueue(_Named):
    """A `Queue` for asyncio."""

    def __init__(self, client: AsyncRaftClient, name: str) -> None:
        self._client, self._name = client, name

    async def put(self, value: Any) -> None:
        """As `Queue.put`."""
        await _recipe_algorithms.put(AsyncIo(self._client), self._name, value)

    async def get(self, timeout: float | None = None) -> Any:
        """As `Queue.get`. If the call is cancelled after it has removed an item, the item is put back."""
        return await _recipe_algorithms.get(AsyncIo(self._client), self._name, Deadline(timeout))

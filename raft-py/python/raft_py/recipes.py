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

from raft_py import _turns
from raft_py._calls import run
from raft_py._errors import RaftError
from raft_py._lease import Asynchronous, AsyncLease, Blocking, Clock, Io, Lease, _Lease, now
from raft_py._owned import _AsyncTurn, _BlockingTurn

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
    """A lock that one process at a time holds. Those who wait get it in the order in which they came.

    >>> from raft_py import Key, Lock, RaftNode
    >>> with RaftNode("solo", 12000, peers={"solo": "127.0.0.1:12000"}, ephemeral=True) as node:
    ...     with Lock(node, "locks/report") as lock:
    ...         bool(node.txn([lock.guard], [Key("report").set("done")]))
    True

    A process that was paused does not know at once that its lock has ended. So guard what you write: in the
    store with `guard`, elsewhere with `token`. A lost lock logs a warning and calls `on_lost`.
    """

    _advice = _LOCK_ADVICE

    def acquire(self, timeout: float | None = None) -> bool:
        """Waits for the lock, also through outages of the cluster. Returns False if the time is up; 0 seconds
        means one try, which takes up to half a second. Call `release` at the end, not `with`: that waits for
        the lock itself. If the cluster does not answer, giving up takes up to half a second more.

        Raises:
            NoLeaderError, UnreachableError, RaftTimeoutError, OverloadedError, DiskFullError: the time is up,
                and the cluster is away.
            OutcomeUnknownError: the same, during a write. This object does not have the lock. This is a
                RaftTimeoutError, too.
            LeaseNotFoundError: the time is up, and the place in the queue was lost.
            CallInterruptedError: another thread has called `release`.
        """
        return self._wait(None, timeout)

    def release(self) -> None:
        """Gives the lock to the next one. If the cluster cannot be reached, the lock ends by itself. If
        another thread still waits in `acquire`, ends its wait. Otherwise does nothing."""
        self._end()

    @property
    def is_held(self) -> bool:
        """Whether this object has the lock. False before its lease can expire, and about a second after
        somebody deletes its key."""
        return self._has_turn()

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
        """As `Lock.release`. If the call is cancelled, the lock is released all the same."""
        await self._end()

    @property
    def is_held(self) -> bool:
        """Whether this object certainly has the lock at this moment."""
        return self._has_turn()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.release()


class Election(_BlockingTurn):
    """Elects one of several processes as the leader of a task, which has nothing to do with the leader of the
    Raft cluster."""

    def campaign(self, value: Any = None, timeout: float | None = None) -> bool:
        """Waits until this object leads, also through outages. `value` tells others about the leader, such as
        its address. Returns False if the time is up. Raises the same errors as `Lock.acquire`."""
        return self._wait(value, timeout)

    def run(self, work: Callable[[Self], T], value: Any = None) -> T:
        """Waits until this object leads, calls `work` with it, and resigns. Returns what `work` returns.

        If the turn was lost when `work` returns, or if `work` raises one of the errors of an outage (see
        `Lock.acquire`), it waits for its next turn and calls `work` again. `work` should end soon once
        `is_leader` is false.

        Raises:
            CallInterruptedError: another thread has called `resign` during a wait. If it does so while `work`
                runs, this returns what `work` returns.
        """
        if inspect.iscoroutinefunction(work):
            raise TypeError(_ASYNC_WORK)
        endings, pause = self._endings, 0.0
        while True:
            Blocking(self._client, lambda: self._endings == endings).rest(pause)
            self._wait(value, None, endings)
            try:
                began = now()
                done = work(self)
                if inspect.iscoroutine(done):
                    done.close()
                    raise TypeError(_ASYNC_WORK)
                if self.is_leader or self._endings != endings:
                    return done
            except RaftError as error:
                after = self._pause_after(error, began, pause) if self._endings == endings else None
                if after is None:
                    raise
                pause = after
            finally:
                self._return()

    def resign(self) -> None:
        """Lets the next candidate lead. If another thread waits in `campaign` or `run`, its wait ends."""
        self._end()

    def leader(self) -> Any:
        """Returns the leader's value, or None if there is no leader."""
        found = run(_turns.first(Blocking(self._client), f"{self._name}/"))
        return None if found is None else found.value

    @property
    def is_leader(self) -> bool:
        """Whether this object certainly leads at this moment."""
        return self._has_turn()


class AsyncElection(_AsyncTurn):
    """An `Election` for asyncio."""

    async def campaign(self, value: Any = None, timeout: float | None = None) -> bool:
        """As `Election.campaign`."""
        return await self._wait(value, timeout)

    async def run(self, work: Callable[[Self], Awaitable[T]], value: Any = None) -> T:
        """As `Election.run`, but cancels `work` as soon as this object no longer leads. After `resign`, this
        raises CallInterruptedError."""
        endings, pause = self._endings, 0.0
        while True:
            await self._unless_ended(asyncio.sleep(pause))
            await self._wait(value, None, endings)
            began = now()
            try:
                working = asyncio.ensure_future(work(self))
                if await self._until_lost(working):
                    done = working.result()
                    if self.is_leader or self._endings != endings:
                        return done
            except RaftError as error:
                after = self._pause_after(error, began, pause) if self._endings == endings else None
                if after is None:
                    raise
                pause = after
            finally:
                await self._return()

    async def _until_lost(self, working: asyncio.Future[T]) -> bool:
        """Waits for some work, and cancels it if the turn ends first. Returns whether it ended by itself."""
        place = self._places.get("")
        waits: set[asyncio.Future[Any]] = {working}
        if place is not None and place.lease is not None:
            ended = asyncio.ensure_future(self._client._wait(self._client._native.ended, place.lease._kept))
            # A closed client is no news.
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
        await self._end()

    async def leader(self) -> Any:
        """As `Election.leader`."""
        found = await _turns.first(Asynchronous(self._client), f"{self._name}/")
        return None if found is None else found.value

    @property
    def is_leader(self) -> bool:
        """Whether this object certainly leads at this moment."""
        return self._has_turn()


class Counter(_Named):
    """A number that many processes can change at the same time. It is the value of the key `name`."""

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

    async def _meet(self, io: Io, lease: _Lease, timeout: float | None) -> int:
        clock = Clock(timeout)
        try:
            return await _turns.pass_barrier(io, lease, f"{self._name}/", self._parties, clock)
        finally:
            await io.end(lease, clock.grace())


class Barrier(_Meeting):
    """A place where processes wait until enough of them have arrived. Then these go on, and the next ones can
    gather."""

    def __init__(self, client: Store, name: str, parties: int, ttl: float = 10) -> None:
        """Describes it; nothing is sent yet.

        Args:
            client: a node or client.
            name: what all who take part call it.
            parties: how many must arrive.
            ttl: how many seconds after its death a process no longer counts.
        """
        self._client, self._name, self._parties, self._ttl = client, name, parties, ttl

    def wait(self, timeout: float | None = None) -> int:
        """Waits for the others, also through outages of the cluster. Returns how many came before, from 0 to
        `parties` - 1.

        Raises:
            RaftTimeoutError: not enough have arrived in time.
            NoLeaderError, UnreachableError, OverloadedError, DiskFullError: the time is up, and the cluster
                is away.
            LeaseNotFoundError: only this process could not reach the cluster, for `ttl` seconds. The others
                may have gone on.
        """
        lease = Lease(self._client, self._ttl)
        return run(self._meet(Blocking(self._client, lambda: True), lease, timeout))


class AsyncBarrier(_Meeting):
    """A `Barrier` for asyncio."""

    def __init__(self, client: AsyncRaftClient, name: str, parties: int, ttl: float = 10) -> None:
        self._client, self._name, self._parties, self._ttl = client, name, parties, ttl

    async def wait(self, timeout: float | None = None) -> int:
        """As `Barrier.wait`."""
        lease = AsyncLease(self._client, self._ttl)
        return await self._meet(lease._io, lease, timeout)


class Queue(_Named):
    """A queue: first in, first out. Each item goes to one reader."""

    def __init__(self, client: Store, name: str) -> None:
        self._client, self._name = client, name

    def put(self, value: Any) -> None:
        """Adds an item. Raises the same errors as `RaftClient.set`."""
        run(_turns.put(Blocking(self._client), self._name, value))

    def get(self, timeout: float | None = None) -> Any:
        """Removes the oldest item and returns it. Waits if the queue is empty, or the cluster is away. A
        removal that has begun gets the time limit of the node or client, so that its item is not lost.

        Raises:
            QueueEmptyError: the queue stayed empty.
            NoLeaderError, UnreachableError, RaftTimeoutError, OverloadedError, DiskFullError: the time is up,
                and the cluster is away.
            OutcomeUnknownError: an item may have been removed, and is then lost. This is a RaftTimeoutError,
                too.
        """
        return run(_turns.get(Blocking(self._client, lambda: True), self._name, Clock(timeout)))


class AsyncQueue(_Named):
    """A `Queue` for asyncio."""

    def __init__(self, client: AsyncRaftClient, name: str) -> None:
        self._client, self._name = client, name

    async def put(self, value: Any) -> None:
        """As `Queue.put`."""
        await _turns.put(Asynchronous(self._client), self._name, value)

    async def get(self, timeout: float | None = None) -> Any:
        """As `Queue.get`. If the call is cancelled after it has removed an item, the item goes back."""
        return await _turns.get(Asynchronous(self._client), self._name, Clock(timeout))

"""Leases that are kept alive as long as the program wants."""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import inspect
import math
import sys
import threading
import time
import warnings
from collections.abc import Callable
from contextvars import Context, copy_context
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

from raft_py import _native, _requests
from raft_py._calls import run
from raft_py._errors import (
    AWAY,
    PAUSE,
    BadRequestError,
    LeaseNotFoundError,
    NotRunningError,
    RaftError,
)
from raft_py._log import LossWarning
from raft_py._requests import Request
from raft_py._running import running_nodes
from raft_py._watch import Change, Watch, call_in, path

if TYPE_CHECKING:
    from typing_extensions import Self

    from raft_py._async_client import AsyncRaftClient
    from raft_py._store import Store

T = TypeVar("T")
# How long whoever gives up waits for the cluster to notice.
GOODBYE = 2.0
# The shortest time limit of a call. A recipe with less time still tries once, and finds a new leader. A wait
# may also take this much longer than its time limit to leave its queue.
_LEAST = 0.5
# The tasks of `on_lost`. Event loops only have weak references to them.
_hearing: set[asyncio.Task[object]] = set()
# A call needs a time limit above zero.
_SHORTEST = 0.001
# A clock that also counts the time that the machine sleeps.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now() -> float:
    """Returns the time in seconds since an arbitrary moment."""
    return time.clock_gettime(_CLOCK)


class Clock:
    """A time limit in seconds. None means that there is none."""

    def __init__(self, timeout: float | None) -> None:
        self._until = math.inf if timeout is None else now() + timeout

    def left(self) -> float:
        """Returns the time that is left."""
        return max(0.0, self._until - now())

    def limit(self) -> float:
        """Returns the longest time limit of a call that begins now."""
        return max(_LEAST, self.left())

    def grace(self) -> float:
        """Returns how long a wait that ends now may take to leave its queue."""
        return max(_SHORTEST, min(_LEAST, self._until + _LEAST - now()))


class Awaited(NamedTuple):
    """The changes after a revision that end a wait. `prefix` or `key` selects them, as for a watch."""

    since: int
    prefix: str = ""
    key: str | None = None
    only_deletions: bool = False

    def is_among(self, changes: list[Change]) -> bool:
        """Whether one of these changes ends the wait."""
        return any(change.deleted or not self.only_deletions for change in changes)


class Io(Protocol):
    """Makes calls and waits, with or without blocking the thread. What uses it is written once for both."""

    async def send(self, request: Request[T], most: float = math.inf) -> T:
        """Sends a request. Its time limit is the usual one, or `most` if that is shorter. With a longer one,
        the call would stay longer with a node that hangs."""

    async def pause(self, seconds: float) -> None:
        """Waits."""

    async def take(self, request: Request[T], back: Request[Any], /) -> T:
        """Sends a request that takes something away. If the caller is cancelled meanwhile, sends `back`."""

    async def changes(self, awaited: Awaited, seconds: float) -> list[Change]:
        """Waits for a revision with an awaited change, and returns its changes. Returns none if the time is
        up."""

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Begins to keep a lease that was requested so many seconds ago."""

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Ends a lease, also if the caller is interrupted: otherwise, others would wait until it has
        expired."""

    def tell(self, on_lost: Callable[[], object]) -> None:
        """Calls what a program wants to hear when a lease is lost."""

    def revoke_later(self, lease: _Lease) -> None:
        """Lets a thread of Rust end a lease once the cluster answers again."""


def _start_thread(work: Callable[[], object]) -> None:
    """Runs something in a real thread. gevent and eventlet replace those of Python by greenlets, which would
    not run here."""
    start: Any = _thread.start_new_thread
    if gevent := sys.modules.get("gevent.monkey"):
        start = gevent.get_original("_thread", "start_new_thread")
    elif eventlet := sys.modules.get("eventlet.patcher"):
        start = eventlet.original("threading")._start_new_thread
    with contextlib.suppress(RuntimeError):  # the interpreter exits
        start(work, ())


def _lost(
    _client: Store | AsyncRaftClient | None,
    on_lost: Callable[[], object] | None,
    loss: LossWarning | None,
    is_closed: bool,
) -> None:
    """Is called when a lease is lost. Until then, its client stays, even if the program has no other
    reference to it."""
    if on_lost is not None:
        _start_thread(on_lost)
    if loss is not None and not is_closed:
        _start_thread(loss.emit)


def _goes_on(store: Store, is_wanted: Callable[[], bool]) -> bool:
    if not store._is_open:
        raise NotRunningError("the node or client was closed during the wait")
    return is_wanted()


class Blocking:
    """Blocks the thread. With `is_wanted`, calls raise CallInterruptedError once that returns False, and
    NotRunningError once the node or client is closed."""

    def __init__(self, store: Store, is_wanted: Callable[[], bool] | None = None) -> None:
        if not hasattr(store, "_calls"):  # `Store` itself comes from a module that imports this one
            raise TypeError(
                f"this needs a RaftNode or a RaftClient, not {store!r}. For an AsyncRaftClient, there are "
                "AsyncLock and the like"
            )
        self._store, self._is_wanted = store, is_wanted
        self._check = None if is_wanted is None else partial(_goes_on, store, is_wanted)

    async def send(self, request: Request[T], most: float = math.inf) -> T:
        """Sends a request."""
        limit = min(most, self._store._timeout)
        return self._store._send(request, limit, "linearizable", self._check)

    async def take(self, request: Request[T], _back: Request[Any], /) -> T:
        """Sends a request. If a signal handler raises an exception meanwhile, nobody knows the outcome."""
        return await Blocking(self._store).send(request)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        self.rest(seconds)

    def rest(self, seconds: float) -> None:
        """Waits, at most until nobody wants it any more, the node has stopped or the client is closed."""
        clock = Clock(seconds)
        while (left := clock.left()) and self._store._is_open and (not self._is_wanted or self._is_wanted()):
            time.sleep(min(left, PAUSE))

    async def changes(self, awaited: Awaited, seconds: float) -> list[Change]:
        """Waits for changes."""
        clock = Clock(seconds)
        what = path(awaited.prefix, awaited.key, awaited.since, False)
        watch = Watch(self._store._calls().watch(what, max(seconds, _SHORTEST), self._check))
        while left := clock.left():
            if awaited.is_among(changes := watch._with_the_rest(watch.next(left))):
                return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Lets a thread of Rust keep a lease, whatever gevent and eventlet replace."""
        # A node runs without a reference, and one from here would keep a new node from replacing it.
        client = None if self._store in running_nodes else self._store
        lost = partial(_lost, client, lease._on_lost, lease._loss)
        return self._store._calls().keep((lease.id, lease.ttl, ago), lost)

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Ends a lease, also if nothing else is wanted any more."""
        io = Blocking(self._store)
        try:
            await lease._end(io, limit)
        except (
            BaseException
        ):  # of a signal handler: another thread does it, and the program may end after that
            ending = threading.Thread(target=lambda: run(lease._end(io, GOODBYE)), daemon=True)
            with contextlib.suppress(RuntimeError):  # the interpreter exits
                ending.start()
                ending.join(GOODBYE)
            raise

    def tell(self, on_lost: Callable[[], object]) -> None:
        """Calls it in another thread."""
        _start_thread(on_lost)

    def revoke_later(self, lease: _Lease) -> None:
        """Ends a lease in the background."""
        self._store._calls().revoke_later(lease.id)


class _Steady(asyncio.Task):  # type: ignore[type-arg]
    """A task that cannot be cancelled. At its end, `asyncio.run` cancels all tasks and waits for them."""

    def cancel(self, *_given: object, **_named: object) -> bool:
        """Does nothing."""
        return False


class Asynchronous:
    """Waits in an event loop."""

    def __init__(self, client: AsyncRaftClient) -> None:
        if not hasattr(client, "_finish"):
            raise TypeError(f"this needs an AsyncRaftClient, not {client!r}")
        self._client = client

    async def send(self, request: Request[T], most: float = math.inf) -> T:
        """Sends a request."""
        return await self._client._send(request, min(most, self._client._timeout), "linearizable")

    async def take(self, request: Request[T], back: Request[Any], /) -> T:
        """Sends a request. If the caller is cancelled meanwhile and it succeeds, sends `back`. The caller
        waits for this for a moment. Then it goes on in the background."""
        sending: asyncio.Task[T] = _Steady(self.send(request))
        try:
            return await asyncio.shield(sending)
        except asyncio.CancelledError:
            returning = _Steady(self._return(sending, back))
            self.finish(returning)
            await asyncio.wait({returning}, timeout=_LEAST)
            raise

    def finish(self, work: asyncio.Future[None]) -> None:
        """Lets the client's `close` wait for something."""
        self._client._finish(work)

    async def _return(self, sending: asyncio.Future[T], back: Request[Any]) -> None:
        with contextlib.suppress(RaftError):
            if await sending:
                await self.send(back)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        await asyncio.sleep(seconds)

    async def changes(self, awaited: Awaited, seconds: float) -> list[Change]:
        """Waits for changes."""
        clock = Clock(seconds)
        async with await self._client.watch(
            awaited.prefix, key=awaited.key, since=awaited.since, timeout=max(seconds, _SHORTEST)
        ) as watch:
            while left := clock.left():
                if awaited.is_among(changes := watch._with_the_rest(await watch.next(left))):
                    return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Lets the client's thread keep a lease, even if the event loop is busy."""
        if self._client._is_closed:
            raise NotRunningError("this client is closed")
        loop = asyncio.get_running_loop()
        call = lease._on_lost
        on_lost = None if call is None else partial(_call_in_or_here, loop, copy_context(), call)
        lost = partial(_lost, self._client, on_lost, lease._loss)
        return self._client._native.keep((lease.id, lease.ttl, ago), lost, loop)

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Ends a lease."""
        if lease._kept is not None:
            lease._kept.end()  # now, because the loop may end before the task begins
        ending = _Steady(lease._end(self, limit))
        self.finish(ending)
        await asyncio.shield(ending)

    def tell(self, on_lost: Callable[[], object]) -> None:
        """Calls it in the event loop."""
        asyncio.get_running_loop().call_soon(on_lost)

    def revoke_later(self, lease: _Lease) -> None:
        """Ends a lease in the background, also after the end of the event loop."""
        self._client._native.revoke_later(lease.id)


def _hear(on_lost: Callable[[], object]) -> None:
    """Calls `on_lost`. If that makes a coroutine, runs it in this thread's event loop, or in a new one."""
    work = on_lost()
    if not inspect.iscoroutine(work):
        return
    loop = None
    with contextlib.suppress(RuntimeError):
        loop = asyncio.get_running_loop()
    if loop is None:
        asyncio.run(work)
    else:
        task = loop.create_task(work)
        _hearing.add(task)
        task.add_done_callback(_hearing.discard)


def _call_in_or_here(loop: asyncio.AbstractEventLoop, context: Context, call: Callable[[], object]) -> None:
    """Calls a function once: in an event loop, or in this thread if the loop is closed before that."""
    due = [call]
    call_in(loop, context.run, lambda: due.pop()())
    while due and not loop.is_closed():
        time.sleep(PAUSE)
    if due:
        context.run(call)


class _Lease:
    """The common part of leases. Rust keeps them, and knows how long they last."""

    __slots__ = (
        "__weakref__",
        "_cleanup",
        "_id",
        "_is_relied_on",
        "_is_revoked",
        "_kept",
        "_loss",
        "_on_lost",
        "_process",
        "_ttl",
        "_what",
    )

    def __init__(self, ttl: float, on_lost: Callable[[], object] | None) -> None:
        self._kept: _native.Kept | None = None
        self._ttl = _requests.checked_ttl(ttl)
        self._on_lost = None if on_lost is None else partial(_hear, on_lost)
        self._id = 0
        self._is_relied_on = self._is_revoked = False
        self._process = _native.Process()
        # What a warning calls it.
        self._what = ""
        # Only the lease of a lock or election has this.
        self._loss: LossWarning | None = None
        # Deletes a lock's key. An overwritten key outlasts its lease, and would block etcd's clients.
        self._cleanup: Request[Any] | None = None

    @property
    def id(self) -> int:
        """The id by which the cluster knows the lease."""
        if not self._id:
            raise BadRequestError("the lease has not begun: use it in a `with` block, or call start()")
        return self._id

    @property
    def ttl(self) -> float:
        """How long the lease lasts in seconds after it was last kept."""
        return self._ttl

    @property
    def is_lost(self) -> bool:
        """Whether the lease may be over. It was not kept in time, or was revoked. Once this is true, it stays
        true."""
        return self._kept is None or self._kept.left() <= 0

    @property
    def _is_over(self) -> bool:
        """Whether nobody keeps the lease any more. Who only waits keeps it through an outage."""
        return self._kept is None or self._kept.is_over

    def _gone(self, prefix: str) -> RaftError:
        """Returns the error for who waits with a lease that is over."""
        if self._kept is not None and self._kept.is_closed:
            return NotRunningError(f"the node or client was closed during the wait: {prefix}")
        return LeaseNotFoundError(f"the lease of {self._ttl} seconds ended while it waited: {prefix}")

    async def _begin(self, io: Io, limit: float = math.inf) -> None:
        """Begins the lease. The program does not rely on it yet."""
        if self._id:
            raise BadRequestError("a lease begins only once: make another one")
        began, self._process = now(), _native.Process()
        self._id = await io.send(_requests.grant(self._ttl), limit)
        self._kept = io.keep(self, now() - began)

    def _rely(self, key: str | None = None) -> bool:
        """Relies on the lease from now on: `on_lost` is called if it is lost, or if `key` is deleted. Returns
        False if it may be over already."""
        self._is_relied_on = self._kept is not None and self._kept.rely()
        if self._is_relied_on and self._kept is not None and key is not None:
            self._kept.require_key(key)
        return self._is_relied_on

    async def _start(self, io: Io) -> None:
        try:
            await self._begin(io)
            if not self._rely():  # the answer came too late
                await io.end(self)
                if self._on_lost is not None:
                    io.tell(self._on_lost)
        except BaseException:  # of a signal handler: nobody gets the lease
            if self._kept is not None:
                self._kept.end()
            raise

    async def _end(self, io: Io, limit: float = math.inf) -> None:
        """Ends the lease. If the cluster cannot be reached in time, it is told later."""
        was_there = self._kept is not None and self._kept.end() and self._is_relied_on
        if self._is_relied_on and not was_there:
            self._warn_of_loss()
        try:
            is_gone = not await self._remove(io, min(self._ttl, limit))
        except AWAY:
            with contextlib.suppress(NotRunningError):
                io.revoke_later(self)
        except RaftError:
            pass
        else:
            if is_gone and was_there:
                self._warn_of_loss()
                if self._on_lost is not None:
                    io.tell(self._on_lost)

    def _warn_of_loss(self) -> None:
        # Closing the node or client releases a lock, and a forked child never had it.
        if self._loss and self._kept and not self._kept.is_closed and self._process.is_here():
            self._loss.emit()

    async def _remove(self, io: Io, limit: float) -> bool:
        """Removes the lease from the cluster, which may still have one that is lost here. Returns False if it
        had ended before, or if its lock's key was gone."""
        if not self._id or self._is_revoked or not self._process.is_here():
            return True
        if self._kept is not None:
            self._kept.end()
        try:
            keys = await io.send(_requests.revoke(self._id), limit)
        except LeaseNotFoundError:
            keys = None
        finally:
            # After an unknown outcome, too: the next answer would not tell whether it had ended before.
            self._is_relied_on = False
        self._is_revoked = True
        if not keys and self._cleanup is not None:
            with contextlib.suppress(RaftError):  # The caller must still learn of the loss.
                await io.send(self._cleanup, limit)
        return keys is not None and (keys > 0 or self._loss is None)

    def __del__(self) -> None:
        # Ctrl-C may have interrupted `__init__`.
        if hasattr(self, "_kept") and not self._is_over and not sys.is_finalizing():
            what = self._what or f"the lease {self._id}"
            warnings.warn(
                f"{what} was not released, and its object is gone: it lasts until its client is closed",
                ResourceWarning,
                source=self,
                stacklevel=2,
            )

    def __repr__(self) -> str:
        is_lost = self._id != 0 and self.is_lost
        return f"<{type(self).__name__} {self._id or 'that has not begun'}{', lost' * is_lost}>"


class Lease(_Lease):
    """A lease that is kept alive by a thread. `RaftNode.lease` and `RaftClient.lease` make leases."""

    __slots__ = ("_store",)

    def __init__(self, store: Store, ttl: float, on_lost: Callable[[], object] | None = None) -> None:
        super().__init__(ttl, on_lost)
        self._store = store

    def start(self) -> Self:
        """Begins the lease and returns it. Raises the same errors as `set`."""
        run(self._start(Blocking(self._store)))
        return self

    def revoke(self) -> None:
        """Ends the lease, which deletes its keys."""
        run(Blocking(self._store).end(self))

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.revoke()


class AsyncLease(_Lease):
    """A `Lease` for asyncio. `AsyncRaftClient.lease` makes leases."""

    __slots__ = ("_io",)

    def __init__(
        self, client: AsyncRaftClient, ttl: float, on_lost: Callable[[], object] | None = None
    ) -> None:
        super().__init__(ttl, on_lost)
        self._io = Asynchronous(client)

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

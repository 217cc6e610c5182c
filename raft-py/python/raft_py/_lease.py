"""Leases with automatic keep-alive, and the blocking and async I/O on which the recipes run."""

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
from raft_py._common_api import run_blocking
from raft_py._errors import (
    OUTAGE_ERRORS,
    RETRY_DELAY,
    BadRequestError,
    LeaseNotFoundError,
    NotRunningError,
    RaftError,
)
from raft_py._log import LockLossWarning
from raft_py._node_registry import running_nodes
from raft_py._platform import call_in_loop, now
from raft_py._requests import Request
from raft_py._watch import Change, Watch, path

if TYPE_CHECKING:
    from typing_extensions import Self

    from raft_py._async_client import AsyncRaftClient
    from raft_py._store import Store

T = TypeVar("T")
# Seconds that an interrupted call waits for its lease to be revoked.
REVOKE_TIMEOUT = 2.0
# A recipe with less time left still makes one attempt of this length, enough to find a new leader. A wait may
# also exceed its timeout by this much to leave the queue.
_MIN_ATTEMPT_TIMEOUT = 0.5
# The tasks of `on_lost`. Event loops only have weak references to them.
_callback_tasks: set[asyncio.Task[object]] = set()
# A call needs a timeout above zero.
_MIN_TIMEOUT = 0.001


class Deadline:
    """The deadline of a timeout in seconds. None means no deadline."""

    def __init__(self, timeout: float | None) -> None:
        self._until = math.inf if timeout is None else now() + timeout

    def left(self) -> float:
        """Returns the remaining seconds."""
        return max(0.0, self._until - now())

    def limit(self) -> float:
        """Returns the timeout for a request that starts now."""
        return max(_MIN_ATTEMPT_TIMEOUT, self.left())

    def cleanup_timeout(self) -> float:
        """Returns how long a wait that ends now may take to leave its queue."""
        return max(_MIN_TIMEOUT, min(_MIN_ATTEMPT_TIMEOUT, self._until + _MIN_ATTEMPT_TIMEOUT - now()))


class WatchCondition(NamedTuple):
    """The changes after a revision that end a wait. `prefix` or `key` selects them, as for a watch."""

    since: int
    prefix: str = ""
    key: str | None = None
    only_deletions: bool = False

    def is_met_by(self, changes: list[Change]) -> bool:
        """Whether one of these changes ends the wait."""
        return any(change.deleted or not self.only_deletions for change in changes)


class RecipeIo(Protocol):
    """The I/O of leases and recipes, so that one implementation serves blocking and async callers."""

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request. It uses the client's timeout, capped at `max_timeout`. A longer one would delay
        failover from a hung node."""

    async def pause(self, seconds: float) -> None:
        """Waits."""

    async def take(self, request: Request[T], back: Request[Any], /) -> T:
        """Sends a destructive read. If the caller is cancelled meanwhile, sends `back`."""

    async def changes(self, condition: WatchCondition, seconds: float) -> list[Change]:
        """Waits for a revision that meets the condition, and returns its changes, or none on timeout."""

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Starts the keep-alive of a lease that was requested `ago` seconds ago."""

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Revokes a lease even if the caller is interrupted, so that others need not wait for its expiry."""

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the program's `on_lost` callback."""

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease from a native thread once the cluster is available."""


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


def _on_lease_lost(
    _client: Store | AsyncRaftClient | None,
    on_lost: Callable[[], object] | None,
    loss: LockLossWarning | None,
    is_closed: bool,
) -> None:
    """Runs when a lease is lost. The unused argument keeps the client alive until then."""
    if on_lost is not None:
        _start_thread(on_lost)
    if loss is not None and not is_closed:
        _start_thread(loss.emit)


def _should_continue(store: Store, is_wanted: Callable[[], bool]) -> bool:
    if not store._is_open:
        raise NotRunningError("the node or client was closed during the wait")
    return is_wanted()


class BlockingIo:
    """Blocks the thread. With `is_wanted`, calls raise CallInterruptedError once that returns False, and
    NotRunningError once the node or client is closed."""

    def __init__(self, store: Store, is_wanted: Callable[[], bool] | None = None) -> None:
        if not hasattr(store, "_calls"):  # `Store` itself comes from a module that imports this one
            raise TypeError(
                f"this needs a RaftNode or a RaftClient, not {store!r}. For an AsyncRaftClient, there are "
                "AsyncLock and the like"
            )
        self._store, self._is_wanted = store, is_wanted
        self._check = None if is_wanted is None else partial(_should_continue, store, is_wanted)

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        limit = min(max_timeout, self._store._timeout)
        return self._store._send(request, limit, "linearizable", self._check)

    async def take(self, request: Request[T], _back: Request[Any], /) -> T:
        """Sends a request. If a signal handler raises an exception meanwhile, the outcome is unknown."""
        return await BlockingIo(self._store).send(request)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        self.sleep(seconds)

    def sleep(self, seconds: float) -> None:
        """Sleeps. Returns early on cancellation, or when the node or client is closed."""
        deadline = Deadline(seconds)
        while (
            (left := deadline.left()) and self._store._is_open and (not self._is_wanted or self._is_wanted())
        ):
            time.sleep(min(left, RETRY_DELAY))

    async def changes(self, condition: WatchCondition, seconds: float) -> list[Change]:
        """Waits for changes."""
        deadline = Deadline(seconds)
        what = path(condition.prefix, condition.key, condition.since, False)
        watch = Watch(self._store._calls().watch(what, max(seconds, _MIN_TIMEOUT), self._check))
        while left := deadline.left():
            if condition.is_met_by(changes := watch._take_revision(watch.next(left))):
                return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Renews a lease on a native thread, which gevent and eventlet cannot patch."""
        # A node runs without a reference, and one from here would keep a new node from replacing it.
        client = None if self._store in running_nodes else self._store
        lost = partial(_on_lease_lost, client, lease._on_lost, lease._loss)
        return self._store._calls().keep((lease.id, lease.ttl, ago), lost)

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Revokes a lease, even after cancellation."""
        io = BlockingIo(self._store)
        try:
            await lease._end(io, limit)
        except BaseException:  # from a signal handler: revoke on another thread before the program exits
            ending = threading.Thread(
                target=lambda: run_blocking(lease._end(io, REVOKE_TIMEOUT)), daemon=True
            )
            with contextlib.suppress(RuntimeError):  # the interpreter exits
                ending.start()
                ending.join(REVOKE_TIMEOUT)
            raise

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the callback on another thread."""
        _start_thread(on_lost)

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease in the background."""
        self._store._calls().revoke_later(lease.id)


class _UncancellableTask(asyncio.Task):  # type: ignore[type-arg]
    """A task that cannot be cancelled. At its end, `asyncio.run` cancels all tasks and waits for them."""

    def cancel(self, *_given: object, **_named: object) -> bool:
        """Does nothing."""
        return False


class AsyncIo:
    """Waits in an event loop."""

    def __init__(self, client: AsyncRaftClient) -> None:
        if not hasattr(client, "_finish"):
            raise TypeError(f"this needs an AsyncRaftClient, not {client!r}")
        self._client = client

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        return await self._client._send(request, min(max_timeout, self._client._timeout), "linearizable")

    async def take(self, request: Request[T], back: Request[Any], /) -> T:
        """Sends a request. If the caller is cancelled meanwhile and it succeeds, sends `back`. The caller
        waits for this for a moment. Then it continues in the background."""
        sending: asyncio.Task[T] = _UncancellableTask(self.send(request))
        try:
            return await asyncio.shield(sending)
        except asyncio.CancelledError:
            returning = _UncancellableTask(self._return(sending, back))
            self.finish(returning)
            await asyncio.wait({returning}, timeout=_MIN_ATTEMPT_TIMEOUT)
            raise

    def finish(self, work: asyncio.Future[None]) -> None:
        """Makes the client's `close` wait for a task."""
        self._client._finish(work)

    async def _return(self, sending: asyncio.Future[T], back: Request[Any]) -> None:
        with contextlib.suppress(RaftError):
            if await sending:
                await self.send(back)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        await asyncio.sleep(seconds)

    async def changes(self, condition: WatchCondition, seconds: float) -> list[Change]:
        """Waits for changes."""
        deadline = Deadline(seconds)
        async with await self._client.watch(
            condition.prefix, key=condition.key, since=condition.since, timeout=max(seconds, _MIN_TIMEOUT)
        ) as watch:
            while left := deadline.left():
                if condition.is_met_by(changes := watch._take_revision(await watch.next(left))):
                    return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Renews a lease on the client's thread, even if the event loop is busy."""
        if self._client._is_closed:
            raise NotRunningError("this client is closed")
        loop = asyncio.get_running_loop()
        call = lease._on_lost
        on_lost = None if call is None else partial(_call_in_loop_or_thread, loop, copy_context(), call)
        lost = partial(_on_lease_lost, self._client, on_lost, lease._loss)
        return self._client._native.keep((lease.id, lease.ttl, ago), lost, loop)

    async def end(self, lease: _Lease, limit: float = math.inf) -> None:
        """Revokes a lease."""
        if lease._keep_alive is not None:
            lease._keep_alive.end()  # now, because the loop may end before the task begins
        ending = _UncancellableTask(lease._end(self, limit))
        self.finish(ending)
        await asyncio.shield(ending)

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the callback in the event loop."""
        asyncio.get_running_loop().call_soon(on_lost)

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease in the background, also after the end of the event loop."""
        self._client._native.revoke_later(lease.id)


def _run_callback(on_lost: Callable[[], object]) -> None:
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
        _callback_tasks.add(task)
        task.add_done_callback(_callback_tasks.discard)


def _call_in_loop_or_thread(
    loop: asyncio.AbstractEventLoop, context: Context, call: Callable[[], object]
) -> None:
    """Calls a function once: in an event loop, or in this thread if the loop is closed before that."""
    due = [call]
    call_in_loop(loop, context.run, lambda: due.pop()())
    while due and not loop.is_closed():
        time.sleep(RETRY_DELAY)
    if due:
        context.run(call)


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
        self._ttl = _requests.checked_ttl(ttl)
        self._on_lost = None if on_lost is None else partial(_run_callback, on_lost)
        self._id = 0
        self._is_relied_on = self._is_revoked = False
        self._process = _native.Process()
        # Names the lease in warnings.
        self._description = ""
        # Only the lease of a lock or election has this.
        self._loss: LockLossWarning | None = None
        # Deletes a lock's key. An overwritten key outlasts its lease, and would block etcd's clients.
        self._cleanup: Request[Any] | None = None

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
        began, self._process = now(), _native.Process()
        self._id = await io.send(_requests.grant(self._ttl), limit)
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
            keys = await io.send(_requests.revoke(self._id), limit)
        except LeaseNotFoundError:
            keys = None
        finally:
            # After an unknown outcome, too: the next response would not tell whether it had ended before.
            self._is_relied_on = False
        self._is_revoked = True
        if not keys and self._cleanup is not None:
            with contextlib.suppress(RaftError):  # The caller must still learn of the loss.
                await io.send(self._cleanup, limit)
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
        self, client: AsyncRaftClient, ttl: float, on_lost: Callable[[], object] | None = None
    ) -> None:
        super().__init__(ttl, on_lost)
        self._io = AsyncIo(client)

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

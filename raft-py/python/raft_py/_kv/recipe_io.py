"""The blocking and async I/O on which leases and recipes run."""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import inspect
import math
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextvars import Context, copy_context
from functools import partial
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar, cast

from raft_py import _native
from raft_py._errors import RETRY_DELAY, NotRunningError, RaftError
from raft_py._kv.common_api import run_blocking
from raft_py._kv.requests import Request
from raft_py._kv.watch import Change, Watch, path
from raft_py._log import LockLossWarning
from raft_py._node.registry import running_nodes
from raft_py._objects.async_calls import call_async
from raft_py._platform import call_in_loop, now

if TYPE_CHECKING:
    from raft_py._kv.lease import _Lease
    from raft_py._kv.store import Store
    from raft_py._node.async_client import AsyncRaftClient

T = TypeVar("T")
# Seconds that an interrupted call waits for its lease to be revoked.
REVOKE_TIMEOUT = 2.0
# A recipe with less time left still makes one attempt of this length, enough to find a new leader. A wait may
# also exceed its timeout by this much to leave the queue.
_MIN_ATTEMPT_TIMEOUT = 0.5
# Event loops only have weak references to their tasks.
_background_tasks: set[asyncio.Future[Any]] = set()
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
    needed: int = 1

    def matches(self, changes: list[Change]) -> int:
        """Counts the changes that bring the wait closer to its end."""
        return sum(change.deleted or not self.only_deletions for change in changes)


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


def unpatched(module: ModuleType, name: str) -> Any:
    """Returns a function of the standard library as it was before gevent or eventlet replaced it."""
    if gevent := sys.modules.get("gevent.monkey"):
        return gevent.get_original(module.__name__, name)
    eventlet = sys.modules.get("eventlet.patcher")
    return getattr(eventlet.original(module.__name__) if eventlet else module, name)


def start_thread(work: Callable[[], object]) -> None:
    """Runs something in a real thread. gevent and eventlet replace those of Python by greenlets, which would
    not run here."""
    with contextlib.suppress(RuntimeError):  # the interpreter exits
        unpatched(_thread, "start_new_thread")(work, ())


def _on_lease_lost(
    _client: Store | AsyncRaftClient | None,
    on_lost: Callable[[], object] | None,
    loss: LockLossWarning | None,
    is_closed: bool,
) -> None:
    """Runs when a lease is lost. The unused argument keeps the client alive until then."""
    if on_lost is not None:
        start_thread(on_lost)
    if loss is not None and not is_closed:
        start_thread(loss.emit)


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
        deadline, needed = Deadline(seconds), condition.needed
        what = path(condition.prefix, condition.key, condition.since, False)
        watch: Watch = Watch(self._store._calls().watch(what, max(seconds, _MIN_TIMEOUT), self._check))
        while left := deadline.left():
            needed -= condition.matches(changes := watch._take_revision(watch.next(left)))
            if needed <= 0:
                return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Renews a lease on a native thread, which gevent and eventlet cannot patch."""
        return self.keep_alive(lease, ago, lease._on_lost)

    def keep_alive(self, lease: _Lease, ago: float, on_lost: Callable[[], object] | None) -> _native.Kept:
        """As `keep`, with the given callback."""
        # A node runs without a reference, and one from here would keep a new node from replacing it.
        client = None if self._store in running_nodes else self._store
        lost = partial(_on_lease_lost, client, on_lost, lease._loss)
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
        start_thread(on_lost)

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease in the background."""
        self._store._calls().revoke_later(lease.id)


class _UncancellableTask(asyncio.Task):  # type: ignore[type-arg]
    """A task that cannot be cancelled. At its end, `asyncio.run` cancels all tasks and waits for them."""

    def cancel(self, *_given: object, **_named: object) -> bool:
        """Does nothing."""
        return False


class AsyncIo(RecipeIo):
    """Waits in an event loop."""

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
        """Lets a task continue in the background."""
        _run_in_background(work)

    async def ended(self, kept: _native.Kept) -> None:
        """Waits until a lease is lost or revoked."""
        while kept.left() > 0:
            await asyncio.sleep(RETRY_DELAY)

    async def _return(self, sending: asyncio.Future[T], back: Request[Any]) -> None:
        with contextlib.suppress(RaftError):
            if await sending:
                await self.send(back)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        await asyncio.sleep(seconds)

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


class _ClientIo(AsyncIo):
    """Uses an async client."""

    def __init__(self, client: AsyncRaftClient) -> None:
        self._client = client

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        return await self._client._send(request, min(max_timeout, self._client._timeout), "linearizable")

    def finish(self, work: asyncio.Future[None]) -> None:
        """Makes the client's `close` wait for a task."""
        self._client._finish(work)

    async def ended(self, kept: _native.Kept) -> None:
        """Waits without polling."""
        await self._client._wait(self._client._native.ended, kept)

    async def changes(self, condition: WatchCondition, seconds: float) -> list[Change]:
        """Waits for changes."""
        deadline, needed = Deadline(seconds), condition.needed
        async with await self._client.watch(
            condition.prefix, key=condition.key, since=condition.since, timeout=max(seconds, _MIN_TIMEOUT)
        ) as watch:
            while left := deadline.left():
                needed -= condition.matches(changes := watch._take_revision(await watch.next(left)))
                if needed <= 0:
                    return changes
        return []

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Renews a lease on the client's thread, even if the event loop is busy."""
        if self._client._is_closed:
            raise NotRunningError("this client is closed")
        loop = asyncio.get_running_loop()
        lost = partial(_on_lease_lost, self._client, _in_this_loop(lease._on_lost), lease._loss)
        return self._client._native.keep((lease.id, lease.ttl, ago), lost, loop)

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease in the background, also after the end of the event loop."""
        self._client._native.revoke_later(lease.id)


class _ThreadedIo(AsyncIo):
    """Calls a node or a blocking client on other threads."""

    def __init__(self, store: Store) -> None:
        self._store, self._blocking = store, BlockingIo(store)

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        return await call_async(lambda: run_blocking(self._blocking.send(request, max_timeout)))

    async def changes(self, condition: WatchCondition, seconds: float) -> list[Change]:
        """Waits on a new thread. In the pool, waiters would block the release that they wait for."""
        result: Future[list[Change]] = Future()
        io = BlockingIo(self._store, lambda: not result.cancelled())

        def wait() -> None:
            with contextlib.suppress(InvalidStateError):  # cancelled
                try:
                    result.set_result(run_blocking(io.changes(condition, seconds)))
                except Exception as error:
                    result.set_exception(error)

        threading.Thread(target=wait, name="raft-wait", daemon=True).start()
        return await asyncio.wrap_future(result)

    def keep(self, lease: _Lease, ago: float) -> _native.Kept:
        """Renews a lease on a native thread."""
        return self._blocking.keep_alive(lease, ago, _in_this_loop(lease._on_lost))

    def revoke_later(self, lease: _Lease) -> None:
        """Revokes a lease in the background."""
        self._blocking.revoke_later(lease)


def async_io(client: AsyncRaftClient | Store) -> AsyncIo:
    """Returns the I/O of an async recipe."""
    if hasattr(client, "_finish"):
        return _ClientIo(cast("AsyncRaftClient", client))
    if hasattr(client, "_calls"):
        return _ThreadedIo(client)
    raise TypeError(f"this needs an AsyncRaftClient, a RaftNode or a RaftClient, not {client!r}")


def _in_this_loop(call: Callable[[], object] | None) -> Callable[[], object] | None:
    loop = asyncio.get_running_loop()
    return None if call is None else partial(_call_in_loop_or_thread, loop, copy_context(), call)


def _run_in_background(task: asyncio.Future[Any]) -> None:
    _background_tasks.add(task)
    task.add_done_callback(_background_tasks.discard)


def run_callback(on_lost: Callable[[], object]) -> None:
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
        _run_in_background(loop.create_task(work))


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

"""The blocking and async I/O on which leases and recipes run."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

from raft_py import _threads
from raft_py._coroutines import Mode
from raft_py._errors import RETRY_DELAY, NotRunningError, RaftError
from raft_py._kv.backend import Backend
from raft_py._kv.common_api import BlockingCalls, Calls
from raft_py._kv.greenlets import begin_watch, call_yielding
from raft_py._kv.requests import Request
from raft_py._kv.watch import AsyncWatch, Change, Watch, open_async_watch, path
from raft_py._native import QueueCall
from raft_py._platform import call_in_loop, now

if TYPE_CHECKING:
    from raft_py._kv.lease import ManagedLease
    from raft_py._kv.store import Store

T = TypeVar("T")
Take = Callable[["RecipeIo"], Coroutine[Any, Any, T]]
"""Claims or removes something."""
Poll = Callable[[], Awaitable[float]]
"""Called when a wait for changes times out. Returns for how many more seconds to wait, or 0 to end it."""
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

    backend: Backend

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request. It uses the client's timeout, capped at `max_timeout`. A longer one would delay
        failover from a hung node."""

    async def pause(self, seconds: float) -> None:
        """Waits."""

    async def take_or_undo(self, take: Take[T], undo: Callable[[T], Awaitable[object]], /) -> T:
        """Lets `take` finish even if the caller is cancelled. Its result then goes to `undo`."""

    async def wait_for_jobs(self, call: QueueCall, max_timeout: float) -> Any:
        """Makes a queue's call that only waits. It yields to other greenlets, and ends with its caller."""

    async def changes(self, condition: WatchCondition, seconds: float, poll: Poll | None) -> list[Change]:
        """Waits for a revision that meets the condition, and returns its changes, or none on timeout.
        `poll` can extend the timeout, and the watch then stays open."""

    async def call(self, name: str, argument: object, max_timeout: float) -> Any:
        """Calls the native `grant`, `join_queue` or `revoke`, with the timeout of `send`."""

    async def end(self, lease: ManagedLease, limit: float = math.inf) -> None:
        """Releases a lease even if the caller is interrupted, so that others need not wait for its expiry."""

    def event_loop(self) -> asyncio.AbstractEventLoop | None:
        """Returns the loop in which the caller waits, if any."""

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the program's `on_lost` callback."""


def _should_continue(backend: Backend, is_wanted: Callable[[], bool]) -> bool:
    if not backend.is_open:
        raise NotRunningError("the node or client was closed during the wait")
    return is_wanted()


class BlockingIo:
    """Blocks the thread. With `is_wanted`, calls raise CallInterruptedError once that returns False, and
    NotRunningError once the node or client is closed."""

    def __init__(self, store: Store, is_wanted: Callable[[], bool] | None = None) -> None:
        if not isinstance(store, BlockingCalls):
            raise TypeError(
                f"this needs a RaftNode or a RaftClient, not {store!r}. For an AsyncRaftClient, there are "
                "AsyncLock and the like"
            )
        self._store = store
        self.backend = store._backend
        self._is_wanted = is_wanted
        self._check = None if is_wanted is None else partial(_should_continue, self.backend, is_wanted)

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        return self._send(request, min(max_timeout, self.backend.timeout))

    def _send(self, request: Request[T], timeout: float) -> T:
        return self._store._send(request, timeout, "linearizable", self._check)

    async def take_or_undo(self, take: Take[T], _undo: Callable[[T], Awaitable[object]], /) -> T:
        """Ignores `is_wanted`. If a signal handler raises an exception, the native call undoes itself."""
        return await take(self if self._check is None else type(self)(self._store))

    async def wait_for_jobs(self, call: QueueCall, max_timeout: float) -> Any:
        """Waits for jobs."""
        limit = min(max_timeout, self.backend.timeout)
        return call_yielding(self._store._calls(), "wait_for_jobs", call, limit, is_wanted=self._check)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        self.sleep(seconds)

    def sleep(self, seconds: float) -> None:
        """Sleeps. Returns early on cancellation, or when the node or client is closed."""
        deadline = Deadline(seconds)
        while (
            (left := deadline.left()) and self.backend.is_open and (not self._is_wanted or self._is_wanted())
        ):
            time.sleep(min(left, RETRY_DELAY))

    async def changes(self, condition: WatchCondition, seconds: float, poll: Poll | None) -> list[Change]:
        """Waits for changes. Other greenlets run meanwhile, because an interrupted wait loses nothing."""
        deadline = Deadline(seconds)
        needed = condition.needed
        what = path(condition.prefix, condition.key, condition.since, False)
        watch: Watch = Watch(begin_watch(self._store._calls(), what, max(seconds, _MIN_TIMEOUT), self._check))
        with watch:
            while left := deadline.left():
                changes = watch._take_revision(watch.next(left))
                needed -= condition.matches(changes)
                if needed <= 0:
                    return changes
                if poll is not None and not deadline.left():
                    deadline = Deadline(await poll())
        return []

    async def call(self, name: str, argument: object, max_timeout: float) -> Any:
        """Calls a native method."""
        limit = min(max_timeout, self.backend.timeout)
        return await self.backend.call(Mode.BLOCKING, name, argument, limit, self._check)

    async def end(self, lease: ManagedLease, limit: float = math.inf) -> None:
        """Releases a lease, even after cancellation."""
        io = type(self)(self._store)
        try:
            await lease.release(io, limit)
        except BaseException:  # From a signal handler. The program may be about to end.
            await lease.release(io, REVOKE_TIMEOUT)
            raise

    def event_loop(self) -> None:
        """The caller is a thread."""

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the callback on another thread."""
        _threads.start_thread(on_lost)


class YieldingIo(BlockingIo):
    """Lets other greenlets run during a request. A caller that they interrupt never gets the response, so
    this must not serve `Queue.get`, whose response is the only copy of an item."""

    def _send(self, request: Request[T], timeout: float) -> T:
        arguments = request.method, request.path, request.body, "linearizable", timeout
        response = call_yielding(self._store._calls(), "request", *arguments, is_wanted=self._check)
        return request.read(response)

    async def call(self, name: str, argument: object, max_timeout: float) -> Any:
        """Calls a native method."""
        limit = min(max_timeout, self.backend.timeout)
        return call_yielding(self._store._calls(), name, argument, limit, is_wanted=self._check)


class _UncancellableTask(asyncio.Task):  # type: ignore[type-arg]
    """A task that cannot be cancelled. At its end, `asyncio.run` cancels all tasks and waits for them."""

    def cancel(self, *_given: object, **_named: object) -> bool:
        """Does nothing."""
        return False


class AsyncIo:
    """Waits in an event loop, with any node or client."""

    def __init__(self, client: Calls | BlockingCalls) -> None:
        if not isinstance(client, (Calls, BlockingCalls)):
            raise TypeError(f"this needs an AsyncRaftClient, a RaftNode or a RaftClient, not {client!r}")
        self.backend = client._backend

    async def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request."""
        return await self.backend.send(
            Mode.ASYNC, request, min(max_timeout, self.backend.timeout), "linearizable"
        )

    async def call(self, name: str, argument: object, max_timeout: float) -> Any:
        """Awaits a native method."""
        return await self.backend.call(Mode.ASYNC, name, argument, min(max_timeout, self.backend.timeout))

    async def take_or_undo(self, take: Take[T], undo: Callable[[T], Awaitable[object]], /) -> T:
        """A cancelled caller waits for `undo` for a moment. Then that continues in the background."""
        taking: asyncio.Task[T] = _UncancellableTask(take(self))
        try:
            return await asyncio.shield(taking)
        except asyncio.CancelledError:
            undoing = _UncancellableTask(_undo_when_taken(taking, undo))
            self._finish(undoing)
            await asyncio.wait({undoing}, timeout=_MIN_ATTEMPT_TIMEOUT)
            raise

    async def wait_for_jobs(self, call: QueueCall, max_timeout: float) -> Any:
        """Waits for jobs."""
        return await self.call("wait_for_jobs", call, max_timeout)

    def _finish(self, work: asyncio.Future[None]) -> None:
        _run_in_background(work)
        self.backend.cleanups.add(work)
        work.add_done_callback(self.backend.cleanups.discard)

    async def pause(self, seconds: float) -> None:
        """Waits."""
        await asyncio.sleep(seconds)

    async def changes(self, condition: WatchCondition, seconds: float, poll: Poll | None) -> list[Change]:
        """Waits for changes."""
        deadline = Deadline(seconds)
        needed = condition.needed
        what = path(condition.prefix, condition.key, condition.since, False)
        watch: AsyncWatch = await open_async_watch(self.backend.handle(), what, max(seconds, _MIN_TIMEOUT))
        async with watch:
            while left := deadline.left():
                changes = watch._take_revision(await watch.next(left))
                needed -= condition.matches(changes)
                if needed <= 0:
                    return changes
                if poll is not None and not deadline.left():
                    deadline = Deadline(await poll())
        return []

    async def end(self, lease: ManagedLease, limit: float = math.inf) -> None:
        """Releases a lease, even after cancellation."""
        lease.stop_renewal()  # Now, because the loop may end before the task begins.
        ending = _UncancellableTask(lease.release(self, limit))
        self._finish(ending)
        await asyncio.shield(ending)

    def event_loop(self) -> asyncio.AbstractEventLoop:
        """Returns the running loop."""
        return asyncio.get_running_loop()

    def notify_lost(self, on_lost: Callable[[], object]) -> None:
        """Invokes the callback in the event loop."""
        asyncio.get_running_loop().call_soon(on_lost)


async def _undo_when_taken(taking: asyncio.Future[T], undo: Callable[[T], Awaitable[object]]) -> None:
    with contextlib.suppress(RaftError):
        await undo(await taking)


def in_loop(loop: asyncio.AbstractEventLoop, call: Callable[[], object]) -> Callable[[], object]:
    """Returns a function with which a background thread makes a call in an event loop."""
    return partial(_call_in_loop_or_thread, loop, copy_context(), call)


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
        _threads.sleep(RETRY_DELAY)
    if due:
        context.run(call)

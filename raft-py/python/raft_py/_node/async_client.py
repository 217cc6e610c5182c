"""The client for asyncio."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from raft_py import _models, _native
from raft_py._errors import NotRunningError, RaftError
from raft_py._generics import M
from raft_py._kv import requests
from raft_py._kv.common_api import Calls
from raft_py._kv.lease import AsyncLease
from raft_py._kv.pagination import AsyncItems
from raft_py._kv.recipe_io import REVOKE_TIMEOUT
from raft_py._kv.requests import AnyLease, Page, Request
from raft_py._kv.store import addresses
from raft_py._kv.watch import AsyncWatch, path
from raft_py._node import interpreter_exit
from raft_py._node.client import RaftClient
from raft_py._objects.remote_objects import instances
from raft_py._objects.shared_objects import create_protocols, machines_by_name
from raft_py._platform import add_reader, call_in_loop
from raft_py._types import Consistency, Tls, Value

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")


class _LoopBatcher:
    """Batches the calls that start in one iteration of an event loop."""

    __slots__ = ("_start", "is_starting", "remove_reader", "results")

    def __init__(self, loop: asyncio.AbstractEventLoop, start: Callable[[], None]) -> None:
        self._start = start
        self.is_starting = False
        self.results = _native.Results()
        self.remove_reader = add_reader(loop, self.results.fileno(), self.results.settle)

    def begin_soon(self, loop: asyncio.AbstractEventLoop) -> None:
        """Sends the calls that were made since the last iteration."""
        self.is_starting = True
        loop.call_soon(self._begin)

    def _begin(self) -> None:
        self.is_starting = False
        self._start()


def _fail(future: asyncio.Future[Any], error: BaseException) -> None:
    if not future.done():
        future.set_exception(error)


class AsyncRaftClient(Calls):
    """A `RaftClient` for asyncio. Thousands of calls can be in flight at once, and all use one thread.

    Cancelling a call stops waiting for it, but a write may still happen.

    >>> import asyncio
    >>> from raft_py import AsyncRaftClient, RaftNode
    >>> async def main():
    ...     async with AsyncRaftClient(["127.0.0.1:12000"]) as client:
    ...         await asyncio.gather(*(client.set(f"n/{n}", n) for n in range(3)))
    ...         return await client.keys("n/")
    >>> with RaftNode("solo", 12000, peers={"solo": "127.0.0.1:12000"}, ephemeral=True):
    ...     asyncio.run(main())
    ['n/0', 'n/1', 'n/2']
    """

    def __init__(
        self,
        endpoints: Iterable[str] | None = None,
        *,
        timeout: float = 5.0,
        consistency: Consistency = "linearizable",
        state_machine: object | None = None,
        shared: Mapping[str, object] | None = None,
        tls: Tls | None = None,
        token: str | None = None,
    ) -> None:
        """Creates a client, as `RaftClient` does. It can be created outside an event loop, and used in
        several loops one after another, and in forked children. Await the methods of its objects with
        `call_async`."""
        self._batchers: dict[asyncio.AbstractEventLoop, _LoopBatcher] = {}
        self._finishing: set[asyncio.Future[None]] = set()
        machines = machines_by_name(state_machine, shared)
        self._protocols = create_protocols(machines)
        listed = addresses("endpoints", endpoints)
        self._settings = _native.ClientSettings(listed, timeout, consistency, tls, token)
        self._native = _native.AsyncClient(self._settings)
        self._timeout = timeout
        self._waiting: set[asyncio.Future[Any]] = set()
        self._is_closed = False
        self._object_client: RaftClient | None = None
        if any(map(instances, machines.values())):
            self._object_client = RaftClient(
                listed, timeout=timeout, state_machine=state_machine, shared=shared, tls=tls, token=token
            )
        interpreter_exit.register_client(self)

    def _enter(self, loop: asyncio.AbstractEventLoop) -> _LoopBatcher:
        """Begins to use an event loop."""
        for known in list(self._batchers):
            if known.is_closed() and (unused := self._batchers.pop(known, None)):
                unused.remove_reader()
        batcher = self._batchers[loop] = _LoopBatcher(loop, self._native.start)
        return batcher

    async def _wait(self, begin: Callable[..., _native.Task], *arguments: Any) -> Any:
        """Makes a call of the native client, and waits for its result."""
        loop = asyncio.get_running_loop()
        batcher = self._batchers.get(loop)
        if batcher is None:
            batcher = self._enter(loop)
        future: asyncio.Future[Any] = loop.create_future()
        self._waiting.add(future)
        try:
            task = begin((batcher.results, future), *arguments)
            if not batcher.is_starting:
                batcher.begin_soon(loop)
            try:
                return await future
            except BaseException:
                task.cancel()
                raise
        finally:
            self._waiting.discard(future)

    async def _send(
        self, request: Request[T], timeout: float | None = None, consistency: Consistency | None = None
    ) -> T:
        what = (request.method, request.path, request.body)
        response = await self._wait(self._native.request, what, consistency, timeout)
        return request.read(response)

    def _send_request(self, request: Request[T], timeout: float | None) -> Awaitable[T]:
        return self._send(request, timeout)

    def _call(self, name: str, *arguments: Any) -> Awaitable[Any]:
        return self._wait(getattr(self._native, name), *arguments)

    async def propose(self, command: Any, *, on: str | None = None, timeout: float | None = None) -> Any:
        """As `RaftClient.propose`."""
        protocol = self._protocols[on]
        data = protocol.encode_command(command)
        response = await self._wait(self._native.propose, data, timeout, on)
        details = b""
        if query := protocol.details_query(response):
            with contextlib.suppress(RaftError):
                details = await self._wait(self._native.query, query, "linearizable", timeout, on)
        return protocol.decode_result(response, details)

    async def query(
        self,
        question: Any,
        *,
        on: str | None = None,
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> Any:
        """As `RaftClient.query`."""
        protocol = self._protocols[on]
        data = protocol.codec.encode(question, "the query")
        response = await self._wait(self._native.query, data, consistency, timeout, on)
        return protocol.decode_result(response)

    async def set(
        self,
        key: str,
        value: Value,
        *,
        if_absent: bool = False,
        if_revision: int | None = None,
        if_value: Any = ...,
        ttl: float | None = None,
        lease: AnyLease | None = None,
        timeout: float | None = None,
    ) -> int:
        """As `RaftClient.set`."""
        if not if_absent and if_revision is None and if_value is ... and ttl is None and lease is None:
            revision: int = await self._wait(self._native.set, key, value, timeout)
            return revision
        request = requests.set_(key, value, if_absent, if_revision, if_value, ttl, lease)
        return await self._send(request, timeout)

    @overload
    async def get(
        self,
        key: str,
        default: Any = None,
        *,
        model: None = None,
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> Any: ...

    @overload
    async def get(
        self,
        key: str,
        *,
        model: type[M],
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> M | None: ...

    @overload
    async def get(
        self,
        key: str,
        default: T,
        *,
        model: type[M],
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> M | T: ...

    async def get(
        self,
        key: str,
        default: Any = None,
        *,
        model: type | None = None,
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> Any:
        """As `RaftClient.get`."""
        found = await self._wait(self._native.get, key, consistency, timeout)
        return default if found is None else _models.load(model, key, found[0])

    def items(
        self,
        prefix: str = "",
        *,
        model: type[M] | None = None,
        consistency: Consistency | None = None,
        timeout: float | None = None,
    ) -> AsyncItems[M]:
        """As `RaftClient.items`, for `async for`. Reads nothing before that."""

        async def read(page: Page | None) -> Page:
            return await self._send(requests.items(prefix, page), timeout, consistency)

        return AsyncItems(read, model)

    async def watch(
        self,
        prefix: str = "",
        *,
        key: str | None = None,
        since: int | None = None,
        previous: bool = False,
        model: type[M] | None = None,
        timeout: float | None = None,
    ) -> AsyncWatch[M]:
        """As `RaftClient.watch`, for `async for change in await client.watch(…)`."""
        what = path(prefix, key, since, previous)
        return AsyncWatch(self, await self._wait(self._native.watch, what, timeout), model)

    def lease(self, ttl: float, *, on_lost: Callable[[], object] | None = None) -> AsyncLease:
        """As `RaftClient.lease`, for `async with`. `on_lost` is called in the event loop in which the lease
        began, or in another thread once that loop is closed."""
        return AsyncLease(self, ttl, on_lost)

    @property
    def endpoints(self) -> list[str]:
        """The endpoints, as `HOST:PORT`."""
        return self._native.endpoints

    def _finish(self, work: asyncio.Future[None]) -> None:
        """Tracks the cleanup task of a cancelled call. `close` waits for it."""
        self._finishing.add(work)
        work.add_done_callback(self._finishing.discard)

    async def close(self) -> None:
        """Releases this client's locks, elections and leases, closes its connections and stops its thread. If
        the cluster is unavailable, this takes a few seconds. In-flight calls in any loop, and later calls,
        raise NotRunningError."""
        loop = asyncio.get_running_loop()
        self._is_closed = True  # no new keep-alives from here on
        try:
            if self._native.is_keeping:
                await self._wait(self._native.end_leases)
            if here := {work for work in self._finishing if work.get_loop() is loop}:
                await asyncio.wait(here, timeout=self._timeout)
        finally:
            self._close()

    def _release_at_exit(self) -> None:
        """Revokes the leases without an event loop."""
        self._is_closed = True
        if self._native.is_keeping:
            results, until = _native.Results(), time.monotonic() + REVOKE_TIMEOUT
            revoked: Any = concurrent.futures.Future()
            self._native.end_leases((results, revoked))
            self._native.start()
            while not revoked.done() and time.monotonic() < until:
                time.sleep(0.002)
                results.settle()
        self._native.close()

    def _close(self) -> None:
        if self._object_client is not None:
            self._object_client.close()
        self._native.close()
        for loop, batcher in list(self._batchers.items()):
            call_in_loop(loop, batcher.results.settle)  # calls whose results have arrived do not fail
        for future in list(self._waiting):
            error = NotRunningError("the client was closed during the call", maybe_happened=True)
            call_in_loop(future.get_loop(), _fail, future, error)
        self._leave_loops()

    def _forget(self) -> None:
        """Forgets the event loops of the parent, in a forked child. What it would remove from a loop would be
        the parent's, too."""
        self._batchers.clear()
        self._waiting.clear()
        self._finishing.clear()

    def _leave_loops(self) -> None:
        for batcher in list(self._batchers.values()):
            batcher.remove_reader()
        self._batchers.clear()

    def __del__(self) -> None:
        self._leave_loops()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<AsyncRaftClient of {', '.join(self.endpoints)}>"

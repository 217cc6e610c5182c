"""The interface behind `RaftNode`, `RaftClient` and `AsyncRaftClient`."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import Any, TypeVar

from raft_py._coroutines import Mode
from raft_py._errors import RETRY_DELAY, OverloadedError, RaftError, RaftTimeoutError, UnreachableError
from raft_py._kv.deferred_writes import DeferredCommand, DeferredRequest
from raft_py._kv.handle import Handle
from raft_py._kv.requests import Request
from raft_py._objects.machine_protocol import NO_DETAILS, ProtocolsByObject
from raft_py._objects.replicated import check_may_wait
from raft_py._types import Consistency

T = TypeVar("T")


class Backend:
    """A node or client, as the rest of the package uses it. Each call serves blocking and async callers."""

    needs_reference = True
    """Whether its leases must keep it alive."""

    def __init__(self, timeout: float, protocols: ProtocolsByObject) -> None:
        self.timeout = timeout
        """The timeout of calls that have none."""
        self.protocols = protocols
        self.cleanups: set[asyncio.Future[Any]] = set()
        """The tasks that undo cancelled calls. Closing an async client waits for them."""
        self._level = 0

    @property
    def is_open(self) -> bool:
        """Whether calls are possible."""
        raise NotImplementedError

    def handle(self) -> Handle:
        """Returns the native node or client. A node has a new one after each start."""
        raise NotImplementedError

    async def call(self, mode: Mode, name: str, *arguments: Any) -> Any:
        """Calls a method of the native node or client."""
        handle = self._handle_for(name)
        if mode is Mode.ASYNC:
            return await handle.call(name, *arguments)
        return getattr(handle.native, name)(*arguments)

    def _handle_for(self, _name: str) -> Handle:
        return self.handle()

    async def send(
        self, mode: Mode, request: Request[T], timeout: float | None, consistency: Consistency | None = None
    ) -> T:
        """Sends a request of the HTTP API."""
        if mode is Mode.BATCH:
            return request.read(await DeferredRequest(self, request, timeout))
        what = request.method, request.path, request.body
        return request.read(await self.call(mode, "request", *what, consistency, timeout))

    async def has_level(self, mode: Mode, level: int, timeout: float | None) -> bool:
        """Whether the cluster is known to have reached a version."""
        if self._level < level:
            try:
                self._level = (await self.call(mode, "status", timeout)).get("level", 0)
            except (RaftTimeoutError, UnreachableError):
                raise  # The call's timeout has passed.
            except RaftError:
                pass  # The call itself reports what is wrong with the node.
        return self._level >= level

    def stamps_calls(self, on: str | None) -> bool:
        """Whether the commands of an object carry the caller's time and seed."""
        return self.protocols[on].stamps_calls

    async def propose(self, mode: Mode, command: Any, on: str | None, timeout: float | None) -> Any:
        """Returns the result of a command, or raises its exception."""
        check_may_wait("propose")
        protocol = self.protocols[on]
        data = protocol.encode_command(command)
        if mode is Mode.BATCH:
            may_merge = protocol.takes_batches and (on is None or protocol is not self.protocols[None])
            result = await DeferredCommand(self, data, on, timeout, may_merge=may_merge)
        elif mode is Mode.ASYNC:
            result = await self._await_object(("propose", data), on, timeout)
        else:
            result = self._handle_for("propose").native.propose(data, timeout, on)
        query = protocol.details_query(result)
        details = await self.exception_details(mode, query, on, timeout) if query else b""
        return protocol.decode_result(result, details)

    async def query(
        self,
        mode: Mode,
        question: Any,
        on: str | None,
        consistency: Consistency | None,
        timeout: float | None,
    ) -> Any:
        """Returns the result of a query, or raises its exception."""
        check_may_wait("query")
        protocol = self.protocols[on]
        call = "query", protocol.codec.encode(question, "the query"), consistency
        if mode is Mode.ASYNC:
            return protocol.decode_result(await self._await_object(call, on, timeout))
        return protocol.decode_result(await self.call(mode, *call, timeout, on))

    async def _await_object(self, call: tuple[Any, ...], on: str | None, timeout: float | None) -> Any:
        """Tasks can outnumber `max_requests`, so an awaited call waits for capacity within its timeout."""
        began, left = time.monotonic(), timeout
        while True:
            try:
                return await self._handle_for(call[0]).call(*call, left, on)
            except OverloadedError as error:
                left = began + (timeout or self.timeout) - time.monotonic() - RETRY_DELAY
                if error.maybe_happened or left < RETRY_DELAY:
                    raise
            await asyncio.sleep(RETRY_DELAY)

    async def exception_details(self, mode: Mode, query: bytes, on: str | None, timeout: float | None) -> Any:
        """Reads what the result of a command omits about its exception."""
        with contextlib.suppress(RaftError):
            return await self.call(mode, "query", query, "linearizable", timeout, on)
        return NO_DETAILS

"""The client for asyncio."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING

from raft_py._kv.async_store import AsyncStore
from raft_py._node.client_backend import ClientBackend, create_client
from raft_py._types import Consistency, Tls

if TYPE_CHECKING:
    from typing_extensions import Self


class AsyncRaftClient(AsyncStore):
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

    _backend: ClientBackend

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
        self._backend = create_client(endpoints, timeout, consistency, state_machine, shared, tls, token)

    @property
    def endpoints(self) -> list[str]:
        """The endpoints, as `HOST:PORT`."""
        return self._backend.native.endpoints

    async def close(self) -> None:
        """Releases this client's locks, elections and leases, closes its connections and stops its thread. If
        the cluster is unavailable, this takes a few seconds. In-flight calls in any loop, and later calls,
        raise NotRunningError."""
        await self._backend.close_async()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<AsyncRaftClient of {', '.join(self.endpoints)}>"

"""Behind a proxy that blocks `/multiplex` in any way, a client uses HTTP/1.1."""

import asyncio
import contextlib
import socket

import pytest
from raft_harness import TIMEOUT
from raft_harness.proxy import CHUNK_SIZE, ThrottlingProxy
from raft_py import AsyncRaftClient, RaftClient

NO_RESPONSE = 0


class BlockingProxy(ThrottlingProxy):
    """Rejects `/multiplex` with a status, or closes the connection."""

    def __init__(self, target: int, status: int | None) -> None:
        self.status = status
        self.other_upgrades: list[bytes] = []
        super().__init__(target, float("inf"))

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._filter, caller, called)

    def _filter(self, caller: socket.socket, called: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (request := caller.recv(CHUNK_SIZE)).startswith(b"GET /multiplex "):
                if self.status is None:
                    caller.shutdown(socket.SHUT_RDWR)
                    return
                if self.status != NO_RESPONSE:
                    caller.sendall(b"HTTP/1.1 %d X\r\ncontent-length: 0\r\n\r\n" % self.status)
            if b"\r\nupgrade: " in request:
                self.other_upgrades.append(request)
            called.sendall(request)
            super()._relay(caller, called)


async def read_concurrently(address: str) -> list[object]:
    async with AsyncRaftClient([address], timeout=TIMEOUT) as client:
        return await asyncio.gather(*(client.get("k") for _ in range(10)))


@pytest.mark.parametrize(
    "status", [None, *(pytest.param(it, marks=pytest.mark.full) for it in (403, 502, NO_RESPONSE))]
)
def test_concurrent_watches_and_calls_work(make_cluster, status: int | None) -> None:
    with BlockingProxy(make_cluster(1).start()[0].port, status) as proxy:
        address = f"127.0.0.1:{proxy.port}"
        with RaftClient([address], timeout=TIMEOUT) as client:
            watches = [client.watch("k") for _ in range(3)]
            client.set("k", 1)
            assert [next(iter(watch)).value for watch in watches] == [1, 1, 1]
        assert asyncio.run(read_concurrently(address)) == [1] * 10
        assert proxy.other_upgrades == []

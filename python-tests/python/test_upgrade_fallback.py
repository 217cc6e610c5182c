"""A client that cannot switch protocols at `/multiplex` does so at `/livez`, as 0.12.0 did."""

import asyncio
import contextlib
import socket
import threading
import time

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.proxy import CHUNK_SIZE, ThrottlingProxy
from raft_py import AsyncRaftClient, RaftClient

NO_RESPONSE = 0


class OlderPathProxy(ThrottlingProxy):
    """Switches protocols only at `/livez`. Rejects `/multiplex` with a status, or closes the connection."""

    def __init__(self, target: int, status: int | None, delay: float = 0, switches: bool = True) -> None:
        self.status = status
        self.switches = switches
        self.delay = delay
        self.used_protocols: set[str] = set()
        super().__init__(target, float("inf"))

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._negotiate, caller, called)

    def _negotiate(self, caller: socket.socket, called: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (request := caller.recv(CHUNK_SIZE)).startswith(b"GET /multiplex "):
                time.sleep(self.delay)
                if self.status is None:
                    caller.shutdown(socket.SHUT_RDWR)
                    return
                if self.status != NO_RESPONSE:
                    caller.sendall(b"HTTP/1.1 %d X\r\ncontent-length: 0\r\n\r\n" % self.status)
            protocol = request.partition(b"\r\nupgrade: ")[2].partition(b"\r\n")[0]
            if protocol and self.switches:
                time.sleep(self.delay)
                called.sendall(request.replace(b"GET /livez ", b"GET /multiplex "))
                caller.sendall(called.recv(CHUNK_SIZE))
                if request := caller.recv(CHUNK_SIZE):
                    self.used_protocols.add(protocol.decode())
            called.sendall(request)
            super()._relay(caller, called)


def read_concurrently_until_multiplexed(proxy: OlderPathProxy) -> None:
    async def read() -> None:
        async with AsyncRaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client:
            await asyncio.gather(*(client.get("k") for _ in range(10)))

    def is_multiplexed() -> bool:
        asyncio.run(read())
        return "raft-frames" in proxy.used_protocols

    eventually(is_multiplexed, "the calls are multiplexed")


def assert_several_watches_work(proxy: ThrottlingProxy) -> None:
    with RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client:
        watches = [client.watch("k") for _ in range(3)]
        client.set("k", 1)
        assert [next(iter(watch)).value for watch in watches] == [1, 1, 1]


@pytest.mark.parametrize(
    "status", [None, *(pytest.param(it, marks=pytest.mark.full) for it in (403, 502, NO_RESPONSE))]
)
def test_any_rejection_leads_to_the_older_path(make_cluster, status: int | None) -> None:
    node = make_cluster(1).start()[0]
    with OlderPathProxy(node.port, status) as proxy:
        assert_several_watches_work(proxy)
        assert "raft-http2" in proxy.used_protocols
        read_concurrently_until_multiplexed(proxy)


@pytest.mark.full
def test_each_request_has_its_own_time_limit(make_cluster) -> None:
    with OlderPathProxy(make_cluster(1).start()[0].port, 404, delay=0.28) as proxy:
        read_concurrently_until_multiplexed(proxy)


@pytest.mark.full
def test_watches_work_if_one_path_hangs_and_the_other_declines(make_cluster) -> None:
    with OlderPathProxy(make_cluster(1).start()[0].port, NO_RESPONSE, switches=False) as proxy:
        assert_several_watches_work(proxy)


class SlowUpgradeProxy(ThrottlingProxy):
    """Passes a request for `/multiplex` only after the node has declined one for `/livez`."""

    def __init__(self, target: int) -> None:
        self.has_declined = threading.Event()
        self.exclusive_watches = 0
        super().__init__(target, float("inf"))

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._negotiate, caller, called)

    def _negotiate(self, caller: socket.socket, called: socket.socket) -> None:
        with contextlib.suppress(OSError):
            request = caller.recv(CHUNK_SIZE)
            self.exclusive_watches += request.startswith(b"GET /api/watch")
            if request.startswith(b"GET /multiplex "):
                self.has_declined.wait(TIMEOUT)
            called.sendall(request)
            if request.startswith(b"GET /livez ") and b"\r\nupgrade: " in request:
                caller.sendall(called.recv(CHUNK_SIZE))
                self.has_declined.set()
            super()._relay(caller, called)


@pytest.mark.full
def test_watches_share_a_connection_to_a_node_that_switches_late(make_cluster) -> None:
    with SlowUpgradeProxy(make_cluster(1).start()[0].port) as proxy:
        assert_several_watches_work(proxy)
        assert proxy.exclusive_watches == 1

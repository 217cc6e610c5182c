"""A client works just below, at and above the capacities of its queues, pools, pages and buffers."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from raft_harness import TIMEOUT
from raft_harness.cli_fixtures import Cli
from raft_harness.python_binding import solo
from raft_py import AsyncLock, AsyncRaftClient, RaftClient

pytestmark = pytest.mark.full


async def watches(client: AsyncRaftClient, count: int) -> None:
    opened = await asyncio.gather(*(client.watch(key="k") for _ in range(count)))
    await client.set("k", count)
    assert all(await asyncio.gather(*(watch.next(TIMEOUT) for watch in opened)))


async def multiplexed_calls(client: AsyncRaftClient, count: int) -> None:
    sums = await asyncio.gather(*(client.increment(f"n{count}") for _ in range(count)))
    assert sorted(sums) == list(range(1, count + 1))


async def pooled_connections(client: AsyncRaftClient, count: int) -> None:
    for _ in range(2):
        statuses = await asyncio.gather(*(client.status() for _ in range(count)))
        assert {status["node_id"] for status in statuses} == {"solo"}


async def value_bytes(client: AsyncRaftClient, count: int) -> None:
    await asyncio.gather(*(client.set(key, bytes(count)) for key in "abc"))
    assert await asyncio.gather(*map(client.get, "abc")) == [bytes(count)] * 3


async def lock_waiters(client: AsyncRaftClient, count: int) -> None:
    async def hold() -> int:
        async with AsyncLock(client, "queue", ttl=300) as lock:
            return lock.token

    assert len(set(await asyncio.gather(*(hold() for _ in range(count))))) == count


@pytest.mark.parametrize(
    ("use", "capacity"),
    [
        (watches, 64),  # BURST
        (watches, 128),  # The same with its permits
        (watches, 1025),  # MAX_STREAMS, and the first watch
        (multiplexed_calls, 8),  # INITIAL_DELIVERY_BATCH
        (multiplexed_calls, 1024),  # MAX_SEND_BATCH
        (pooled_connections, 64),  # MAX_IDLE_CONNECTIONS
        (value_bytes, 16 << 10),  # MAX_MULTIPLEXED_BODY
        (value_bytes, 64 << 10),  # READ_BUFFER_SIZE
        (lock_waiters, 32),  # MAX_CONCURRENT_WAITER_READS
    ],
)
def test_concurrent_calls(use: Callable[[AsyncRaftClient, int], Awaitable[None]], capacity: int) -> None:
    async def main(address: str) -> None:
        for count in range(capacity - 1, capacity + 3):
            async with AsyncRaftClient([address], timeout=TIMEOUT) as client:
                await use(client, count)

    with solo() as node:
        asyncio.run(main(node.address))


def test_targets_around_the_longest_that_is_multiplexed() -> None:
    async def main(address: str) -> None:
        # A percent sign takes three bytes, so these targets have all lengths around 2,048.
        keys = ["%" * 650 + "k" * count for count in range(120)]
        async with AsyncRaftClient([address], timeout=TIMEOUT) as client:
            await asyncio.gather(*(client.set(key, key.encode()) for key in keys))
            assert await asyncio.gather(*map(client.get, keys)) == [key.encode() for key in keys]

    with solo() as node:
        asyncio.run(main(node.address))


@pytest.mark.long
@pytest.mark.parametrize("count", [255, 256, 257])
def test_closing_revokes_all_leases_in_time(client_cli: Cli, count: int) -> None:
    with RaftClient([client_cli.node.address], timeout=TIMEOUT) as client:
        leases = [client.lease(300).start() for _ in range(count)]
        assert len(client_cli.json("lease", "list")["leases"]) == len(leases)
    assert client_cli.json("lease", "list")["leases"] == []

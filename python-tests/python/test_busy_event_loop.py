"""A busy event loop gets the changes of a watch in few iterations, and its other tasks still run."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_py import AsyncRaftClient, AsyncWatch, ForkedError, Key, NotRunningError, RaftClient, RaftNode
from raft_py._adapters.connection import Connection
from raft_py._coroutines import Mode
from raft_py._kv import watch as watch_module
from raft_py.channels import RaftChannelLayer

COUNT = 200


@pytest.fixture(params=["client", pytest.param("node", marks=pytest.mark.full)])
def location(node: RaftNode, request: pytest.FixtureRequest) -> Iterator[object]:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield client if request.param == "client" else node


async def iterations_until(work: Awaitable[Any]) -> int:
    """Counts the iterations of a busy event loop."""
    task, count = asyncio.ensure_future(work), 0
    while not task.done() and count < 10 * COUNT:
        time.sleep(0.01)
        await asyncio.sleep(0)
        count += 1
    task.result()
    return count


async def values(watch: AsyncWatch[Any], count: int) -> list[Any]:
    return [(await watch.__anext__()).value for _ in range(count)]


def has_received(watch: AsyncWatch[Any]) -> bool:
    return watch._handle.native.received_changes(watch._native, watch.revision) is not None


def test_messages_for_other_groups_do_not_delay_a_channel(node: RaftNode, location: object) -> None:
    async def send(layer: RaftChannelLayer, channel: str) -> None:
        await asyncio.gather(*(layer.group_send("other", n) for n in range(COUNT)))
        await layer.send(channel, "last")

    async def main(layer: RaftChannelLayer) -> int:
        channel = await layer.new_channel()
        with ThreadPoolExecutor() as pool:  # This blocks the loop.
            pool.submit(asyncio.run, send(RaftChannelLayer(node), channel)).result()
        return await iterations_until(layer.receive(channel))

    assert asyncio.run(main(RaftChannelLayer(location))) < COUNT


@pytest.mark.full
def test_a_backlog_keeps_its_order_and_revisions(node: RaftNode, location: object) -> None:
    async def read(watch: AsyncWatch[Any]) -> None:
        for n, revision in enumerate(revisions):
            assert (await values(watch, 1), watch.revision) == ([n], revision)

    async def main() -> int:
        async with await Connection(location, Mode.ASYNC).watch_key("key", revisions[0] - 1) as watch:
            return await iterations_until(read(watch))

    revisions = [node.set("key", n) for n in range(COUNT)]
    assert asyncio.run(main()) < COUNT


@pytest.mark.full
def test_a_watch_reads_only_a_mebibyte_ahead(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address]) as client, await client.watch("key") as watch:
            revisions = [node.set("key", bytes([n]) * 400_000) for n in range(8)]
            assert (await values(watch, 1))[0][0] == 0

            def received(n: int) -> bool:
                return watch._handle.native.received_changes(watch._native, revisions[n - 1]) is not None

            eventually(lambda: received(2), "it reads ahead")
            await asyncio.sleep(0.2)
            assert not received(3)

    asyncio.run(main())


@pytest.mark.full
def test_a_slow_reader_lets_other_tasks_run_and_loses_nothing_when_cancelled(node: RaftNode) -> None:
    async def read(watch: AsyncWatch[Any], seen: list[int]) -> None:
        async for change in watch:
            seen.append(change.value)
            time.sleep(watch_module._TIME_SLICE)

    async def main() -> None:
        async with AsyncRaftClient([node.address]) as client, await client.watch("key") as watch:
            seen: list[int] = []
            for n in range(20):
                node["key"] = n
            reader = asyncio.create_task(read(watch, seen))
            while not seen:
                await asyncio.sleep(0)
            reader.cancel()
            await asyncio.wait([reader])
            assert len(seen) == 1
            assert await values(watch, 19) == list(range(1, 20))

    asyncio.run(main())


@pytest.mark.full
@pytest.mark.parametrize("closed", ["watch", "client"])
def test_closing_discards_the_revisions_that_were_read_ahead(node: RaftNode, closed: str) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address]) as client, await client.watch() as watch:
            revision = node.txn([], [Key("a").set(1), Key("b").set(2)]).revision
            node["c"] = 3
            assert await values(watch, 2) == [1, 2]
            eventually(lambda: has_received(watch), "it reads ahead")
            if closed == "watch":
                watch.close()
            else:
                await client.close()
            with pytest.raises(NotRunningError):
                await watch.next(TIMEOUT)
            assert watch.revision == revision

    asyncio.run(main())


@pytest.mark.full
def test_a_forked_child_cannot_use_the_watch_of_its_parent(node: RaftNode) -> None:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        watch = asyncio.run(Connection(client, Mode.ASYNC).watch_key("key", None))
        node["key"] = 1
        assert asyncio.run(values(watch, 1)) == [1]
        if (child := os.fork()) == 0:
            try:
                with pytest.raises(ForkedError):
                    asyncio.run(watch.next(1))
                watch.close()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        node["key"] = 2
        assert asyncio.run(values(watch, 1)) == [2]

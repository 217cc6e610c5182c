"""`RaftNode.aio`, and waits for a blocking watch through `call_async`."""

import asyncio
import gc
import random
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncCache,
    AsyncLock,
    AsyncStore,
    BadRequestError,
    Key,
    NoLeaderError,
    NotRunningError,
    RaftNode,
    call_async,
)

CHANGES = 200


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[list[RaftNode]]:
    """Two members, whose calls notice an outage soon."""
    ports = dict(zip("ab", free_ports(2), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    first, second = (
        RaftNode(name, port, peers=peers, data_dir=tmp_path / name, request_timeout=1)
        for name, port in ports.items()
    )
    with first, second:
        first.set("ready", 1, timeout=TIMEOUT)
        yield [first, second]


async def _attempt(wait: Awaitable[Any], seconds: float) -> Any:
    """Cancels a wait after this time. Returns its result, or None if it was cancelled."""
    task = asyncio.ensure_future(wait)
    await asyncio.wait({task}, timeout=seconds)
    task.cancel()
    await asyncio.wait({task})
    return None if task.cancelled() else task.result()


async def _follow_with_cancellations(store: AsyncStore, take: Callable[[], Awaitable[Any]]) -> list[int]:
    """Writes a series of numbers. Returns those that two impatient consumers get."""
    chance = random.Random(1)
    seen: list[int] = []

    async def write() -> None:
        for n in range(0, CHANGES, 2):
            await store.txn([], [Key("n/0").set(n), Key("n/1").set(n + 1)])
            await asyncio.sleep(chance.random() / 300)

    async def record() -> None:
        seen.append((await take()).value)

    async def consume() -> None:
        while CHANGES - 1 not in seen:
            await _attempt(record(), chance.random() / 500)

    await asyncio.wait_for(asyncio.gather(write(), consume(), consume()), TIMEOUT)
    return seen


@pytest.mark.parametrize("workers", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_node_can_be_awaited_until_it_stops(tmp_path: Path, workers: bool) -> None:
    async def main() -> None:
        async with store.lease(300) as lease, AsyncLock(store, "lock"), AsyncCache(store, "me") as cache:
            await store.set("me", 1, lease=lease)
            await cache.refresh()
            assert (await store.get("me"), cache["me"]) == (1, 1)
        assert [item async for item in store.items()] == []
        watch = await store.watch("n/")
        assert await _follow_with_cancellations(store, watch.next) == list(range(CHANGES))
        stopping = asyncio.create_task(asyncio.to_thread(node.stop))
        with pytest.raises(NotRunningError):
            await asyncio.wait_for(anext(watch), TIMEOUT)
        await stopping
        with pytest.raises(NotRunningError):
            await store.get("n/0")

    node = solo(data_dir=tmp_path, workers=workers)
    store = node.aio
    with node:
        asyncio.run(main())
    with node:
        assert asyncio.run(store.get("n/1")) == CHANGES - 1


@pytest.mark.full
def test_several_event_loops_can_await_a_node_at_once(node: RaftNode) -> None:
    async def count() -> None:
        await asyncio.gather(*(node.aio.increment("n") for _ in range(50)))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: asyncio.run(count()), range(8)))
    assert node["n"] == 400


@pytest.mark.full
def test_a_loop_over_a_watch_survives_an_outage_and_ends_with_a_removal(pair: list[RaftNode]) -> None:
    async def main() -> None:
        watch = await node.aio.watch("w/", timeout=TIMEOUT)
        change = asyncio.ensure_future(anext(watch))
        await asyncio.to_thread(other.stop)
        await asyncio.sleep(4)  # Several times the timeout of the node.
        await asyncio.to_thread(other.start)
        await other.aio.set("w/1", 1, timeout=TIMEOUT)
        assert (await asyncio.wait_for(change, TIMEOUT)).value == 1
        await other.aio.remove_member(node.node_id, timeout=TIMEOUT)
        with pytest.raises(NoLeaderError, match="removed"):
            await asyncio.wait_for(anext(watch), TIMEOUT)

    node, other = pair
    asyncio.run(main())


def test_a_cancelled_wait_for_a_blocking_watch_loses_no_change(node: RaftNode) -> None:
    with node.watch("n/") as watch:
        seen = asyncio.run(_follow_with_cancellations(node.aio, lambda: call_async(watch.next)))
    assert seen == list(range(CHANGES))


@pytest.mark.full
def test_later_calls_join_a_cancelled_wait(node: RaftNode) -> None:
    async def give_up() -> int:
        """Returns the number of futures that remain."""
        for _ in range(100):
            await _attempt(call_async(watch.next), 0.001)
        assert await call_async(watch.next, timeout=0.01) is None
        assert await asyncio.wait_for(call_async(node.keys, "missing/"), TIMEOUT) == []
        gc.collect()
        return sum(type(it) is asyncio.Future for it in gc.get_objects())

    with node.watch("n/") as watch:
        assert asyncio.run(call_async(watch.next, 0.01)) is None
        with pytest.raises(BadRequestError):
            asyncio.run(call_async(watch.next, 0))
        assert asyncio.run(give_up()) < 100
        assert watch.next(0.01) is None
        revision = node.set("n/1", 1)
        node.set("n/2", 2)
        assert watch.revision < revision
        assert [next(watch).value, asyncio.run(call_async(watch.next)).value] == [1, 2]
        asyncio.run(give_up())
    with pytest.raises(NotRunningError):
        watch.next(TIMEOUT)


@pytest.mark.full
def test_the_error_of_a_cancelled_wait_reaches_no_later_caller(pair: list[RaftNode]) -> None:
    async def main() -> None:
        await _attempt(call_async(watch.next), 0.01)
        other.stop()
        with suppress(NoLeaderError):  # The cancelled wait fails meanwhile.
            await node.aio.get("w/1", timeout=4)
        other.start()
        node.set("w/1", 1, timeout=TIMEOUT)
        assert (await call_async(watch.next)).value == 1

    node, other = pair
    with node.watch("w/", timeout=TIMEOUT) as watch:
        asyncio.run(main())


@pytest.mark.full
def test_a_forked_child_waits_for_nothing_of_its_parent() -> None:
    done = run("""
        import asyncio, raft_py

        async def give_up():
            await asyncio.wait({asyncio.ensure_future(raft_py.call_async(watch.next))}, timeout=0.1)

        with solo() as node, node.watch() as watch:
            store = node.aio
            asyncio.run(store.get("k"))
            asyncio.run(give_up())
            if os.fork() == 0:
                awaited = lambda: raft_py.call_async(watch.next), lambda: store.get("k")
                for call in (watch.next, *(lambda it=it: asyncio.run(it()) for it in awaited)):
                    try:
                        call()
                    except raft_py.RaftError as error:
                        print(type(error).__name__, flush=True)
                os._exit(0)
            os.wait()
            asyncio.run(store.set("k", 1))
            print(watch.next(30).value)
    """)
    assert done.stdout.split() == [*3 * ["ForkedError"], "1"], done.stderr

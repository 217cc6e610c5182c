"""A blocking method of the store or a recipe writes and takes nothing after its `call_async` is cancelled."""

import asyncio
import operator
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import leaderless
from raft_py import (
    Barrier,
    Counter,
    Election,
    Key,
    Lock,
    Queue,
    QueueCounts,
    RaftClient,
    RaftError,
    RaftNode,
    RaftTimeoutError,
    Semaphore,
    call_async,
)


async def cancel_when(is_waiting: Callable[[], object], *calls: Awaitable[Any]) -> None:
    tasks = [asyncio.ensure_future(call) for call in calls]
    await asyncio.sleep(0.1)
    await asyncio.to_thread(eventually, is_waiting, "the calls wait")
    assert all(task.cancel() for task in tasks)
    await asyncio.wait(tasks)


def test_cancelled_writes_are_not_sent_to_the_next_leader() -> None:
    ports = free_ports(2)
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    first, second = (
        RaftNode(name, port, peers=peers, ephemeral=True, request_timeout=TIMEOUT)
        for name, port in zip(peers, ports, strict=True)
    )

    async def main() -> None:
        await cancel_when(
            lambda: True,
            call_async(first.set, "set", 1),
            call_async(operator.setitem, first, "item", 1),
            call_async(first.txn, [], [Key("txn").set(1)]),
            call_async(Counter(first, "counter").add),
        )
        with second:
            await call_async(first.set, "acknowledged", 1)
            await asyncio.sleep(0.3)
            assert first.keys() == ["acknowledged"]

    with first:
        asyncio.run(main())


@pytest.mark.parametrize("method", ["get", "claim"])
def test_a_cancelled_consumer_takes_no_job(node: RaftNode, method: str) -> None:
    queue = Queue(node, f"jobs-{method}", TIMEOUT)

    async def main() -> None:
        await cancel_when(lambda: True, call_async(getattr(queue, method), TIMEOUT))
        queue.put_many(["first", "second"])
        await asyncio.sleep(0.3)
        assert await call_async(queue.get, False) == "first"
        with await call_async(queue.claim, TIMEOUT) as job:
            assert job.value == "second"

    asyncio.run(main())
    assert queue.counts() == QueueCounts(0, 0, 0, 0)


@pytest.fixture(params=[Lock, Semaphore, Election])
def contender(request: pytest.FixtureRequest, node: RaftNode) -> tuple[Any, Any]:
    """The methods that acquire and release."""
    if request.param is Election:
        election = Election(node, "turn", TIMEOUT)
        return election.campaign, election.resign
    lock = Lock(node, "turn", TIMEOUT) if request.param is Lock else Semaphore(node, "turn", 1, TIMEOUT)
    return lock.acquire, lock.release


def test_a_cancelled_contender_leaves_the_queue(node: RaftNode, contender: tuple[Any, Any]) -> None:
    acquire, release = contender

    async def main() -> None:
        with Lock(node, "turn", TIMEOUT):
            await cancel_when(lambda: len(node.keys("turn/")) == 2, call_async(acquire))
            eventually(lambda: len(node.keys("turn/")) == 1, "it has left")
        assert await call_async(acquire, timeout=TIMEOUT)
        release()

    asyncio.run(main())
    assert node.keys() == []


def test_a_lock_that_is_acquired_during_the_cancellation_is_released(node: RaftNode) -> None:
    lock = Lock(node, "turn", TIMEOUT)

    async def main() -> None:
        task = asyncio.create_task(call_async(lock.acquire))
        await asyncio.sleep(0)
        eventually(lambda: lock.is_held, "the thread has it")  # The event loop is blocked meanwhile.
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()

    asyncio.run(main())
    eventually(lambda: not lock.is_held and node.keys() == [], "it is released")


@pytest.mark.full
def test_a_cancelled_wait_for_a_shared_lock_leaves_its_holder_alone(node: RaftNode) -> None:
    with Lock(node, "turn", TIMEOUT) as lock:
        asyncio.run(cancel_when(lambda: True, call_async(lock.acquire)))
        assert lock.is_held
    assert lock.acquire(TIMEOUT)
    lock.release()


def test_a_cancelled_party_has_not_arrived(node: RaftNode) -> None:
    barrier = Barrier(node, "start", 2, TIMEOUT)
    asyncio.run(cancel_when(lambda: node.keys("start/"), call_async(barrier.wait, TIMEOUT)))
    with pytest.raises(RaftTimeoutError, match="1 of 2 arrived"):
        barrier.wait(0)


@pytest.mark.full
def test_the_timeouts_of_a_burst_begin_in_turn() -> None:
    async def main() -> None:
        calls = [asyncio.create_task(call_async(node.set, "k", n, timeout=TIMEOUT)) for n in range(64)]
        late = asyncio.create_task(call_async(node.set, "k", 0, timeout=0.01))
        await asyncio.sleep(0.5)
        assert not late.done()
        calls[0].cancel()
        with pytest.raises(RaftError):
            await late

    with leaderless() as node:
        asyncio.run(main())


def test_an_overridden_method_runs_on_a_thread(node: RaftNode) -> None:
    class Tagged(RaftClient):
        def set(self, key: str, value: Any, **options: Any) -> int:
            return super().set(key, [value, threading.current_thread().name[:9]], **options)

    with Tagged([node.address], timeout=TIMEOUT) as client:
        asyncio.run(call_async(operator.setitem, client, "k", 1))
        assert node["k"] == [1, "raft-call"]
        asyncio.run(call_async(operator.delitem, client, "k"))
        with pytest.raises(KeyError):
            asyncio.run(call_async(operator.delitem, client, "k"))


def test_a_task_can_wait_for_a_lock_that_it_has_handed_to_another(node: RaftNode) -> None:
    async def main() -> None:
        assert await call_async(lock.acquire)
        assert not await call_async(lock.acquire, timeout=0)
        asyncio.get_running_loop().call_later(0.1, lock.release)
        assert await call_async(lock.acquire, timeout=TIMEOUT)
        lock.release()

    lock = Lock(node, "job")
    asyncio.run(main())

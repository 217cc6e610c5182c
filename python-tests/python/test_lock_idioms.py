"""Locks and queues work like those of the standard library, and async recipes take a node."""

import asyncio
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from raft_harness import eventually
from raft_harness.python_binding import run, running, solo
from raft_py import (
    AsyncBarrier,
    AsyncCounter,
    AsyncElection,
    AsyncLock,
    BadRequestError,
    Lock,
    NotRunningError,
    Queue,
    QueueEmptyError,
    RaftNode,
    Semaphore,
)


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo(request_timeout=30) as node:
        yield node


def test_the_first_argument_can_be_blocking(node: RaftNode) -> None:
    def use(lock: Lock | Semaphore, *arguments: float) -> bool:
        is_acquired = lock.acquire(*arguments)
        lock.release()
        return is_acquired

    queue, other = Queue(node, "q"), Lock(node, "l")
    with ThreadPoolExecutor() as pool:
        with Lock(node, "l"):
            waits = [
                pool.submit(use, Lock(node, "l"), True),
                pool.submit(use, Semaphore(node, "l", 1), True, -1),
                pool.submit(queue.get, True),
            ]
            early = wait(waits, timeout=1.5).done
            queue.put(True)
            assert not early
            assert not any([other.acquire(blocking=False), other.acquire(True, 0.01), other.acquire(0.01)])
        assert all(done.result(30) for done in waits)
    with pytest.raises(QueueEmptyError):
        queue.get(block=False)
    with pytest.raises(BadRequestError, match="contradicts"):
        other.acquire(False, 5)


def test_threads_share_a_lock(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    def work(n: int) -> None:
        with locks[n % 2] as lock:
            node["n"] = node.get("n", 0) + 1
            assert lock.is_held

    locks, interval = [Lock(node, "l"), Lock(node, "l")], sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(work, range(120)))
    finally:
        sys.setswitchinterval(interval)
    assert dict(node.items()) == {"n": 120}
    assert "was lost" not in caplog.text


def test_a_thread_that_lost_a_shared_lock_stays_fenced(node: RaftNode) -> None:
    def follow() -> bool:
        with lock:
            return bool(node.txn([lock.guard], []))

    with ThreadPoolExecutor() as pool:
        with Lock(node, "l") as lock:
            node.delete(prefix="l/")
            eventually(lambda: not lock.is_held, "it is lost")
            following = pool.submit(follow)
            assert not wait([following], timeout=0.3).done
            assert not node.txn([lock.guard], [])
        assert following.result(30)


def test_on_lost_can_reacquire_the_lock(node: RaftNode) -> None:
    reacquired = threading.Event()
    with Lock(node, "l", on_lost=lambda: lock.acquire() and reacquired.set()) as lock:
        node.delete(prefix="l/")
        assert reacquired.wait(30)
    assert node.keys() == []


def test_a_wait_for_another_thread_ends_with_its_timeout_or_node(node: RaftNode) -> None:
    with ThreadPoolExecutor() as pool, Lock(node, "l") as lock:
        waiting = pool.submit(lock.acquire)
        assert not pool.submit(lock.acquire, timeout=0.1).result(30)
        assert lock.is_held
        node.stop()
        assert isinstance(waiting.exception(30), NotRunningError)


def test_a_forked_child_ignores_the_waiting_threads_of_its_parent(node: RaftNode) -> None:
    done = run(f"""
        lock = Lock(RaftClient(["{node.address}"]), "l")
        lock.acquire()
        threading.Thread(target=lambda: lock.acquire() and lock.release()).start()
        while not lock._local_queue:
            time.sleep(0.01)
        if os.fork() == 0:
            print(lock.acquire(30))
            lock.release()
            os._exit(0)
        lock.release()
        os.wait()
    """)
    assert done.stdout == "True\n", done.stderr


def test_async_recipes_take_a_node_and_tasks_share_a_lock(node: RaftNode) -> None:
    lock, counter = AsyncLock(node, "l"), AsyncCounter(node, "n")

    async def work() -> None:
        async with lock:
            assert await counter.get() + 1 == await counter.add()

    async def lead(_: AsyncElection) -> int:
        if await counter.add() == 10:
            node.delete(prefix="e/")
            await asyncio.sleep(600)
        return await counter.get()

    async def main() -> None:
        async with lock:
            cancelled, *tasks = [asyncio.create_task(work()) for _ in range(10)]
            await asyncio.sleep(0)
            cancelled.cancel()
        await asyncio.gather(*tasks)
        assert await AsyncElection(node, "e").run(lead) == 11
        assert set(await asyncio.gather(*(AsyncBarrier(node, "b", 2).wait(30) for _ in range(2)))) == {0, 1}

    asyncio.run(main())
    assert node.keys() == ["n"]


@pytest.mark.full
def test_a_wait_without_a_leader_is_not_silent() -> None:
    with running('Lock(leaderless().start(), "l").acquire()') as process:
        assert any("still waiting for the cluster" in line for line in process.stderr)

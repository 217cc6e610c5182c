"""Locks and queues work like those of the standard library, and async recipes take a node."""

import asyncio
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from unittest.mock import Mock

import pytest
from raft_harness import TIMEOUT, eventually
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
from raft_py._kv import requests


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


def test_the_first_argument_can_be_blocking(node: RaftNode) -> None:
    def use(lock: Lock | Semaphore, *arguments: float) -> bool:
        is_acquired = lock.acquire(*arguments)
        lock.release()
        return is_acquired

    queue, other = Queue(node, "q"), Lock(node, "l", TIMEOUT)
    with ThreadPoolExecutor() as pool:
        with Lock(node, "l", TIMEOUT):
            waits = [
                pool.submit(use, Lock(node, "l", TIMEOUT), True),
                pool.submit(use, Semaphore(node, "l", 1, TIMEOUT), True, -1),
                pool.submit(queue.get, True),
            ]
            early = wait(waits, timeout=1.5).done
            queue.put(True)
            assert not early
            assert not any([other.acquire(blocking=False), other.acquire(True, 0.01), other.acquire(0.01)])
        assert all(done.result(TIMEOUT) for done in waits)
    with pytest.raises(QueueEmptyError):
        queue.get(block=False)
    with pytest.raises(BadRequestError, match="contradicts"):
        other.acquire(False, 5)


def test_threads_share_a_lock(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    def work(n: int) -> None:
        with locks[n % 2] as lock:
            node["n"] = node.get("n", 0) + 1
            assert lock.is_held

    locks, interval = [Lock(node, "l", TIMEOUT), Lock(node, "l", TIMEOUT)], sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(work, range(120)))
    finally:
        sys.setswitchinterval(interval)
    assert dict(node.items()) == {"n": 120}
    assert "was lost" not in caplog.text


@pytest.mark.full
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
        assert following.result(TIMEOUT)


@pytest.mark.full
def test_on_lost_can_reacquire_the_lock(node: RaftNode) -> None:
    reacquired = threading.Event()
    with Lock(node, "l", on_lost=lambda: lock.acquire() and reacquired.set()) as lock:
        node.delete(prefix="l/")
        assert reacquired.wait(TIMEOUT)
    assert node.keys() == []


@pytest.mark.full
def test_a_wait_for_another_thread_ends_with_its_timeout_or_node(node: RaftNode) -> None:
    with ThreadPoolExecutor() as pool, Lock(node, "l") as lock:
        waiting = pool.submit(lock.acquire)
        assert not pool.submit(lock.acquire, timeout=0.1).result(TIMEOUT)
        assert lock.is_held
        node.stop()
        assert isinstance(waiting.exception(TIMEOUT), NotRunningError)


@pytest.mark.full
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


@pytest.mark.full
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
        assert set(await asyncio.gather(*(AsyncBarrier(node, "b", 2).wait(TIMEOUT) for _ in range(2)))) == {
            0,
            1,
        }

    asyncio.run(main())
    assert node.keys() == ["n"]


@pytest.mark.full
def test_a_wait_without_a_leader_is_not_silent() -> None:
    with running('Lock(leaderless().start(), "l").acquire()') as process:
        assert any("still waiting for the cluster" in line for line in process.stderr)


def lose(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    """Waits for the loss without reading `is_held`."""
    node.delete(prefix="l/")
    eventually(lambda: "was lost" in caplog.text, "it is lost")


@pytest.mark.parametrize("method", ["acquire", "__enter__"])
@pytest.mark.full
def test_a_former_holder_cannot_use_the_lock_of_its_successor(
    node: RaftNode, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    lock = Lock(node, "l", on_lost=None if method == "acquire" else lambda: None)
    assert lock.acquire()
    token = lock.token
    lose(node, caplog)
    with ThreadPoolExecutor(1) as successor:
        assert successor.submit(getattr(lock, method)).result(TIMEOUT)
        assert not lock.acquire(blocking=False)
        assert (lock.is_held, lock.token, node.txn([lock.guard], []).succeeded) == (False, token, False)
        lock.release()
        assert successor.submit(lambda: lock.is_held and node.txn([lock.guard], [])).result(TIMEOUT)
        successor.submit(lock.release).result(TIMEOUT)
    with lock:
        assert node.txn([lock.guard], [])


@pytest.mark.full
def test_a_former_holder_task_is_fenced_until_it_reacquires(
    node: RaftNode, caplog: pytest.LogCaptureFixture
) -> None:
    lock, barrier = AsyncLock(node, "l"), asyncio.Barrier(2)

    async def succeed() -> None:
        assert await lock.acquire()
        await barrier.wait()
        await barrier.wait()
        await lock.release()

    async def main() -> None:
        assert await lock.acquire()
        lose(node, caplog)
        successor = asyncio.create_task(succeed())
        await barrier.wait()
        assert not node.txn([lock.guard], [])
        await asyncio.gather(barrier.wait(), successor)
        async with lock:
            assert node.txn([lock.guard], [])

    asyncio.run(main())
    assert node.keys() == []


@pytest.mark.full
def test_a_pool_can_release_in_any_thread(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    lock = Lock(node, "l")
    assert lock.acquire()
    lose(node, caplog)
    with ThreadPoolExecutor(1) as other:
        for call in (lock.acquire, lock.release, lock.release, lock.acquire):
            other.submit(call).result(TIMEOUT)
    lock.release()
    assert node.keys() == []


@pytest.mark.full
def test_another_thread_can_recover_from_a_known_loss(node: RaftNode) -> None:
    with ThreadPoolExecutor(1) as supervisor, Lock(node, "l") as lock:
        node.delete(prefix="l/")
        eventually(lambda: not lock.is_held, "it is lost")
        assert supervisor.submit(lock.acquire).result(TIMEOUT)
        assert node.txn([lock.guard], [])
    assert node.keys() == []


@pytest.mark.full
def test_a_multiprocessing_child_releases_its_locks_but_not_early(node: RaftNode) -> None:
    done = run(f"""
        import multiprocessing
        client = RaftClient(["{node.address}"], timeout=30)
        def outlast(lock):
            threading.main_thread().join()
            print(lock.is_held)
            lock.release()
        def work(has_thread):
            lock = Lock(client, "child", ttl=300)
            lock.acquire()
            if has_thread:
                threading.Thread(target=outlast, args=[lock]).start()
        with Lock(client, "parent"):
            for has_thread in (True, False):
                child = multiprocessing.get_context("fork").Process(target=work, args=[has_thread])
                child.start()
                child.join()
            print(len(client.keys("parent/")), client.keys("child/"))
    """)
    assert done.stdout == "True\n1 []\n", done.stderr


@pytest.mark.full
def test_an_uncontended_lock_and_release_make_two_requests(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    handle = node._backend.handle()
    monkeypatch.setattr(handle, "native", native := Mock(wraps=handle.native))
    with Lock(node, "l"):
        pass
    assert [name for name, *_ in native.method_calls] == ["register_lease", "join_queue", "revoke"]


@pytest.mark.full
def test_a_barriers_party_whose_response_was_lost_keeps_its_position(node: RaftNode) -> None:
    with node.lease(60) as lease:
        request = requests.arrive_at_barrier("b/", lease.id)
        created = node._send(request)
        assert [node._send(request)] == [item.created for item in node.items(prefix="b/")] == [created]

"""Recipes keep their guarantees when a fault occurs at the worst moment."""

import asyncio
import contextlib
import itertools
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.process import server_binary
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncElection,
    AsyncLock,
    AsyncQueue,
    AsyncRaftClient,
    Barrier,
    DiskFullError,
    Election,
    Lock,
    NotRunningError,
    Queue,
    RaftClient,
    RaftError,
    RaftNode,
    Semaphore,
)
from raft_py._kv.recipe_io import BlockingIo
from raft_py._kv.requests import Request
from raft_py._recipes import shared_queue

pytestmark = pytest.mark.full

# Much longer than any of these tests waits.
TTL = 300
LOCK_FILES = "lock_base.py", "local_waiting.py", "lease.py", "recipe_io.py"


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        node.keys()  # The election would use up most of a short timeout.
        yield node


class InterceptingClient(RaftClient):
    """Calls `before` with each request of a recipe."""

    before: Callable[[Request[Any]], object]

    def _send(self, request: Request[Any], *options: Any) -> Any:
        self.before(request)
        return super()._send(request, *options)


def test_waits_time_out_in_an_outage_and_leave_the_wait_queue(tmp_path: Path, timed: bool) -> None:
    limit = 5

    def overrun(wait: Callable[[], object]) -> float:
        began = time.monotonic()
        with pytest.raises((RaftError, asyncio.TimeoutError)):
            wait()
        return time.monotonic() - began - limit

    node = solo(data_dir=tmp_path).start()
    other = AsyncRaftClient([node.address])
    with RaftClient([node.address]) as client, ThreadPoolExecutor(5) as pool:
        held = Lock(client, "l", TTL)
        assert held.acquire()
        waits: list[Callable[[], object]] = [
            lambda: Lock(client, "l", TTL).acquire(limit),
            lambda: Election(client, "l", TTL).campaign(timeout=limit),
            lambda: Barrier(client, "b", 2, TTL).wait(limit),
            lambda: asyncio.run(AsyncLock(other, "l", TTL).acquire(limit)),
            lambda: asyncio.run(asyncio.wait_for(AsyncLock(other, "l", TTL).acquire(), limit)),
        ]
        overruns = pool.map(overrun, waits)
        eventually(lambda: len(node.keys()) == 6, "all wait")
        node.stop()
        longest = max(overruns)
        if timed:
            assert longest < 0.9
        with node:
            eventually(lambda: len(node.keys()) == 1, "only the holder is left, although the loops are gone")
            held.release()
    asyncio.run(other.close())


def test_closing_a_client_ends_what_was_released_in_an_outage(tmp_path: Path) -> None:
    node = solo(data_dir=tmp_path).start()
    client = RaftClient([node.address], timeout=2)
    lock = Lock(client, "lock", TTL)
    assert lock.acquire()
    node.stop()
    lock.release()
    with node:
        client.close()
        assert node.keys() == []


def is_transaction_of_waiter(request: Request[Any], node: RaftNode) -> bool:
    """Whether it writes. The first transaction only joins the queue."""
    is_write = '"set"' in request.body or '"delete"' in request.body
    return request.path == "/api/txn" and is_write and bool(node.keys("barrier/"))


def test_a_barrier_keeps_its_time_limit_if_only_reads_work(node: RaftNode) -> None:
    def refuse(request: Request[Any]) -> None:
        assert time.monotonic() < end, "it still waits"
        if is_transaction_of_waiter(request, node):
            raise DiskFullError

    end = time.monotonic() + TIMEOUT
    with InterceptingClient([node.address]) as client:
        client.before = refuse
        with pytest.raises(DiskFullError):
            Barrier(client, "barrier", 1).wait(0.1)


def test_a_party_that_is_counted_while_its_time_runs_out_continues(node: RaftNode) -> None:
    def arrive(request: Request[Any]) -> None:
        if not places and (request.method == "DELETE" or is_transaction_of_waiter(request, node)):
            places.append(Barrier(node, "barrier", 2).wait(TIMEOUT))

    places: list[int] = []
    with InterceptingClient([node.address]) as client:
        client.before = arrive
        places.append(Barrier(client, "barrier", 2).wait(0))
    assert places == [1, 0]


@pytest.mark.parametrize("deleted", ["all", "the next"])
def test_a_waiter_whose_key_is_deleted_queues_again(node: RaftNode, deleted: str) -> None:
    """Without a key, it would hold the lock at the same time as the next contender."""
    holder = Lock(node, "lock", TTL, on_lost=lambda: None)
    waiter = Lock(node, "lock", TTL)
    with holder, ThreadPoolExecutor() as pool:
        (first,) = node.keys()
        waiting = pool.submit(waiter.acquire, 30)
        eventually(lambda: len(node.keys()) == 2, "it waits")
        time.sleep(0.1)  # It reads the queue.
        if deleted == "all":
            node.delete(prefix="lock/")
        else:
            node.delete(*set(node.keys()) - {first})
            holder.release()
        assert waiting.result(TIMEOUT)
        assert node.txn([waiter.guard], [])
        waiter.release()


def test_a_holder_does_not_keep_the_lease_of_another_in_a_new_cluster() -> None:
    """A node without a data directory restarts empty, and reuses the same revisions and ids."""
    with solo() as node, RaftClient([node.address]) as before, RaftClient([node.address]) as after:
        old = Lock(before, "lock", TTL)
        assert old.acquire()
        node.stop()
        node.start()
        with Lock(after, "lock", TTL) as new:
            assert not after.txn([old.guard], [])
            old.release()
            assert after.txn([new.guard], [])


def test_the_command_has_a_lease_that_no_other_cluster_has() -> None:
    def keys() -> str:
        with solo() as node:
            client = [str(server_binary()), "client", "--endpoints", node.address]
            command = [*client, "lock", "lock", "--", *client, "keys"]
            return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True).stdout

    assert keys() != keys()


def _is_interrupted(call: Callable[[], object], step: int, files: tuple[str, ...] = LOCK_FILES) -> bool:
    """Raises KeyboardInterrupt at one of the points where Python handles signals. Returns whether the call
    got that far."""
    steps = itertools.count()

    def profile(frame: FrameType, event: str, _: object) -> None:
        is_ours = frame.f_code.co_filename.endswith(files)
        if is_ours and event in ("call", "c_return") and next(steps) == step:
            raise KeyboardInterrupt

    sys.setprofile(profile)
    try:
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_ctrl_c_at_any_moment_leaves_no_lock_without_an_owner(node: RaftNode) -> None:
    for step in itertools.count():
        lock = Lock(node, "lock", TTL)
        is_interrupted = _is_interrupted(lock.acquire, step)
        if is_interrupted:
            assert node.keys() == [], f"step {step} of acquire"
            assert lock.acquire(10)
        if _is_interrupted(lock.release, step) and lock.is_held:  # It had not begun.
            lock.release()
        assert node.keys() == [], f"step {step} of release"
        if not is_interrupted:
            break
    assert step > 30


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_ctrl_c_at_any_moment_leaves_no_place_at_a_gate(node: RaftNode) -> None:
    files = "local_waiting.py", "shared_queue.py"
    semaphore = Semaphore(node, "s", 2, TTL)
    queue = shared_queue.shared_queue(BlockingIo(node), "s/", 2)
    with Semaphore(node, "s", 2, TTL):  # A contender that is alone skips the gate.
        for step in itertools.count():
            if not _is_interrupted(semaphore.acquire, step, files):
                break
            assert len(node.keys()) == 1, f"step {step}"
            assert (semaphore._held, queue.gate._places) == ({}, []), step
    semaphore.release()
    assert step > 30


def test_a_worker_that_cannot_be_called_resigns(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address]) as client:
            election = AsyncElection(client, "election", TTL)
            with pytest.raises(TypeError):
                await election.run(lambda: asyncio.sleep(0))  # type: ignore[arg-type,misc]
            assert await client.keys() == []

    asyncio.run(main())


def test_a_worker_that_is_cancelled_twice_resigns(node: RaftNode) -> None:
    async def main() -> None:
        async def work(_election: AsyncElection) -> None:
            for _ in range(2):
                running.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.sleep(0.1)

        async with AsyncRaftClient([node.address]) as client:
            election = AsyncElection(client, "election", TTL)
            running = asyncio.create_task(election.run(work))
            await asyncio.wait({running})
            assert await client.keys() == []

    asyncio.run(main())


def test_the_end_of_asyncio_run_loses_no_item_and_no_release(node: RaftNode) -> None:
    """It cancels all tasks, also those that the recipes have started."""

    async def leave(passes: int) -> None:
        tasks.append(asyncio.create_task(AsyncQueue(client, "queue").get()))
        await asyncio.sleep(passes / 2000)
        tasks.append(asyncio.create_task(lock.release()))
        for _ in range(passes % 3):
            await asyncio.sleep(0)

    client = AsyncRaftClient([node.address])
    lock = AsyncLock(client, "lock", TTL)
    for passes in range(15):
        tasks: list[asyncio.Task[Any]] = []
        Queue(node, "queue").put(passes)
        assert asyncio.run(lock.acquire(10))
        asyncio.run(leave(passes))
        assert (Queue(node, "queue").get(2) if tasks[0].cancelled() else tasks[0].result()) == passes
        assert node.keys("lock/") == []
    asyncio.run(client.close())


def test_on_lost_may_be_a_coroutine_function(node: RaftNode) -> None:
    async def on_lost() -> None:
        heard.append(threading.current_thread() is threading.main_thread())

    async def main() -> None:
        async with AsyncRaftClient([node.address]) as client:
            assert await AsyncLock(client, "lock", on_lost=on_lost).acquire()
        await asyncio.to_thread(eventually, lambda: heard, "it runs", 5)

    heard: list[bool] = []
    asyncio.run(main())
    with RaftClient([node.address]) as client:
        assert Lock(client, "lock", on_lost=on_lost).acquire()
    eventually(lambda: heard == [True, False], "it runs without a loop, too")


def test_a_greenlet_that_waits_lets_the_holder_continue() -> None:
    program = """
        from gevent import monkey; monkey.patch_all()
        import gevent
        def work(n):
            with Lock(node, "lock"):
                gevent.sleep(0.05)
                print(n)
        with solo() as node:
            gevent.joinall([gevent.spawn(work, n) for n in range(3)], raise_error=True)
    """
    done = run(program, timeout=TIMEOUT)
    assert done.stdout == "0\n1\n2\n", done.stderr


def test_closing_a_client_ends_its_waits_in_an_outage() -> None:
    with ThreadPoolExecutor() as pool:
        with RaftClient([solo().address], timeout=10) as client:
            waits: list[Callable[[], object]] = [
                Lock(client, "lock").acquire,
                Barrier(client, "barrier", 2).wait,
                Queue(client, "queue").get,
            ]
            waiting = [pool.submit(wait) for wait in waits]
            time.sleep(0.2)
        assert all(isinstance(one.exception(3), NotRunningError) for one in waiting)

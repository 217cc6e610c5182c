"""Locks, leaderships and leases end with their client or node, and waits can be cancelled."""

import asyncio
import logging
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import solo
from raft_py import (
    AsyncElection,
    AsyncLock,
    AsyncRaftClient,
    Barrier,
    CallInterruptedError,
    Election,
    Lock,
    NotRunningError,
    RaftClient,
    RaftNode,
    UnreachableError,
)

# Much longer than any of these tests waits.
TTL = 300


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


def test_closing_a_client_ends_what_it_holds_and_waits_for(node: RaftNode) -> None:
    lost = threading.Event()
    with Lock(node, "closed/awaited", TTL), ThreadPoolExecutor() as pool:
        with RaftClient([node.address], timeout=TIMEOUT) as client:
            assert Lock(client, "closed/held", TTL, on_lost=lost.set).acquire()
            client.set("closed/lease", 1, lease=client.lease(TTL).start())
            waits: list[Callable[[], object]] = [
                Lock(client, "closed/awaited", TTL).acquire,
                Election(client, "closed/awaited", TTL).campaign,
                lambda: Election(client, "closed/awaited", TTL).run(lambda _: None),
                Barrier(client, "closed/barrier", 2, TTL).wait,
            ]
            waiting = [pool.submit(wait) for wait in waits]
            eventually(lambda: len(node.keys("closed/")) == 7, "all wait")
        assert len(node.keys("closed/")) == 1, "only the lock of the node is left"
        assert lost.wait(TIMEOUT), "whoever holds a lock in another thread hears of it"
        for one in waiting:
            with pytest.raises(NotRunningError):
                one.result(TIMEOUT)


@pytest.mark.full
def test_a_lock_that_was_released_in_an_outage_is_free_after_it(tmp_path: Path) -> None:
    node = solo(data_dir=tmp_path).start()
    with RaftClient([node.address], timeout=2) as client:
        locks = [Lock(client, name, TTL) for name in ("a", "b")]
        assert all(lock.acquire() for lock in locks)
        node.stop()
        for lock in locks:
            lock.release()
        with node:
            assert all(Lock(client, name).acquire(timeout=20) for name in ("a", "b"))


IN_A_CHILD = """
import os, sys
from raft_py import RaftClient

client = RaftClient([sys.argv[1]], timeout=30)
lease = client.lease(300)
client.keys()
if os.fork() == 0:
    with lease:
        client.set("child/k", 1, lease=lease)
    os._exit(0 if client.keys("child/") == [] else 1)
sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
"""


@pytest.mark.full
def test_a_lease_ends_in_the_process_that_began_it(node: RaftNode) -> None:
    subprocess.run([sys.executable, "-c", IN_A_CHILD, node.address], check=True, timeout=TIMEOUT)


@pytest.mark.full
def test_a_waiter_for_a_cluster_that_is_unavailable_says_why(caplog: pytest.LogCaptureFixture) -> None:
    with RaftClient(["127.0.0.1:1"], timeout=0.2) as client, pytest.raises(UnreachableError):
        Lock(client, "l").acquire(timeout=6)
    assert [record.message for record in caplog.records if "127.0.0.1:1" in record.message]


@pytest.mark.full
def test_closing_an_async_client_ends_what_it_holds_and_waits_for(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            assert await AsyncLock(client, "async/held", TTL).acquire()
            waiting = asyncio.create_task(AsyncLock(client, "async/awaited", TTL).acquire())
            while len(node.keys("async/")) < 3:
                await asyncio.sleep(0.02)
        with pytest.raises(NotRunningError):
            await asyncio.wait_for(waiting, TIMEOUT)

    with Lock(node, "async/awaited"):
        asyncio.run(main())
        assert len(node.keys("async/")) == 1


@pytest.mark.full
def test_a_node_that_stops_ends_what_its_program_holds(tmp_path: Path) -> None:
    node = solo(data_dir=tmp_path)
    with node:
        assert Lock(node, "lock", TTL).acquire()
    with node:
        # The node may still have to elect itself. The old lease would last much longer than this.
        assert Lock(node, "lock", TTL).acquire(timeout=TTL / 10)


@pytest.mark.full
def test_closing_takes_no_longer_if_the_cluster_is_unavailable(tmp_path: Path, timed: bool) -> None:
    async def hold(address: str) -> float:
        client = AsyncRaftClient([address], timeout=TTL)
        assert await AsyncLock(client, "async", TTL).acquire()
        await asyncio.to_thread(home.stop)
        began = time.monotonic()
        await client.close()
        return time.monotonic() - began

    home = solo(data_dir=tmp_path).start()
    client = RaftClient([home.address], timeout=TTL)
    assert Lock(client, "lock", TTL).acquire()
    took = asyncio.run(hold(home.address))
    began = time.monotonic()
    client.close()
    if timed:
        assert max(took, time.monotonic() - began) < 4


@pytest.mark.full
def test_resigning_ends_the_campaign(node: RaftNode, timed: bool) -> None:
    with (
        Lock(node, "wait"),
        RaftClient([node.address], timeout=TIMEOUT) as client,
        ThreadPoolExecutor() as pool,
    ):
        lock, election = Lock(client, "wait", TTL), Election(client, "wait", TTL)
        candidate = Election(client, "wait", TTL)
        waiting: list[Future[object]] = [
            pool.submit(lock.acquire),
            pool.submit(election.campaign),
            pool.submit(candidate.run, lambda _: None),
        ]
        eventually(lambda: len(node.keys("wait/")) == 4, "all wait")
        lock.release()
        election.resign()
        candidate.resign()
        for one in waiting:
            with pytest.raises(CallInterruptedError, match="released while this call waited for it: wait"):
                one.result(2 if timed else 30)
        assert len(node.keys("wait/")) == 1


@pytest.mark.full
def test_resigning_ends_the_wait_during_an_outage() -> None:
    with RaftClient(["127.0.0.1:9"], timeout=TIMEOUT) as client, ThreadPoolExecutor() as pool:
        lock = Lock(client, "wait")
        waiting = pool.submit(lock.acquire)
        eventually(lambda: lock.release() or waiting.done(), "a release ends the wait", interval=0.3)
        with pytest.raises(CallInterruptedError):
            waiting.result(TIMEOUT)


@pytest.mark.full
def test_resigning_ends_the_wait_of_a_task(node: RaftNode, timed: bool) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            lock, election = AsyncLock(client, "task", TTL), AsyncElection(client, "task", TTL)
            waiting = [
                asyncio.create_task(lock.acquire()),
                asyncio.create_task(election.run(lambda _: asyncio.sleep(0))),
            ]
            while len(node.keys("task/")) < 3:
                await asyncio.sleep(0.02)
            await lock.release()
            await election.resign()
            for one in waiting:
                with pytest.raises(CallInterruptedError):
                    await asyncio.wait_for(one, 2 if timed else 30)

    with Lock(node, "task"):
        asyncio.run(main())
        assert len(node.keys("task/")) == 1


@pytest.mark.full
def test_resigning_ends_run_also_while_its_function_works(node: RaftNode) -> None:
    leads = threading.Event()

    def work(election: Election) -> str:
        leads.set()
        eventually(lambda: not election.is_leader, "it hears of that")
        return "done"

    async def main() -> None:
        async def endless(_: AsyncElection) -> None:
            leading.set()
            await asyncio.sleep(TTL)

        leading = asyncio.Event()
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            election = AsyncElection(client, "work/async", TTL)
            running = asyncio.create_task(election.run(endless))
            await asyncio.wait_for(leading.wait(), TIMEOUT)
            await election.resign()
            with pytest.raises(CallInterruptedError):
                await asyncio.wait_for(running, TIMEOUT)

    with ThreadPoolExecutor() as pool:
        election = Election(node, "work", TTL)
        running = pool.submit(election.run, work)
        assert leads.wait(TIMEOUT)
        election.resign()
        assert running.result(TIMEOUT) == "done"
    asyncio.run(main())


@pytest.mark.full
def test_an_elected_worker_that_fails_lets_others_work(
    node: RaftNode, caplog: pytest.LogCaptureFixture, timed: bool
) -> None:
    """It uses another cluster, which is unavailable."""
    begun: list[float] = []

    def fail(_: Election) -> None:
        begun.append(time.monotonic())
        RaftClient(["127.0.0.1:9"], timeout=0.01).get("k")

    with caplog.at_level(logging.WARNING, "raft_py"), ThreadPoolExecutor() as pool:
        failing = Election(node, "fails", TTL)
        running = pool.submit(failing.run, fail)
        eventually(lambda: len(begun) >= 4, "it tries again")
        # While another one leads, `fail` cannot be running, in which case `run` would raise its error.
        assert Election(node, "fails", TTL).run(lambda _: failing.resign() or "done") == "done"
        with pytest.raises(CallInterruptedError):
            running.result(2 if timed else 30)
    pauses = [after - before for before, after in pairwise(begun)]
    assert all(pause > 0.1 * 2**n for n, pause in enumerate(pauses[:3])), pauses
    assert "fails: the function failed; campaigning again in 0.1 s: " in caplog.text


@pytest.mark.full
def test_a_short_time_limit_holds_during_an_outage(timed: bool) -> None:
    with RaftClient(["127.0.0.1:9"], timeout=TTL) as client:
        for limit in (0, 0.5):
            began = time.monotonic()
            with pytest.raises(ConnectionError):
                Lock(client, "lock").acquire(timeout=limit)
            if timed:
                assert time.monotonic() - began < 0.8


@pytest.mark.full
def test_a_watch_ends_with_its_block(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            async with await client.watch("blocks/", since=0) as watch:
                assert (await watch.next(TIMEOUT)) is not None
            with pytest.raises(NotRunningError, match="this watch is closed"):
                await watch.next(TIMEOUT)

    node.set("blocks/key", 1)
    with RaftClient([node.address], timeout=TIMEOUT) as client, ThreadPoolExecutor() as pool:
        for store in (node, client):
            with store.watch("blocks/", since=0) as watch:
                change = watch.next(TIMEOUT)
                waiting = pool.submit(next, watch)
                time.sleep(0.1)
            with pytest.raises(NotRunningError, match="this watch is closed"):
                waiting.result(TIMEOUT)
            with pytest.raises(NotRunningError, match="this watch is closed"):
                watch.next(TIMEOUT)
            assert change is not None
            assert watch.revision >= change.revision
    asyncio.run(main())

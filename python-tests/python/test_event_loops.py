"""An `AsyncRaftClient`'s locks, leaderships, leases and watches outlive the event loop that created them."""

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import solo
from raft_py import AsyncElection, AsyncLock, AsyncRaftClient, Lock, RaftNode

pytestmark = pytest.mark.full

Run = Callable[[Coroutine[Any, Any, Any]], Any]


def run_and_abandon(work: Coroutine[Any, Any, Any]) -> Any:
    """As `asyncio.run`, but closes the loop without cancelling its other tasks."""
    loop = asyncio.new_event_loop()
    try:
        return loop.run_until_complete(work)
    finally:
        loop.close()


in_both_ways = pytest.mark.parametrize("run", [asyncio.run, run_and_abandon])


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.fixture
def client(node: RaftNode) -> Iterator[AsyncRaftClient]:
    client = AsyncRaftClient([node.address])
    yield client
    asyncio.run(client.close())


@in_both_ways
def test_locks_and_leases_last_until_a_later_loop_releases_them(
    node: RaftNode, client: AsyncRaftClient, run: Run
) -> None:
    lock = AsyncLock(client, "lock", ttl=2)
    election = AsyncElection(client, "election", ttl=2)
    assert run(lock.acquire())
    assert run(election.campaign())
    lease = run(client.lease(2).start())
    assert not Lock(node, "lock").acquire(timeout=4.5)
    assert (lock.is_held, election.is_leader, lease.is_lost) == (True, True, False)
    for end in (lock.release, election.resign, lease.revoke):
        run(end())
    assert node.keys() == []


@in_both_ways
def test_a_holder_learns_of_a_loss_after_its_loop(node: RaftNode, client: AsyncRaftClient, run: Run) -> None:
    lost = threading.Event()
    lock = AsyncLock(client, "lock", ttl=2, on_lost=lost.set)
    assert run(lock.acquire())
    node.stop()
    assert lost.wait(TIMEOUT)
    assert not lock.is_held


def test_a_wait_ends_with_its_loop(node: RaftNode, client: AsyncRaftClient) -> None:
    async def queue() -> None:
        waiting = asyncio.ensure_future(AsyncLock(client, "lock", ttl=2).acquire())
        while len(await client.keys()) < 2:
            assert not waiting.done()

    with Lock(node, "lock"):
        run_and_abandon(queue())
        eventually(lambda: len(node.keys()) == 1, "its place is gone")


@in_both_ways
def test_a_watch_continues_in_a_later_loop(node: RaftNode, client: AsyncRaftClient, run: Run) -> None:
    watch = run(client.watch())

    async def miss() -> None:
        assert await watch.next(timeout=0.1) is None
        node.set("k", "for a loop that ends")
        time.sleep(0.3)  # the change arrives, and this loop never takes it

    run(miss())
    assert run(watch.next(timeout=TIMEOUT)).value == "for a loop that ends"
    with pytest.raises(asyncio.TimeoutError):
        run(asyncio.wait_for(watch.next(), 0.1))
    node.set("k", "later")
    assert run(watch.next(timeout=TIMEOUT)).value == "later"
    assert run(watch.next(timeout=0.1)) is None
    watch.close()

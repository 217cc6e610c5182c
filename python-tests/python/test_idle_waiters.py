"""Waiters of Python's recipes cost little while nothing changes, and still notice what their watch misses.

bindings/test_lock_conformance.py has the scenarios that the locks of all languages share.
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import run
from raft_harness.lock_traffic import listings, wait_until_only_polled
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import solo
from raft_py import AsyncLock, Barrier, Lock, RaftClient, Semaphore
from raft_py._kv.watch import Watch
from raft_py._recipes import recipe_algorithms

SHORT_TTL, LONG_TTL = 2, 600
pytestmark = pytest.mark.full


@pytest.fixture
def node(make_cluster):
    return make_cluster(1).start()[0]


@pytest.fixture
def pool():
    with ThreadPoolExecutor() as pool:
        yield pool


@pytest.fixture
def client(node, pool):  # noqa: ARG001 (closing the client ends the pool's waits)
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield client


def add_contenders(client, count):
    """Returns the leases of new contenders. Unlike real holders, they cause no reads."""
    leases = [client.lease(LONG_TTL).start() for _ in range(count)]
    for lease in leases:
        client.set(f"s/{lease.id}", None, lease=lease)
    return leases


def test_a_semaphore_waiter_lists_the_queue_only_when_a_permit_may_be_free(node, client, pool):
    earlier = add_contenders(client, 4)
    waiting = pool.submit(Semaphore(client, "s", 2, SHORT_TTL).acquire)
    wait_until_only_polled(node)
    earlier[0].revoke()
    wait_until_only_polled(node)
    assert not waiting.done()
    earlier[1].revoke()
    earlier[3].revoke()
    assert waiting.result(TIMEOUT)


def test_an_idle_party_does_not_list_the_barrier_again(node, client, pool):
    client.set("b/other", None)  # Without it, the party sees that too few keys exist, and never lists them.
    waiting = pool.submit(Barrier(client, "b", 2, SHORT_TTL).wait)
    wait_until_only_polled(node)
    assert (Barrier(client, "b", 2).wait(TIMEOUT), waiting.result(TIMEOUT)) == (1, 0)


@pytest.mark.parametrize(
    ("permits", "ahead", "released"),
    [(1, 1, [0]), (1, 2, [0, 1]), (3, 3, [0]), (3, 3, [2]), (2, 4, [0, 1, 2])],
)
def test_a_waiter_notices_a_release_that_its_watch_misses(
    node, client, pool, monkeypatch, permits, ahead, released
):
    receive = Watch.next
    monkeypatch.setattr(Watch, "next", lambda watch, timeout: receive(watch, timeout) and None)
    earlier = add_contenders(client, ahead)
    waiting = pool.submit(Semaphore(client, "s", permits, SHORT_TTL).acquire)
    eventually(lambda: listings(node), "it waits")
    for position in released:
        earlier[position].revoke()
    assert waiting.result(TIMEOUT)


BURST = """
import asyncio, sys
from raft_harness.procfs import open_descriptors
from raft_py import AsyncLock, AsyncRaftClient
from raft_py._recipes import recipe_algorithms

list_keys, listed, most = recipe_algorithms.list_keys, 0, 0

async def count_descriptors(*arguments):
    global listed, most
    found = await list_keys(*arguments)
    listed, most = listed + 1, max(most, open_descriptors())
    return found

async def main():
    async with AsyncRaftClient([sys.argv[1]], timeout=60) as client:
        # Of many waiters for one lock, only the first would list it.
        waits = [asyncio.create_task(AsyncLock(client, f"l{n % 20}", 600).acquire()) for n in range(220)]
        while listed < 200:
            await asyncio.sleep(0.05)
        for wait in waits:
            wait.cancel()
    print(most)

recipe_algorithms.list_keys = count_descriptors
asyncio.run(main())
"""


def test_a_burst_of_waiting_tasks_opens_few_connections(node):
    done = run([sys.executable, "-c", BURST, node.address], PYTHON_TESTS)
    assert done.code == 0, done
    assert int(done.out) < 90


def test_a_waiting_task_keeps_its_timeout_while_others_list(monkeypatch):
    monkeypatch.setattr(recipe_algorithms, "_MAX_CONCURRENT_LISTINGS", 0)
    with solo() as node, Lock(node, "l", LONG_TTL):
        assert not asyncio.run(AsyncLock(node, "l").acquire(0.1))

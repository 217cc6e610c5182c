"""Conditions, transactions, leases and recipes through the Python module: a node, a client and asyncio."""

import asyncio
import copy
import pickle
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.proxy import LatencyProxy
from raft_harness.python_binding import solo
from raft_py import (
    AsyncBarrier,
    AsyncCounter,
    AsyncElection,
    AsyncLock,
    AsyncQueue,
    AsyncRaftClient,
    BadRequestError,
    Barrier,
    Change,
    ConditionFailedError,
    ConflictError,
    Counter,
    Election,
    Key,
    KeyValue,
    LeaseNotFoundError,
    Lock,
    Prefix,
    Queue,
    RaftClient,
    RaftNode,
    RaftTimeoutError,
    TooLargeError,
)

# A lease survives a renewal that is one second late.
SHORT_TTL = 1.2


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.fixture(params=["node", "client"])
def store(request: pytest.FixtureRequest, node: RaftNode) -> Iterator[RaftNode | RaftClient]:
    node.delete(prefix="")
    if request.param == "node":
        yield node
    else:
        with RaftClient([node.address], timeout=TIMEOUT) as client:
            yield client


def test_conditional_writes(store: RaftNode | RaftClient) -> None:
    first = store.set("a", b"\xff", if_absent=True)
    with pytest.raises(ConditionFailedError) as failed:
        store.set("a", 2, if_absent=True)
    assert failed.value.current == KeyValue("a", b"\xff", first, first, 1)
    second = store.set("a", [1.0], if_revision=first, if_value=b"\xff")
    with pytest.raises(ConditionFailedError):
        store.delete("a", if_revision=first)
    assert store.item("a") == ([1.0], second)
    assert store.delete("a", if_value=[1.0]) is True
    with pytest.raises(ConditionFailedError) as failed:
        store.set("a", 1, if_value=None)
    assert failed.value.current is None
    assert [store.increment("n"), store.increment("n", -3)] == [1, -2]
    store.set("text", "x")
    with pytest.raises(ConflictError, match="whole number"):
        store.increment("text")
    assert (store.delete(prefix="t"), store.delete(prefix="t")) == (1, 0)
    with pytest.raises(BadRequestError, match="ttl"):
        store.set("a", 1, ttl=0)
    with pytest.raises(BadRequestError, match="is a tuple"):
        store.set("a", [(1,)], ttl=1)


def test_transactions(store: RaftNode | RaftClient) -> None:
    a, b = Key("a"), Key("b")
    done = store.txn([a.absent, Prefix("c/").absent], [a.set({"x": b"".decode()}), b.increment(5), a.get()])
    revision = done.revision
    assert done.results == [revision, 5, KeyValue("a", {"x": ""}, revision, revision, 1)]
    other = store.txn(
        [a.revision > revision], [a.delete()], [Prefix("").get(), Key("none").get(), b.delete()]
    )
    assert not other
    assert [[item.key for item in other.results[0]], *other.results[1:]] == [["a", "b"], None, 1]
    holds = [a.exists, a.value == {"x": ""}, a.created == revision, a.version < 2, a.lease == 0]
    assert store.txn(holds, []).succeeded
    assert not store.txn([*holds, a.value != {"x": ""}], [])
    with pytest.raises(TypeError, match="pass it to txn"):
        assert a.exists
    with pytest.raises(TypeError, match="takes lists: conditions such as"):
        store.txn([a == 1], [])  # type: ignore[comparison-overlap, list-item]
    with pytest.raises(TypeError, match="takes lists: conditions such as"):
        store.txn(a.exists, a.set(1))  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="takes lists: conditions such as"):
        store.txn([a.set(1)], [a.exists])  # type: ignore[list-item]
    with pytest.raises(AttributeError, match="of the program"):
        store.txn((getattr(a, name) for name in ["of the program"]), [])
    with pytest.raises(BadRequestError, match="more than once"):
        store.txn([], [a.set(1), a.set(2)])


@pytest.mark.full
def test_no_other_process_can_get_a_client(store: RaftNode | RaftClient) -> None:
    with pytest.raises(TypeError, match="cannot be pickled: create one in each process"):
        pickle.dumps(Lock(store, "lock"))
    assert copy.copy(store).keys("none/") == []
    client = AsyncRaftClient(["127.0.0.1:9"])
    with pytest.raises(TypeError, match="AsyncRaftClient cannot be pickled: create one in each process"):
        copy.deepcopy(client)
    assert copy.copy(client) is client


def test_values_of_different_types_have_no_order(store: RaftNode | RaftClient) -> None:
    value = Key("k").value
    for stored in ("500", None, False):
        store["k"] = stored
        assert not store.txn([value < 100], [])
        assert not store.txn([value > 100], [])
        assert store.txn([value != 100], [])


@pytest.mark.full
def test_a_transaction_that_reads_too_much_says_so(store: RaftNode | RaftClient) -> None:
    keys = [f"big/{n}" for n in range(9)]
    for key in keys:
        store.set(key, bytes(1 << 20))
    reads = [Key(key).get() for key in keys]
    assert len(store.txn([], reads[:8]).results) == 8
    for operations in (reads, [Prefix("big/").get()], [*reads, Key("n").increment()]):
        with pytest.raises(TooLargeError, match="read fewer keys") as refused:
            store.txn([], operations)
        assert refused.value.maybe_happened == (store.get("n") == 1)


def test_items_are_listed_at_one_revision(store: RaftNode | RaftClient) -> None:
    value = "x" * 200_000
    for n in range(12):
        store.set(f"big/{n:02}", value)
    items = store.items("big/")
    found, revision = [next(items)], items.revision
    store.delete(prefix="big/")
    found += items
    assert [item.key for item in found] == [f"big/{n:02}" for n in range(12)]
    assert all(item.value == value and item.version == 1 for item in found)
    assert items.revision == revision >= found[-1].revision


def test_listings_take_a_limit_and_a_start(store: RaftNode | RaftClient, node: RaftNode) -> None:
    names = [f"big/{n:02}" for n in range(12)]
    for name in ["a", *names, "c"]:
        store.set(name, "x" * 1_000_000)  # A page of items has nine.

    async def read_async(after: str | None, limit: int | None) -> list[list[str]]:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            items = [item.key async for item in client.items("big/", after=after, limit=limit)]
            return [await client.keys("big/", after=after, limit=limit), items]

    for after, limit, expected in [
        (None, 2, names[:2]),
        ("big/00", 10, names[1:11]),
        ("big/09", 10**30, names[10:]),
        ("a", 1, names[:1]),
        ("big/\udcff", None, []),
    ]:
        assert store.keys("big/", after=after, limit=limit) == expected
        assert [item.key for item in store.items("big/", after=after, limit=limit)] == expected
        assert asyncio.run(read_async(after, limit)) == [expected, expected]
    for listing in (store.keys, store.items):
        with pytest.raises(BadRequestError, match="limit is 0"):
            listing(limit=0)
        with pytest.raises(TypeError, match="after is a int"):
            listing(after=0)  # type: ignore[arg-type]


@pytest.mark.full
def test_a_copy_of_the_keys_misses_no_change(store: RaftNode | RaftClient) -> None:
    store.set("c/1", "old")
    store.set("c/1", 1)
    items = store.items("c/")
    copy = {item.key: item.value for item in items}
    store.set("c/2", 2)
    changes = store.watch("c/", since=items.revision)
    store.delete("c/1")
    assert copy == {"c/1": 1}
    assert [(change.key, change.value) for change in (next(changes), next(changes))] == [
        ("c/2", 2),
        ("c/1", None),
    ]
    nothing = store.items("nothing/")
    assert list(nothing) == []
    store.set("nothing/1", 1)
    assert next(store.watch("nothing/", since=nothing.revision)).value == 1


@pytest.mark.full
def test_a_watch_of_one_key(store: RaftNode | RaftClient) -> None:
    watch = store.watch(key="features/dark")
    store.set("features/dark-mode", 1)
    store.set("features/dark", 2)
    assert next(watch).value == 2
    assert store.watch(key="\udcff").next(timeout=0.05) is None, "it need not be text"
    with pytest.raises(BadRequestError, match="either a key or a prefix"):
        store.watch("features/", key="features/dark")


def test_a_lease_ends_with_its_block(store: RaftNode | RaftClient) -> None:
    lost = threading.Event()
    with store.lease(TIMEOUT, on_lost=lost.set) as lease:
        store.set("kept", 1, lease=lease)
        store.set("short", 1, ttl=0.2)
        eventually(lambda: store.get("short") is None, "the key with a TTL expires")
        assert (store.get("kept"), lease.is_lost) == (1, False)
    assert (store.get("kept"), lease.is_lost, lost.is_set()) == (None, True, False)
    with pytest.raises(LeaseNotFoundError):
        store.set("kept", 1, lease=lease.id)


@pytest.mark.full
def test_a_lease_is_renewed_until_it_is_revoked(store: RaftNode | RaftClient) -> None:
    lost = threading.Event()
    with store.lease(SHORT_TTL, on_lost=lost.set) as lease:
        store.set("kept", 1, lease=lease)
        time.sleep(SHORT_TTL + 0.2)
        assert (store.get("kept"), lease.is_lost) == (1, False)
        store._calls().request("DELETE", f"/api/leases/{lease.id}", "")
        assert lost.wait(TIMEOUT)
        assert lease.is_lost


@pytest.mark.full
def test_an_async_lease_is_renewed(node: RaftNode) -> None:
    async def main() -> None:
        async with (
            AsyncRaftClient([node.address], timeout=TIMEOUT) as client,
            client.lease(SHORT_TTL) as lease,
        ):
            await client.set("kept", 1, lease=lease)
            await asyncio.sleep(SHORT_TTL + 0.2)
            assert await client.get("kept") == 1

    asyncio.run(main())


def test_a_watch_returns_each_change_once(store: RaftNode | RaftClient) -> None:
    watch = store.watch("w/", previous=True)
    done = store.txn([], [Key("w/1").set(b"\xff"), Key("w/2").set(2), Key("x").set(3)])
    store.delete("w/1")
    assert next(watch) == Change("w/1", b"\xff", done.revision, False)
    assert watch.revision == done.revision - 1, "a part of the transaction is still to come"
    assert next(watch) == Change("w/2", 2, done.revision, False)
    gone = next(watch)
    assert (gone.key, gone.value, gone.deleted) == ("w/1", None, True)
    assert gone.previous == KeyValue("w/1", b"\xff", done.revision, done.revision, 1)
    assert watch.next(timeout=0.05) is None
    assert next(store.watch("w/", since=done.revision)) == gone._replace(previous=None)


def test_recipes(store: RaftNode | RaftClient) -> None:
    with Lock(store, "lock", ttl=TIMEOUT) as lock:
        assert lock.is_held
        assert not Lock(store, "lock").acquire(timeout=0)
        with pytest.raises(BadRequestError, match="already"):
            lock.acquire()
        guard, token = lock.guard, lock.token
        assert store.txn([guard], [Key("x").set(1)])
    assert not store.txn([guard], [Key("x").set(1)])
    with pytest.raises(BadRequestError):
        _ = lock.token
    with lock:
        assert lock.token > token
    election = Election(store, "election", TIMEOUT)
    assert election.leader() is None
    assert election.campaign({"at": 1})
    assert (election.leader(), election.is_leader) == ({"at": 1}, True)
    election.resign()
    assert (Counter(store, "counter").add(2), Counter(store, "counter").get()) == (2, 2)
    queue = Queue(store, "queue")
    for value in ["a", b"b", None]:
        queue.put(value)
    assert [queue.get(), queue.get(), queue.get()] == ["a", b"b", None]
    with pytest.raises(RaftTimeoutError, match="empty"):
        queue.get(timeout=0)


def _places(node: RaftNode, count: int) -> bool:
    return len(node.keys("fair/")) == count


@pytest.mark.full
def test_waiters_are_served_in_arrival_order(node: RaftNode) -> None:
    order: list[int] = []

    def work(n: int) -> None:
        with Lock(node, "fair"):
            order.append(n)

    with ThreadPoolExecutor() as pool, Lock(node, "fair"):
        for n in range(4):
            pool.submit(work, n)
            eventually(partial(_places, node, n + 2), "it waits")
    assert order == [0, 1, 2, 3]
    assert node.keys("fair/") == []
    with ThreadPoolExecutor() as pool:
        arrived = list(pool.map(lambda _: Barrier(node, "barrier", 3).wait(TIMEOUT), range(6)))
    assert sorted(arrived) == [0, 0, 1, 1, 2, 2]
    with pytest.raises(RaftTimeoutError, match="1 of 3"):
        Barrier(node, "barrier", 3).wait(0)


def test_asyncio(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            await client.delete(prefix="")
            await client.set("a", 1, if_absent=True)
            with pytest.raises(ConditionFailedError):
                await client.set("a", 1, if_revision=1)
            assert (await client.txn([Key("a").value == 1], [Key("a").delete()])).results == [1]
            assert await client.increment("n") == 1
            items = client.items()
            with pytest.raises(BadRequestError, match="after `async for`"):
                _ = items.revision
            assert [item.value async for item in items] == [1]
            await client.set("w", 0)
            assert (await anext(await client.watch(key="w", since=items.revision))).value == 0
            watch = await client.watch("w/")
            assert await watch.next(timeout=0.05) is None
            await client.set("w/1", 1)
            assert (await anext(watch)).key == "w/1"
            watch.close()
            lost = asyncio.Event()
            async with client.lease(TIMEOUT, on_lost=lost.set) as lease:
                await client.set("kept", 1, lease=lease)
                assert await client.get("kept") == 1
            assert await client.get("kept") is None
            async with AsyncLock(client, "lock", TIMEOUT) as lock:
                assert lock.is_held
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(AsyncLock(client, "lock").acquire(), 0.2)
                assert len(await client.keys("lock/")) == 1, "who was cancelled has left"
            election = AsyncElection(client, "election", TIMEOUT)
            assert await election.campaign("me")
            assert (await election.leader(), election.is_leader) == ("me", True)
            await election.resign()
            assert [await AsyncCounter(client, "c").add(), await AsyncCounter(client, "c").get()] == [1, 1]
            numbers = await asyncio.gather(*(AsyncBarrier(client, "barrier", 3).wait() for _ in range(3)))
            assert sorted(numbers) == [0, 1, 2]
            queue = AsyncQueue(client, "queue")
            reader = asyncio.create_task(queue.get())
            await queue.put("item")
            assert await reader == "item"
            assert not lost.is_set()

    asyncio.run(main())


@pytest.mark.parametrize(("count", "lost"), [(1, 0), (2, 0), (3, 2)])
def test_a_fence_covers_both_branches(store: RaftNode | RaftClient, count: int, lost: int) -> None:
    locks = [Lock(store, f"locks/{n}", ttl=600) for n in range(count)]
    assert all(lock.acquire() for lock in locks)
    job, guards = Key("job"), [lock.guard for lock in locks]
    txn = partial(store.txn, fence=guards if count > 1 else guards[0])
    assert txn([job.exists], [job.increment()], [job.increment(10)])[:2] == (False, [10])
    assert txn([job.exists], [job.increment()], [job.increment(10)])[:2] == (True, [11])
    assert txn([job.absent], [job.increment()])[:2] == (False, [])
    with pytest.raises(TypeError, match=r"fence=lock\.guard"):
        txn([], [job.delete()], fence=locks[0])

    locks.pop(lost).release()
    for conditions in [], [job.exists], [job.absent]:
        for otherwise in [], [job.get()], [job.delete()]:
            with pytest.raises(LeaseNotFoundError, match="no longer held"):
                txn(conditions, [job.increment()], otherwise)
    assert store.get("job") == 11
    # As a condition, a guard only chooses the branch.
    assert store.txn(guards, [], [job.increment()])[:2] == (False, [12])
    for lock in locks:
        lock.release()


@pytest.mark.full
def test_a_fence_in_asyncio(node: RaftNode) -> None:
    async def run() -> None:
        async with AsyncRaftClient([node.address]) as client:
            async with AsyncLock(client, "locks/async") as lock:
                txn = partial(client.txn, [job.exists], [], [job.set(1)], fence=lock.guard)
                assert not await txn()
            assert await client.delete("async job")
            with pytest.raises(LeaseNotFoundError):
                await txn()

    job = Key("async job")
    asyncio.run(run())
    assert "async job" not in node


@pytest.mark.full
def test_the_retry_of_a_fenced_transaction_gets_the_first_result(node: RaftNode) -> None:
    """The transaction ends its own fence, and its response is lost."""
    node.set("owner", 1)
    owner, job = Key("owner"), Key("retried job")
    with (
        LatencyProxy(int(node.address.rpartition(":")[2]), 0.2) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
        ThreadPoolExecutor() as pool,
    ):
        done = pool.submit(
            client.txn, [job.exists], [], [job.increment(), owner.delete()], fence=owner.exists
        )
        eventually(lambda: "owner" not in node, "the transaction is applied")
        proxy.cut()
        assert done.result()[:2] == (False, [1, 1])
    assert node.get("retried job") == 1

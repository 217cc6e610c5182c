"""Awaited calls of replicated objects and async recipes take no thread, on a node as on a client."""

import asyncio
import functools
import operator
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from raft_harness import TIMEOUT
from raft_harness.procfs import thread_ids, thread_names
from raft_harness.python_binding import leaderless, solo
from raft_py import (
    AsyncCache,
    AsyncCounter,
    AsyncLock,
    AsyncQueue,
    AsyncRaftClient,
    Lock,
    NoLeaderError,
    NotRunningError,
    RaftClient,
    RaftError,
    RaftNode,
    RaftTimeoutError,
    call_async,
    latest,
    replicated,
)
from raft_py._objects.execution_context import context
from raft_py.batteries import ReplCounter, ReplDict
from raft_py.testing import RaftCluster

TTL = 300
BACKGROUND = {"raft-py-async"}
may_finish = threading.Event()


class Slow:
    @replicated
    def wait(self) -> bool:
        return may_finish.wait(TIMEOUT)


def new_threads(before: set[str]) -> list[str]:
    """The threads that Python has started, and those of the background runtime beyond one for each client."""
    names = thread_names(without=before)
    return [name for name in names if not name.startswith("raft-")] + [
        name for name in names if name in BACKGROUND
    ][2:]


@pytest.fixture(params=["node", "workers", "client", "async client"])
def objects(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[ReplCounter, ReplDict]]:
    shared = {"hits": ReplCounter(), "users": ReplDict()}
    with ExitStack() as stack:
        settings = {"data_dir": tmp_path, "workers": True} if request.param == "workers" else {}
        node = stack.enter_context(solo(shared=shared, **settings))
        if request.param.endswith("client"):
            shared = {"hits": ReplCounter(), "users": ReplDict()}
        if request.param == "client":
            stack.enter_context(RaftClient([node.address], shared=shared, timeout=TIMEOUT))
        elif request.param == "async client":
            client = AsyncRaftClient([node.address], shared=shared, timeout=TIMEOUT)
            stack.callback(lambda: asyncio.run(client.close()))
        yield shared["hits"], shared["users"]


@pytest.mark.full
def test_a_thousand_awaited_calls_take_no_thread(objects: tuple[ReplCounter, ReplDict]) -> None:
    hits, users = objects

    async def main() -> None:
        results = await asyncio.gather(*(call_async(hits.inc) for _ in range(1000)))
        assert sorted(results) == list(range(1, 1001))
        await call_async(operator.setitem, users, "ann", 30)
        assert await call_async(latest, users, timeout=TIMEOUT) is users
        with pytest.raises(KeyError):
            await call_async(users.__delitem__, "bob")
        if "proxy" in repr(users):
            assert (await call_async(len, users), await call_async(users.get, "ann")) == (1, 30)

    before = thread_ids()
    with pytest.MonkeyPatch.context() as patched:
        patched.delattr("raft_py._objects.async_calls._executor")
        asyncio.run(main())
    assert new_threads(before) == []
    assert (hits.get(), users["ann"]) == (1000, 30)


@pytest.mark.full
def test_a_decorator_around_a_replicated_method_runs_in_the_caller() -> None:
    class Logged(ReplCounter):
        @functools.wraps(ReplCounter.add)
        def add(self, value: float) -> float:
            callers.append(context.mode)
            return super().add(value)

    callers: list[str] = []
    with solo(state_machine=(counter := Logged())):
        assert asyncio.run(call_async(counter.add, 1)) == 1
    assert callers == ["", "apply"]


def test_an_awaited_call_on_a_follower_is_visible_there() -> None:
    async def count(counter: ReplCounter) -> None:
        for _ in range(20):
            assert await call_async(counter.inc) <= counter.get()

    async def main() -> None:
        await asyncio.gather(*(count(counter) for counter in cluster.state_machines for _ in range(5)))

    with RaftCluster(ReplCounter, request_timeout=TIMEOUT) as cluster:
        asyncio.run(main())
        assert latest(cluster.state_machines[0]).get() == 300


@pytest.mark.full
def test_awaited_calls_time_out_together(timed: bool) -> None:
    async def main() -> list[object]:
        return await asyncio.gather(*(call_async(hits.inc) for _ in range(2000)), return_exceptions=True)

    with leaderless(state_machine=(hits := ReplCounter()), request_timeout=1):
        began = time.monotonic()
        errors = asyncio.run(main())
        assert [error for error in errors if not isinstance(error, (NoLeaderError, TimeoutError))] == []
        assert time.monotonic() - began < (3 if timed else 25), "64 at a time would take 32 s"


@pytest.mark.full
def test_the_first_call_of_an_object_has_one_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as hung,
        RaftClient(
            [f"127.0.0.1:{hung.getsockname()[1]}"], state_machine=(slow := Slow()), timeout=0.2
        ) as client,
    ):
        monkeypatch.setattr(client._backend, "commit", lambda *_: pytest.fail("it began a second timeout"))
        with pytest.raises(RaftTimeoutError):
            asyncio.run(call_async(slow.wait))


@pytest.mark.full
def test_a_slow_object_delays_no_other_and_its_calls_can_be_cancelled() -> None:
    async def main() -> None:
        waiting = [asyncio.create_task(call_async(slow.wait)) for _ in range(200)]
        await asyncio.sleep(0.05)
        assert await asyncio.wait_for(call_async(hits.inc), TIMEOUT) == 1
        for call in waiting[1:]:
            call.cancel()
        await asyncio.wait(waiting[1:])
        assert not waiting[0].done()
        may_finish.set()
        assert await waiting[0]

    may_finish.clear()
    with solo(shared={"slow": (slow := Slow()), "hits": (hits := ReplCounter())}):
        try:
            asyncio.run(main())
        finally:
            may_finish.set()


@pytest.mark.full
def test_awaited_calls_beyond_the_request_limit_wait() -> None:
    async def main() -> list[int]:
        return await asyncio.gather(*(call_async(hits.inc) for _ in range(100)))

    with solo(state_machine=(hits := ReplCounter()), max_requests=16):
        assert sorted(asyncio.run(main())) == list(range(1, 101))


@pytest.mark.full
def test_stopping_a_node_ends_its_awaited_calls() -> None:
    async def main() -> None:
        calls = [call_async(hits.inc), AsyncLock(node, "l").acquire(), AsyncQueue(node, "q").get()]
        waiting = asyncio.gather(*calls, return_exceptions=True)
        await asyncio.sleep(0.1)
        node.stop()
        call, *recipes = await asyncio.wait_for(waiting, TIMEOUT)
        assert isinstance(call, RaftError)
        assert [type(error) for error in recipes] == [NotRunningError] * 2

    with leaderless(state_machine=(hits := ReplCounter()), request_timeout=TIMEOUT) as node:
        asyncio.run(main())


@pytest.mark.parametrize("waiters", [100, pytest.param(1000, marks=pytest.mark.full)])
@pytest.mark.full
def test_waiting_locks_on_a_node_take_no_thread(waiters: int) -> None:
    async def use(name: str) -> None:
        async with AsyncLock(node, name, TTL):
            await AsyncCounter(node, "uses").add()

    async def main() -> None:
        holders = [Lock(node, f"locks/{n}", TTL) for n in range(waiters // 10)]
        assert all(holder.acquire() for holder in holders)
        before = thread_ids()
        waiting = asyncio.gather(*(use(holder.name) for holder in holders for _ in range(10)))
        while len(node.keys("locks/")) < waiters + len(holders):
            await asyncio.sleep(0.05)
        await asyncio.sleep(0.2)
        assert new_threads(before) == []
        for holder in holders:
            holder.release()
        await waiting
        assert await AsyncCounter(node, "uses").get() == waiters

    with solo() as node:
        asyncio.run(main())


@pytest.mark.full
def test_async_recipes_continue_after_a_restart_of_their_node(tmp_path: Path) -> None:
    async def main(node: RaftNode) -> None:
        lock, queue = AsyncLock(node, "lock", TTL), AsyncQueue(node, "queue")
        for n in range(3):
            with node:
                assert await lock.acquire(30)
                job_id = await queue.put(n)
                assert await queue.get(30) == n
                async with AsyncCache(node, "queue/last") as cache:
                    assert cache["queue/last"] == int(job_id)
            assert not lock.is_held

    asyncio.run(main(solo(data_dir=tmp_path)))

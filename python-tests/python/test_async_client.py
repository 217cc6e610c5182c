"""The asyncio client."""

import asyncio
import select
import threading
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

import pytest
import raft_py
from raft_harness import TIMEOUT, eventually
from raft_harness.procfs import open_descriptors, thread_ids, thread_names
from raft_harness.python_binding import leaderless, solo
from raft_py import AsyncRaftClient, Key, RaftNode


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


def test_every_call(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            revision = await client.set("a", {"x": [1.0, b"".decode()]})
            assert await client.get("a") == {"x": [1.0, ""]}
            assert await client.item("a") == raft_py.Item({"x": [1.0, ""]}, revision)
            assert await client.item("missing") is None
            assert await client.get("missing", 7, consistency="stale") == 7
            await client.set("b", b"\xff")
            assert await client.get("b") == b"\xff"
            assert await client.keys() == ["a", "b"]
            assert await client.delete("b") is True
            assert await client.delete("b") is False
            assert (await client.status())["state"] == "leader"
            assert (await client.explain())["ok"] is True
            assert await client.transfer_leadership("solo") == "solo"
            assert [member["node_id"] for member in (await client.members())["members"]] == ["solo"]
            with pytest.raises(raft_py.ConflictError):
                await client.add_member("solo", "127.0.0.1:1", learner=True, priority=1)
            with pytest.raises(raft_py.ConflictError):
                await client.promote_member("other")
            assert await client.set_priority("solo", 1) > 0
            assert (await client.snapshot()).index == (await client.status())["snapshot_index"]
            with pytest.raises(raft_py.ConflictError):
                await client.remove_member("solo")
            assert client.endpoints == [node.address]

    asyncio.run(main())


@pytest.mark.full
def test_many_calls_are_in_flight_on_one_thread(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            await client.set("many/0", 0)
            threads = set(threading.enumerate())
            await asyncio.gather(*(client.set(f"many/{n}", n) for n in range(500)))
            # Python also lists the node's native logging thread, as a dummy, once that has logged a warning.
            started = set(threading.enumerate()) - threads
            assert not [thread for thread in started if not thread.name.startswith("Dummy-")]
            assert len(await client.keys("many/")) == 500

    asyncio.run(main())


@pytest.mark.full
def test_errors_are_those_of_the_blocking_client(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            for bad in (client.set("k", (1,)), client.get(""), client.get("k", timeout=0)):  # type: ignore[arg-type]
                with pytest.raises(raft_py.BadRequestError):
                    await bad
        with pytest.raises(raft_py.NotRunningError):
            await client.get("k")
        async with AsyncRaftClient(["127.0.0.1:1"], timeout=0.3) as gone:
            with pytest.raises(raft_py.UnreachableError):
                await gone.get("k")

    asyncio.run(main())


@pytest.mark.full
def test_the_loop_continues_while_a_call_waits() -> None:
    async def main() -> None:
        async with AsyncRaftClient([lone.address], timeout=600) as client:
            waiting = asyncio.ensure_future(client.get("k"))
            for _ in range(50):
                await asyncio.sleep(0.002)
            assert not waiting.done()
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(client.set("k", 1), 0.2)
            with pytest.raises(raft_py.NoLeaderError):
                await client.get("k", timeout=3)

    with leaderless() as lone:
        asyncio.run(main())


def test_closing_ends_the_calls_in_flight() -> None:
    async def main() -> None:
        client = AsyncRaftClient([lone.address], timeout=TIMEOUT)
        waiting = asyncio.ensure_future(client.get("k"))
        await asyncio.sleep(0.1)
        await client.close()
        with pytest.raises(raft_py.NotRunningError):
            await asyncio.wait_for(waiting, TIMEOUT)

    with leaderless() as lone:
        asyncio.run(main())


@pytest.mark.full
def test_a_client_serves_one_loop_after_another_and_leaves_no_thread(node: RaftNode) -> None:
    before = thread_ids()
    client = AsyncRaftClient([node.address], timeout=TIMEOUT)
    for n in range(3):
        asyncio.run(client.set("loop", n))
    assert asyncio.run(client.get("loop")) == 2
    assert "raft-py-async" in thread_names(without=before)
    asyncio.run(client.close())
    eventually(lambda: not thread_names(without=before), "its thread is gone")


@pytest.mark.full
def test_closing_loses_no_received_result(node: RaftNode) -> None:
    async def main() -> None:
        client = AsyncRaftClient([node.address], timeout=TIMEOUT)
        node.set("k", 1)
        call = asyncio.create_task(client.set("k", 2))
        await asyncio.sleep(0)
        client._backend.native.start_batch()
        # This blocks the loop, so that it cannot take the result.
        results = client._backend.handle()._batchers[asyncio.get_running_loop()].results
        assert select.select([results], [], [], TIMEOUT)[0]
        await client.close()
        assert await call > 1

    asyncio.run(main())


@pytest.mark.full
def test_ctrl_c_ends_the_loop_while_results_are_passed_on(node: RaftNode) -> None:
    class Interrupted:
        def done(self) -> bool:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        _arrived(node, Interrupted()).settle()


@pytest.mark.full
def test_a_future_may_be_cancelled_while_its_result_is_decoded(node: RaftNode) -> None:
    """Python runs signal handlers then, and that of asyncio cancels the main task."""

    class Cancelled:
        is_known = False

        def done(self) -> bool:
            before, self.is_known = self.is_known, True
            return before

        def set_result(self, _result: object) -> None:
            pytest.fail("it has a result already")

    _arrived(node, Cancelled()).settle()


def _arrived(node: RaftNode, future: Any) -> raft_py._native.Results:
    """Makes a call for a future, and waits until its result has arrived."""
    results, client = raft_py._native.Results(), AsyncRaftClient([node.address], timeout=TIMEOUT)
    client._backend.native.set("k", 1, None, (results, future))
    client._backend.native.start_batch()
    assert select.select([results], [], [], TIMEOUT)[0]
    return results


HELD: ContextVar[AsyncRaftClient] = ContextVar("held")


@pytest.mark.parametrize("closes", [True, False])
@pytest.mark.full
def test_a_client_leaves_nothing_in_a_loop_that_continues(node: RaftNode, closes: bool) -> None:
    async def use_one() -> None:
        client = AsyncRaftClient([node.address], timeout=TIMEOUT)
        HELD.set(client)
        await client.set("k", 1)
        if closes:
            await client.close()

    async def main() -> None:
        before = open_descriptors()
        for _ in range(20):
            await asyncio.create_task(use_one())  # in a context of its own
        until = time.monotonic() + TIMEOUT
        while open_descriptors() > before and time.monotonic() < until:
            await asyncio.sleep(0.01)
        assert open_descriptors() <= before

    asyncio.run(main())


@pytest.mark.full
def test_results_arrive_in_the_loop_that_asked(node: RaftNode) -> None:
    client = AsyncRaftClient([node.address], timeout=TIMEOUT)
    found: dict[int, list[int]] = {}

    async def count(n: int) -> None:
        await asyncio.gather(*(client.set(f"loops/{n}/{value}", value) for value in range(200)))
        found[n] = await asyncio.gather(*(client.get(f"loops/{n}/{value}") for value in range(200)))

    threads = [threading.Thread(target=asyncio.run, args=(count(n),)) for n in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    asyncio.run(client.close())
    assert found == {n: list(range(200)) for n in range(4)}


@pytest.mark.full
def test_tasks_share_a_watch_until_it_is_closed(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            watch = await client.watch("shared/")
            readers = [asyncio.create_task(watch.next()) for _ in range(2)]
            await asyncio.sleep(0.1)
            await client.set("shared/a", 1)
            [first], [reader] = await asyncio.wait(
                readers, timeout=TIMEOUT, return_when=asyncio.FIRST_COMPLETED
            )
            assert first.result().key == "shared/a"
            assert await watch.next(timeout=0.2) is None
            assert not reader.done()
            watch.close()
            for reading in (reader, watch.next()):
                with pytest.raises(raft_py.NotRunningError, match="closed"):
                    await reading

    asyncio.run(main())


@pytest.mark.full
def test_another_watch_continues_where_one_has_stopped(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            before = await client.set("other", 1)
            watch = await client.watch("resumed/")
            assert watch.revision >= before
            done = await client.txn([], [Key(f"resumed/{name}").set(1) for name in "ab"])
            for name in "ab":
                assert watch.revision < done.revision, "there is one more change of this revision"
                again = await client.watch("resumed/", since=watch.revision)
                seen = [await one.next() for one in (watch, again)]
                assert [change and change.key for change in seen] == [f"resumed/{name}", "resumed/a"]
            assert watch.revision == done.revision

    asyncio.run(main())


@pytest.mark.full
def test_a_watch_ends_with_its_client(node: RaftNode) -> None:
    client = raft_py.RaftClient([node.address], timeout=TIMEOUT)
    watch = client.watch("nothing/")
    told: list[Any] = []

    def follow() -> None:
        try:
            told.extend(watch)
        except raft_py.NotRunningError as error:
            told.append(str(error))

    thread = threading.Thread(target=follow)
    thread.start()
    client.close()
    thread.join(TIMEOUT)
    assert not thread.is_alive()
    assert "closed" in told[0]

"""Concurrent awaited calls share log entries, and each keeps its own outcome."""

import asyncio
import gc
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import make_leader, run, solo
from raft_py import (
    AsyncRaftClient,
    OutcomeUnknownError,
    RaftClient,
    RaftError,
    TooLargeError,
    call_async,
    latest,
    replicated,
)
from raft_py._kv.handle import _SharedEntry
from raft_py.batteries import ReplCounter
from raft_py.database import Database
from raft_py.testing import RaftCluster

may_finish = threading.Event()


class Journal:
    errors = (KeyError,)

    def __init__(self) -> None:
        self.lines: list[Any] = []

    @replicated
    def write(self, line: Any) -> int:
        if line == "slow":
            may_finish.wait(TIMEOUT)
        if line in ("declared", "undeclared"):
            raise (KeyError if line == "declared" else ValueError)(len(self.lines))
        self.lines.append(line)
        return len(self.lines)

    @replicated
    def pad(self, size: int) -> str:
        self.lines.append(size)
        return "x" * size

    def read(self) -> list[Any]:
        return self.lines


def start_all(method: Callable[..., Any], arguments: Iterable[Any]) -> list[asyncio.Task[Any]]:
    return [asyncio.create_task(call_async(method, argument)) for argument in arguments]


def call_all(method: Callable[..., Any], arguments: Iterable[Any]) -> list[Any]:
    async def main() -> list[Any]:
        return await asyncio.gather(*start_all(method, arguments), return_exceptions=True)

    return asyncio.run(main())


def await_merging(store: Any, method: Callable[..., Any], argument: Any = "declared") -> None:
    def is_merged() -> bool:
        began = store.set("mark", 0)
        call_all(method, [argument] * 20)
        return bool(store.set("mark", 1) - began < 10)

    eventually(is_merged, "calls share log entries")


@pytest.fixture(autouse=True)
def _slow_calls_wait() -> Iterator[None]:
    may_finish.clear()
    yield
    may_finish.set()


@pytest.fixture(params=["node", *(pytest.param(it, marks=pytest.mark.full) for it in ("workers", "client"))])
def caller(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Any, Journal]]:
    settings = {"workers": True, "data_dir": tmp_path} if request.param == "workers" else {}
    with ExitStack() as stack:
        store: Any = stack.enter_context(solo(state_machine=(journal := Journal()), **settings))
        if request.param == "client":
            journal = Journal()
            store = stack.enter_context(RaftClient([store.address], state_machine=journal, timeout=TIMEOUT))
        await_merging(store, journal.write)
        yield store, journal


def test_calls_share_entries_and_keep_their_order_and_outcomes(caller: tuple[Any, Journal]) -> None:
    store, journal = caller
    began = store.set("mark", 0)
    results = call_all(journal.write, [*range(300), "declared", object(), "undeclared", *range(300, 600)])
    assert store.set("mark", 1) - began < 10
    declared, unencodable, undeclared = results[300:303]
    numbers = results[:300] + results[303:]
    # These calls share an entry with the one before them.
    assert (repr(declared), type(unencodable), repr(undeclared)) == (
        f"KeyError({numbers[299]})",
        TypeError,
        f"ValueError({numbers[299]})",
    )
    lines = journal.read()
    assert [lines[number - 1] for number in numbers] == sorted(lines) == list(range(600))
    # A client sends entries over several connections, so they can overtake each other.
    assert isinstance(store, RaftClient) or lines == list(range(600))


def test_most_calls_of_an_entry_skip_the_lower_layers(monkeypatch: pytest.MonkeyPatch) -> None:
    with solo(state_machine=(journal := Journal())) as node:
        await_merging(node, journal.write)
        monkeypatch.setattr(node._backend, "commit", commit := Mock(wraps=node._backend.commit))
        assert call_all(journal.write, range(600)) == list(range(1, 601))
        assert commit.call_count == 4, "the first call goes alone, and one opens each entry"
        commit.reset_mock()
        gc.collect()
        assert not [it for it in gc.get_objects() if type(it) is _SharedEntry and it.index]


@pytest.mark.full
@pytest.mark.parametrize("last", ["returned", "declared", "undeclared", "cancelled", "cancelled later"])
def test_calls_wait_for_the_local_replica_whatever_becomes_of_the_last(
    last: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def apply_late(batch: Any) -> Any:
        may_finish.wait(TIMEOUT)
        return apply(batch)

    async def write(line: Any) -> bool:
        await call_async(journal.write, line)
        return line in journal.lines

    async def main() -> None:
        calls = [asyncio.create_task(write(line)) for line in (*range(20), last)]
        for _ in range(1 + (last == "cancelled later")):
            await asyncio.sleep(0)
        if last.startswith("cancelled"):
            calls[-1].cancel()
        await asyncio.to_thread(eventually, lambda: 19 in leading.lines, "the leader applies the calls")
        done, _ = await asyncio.wait(calls[:20], timeout=0.2)
        calls.pop(2).cancel()  # It may have started the query that the others share.
        may_finish.set()
        assert not done
        assert (await asyncio.gather(*calls, return_exceptions=True))[:19] == [True] * 19

    with RaftCluster(Journal, request_timeout=TIMEOUT) as cluster:
        leading, journal, _ = cluster.state_machines
        make_leader(cluster[1], cluster[0].node_id)
        await_merging(cluster[1], journal.write)
        backend: Any = cluster[1]._backend
        apply = backend.hosts[0].apply
        monkeypatch.setattr(backend.hosts[0], "apply", apply_late)
        monkeypatch.setattr(backend, "await_barrier", barrier := Mock(wraps=backend.await_barrier))
        asyncio.run(main())
        assert barrier.call_count == last.endswith("declared")


@pytest.mark.full
def test_an_overloaded_entry_is_sent_again() -> None:
    with solo(state_machine=(journal := Journal()), max_requests=2) as node:
        await_merging(node, journal.write)
        threading.Timer(0.2, may_finish.set).start()
        results = call_all(journal.write, ["slow", *range(300)])
        assert [journal.lines[position - 1] for position in results] == ["slow", *range(300)]
        assert len(journal.lines) == 301


@pytest.mark.full
def test_the_first_calls_of_a_client_are_merged() -> None:
    with solo(state_machine=(own := Journal())) as node:
        await_merging(node, own.write)
        with RaftClient([node.address], state_machine=(journal := Journal()), timeout=TIMEOUT):
            began = node.set("mark", 0)
            assert sorted(call_all(journal.write, range(100))) == list(range(1, 101))
            assert node.set("mark", 1) - began < 10


@pytest.mark.full
def test_a_cancelled_call_affects_no_other(caller: tuple[Any, Journal]) -> None:
    async def main() -> list[Any]:
        calls = start_all(journal.write, ["slow", "unsent", "sent", "kept"])
        await asyncio.sleep(0)
        calls[1].cancel()
        await asyncio.sleep(0)
        calls[0].cancel()
        calls[2].cancel()
        await asyncio.wait(calls[:3])
        may_finish.set()
        return [await calls[3], *(call.cancelled() for call in calls[:3])]

    journal = caller[1]
    assert asyncio.run(main()) == [len(lines := journal.read()), True, True, True]
    assert lines in (["slow", "sent", "kept"], ["sent", "kept"])


@pytest.mark.full
def test_each_call_of_a_slow_method_has_its_own_timeout() -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], state_machine=Journal, timeout=TIMEOUT) as client:

            async def write(line: Any, timeout: float | None) -> Any:
                return await client.propose({"call": "write", "args": [line]}, timeout=timeout)

            await write(0, None)
            lines = [("slow", None), (1, 1.0), (2, 1.0), (3, None), (4, None)]
            slow, *short, third, fourth = [asyncio.create_task(write(*line)) for line in lines]
            first, second = await asyncio.gather(*short, return_exceptions=True)
            assert (type(first), type(second), first is second) == (
                OutcomeUnknownError,
                OutcomeUnknownError,
                False,
            )
            may_finish.set()
            # Calls with different timeouts are separate requests, which can arrive in either order.
            assert await asyncio.gather(slow, third, fourth) in ([2, 5, 6], [2, 3, 4])
            assert await write(5, None) == 7

    with solo(state_machine=(journal := Journal())) as node:
        await_merging(node, journal.write)
        asyncio.run(main())


@pytest.mark.full
def test_only_the_call_that_is_too_large_fails() -> None:
    with solo(state_machine=(journal := Journal()), max_value_bytes=4000) as node:
        await_merging(node, journal.write)
        for count in (100, 600):
            before, results = len(journal.lines), call_all(journal.write, [0, "x" * 5000, *range(1, count)])
            assert type(results.pop(1)) is TooLargeError
            # The others are sent separately, and so can run in any order. Each result is its line's number.
            assert sorted(results) == list(range(before + 1, before + count + 1))
            assert [journal.lines[number - 1] for number in results] == list(range(count))


@pytest.mark.full
def test_calls_with_large_results_are_applied_once(caller: tuple[Any, Journal]) -> None:
    journal, sizes = caller[1], [(1 << 20) + n for n in range(8)]
    assert list(map(len, call_all(journal.pad, sizes))) == sizes == journal.read()


@pytest.mark.full
def test_calls_are_merged_once_a_held_cluster_is_upgraded(tmp_path: Path) -> None:
    node = solo(shared={"hits": ReplCounter()}, data_dir=tmp_path, max_cluster_version=6)
    with RaftClient([node.address], shared={"hits": (hits := ReplCounter())}, timeout=TIMEOUT) as client:
        with node:
            for count in (0, 30):
                began = client.set("mark", 0)
                assert sorted(call_all(hits.add, [1] * 30)) == list(range(count + 1, count + 31))
                assert client.set("mark", 1) - began > 30
        with type(node)(
            "solo", node.port, peers=node.peers, shared={"hits": ReplCounter()}, data_dir=tmp_path
        ):
            await_merging(client, hits.add, 1)


@pytest.mark.full
def test_only_objects_that_read_batches_get_them(tmp_path: Path) -> None:
    class Notes(Database):
        tables = "CREATE TABLE notes (text TEXT)"

        @replicated
        def write(self, text: str) -> Any:
            return self.db.execute("INSERT INTO notes VALUES (?)", (text,)).lastrowid

    class Stub:
        @replicated
        def write(self, text: str) -> Any: ...

    class Echo:
        def apply(self, command: int) -> int:
            return command

    async def echo() -> None:
        async with AsyncRaftClient([node.address], shared={"echo": Echo}, timeout=TIMEOUT) as client:
            for _ in range(2):
                began = await client.set("mark", 0)
                await asyncio.gather(*(client.propose(n, on="echo") for n in range(20)))
                assert await client.set("mark", 1) - began > 20, "its replicas may be written in Rust"

    with solo(shared={"notes": (notes := Notes()), "echo": Echo()}, data_dir=tmp_path) as node:
        assert sorted(call_all(notes.write, "abc")) == [1, 2, 3]
        with RaftClient([node.address], shared={"notes": (stub := Stub())}, timeout=TIMEOUT):
            assert [stub.write("d"), *sorted(call_all(stub.write, "efg"))] == [4, 5, 6, 7]
        asyncio.run(echo())


@pytest.mark.full
def test_each_event_loop_has_its_own_entries(caller: tuple[Any, Journal]) -> None:
    journal, lines = caller[1], [[f"{loop} {n}" for n in range(300)] for loop in range(3)]
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda own: call_all(journal.write, own), lines))
    written = journal.read()
    assert len(written) == 900
    assert [[written[position - 1] for position in own] for own in results] == lines


@pytest.mark.full
@pytest.mark.parametrize("iterations", [1, 2])
def test_a_loop_that_closes_leaves_nothing_behind(caller: tuple[Any, Journal], iterations: int) -> None:
    journal, loop = caller[1], asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    for n in range(3):
        loop.create_task(call_async(journal.write, n))
    for _ in range(iterations):
        loop.stop()
        loop.run_forever()
    loop.close()
    results = call_all(journal.write, "abc")
    gc.collect()
    lines = journal.read()
    assert [lines[position - 1] for position in results] == list("abc")
    assert len(set(lines)) == len(lines)


@pytest.mark.full
def test_a_forked_child_does_not_send_the_calls_of_its_parent() -> None:
    done = run("""
        import asyncio
        from raft_py.batteries import ReplCounter
        node, loop = solo(state_machine=ReplCounter()).start(), asyncio.new_event_loop()
        client = RaftClient([node.address], state_machine=(hits := ReplCounter()), timeout=TIMEOUT)
        while not client._backend._merges:
            loop.run_until_complete(call_async(hits.add, 0))
        calls = asyncio.gather(*(loop.create_task(call_async(hits.inc)) for _ in range(20)))
        loop.stop()
        loop.run_forever()
        if (child := os.fork()) == 0:
            loop.run_until_complete(asyncio.wait([calls], timeout=1))
            os._exit(0)
        os.waitpid(child, 0)
        loop.run_until_complete(calls)
        print(hits.get())
    """)
    assert done.stdout == "20\n", done.stderr


@pytest.mark.full
def test_closing_a_client_ends_its_merged_calls() -> None:
    async def main() -> None:
        calls = start_all(journal.write, ["slow", *range(300)])
        await asyncio.sleep(0)
        client.close()
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(error, RaftError) for error in errors)
        assert errors[1].maybe_happened
        assert errors[2].maybe_happened

    with solo(state_machine=Journal()) as node:
        client = RaftClient([node.address], state_machine=(journal := Journal()), timeout=TIMEOUT)
        await_merging(client, journal.write)
        try:
            asyncio.run(main())
        finally:
            may_finish.set()


@pytest.mark.full
@pytest.mark.parametrize("through", ["follower", "client"])
def test_calls_are_applied_once_while_leaders_change(through: str) -> None:
    def write() -> list[int]:
        positions: list[int] = []
        while not is_done.is_set():
            positions += call_all(journal.write, range(len(positions), len(positions) + 300))
        return positions

    is_done = threading.Event()
    with RaftCluster(Journal, request_timeout=TIMEOUT) as cluster, ExitStack() as stack:
        store: Any = cluster[0]
        journal = own = cluster.state_machines[0]
        if through == "client":
            addresses, journal = [node.address for node in reversed(cluster.nodes)], Journal()
            store = stack.enter_context(RaftClient(addresses, state_machine=journal, timeout=TIMEOUT))
        await_merging(store, journal.write)
        writing = stack.enter_context(ThreadPoolExecutor(1)).submit(write)
        stack.callback(is_done.set)
        for leader in (1, 0, 2, None):
            cluster[2].stop() if leader is None else make_leader(cluster[0], cluster[leader].node_id)
            written = len(own.lines)
            eventually(lambda it=written: writing.done() or len(own.lines) > it, "the calls continue")
        is_done.set()
        positions = writing.result()
        for replica in cluster.state_machines[:2]:
            lines = latest(replica).lines
            assert [lines[position - 1] for position in positions] == list(range(len(lines)))

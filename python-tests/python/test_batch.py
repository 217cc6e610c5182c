"""A `Batch` has the results of the same calls made one by one, in far fewer log entries."""

import functools
import operator
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import leaderless, make_leader, solo
from raft_py import (
    BadRequestError,
    Batch,
    CallInterruptedError,
    NoLeaderError,
    RaftClient,
    RaftError,
    RaftNode,
    RaftTimeoutError,
    TooLargeError,
    latest,
    replicated,
)
from raft_py.batteries import ReplCounter, ReplDict, ReplList
from raft_py.database import Database
from raft_py.deterministic import uuid
from raft_py.testing import RaftCluster

may_finish = threading.Event()


class Refused(Exception):
    pass


class Journal:
    errors = (Refused,)

    def __init__(self) -> None:
        self.lines: list[Any] = []

    @replicated
    def write(self, line: Any) -> int:
        if line is None:
            raise Refused(len(self.lines))
        self.lines.append(line)
        return len(self.lines)

    @replicated
    def fail(self, message: str) -> None:
        raise ValueError(message)

    @replicated
    def draw(self) -> str:
        return str(uuid())

    @replicated
    def pad(self, size: int) -> str:
        self.lines.append(size)
        return "x" * size

    @replicated
    def wait(self) -> None:
        may_finish.wait(TIMEOUT)

    def read(self) -> list[Any]:
        return self.lines


class Notes(Database):
    tables = "CREATE TABLE notes (text TEXT UNIQUE)"

    @replicated
    def write(self, text: str) -> Any:
        return self.db.execute("INSERT INTO notes VALUES (?)", (text,)).lastrowid


class Adder:
    def __init__(self) -> None:
        self.total = 0

    def apply(self, amount: int) -> int:
        self.total += amount
        return self.total


def await_latest_level(store: Any) -> None:
    def is_latest() -> bool:
        status = store.status()
        return bool(status["level"] == status["latest_level"])

    eventually(is_latest, "the cluster has the latest version")


@pytest.fixture(params=["node", "shared node", "client"])
def caller(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Any, dict[str, Any]]]:
    def objects() -> dict[str, Any]:
        return {"journal": Journal(), "users": ReplDict(), "adder": Adder()}

    shared = objects()
    settings = {"workers": True, "data_dir": tmp_path} if request.param == "shared node" else {}
    with ExitStack() as stack:
        store: Any = stack.enter_context(solo(shared=shared, **settings))
        if request.param == "client":
            shared = objects()
            store = stack.enter_context(RaftClient([store.address], shared=shared, timeout=TIMEOUT))
        await_latest_level(store)
        yield store, shared


def batch_of(method: Callable[..., Any], arguments: Any) -> Batch:
    batch = Batch()
    for argument in arguments:
        batch.add(method, argument)
    return batch


def test_many_calls_share_few_log_entries(caller: tuple[Any, dict[str, Any]]) -> None:
    store, shared = caller
    batch, began = batch_of(shared["journal"].write, range(600)), store.set("mark", 0)
    for n in range(300):
        batch.add(operator.setitem, shared["users"], n, "two\nlines")
    for _ in range(300):
        batch.add(store.propose, 1, on="adder")
    for n in range(300):
        batch.add(store.increment, f"key/{n}", n)
    assert repr(batch) == "<Batch of 1500 calls>"
    assert batch.execute() == [*range(1, 601), *[None] * 300, *range(1, 301), *range(300)]
    assert store.set("mark", 1) - began < 50
    assert shared["journal"].read() == list(range(600))
    assert shared["users"][299] == "two\nlines"
    assert (len(batch), batch.execute()) == (0, [])


@pytest.mark.full
def test_each_call_has_its_own_exception_and_seed(caller: tuple[Any, dict[str, Any]]) -> None:
    journal = caller[1]["journal"]
    batch = batch_of(journal.write, ["a", None, "b"])
    for message in ("first", "second"):
        batch.add(journal.fail, message=message)
        batch.add(journal.draw)
    one, refused, two, first, drawn, second, drawn_again = batch.execute(return_exceptions=True)
    assert (one, two, drawn == drawn_again) == (1, 2, False)
    assert list(map(repr, (refused, first, second))) == [
        "Refused(1)",
        "ValueError('first')",
        "ValueError('second')",
    ]
    with pytest.raises(Refused, match="2"):
        batch_of(journal.write, [None, "c", None]).execute()
    assert journal.read() == ["a", "b", "c"]


def store_calls(store: Any, prefix: str, lease: int) -> Iterator[functools.partial]:
    draw = random.Random(77)
    for _ in range(120):
        key, value = f"{prefix}{draw.randrange(30)}", draw.choice([1, 2, "text", b"\xff", None, {"a": [1]}])
        yield draw.choice(
            [
                *[functools.partial(store.set, key, value)] * 4,
                *[functools.partial(store.increment, key, by=2)] * 2,
                *[functools.partial(store.delete, key)] * 2,
                functools.partial(store.set, key, value, ttl=600),
                functools.partial(store.set, key, value, lease=draw.choice([lease, lease + 12345])),
                functools.partial(store.set, key, value, if_absent=True),
                functools.partial(store.set, key, 1, if_value=value),
                functools.partial(store.delete, key, if_value=value),
                draw.choice([functools.partial(store.get, key), functools.partial(store.delete, prefix=key)]),
            ]
        )


def test_store_writes_have_the_results_of_single_calls(caller: tuple[Any, dict[str, Any]]) -> None:
    def shown(call: functools.partial, result: Any) -> Any:
        if isinstance(result, RaftError):
            return type(result), getattr(getattr(result, "current", None), "value", ...)
        return type(result), call.func == store.set or result

    def content(prefix: str) -> list[Any]:
        return [(it.key[2:], it.value, it.version, it.lease is None) for it in store.items(prefix)]

    store, batch, expected = caller[0], Batch(), []
    with store.lease(600) as lease:
        for call in store_calls(store, "a/", lease.id):
            try:
                expected.append(shown(call, call()))
            except RaftError as error:
                expected.append(shown(call, error))
        calls = list(store_calls(store, "b/", lease.id))
        for call in calls:
            batch.add(call.func, *call.args, **call.keywords)
        assert list(map(shown, calls, batch.execute(return_exceptions=True))) == expected
        assert content("a/") == content("b/")
    assert len({kind for kind, _ in expected if issubclass(kind, RaftError)}) == 3


@pytest.mark.full
def test_keys_of_one_entry_expire_separately() -> None:
    with solo() as node:
        await_latest_level(node)
        batch = Batch()
        batch.add(node.set, "short", 1, ttl=0.01)
        batch.add(node.set, "long", 1, ttl=600, if_absent=True)
        short, long = batch.execute()
        assert short == long
        eventually(lambda: node.keys() == ["long"], "only one key expires")


@pytest.mark.full
def test_arguments_are_checked_and_copied_when_a_call_is_added() -> None:
    journal, batch, row = Journal(), Batch(), [0]
    with solo(state_machine=journal) as node:
        for row[0] in range(3):
            batch.add(journal.write, row)
        for wrong in [(journal.write,), (journal.write, object()), (node.set, 1, 1), (None,)]:
            with pytest.raises(TypeError):
                batch.add(*wrong)
        with pytest.raises(BadRequestError):
            batch.add(node.set, "key", object())
        assert journal.lines == []
        assert batch.execute() == [1, 2, 3]
        assert journal.lines == [[0], [1], [2]]


@pytest.mark.full
def test_only_the_call_that_is_too_large_fails() -> None:
    line = ReplList()
    with solo(shared={"line": line}, max_value_bytes=1000) as node:
        await_latest_level(node)
        values = [*"abc", "x" * 2000, *map(str, range(100))]
        batch = batch_of(line.append, values)
        for n, value in enumerate(values):
            batch.add(node.set, f"{n:03}", value)
        results = batch.execute(return_exceptions=True)
        assert {n: type(it) for n, it in enumerate(results) if isinstance(it, Exception)} == {
            3: TooLargeError,
            107: TooLargeError,
        }
        del values[3]
        assert list(line) == [item.value for item in node.items()] == values


@pytest.mark.full
def test_large_results_take_several_entries() -> None:
    journal = Journal()
    with solo(state_machine=journal) as node:
        await_latest_level(node)
        sizes, began = [(2 << 20) + n for n in range(7)], node.set("mark", 0)
        assert list(map(len, batch_of(journal.pad, sizes).execute())) == sizes == journal.lines
        assert node.set("mark", 1) - began > 4


@pytest.mark.full
def test_a_database_gets_unbatched_calls(tmp_path: Path) -> None:
    class Stub:
        @replicated
        def write(self, text: str) -> Any: ...

    notes, stub = Notes(), Stub()
    with solo(state_machine=notes, data_dir=tmp_path) as node:
        await_latest_level(node)
        first, repeated, second = batch_of(notes.write, "aab").execute(return_exceptions=True)
        assert (first, type(repeated).__name__, second) == (1, "IntegrityError", 2)
        with RaftClient([node.address], state_machine=stub, timeout=TIMEOUT):
            assert batch_of(stub.write, "cde").execute() == [3, 4, 5]


@pytest.mark.full
def test_an_older_cluster_gets_single_commands() -> None:
    counter = ReplCounter()
    with solo(shared={"counter": counter}, max_cluster_version=6) as node:
        began = node.set("mark", 0)
        assert batch_of(counter.add, [1] * 30).execute() == list(range(1, 31))
        assert node.set("mark", 1) - began > 30


@pytest.mark.full
def test_an_outage_ends_the_batch() -> None:
    with leaderless(request_timeout=0.05) as node:
        batch, ran = batch_of(node.delete, "aba"), []
        batch.add(ran.append, 1)
        results = batch.execute(return_exceptions=True)
    assert type(results[0]) is type(results[1]) is not CallInterruptedError
    assert isinstance(results[0], (NoLeaderError, TimeoutError))
    assert [(type(it), it.maybe_happened) for it in results[2:]] == [(CallInterruptedError, False)] * 2
    assert ran == []


@pytest.mark.parametrize("before", [[], ["1"], ["not a number", "1"]])
@pytest.mark.full
def test_the_error_of_an_outage_says_how_many_calls_had_run(before) -> None:
    with leaderless(request_timeout=0.05) as node:
        batch = batch_of(int, before)
        batch.add(node.status)
        batch.add(node.get, "a")
        batch.add(node.delete, "a")
        ran = len(before) + 1
        with pytest.raises(
            RaftError, match=f"The first {ran} of the batch's {ran + 2} calls had run"
        ) as raised:
            batch.execute()
    assert raised.value.maybe_happened


@pytest.mark.full
def test_no_call_overtakes_one_whose_outcome_is_unknown() -> None:
    journal, batch = Journal(), Batch()
    may_finish.clear()
    with solo(shared={"journal": journal}) as node:
        await_latest_level(node)
        journal.write(1)
        batch.add(node.propose, {"call": "wait"}, on="journal", timeout=0.5)
        batch.add(node.set, "done", True)
        try:
            unknown, skipped = batch.execute(return_exceptions=True)
        finally:
            may_finish.set()
        assert isinstance(unknown, RaftTimeoutError)
        assert (skipped.__cause__, node.keys()) == (unknown, [])


@pytest.mark.full
@pytest.mark.parametrize("last", ["returns", None])
def test_a_follower_has_applied_its_batch(last: Any) -> None:
    class Lagging(Journal):
        lagging: Any = None

        @replicated
        def lag(self) -> None:
            if self is Lagging.lagging:
                time.sleep(0.3)

    with RaftCluster(Lagging, request_timeout=TIMEOUT) as cluster:
        make_leader(cluster[0], cluster[0].node_id)
        await_latest_level(cluster[1])
        Lagging.lagging = journal = cluster.state_machines[1]
        batch = Batch()
        batch.add(journal.lag)
        batch.add(journal.write, "first")
        batch.add(journal.write, last)
        assert batch.execute(return_exceptions=True)[1] == 1
        assert journal.lines[:1] == ["first"]


@pytest.mark.full
def test_a_restart_replays_batches(tmp_path: Path) -> None:
    journal = Journal()
    with solo(state_machine=journal, data_dir=tmp_path, snapshot_mib=0) as node:
        await_latest_level(node)
        batch_of(journal.write, [1, None, 2]).execute(return_exceptions=True)
        node.stop()
        node.start()
        assert latest(journal).lines == [1, 2]


def lead(node: RaftNode) -> None:
    with suppress(RaftError):
        node.transfer_leadership(node.node_id)


@pytest.mark.parametrize("through", ["node", "client"])
@pytest.mark.full
def test_calls_are_applied_once_and_in_order_while_leaders_change(through: str) -> None:
    is_done, journal = threading.Event(), Journal()

    def write() -> int:
        count = 0
        while not is_done.is_set():
            batch = batch_of(journal.write, range(count, count + 300))
            for key in "abab":
                batch.add(store.increment, key)
            rounds = 2 * count // 300
            assert batch.execute() == [*range(count + 1, count + 301), *[rounds + 1] * 2, *[rounds + 2] * 2]
            count += 300
        return count

    with RaftCluster(Journal, request_timeout=TIMEOUT) as cluster, ExitStack() as stack:
        store: Any = cluster[0]
        if through == "client":
            addresses = [node.address for node in reversed(cluster.nodes)]
            store = stack.enter_context(RaftClient(addresses, state_machine=journal, timeout=TIMEOUT))
        else:
            journal = cluster.state_machines[0]
        writing = stack.enter_context(ThreadPoolExecutor(1)).submit(write)
        stack.callback(is_done.set)
        for change in [*(functools.partial(lead, cluster[n]) for n in (1, 0, 1, 2)), cluster[2].stop]:
            change()
            written = len(cluster.state_machines[0].lines)
            eventually(
                lambda written=written: writing.done() or len(cluster.state_machines[0].lines) > written,
                "the batches continue",
            )
        is_done.set()
        expected = list(range(writing.result()))
        assert [latest(copy).lines for copy in cluster.state_machines[:2]] == [expected] * 2
        assert not [
            it for node in cluster.nodes[:2] for it in node.explain()["reasons"] if "differs" in str(it)
        ]

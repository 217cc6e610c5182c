"""The batteries on simulated clusters: all servers return the same results, with or without snapshots."""

import bisect
import copy
import gc
import pickle
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import raft_py
from raft_harness import eventually
from raft_py import batteries
from raft_py._objects.inspection import PAGE_ROWS, read_page
from raft_py.testing import simulate

VALUES: list[Any] = [
    0,
    1,
    2.5,
    "a",
    "b",
    (1, "x"),
    None,
    [1],
    {"k": (1,)},
    {"a", "b", "c"},
    frozenset({"a", "d"}),
]
CALLS: dict[str, tuple[Callable[[], object], str]] = {
    "counter": (batteries.ReplCounter, "set add sub inc"),
    "dict": (batteries.ReplDict, "set setdefault pop update clear reset __setitem__ __delitem__"),
    "list": (
        batteries.ReplList,
        "append append append extend insert remove pop set sort reset __setitem__ __delitem__",
    ),
    "set": (batteries.ReplSet, "add add add discard remove pop update clear reset"),
    "queue": (lambda: batteries.ReplQueue(3), "put get"),
    "priority queue": (lambda: batteries.ReplPriorityQueue(3), "put put get"),
    "locks": (lambda: batteries.ReplLockManager(1.0), "_acquire _extend _release"),
}


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.full
def test_batteries_are_deterministic(name: str) -> None:
    make, methods = CALLS[name]

    def call(random: Random) -> dict[str, Any]:
        method = random.choice(methods.split())
        values: Any = [random.choice(VALUES) for _ in range(random.randrange(3))]
        if name == "locks":
            lock, owner, now = random.choice("abc"), random.choice(["me", "you"]), random.randrange(100)
            times = [owner, now, now + 10]
            values = {"_acquire": [lock, *times], "_extend": times, "_release": [lock, owner]}[method]
        return {"call": method, "args": values}

    simulate(make, call, seeds=3)


@dataclass(frozen=True)
class Note:
    words: list[str]


def _changed(value: Any) -> None:
    """Changes a value in every place where that is possible."""
    if isinstance(value, Note):
        _changed(value.words)
    elif isinstance(value, (dict, list, tuple)):
        for part in value.values() if isinstance(value, dict) else value:
            _changed(part)
    if isinstance(value, (dict, list, set)):
        value.clear()


def test_a_priority_queue_equals_a_sorted_list_and_frees_what_was_taken() -> None:
    chance = Random(0)
    queue: Any = batteries.ReplPriorityQueue()
    expected: list[float] = []
    for step in range(2000):
        if chance.random() < (0.7 if step < 1000 else 0.2):
            item = chance.choice([int, float])(chance.randrange(20))
            queue.put(item)
            bisect.insort(expected, item)
        else:
            assert repr(queue.get()) == repr(expected.pop(0) if expected else None)
        assert (queue, len(queue), queue.empty()) == (expected, len(expected), not expected)
        assert len(queue._data._places) <= 2 * len(expected)
        if step % 100 == 0:
            assert repr(queue.snapshot()) == repr(expected)
            assert len(read_page({"": queue}, [], 0).rows) == min(1 + len(expected), PAGE_ROWS)
            queue = pickle.loads(pickle.dumps(queue))


@pytest.mark.parametrize("is_enabled", [True, False])
def test_a_large_copy_starts_few_collections_and_no_python_code_finds_them_paused(is_enabled: bool) -> None:
    class Key:
        def __hash__(self) -> int:
            seen.add(gc.isenabled())
            return 1

    seen: set[bool] = set()
    users: Any = batteries.ReplDict()
    users.update({n: {"tags": [n]} for n in range(20_000)})
    users[Key()] = []
    collections = gc.get_stats()[0]["collections"]
    with ExitStack() as stack:
        stack.callback(gc.enable)
        stack.callback(sys.setprofile, None)
        if not is_enabled:
            gc.disable()
        seen.clear()
        sys.setprofile(lambda _frame, event, _: event == "call" and seen.add(gc.isenabled()))
        assert dict(users.items()) == users._data
        assert seen == {is_enabled} == {gc.isenabled()}
    assert gc.get_stats()[0]["collections"] - collections < 20


def test_reads_return_copies() -> None:
    def made() -> Any:
        return {"a": [1, ({2},)], "note": Note(["x"])}

    users, jobs = batteries.ReplDict(), batteries.ReplList()
    queues: list[Any] = [batteries.ReplQueue(), batteries.ReplPriorityQueue()]
    users["ann"] = made()
    jobs.extend([made(), 5])
    for queue in queues:
        queue.put(made())
    for read in (
        *(lambda: users["ann"], lambda: users.get("ann"), users.values, users.items),
        *(lambda: jobs[0], lambda: jobs[:], lambda: jobs.get(0), lambda: list(jobs)),
        *(queue.snapshot for queue in queues),
    ):
        before = repr(read())
        assert "[1, ({2},)]" in before
        _changed(read())
        assert repr(read()) == before
    assert made() in jobs
    assert jobs.index(made()) == 0
    nobody = object()
    assert users.get("bob", nobody) is nobody


def test_a_battery_copies_its_initial_data() -> None:
    first: dict[str, Any] = {"a": 1}
    one, other = batteries.ReplDict(), batteries.ReplDict()
    one.reset(first)
    other.reset(first)
    one["b"] = 2
    assert (other.keys(), first) == (["a"], {"a": 1})


@pytest.mark.full
def test_a_lock_whose_release_failed_is_not_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    monkeypatch.setattr("raft_py._objects.locks.time", SimpleNamespace(time=lambda: now, sleep=time.sleep))
    locks = batteries.ReplLockManager(0.4, "me")

    def outlast_expiry() -> None:
        """Advances the clock by more than the TTL, with a renewal after each step."""
        nonlocal now
        for _ in range(2):
            now += 0.3
            eventually(lambda at=now: locks.snapshot()["b"] == ("me", at + 0.4), "the locks are renewed")

    assert locks.try_acquire("a")
    assert locks.try_acquire("b")

    def fails(*_: object) -> None:
        raise raft_py.NoLeaderError("nobody leads")

    with monkeypatch.context() as without_leader:
        without_leader.setattr(batteries.ReplLockManager, "_release", fails)
        with pytest.raises(raft_py.NoLeaderError):
            locks.release("a")
    outlast_expiry()
    assert locks.owner("a") is None
    assert locks.is_acquired("b")
    assert locks.try_acquire("a")
    outlast_expiry()
    assert locks.is_acquired("a")


def test_repr_shows_the_content() -> None:
    counter, dictionary, elements = batteries.ReplCounter(), batteries.ReplDict(), batteries.ReplSet()
    counter.add(5)
    dictionary["a"] = {"age": 30}
    elements.add((1, "x"))
    assert repr(counter) == "ReplCounter(5)"
    assert repr(dictionary) == "ReplDict({'a': {'age': 30}})"
    assert repr(elements) == "ReplSet({(1, 'x')})"
    for kind in (batteries.ReplList, batteries.ReplQueue, batteries.ReplPriorityQueue):
        ordered = kind()
        (ordered.append if isinstance(ordered, batteries.ReplList) else ordered.put)(7)
        assert repr(ordered) == f"{kind.__name__}([7])"


@pytest.mark.full
def test_a_shared_object_is_copied_and_compared_while_others_write() -> None:
    users, jobs, tags = batteries.ReplDict(), batteries.ReplList(), batteries.ReplSet()
    queues: list[Any] = [batteries.ReplQueue(), batteries.ReplPriorityQueue()]
    names = [f"user{n}" for n in range(50)]
    ends = threading.Event()

    def write() -> None:
        while not ends.is_set():
            for name in names:
                users[name] = {"tags": {name: [1]}}
                jobs.append([name])
                tags.add(name)
                queues[0].put(name)
            for name in names:
                users.pop(name)
                jobs.pop()
                tags.remove(name)
                queues[0].get()

    before, writer = sys.getswitchinterval(), threading.Thread(target=write)
    sys.setswitchinterval(1e-6)
    writer.start()
    try:
        end = time.monotonic() + 1
        while time.monotonic() < end:
            made = [dict(users), {**users}, users.copy(), dict(users.items())]
            assert all(value == {"tags": {name: [1]}} for one in made for name, value in one.items())
            for shared in (users, jobs, tags, *queues):
                for again in (copy.copy(shared), copy.deepcopy(shared), pickle.loads(pickle.dumps(shared))):
                    assert len(list(again)) == len(again) <= len(names)
                assert shared != [0]
                assert repr(shared).startswith(type(shared).__name__)
            assert len(list(reversed(jobs))) <= len(names)
    finally:
        ends.set()
        writer.join()
        sys.setswitchinterval(before)
    with pytest.raises(KeyError):
        users["user1"]


@pytest.mark.parametrize(
    ("kind", "method", "arguments", "plain"),
    [
        (batteries.ReplDict, "set", ["a", [1]], {"a": [1]}),
        (batteries.ReplList, "append", [[1]], [[1]]),
        (batteries.ReplSet, "add", [1], {1}),
        (batteries.ReplQueue, "put", [[1]], [[1]]),
        (batteries.ReplPriorityQueue, "put", [[1]], [[1]]),
    ],
)
def test_a_copy_is_equal_and_shares_nothing(
    kind: type[Any], method: str, arguments: list[Any], plain: Any
) -> None:
    shared = kind()
    getattr(shared, method)(*arguments)
    for make in (copy.copy, copy.deepcopy):
        other = make(shared)
        assert (other == shared, shared == plain, other != plain) == (True, True, False)
        other.get() if kind is batteries.ReplPriorityQueue else other._data.clear()
        assert (other == shared, shared == plain, len({shared, other})) == (False, True, 2)

"""A query never changes an object, returns what a direct call returns, and costs only what it reads."""

import bisect
import copy
import functools
import gc
import heapq
import json
import logging
import pickle
import sys
import threading
import weakref
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pydantic
import pytest
from raft_harness import eventually
from raft_harness.python_binding import solo
from raft_py import BadRequestError, ConfigError, RaftClient, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.batteries import ReplDict
from raft_py.database import Database

# Below and above what a query copies at once.
SIZES = [3, 300]
HELPERS = {helper.__name__: helper for helper in (asdict, bisect, copy, heapq, pickle, replace)}


@dataclass
class Order:
    id: int
    tags: list = field(default_factory=list)

    def tag(self, name):
        self.tags.append(name)


@dataclass
class Link:
    value: int
    next: "Link | None" = None

    def __len__(self):
        return 1 if self.next is None else 1 + len(self.next)

    @property
    def last(self):
        return self if self.next is None else self.next.last


@dataclass(eq=False)
class Job:
    is_done: bool = False


class Report(pydantic.BaseModel):
    numbers: list[int]


class Shop:
    def __init__(self, size=3):
        self.name = "shop"
        self.numbers = list(range(size))
        self.orders = {n: Order(n, ["new"]) for n in range(size)}
        self.rows = [{"id": n, "cells": [n]} for n in range(size)]
        self.flat = [{"id": n} for n in range(size)]
        self.mixed = [[{"ids": {n}}, ([n],), self.rows[n], None] for n in range(size)]
        self.links = [Link(n) for n in range(size)]
        self.links.append(self.links[-1])
        self.first = self.orders[0]
        self.members = set(range(size))
        self.pairs = tuple((n, [n]) for n in range(size))
        self.recent = deque(range(size), maxlen=size)
        self.counts = Counter(dict.fromkeys(range(size), 1))
        self.ordered = OrderedDict.fromkeys(range(size))
        self.groups = {"all": defaultdict(list, {n: [n] for n in range(size)})}
        self.jobs = {Job(): n for n in range(size)}
        self.report = Report(numbers=list(range(size)))
        self.chain = functools.reduce(lambda rest, n: Link(n, rest), range(min(size, 140)), None)
        self._private = list(range(size))

    @replicated
    def rename(self, name):
        self.name = name

    def run(self, code):
        exec(code, {**globals(), **HELPERS, "self": self})

    def evaluate(self, code):
        return eval(code, {**globals(), **HELPERS, "self": self})

    def generate(self):
        yield 1
        self.numbers.clear()

    @property
    def next_number(self):
        return self.numbers.pop()

    def __len__(self):
        del self.rows[0]
        return 0

    @functools.cached_property
    def total(self):
        return sum(self.numbers)


@pytest.fixture(scope="module", autouse=True)
def _collect_garbage() -> None:
    """The finalizers of other files' objects would count as calls and warnings of a query."""
    gc.collect()


def query(host: MachineHost, name: str, *arguments: Any, **more: Any) -> Any:
    question = json.dumps({"call": name, "args": arguments, **more})
    return host.protocol.decode_result(host.query(question.encode()))


@functools.cache
def shop_host(size: int) -> tuple[MachineHost, bytes]:
    host = MachineHost(Shop(size))
    return host, host.snapshot()


CHANGES = [
    "self.name = 'other'",
    "self.added = 1",
    "del self.numbers",
    "vars(self).clear()",
    "del self.numbers[:2]",
    "self.numbers[1] = 7",
    "self.numbers += [1]",
    "self.numbers.reverse()",
    pytest.param(
        "heapq.heappop(self.numbers)",
        marks=pytest.mark.skipif(sys.version_info < (3, 10), reason="its TypeError does not name the type"),
    ),
    "list.clear(self.numbers)",
    "self.orders.pop(1)",
    "self.orders[2].id = 9",
    "self.orders.get(2).tag('paid')",
    "next(reversed(self.orders.values())).tags.clear()",
    "for _, order in self.orders.items(): order.tags[0] = 'old'",
    "self.first.tags.append(1)",
    "self.rows[-1]['cells'][0] += 1",
    "self.rows[1:][0].clear()",
    "list(self.rows)[-1]['id'] = None",
    "self.rows.copy()[-1]['id'] = None",
    "dict(self.orders)[2].id = None",
    "list(self.flat)[-1]['id'] = None",
    "list(self.rows)[-1]['cells'].clear()",
    "list(self.orders.values())[-1].tags.clear()",
    "list(self.mixed)[-1][0]['ids'].clear()",
    "list(self.mixed)[-1][1][0].clear()",
    "list(self.mixed)[-1][2].clear()",
    "list(self.links)[-9 % len(self.links)].value = None",
    "self.members.discard(1)",
    "self.members -= {1}",
    "self.pairs[-1][1].clear()",
    "self.recent.rotate()",
    "self.counts[1] += 1",
    "self.ordered.popitem()",
    "self.groups['all'][1].append(2)",
    "self.groups['all']['new'].append(2)",
    "list(self.jobs)[-1].is_done = True",
    "self.report.numbers.pop()",
    "self.chain.last.value = -1",
]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("change", CHANGES)
def test_a_change_is_refused(change: str, size: int) -> None:
    host, before = shop_host(size)
    with pytest.raises(BadRequestError, match=r"run\(\) would have changed \w+ on one replica only"):
        query(host, "run", change)
    with pytest.raises(BadRequestError, match="ZeroDivisionError"):
        query(host, "run", f"{change}\n1 / 0")
    query_that_hides_errors = f"try:\n {change}\nexcept BaseException:\n pass"
    if "heapq" not in change and "list.clear" not in change:
        with pytest.raises(BadRequestError, match="would have changed"):
            query(host, "run", query_that_hides_errors)
    assert host.snapshot() == before


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("name", ["generate", "next_number", "__len__"])
def test_generators_properties_and_special_methods_change_nothing(name: str, size: int) -> None:
    host, before = shop_host(size)
    with pytest.raises(BadRequestError, match="would have changed"):
        query(host, name, proxy="read")
    assert host.snapshot() == before


READS = [
    "len(self.numbers), 2 in self.numbers, self.numbers[-1], self.numbers[1:3], self.numbers.index(2)",
    "self.orders, self.rows, self.pairs, self.members, self.counts, self.recent, self.groups, self.report",
    "self.orders[2], self.orders.get(-1, 5), 1 in self.orders, sorted(self.orders), self.first.id",
    "self.first is self.orders[0], self.orders[1] is self.orders[1], type(self) is Shop",
    "[type(order).__name__ for order in self.orders.values()], {**self.orders}",
    "list(reversed(self.orders.items())), self.orders.keys() & {1, -1}",
    "isinstance(self.orders, dict), isinstance(self.numbers, list), isinstance(self.chain.last, Link)",
    "json.dumps(self.rows), json.dumps(self.rows, indent=1)",
    "json.dumps({'rows': self.rows}, default=str)",
    "json.dumps([self.members, self.counts, self.groups], default=list)",
    "json.dumps([self.members, self.pairs, self.ordered], default=sorted)",
    "json.dumps(self.rows, default=lambda o: list(o) if isinstance(o, set) else None)",
    "f'{self.numbers}', repr(self.orders), '%s' % self.members",
    "[0] + self.numbers + [1], self.numbers * 2, self.counts + self.counts, self.counts.most_common(2)",
    "self.numbers == self._private, self.numbers != [], self.numbers == None, self.numbers < [1]",
    "{1, -1} & self.members, self.members & {2}, self.members | {-1}, {1} <= self.members",
    "asdict(self.orders[1]), replace(self.first, id=4), asdict(Order(1, self.numbers))",
    "self.report.model_dump(), self.report.model_dump_json(), Report(numbers=self.numbers)",
    "copy.deepcopy(self.rows), copy.copy(self.numbers), pickle.loads(pickle.dumps(self.rows))",
    "bisect.bisect(self.numbers, 2), heapq.nlargest(2, self.numbers), self.recent.maxlen, self.counts[-1]",
    "[self.jobs[job] for job in self.jobs], all(job in self.jobs for job in self.jobs)",
    "asdict(self.chain.last), list(vars(self.chain.last)), replace(self.chain.last, value=1)",
    "len(self.chain), self.chain.last, self.chain.last is self.chain.last",
    "list(self.flat), [a is b for a, b in zip(self.links, self.links[1:])]",
    "list(self.flat)[-1] is self.flat[-1], list(self.links)[1] is self.links[1]",
    "list(self.mixed), [row is entry[2] for entry, row in zip(self.mixed, self.rows)]",
    "self.total, self.groups['all'][-1]",
]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("read", READS)
def test_a_read_returns_what_a_direct_call_returns(read: str, size: int) -> None:
    host, before = shop_host(size)
    assert query(host, "evaluate", read) == Shop(size).evaluate(read)
    assert host.snapshot() == before


def count_calls(host: MachineHost, read: str) -> int:
    events: list[None] = []
    sys.setprofile(lambda *_: events.append(None))
    try:
        host.query(json.dumps({"call": "evaluate", "args": [read]}).encode())
    finally:
        sys.setprofile(None)
    return len(events)


@pytest.mark.parametrize(
    "read",
    [
        "len(self.orders), self.orders[7].tags, self.rows[-2:], 5 in self.members, self.members & {1}",
        "next(iter(self.orders.items())), next(reversed(self.orders.values())), self.numbers == []",
        "json.dumps(self.rows[5]), asdict(self.orders[3]), self.chain.next.value",
        "self.orders[-1]",
        "next(iter(self.rows)), next(iter(self.orders)), bisect.bisect(self.numbers, 0, 0, 9)",
        "self.orders[1].id + None",
    ],
)
def test_a_small_read_does_not_depend_on_the_size_of_the_state(read: str) -> None:
    small, large = shop_host(300)[0], shop_host(2000)[0]
    for host in (small, large):
        count_calls(host, read)
    assert count_calls(large, read) <= count_calls(small, read) * 1.1


@pytest.mark.parametrize("read", ["json.dumps(self.rows)", "self.rows.copy()"])
def test_a_query_that_needs_a_real_container_copies_no_other(read: str) -> None:
    small, large = MachineHost(Shop()), MachineHost(Shop())
    for host, others in [(small, 200), (large, 2000)]:
        host.machine.rows = [{"cells": [n]} for n in range(200)]
        host.machine.links = [Link(n) for n in range(others)]
        count_calls(host, read)
    assert count_calls(large, read) <= count_calls(small, read) * 1.1


def test_a_loop_over_nested_records_makes_few_calls_for_each() -> None:
    read = "sum(len(order.tags) for order in self.orders.values())"
    assert count_calls(shop_host(2000)[0], read) < 2000 * 70


@pytest.mark.parametrize("size", SIZES)
def test_a_change_of_a_private_attribute_lasts_for_the_query(size: int, caplog) -> None:
    host, before = shop_host(size)
    read = f"self._private.append(-1) or setattr(self, '_memo{size}', 1) or (self._private[-1], self.rows)"
    with caplog.at_level(logging.WARNING):
        assert query(host, "evaluate", read) == (-1, Shop(size).rows)
        eventually(
            lambda: f"has changed _memo{size}, and the change was discarded" in caplog.text, "a warning"
        )
    assert host.snapshot() == before


class Exporter:
    def __init__(self, size):
        self.prices = {f"k{n}": n for n in range(size)}
        self.alias = self.rows = list(range(size))
        self.cells = [[n] for n in range(size)]
        self.nested = {"prices": dict(self.prices)}
        self.report = Report(numbers=self.rows)

    @replicated
    def clear(self):
        self.rows.clear()

    def lossy(self):
        return json.dumps([self.prices, {"all": self.nested}], default=lambda _: None)

    def guarded(self):
        try:
            return json.dumps(self.nested["prices"])
        except TypeError:
            return "not serializable"

    def wrapped(self):
        rows = self.rows
        try:
            return heapq.heapify(rows)
        except TypeError:
            raise ValueError("no heap") from None

    def _is_valid(self):
        try:
            return bool(Report.model_validate({"numbers": self.rows}, strict=True))
        except ValueError:
            return False

    def valid(self):
        return self._is_valid()

    def exact_type(self):
        return type(self.prices) is dict

    def dump(self):
        return self.report.model_dump(), self.report.model_dump_json()

    def position(self, code):
        try:
            return bisect.bisect(self.cells, [0], 0, 9) if code else len(self.prices)
        except TypeError:
            return None


@pytest.mark.parametrize("size", [3, 300, 3000])
@pytest.mark.parametrize("name", ["lossy", "guarded", "wrapped", "valid", "exact_type", "dump"])
def test_code_that_needs_a_real_container_gets_one(name: str, size: int, recwarn) -> None:
    if name == "wrapped" and sys.version_info < (3, 10):
        pytest.skip("the TypeError of heapq does not name the type")
    assert query(MachineHost(Exporter(size)), name) == getattr(Exporter(size), name)()
    assert not recwarn.list


def test_a_lookup_inside_try_does_not_depend_on_the_size_of_the_state() -> None:
    class Searcher(Exporter):
        def evaluate(self, code):
            return self.position(code)

    small, large = MachineHost(Searcher(300)), MachineHost(Searcher(3000))
    for host in (small, large):
        count_calls(host, "rows")
    assert count_calls(large, "rows") <= count_calls(small, "rows") * 1.1


@dataclass(frozen=True)
class Frozen:
    content: Any


NO_JOB = Job()
frozen = Frozen((1, Frozen("a")))


@pytest.mark.parametrize("size", SIZES)
def test_constants_keep_their_identity_and_their_content(size: int) -> None:
    shop: Any = Shop()
    shop.job, shop.frozen, shop.shallow = NO_JOB, frozen, Frozen([1])
    shop.many = dict.fromkeys(range(size), NO_JOB), dict.fromkeys(range(size), frozen)
    host = MachineHost(shop)
    before = host.snapshot()
    assert query(host, "evaluate", "self.job is NO_JOB and self.frozen is frozen")
    assert query(host, "evaluate", "[set(it.values()) for it in self.many] == [{NO_JOB}, {frozen}]")
    for change in ("self.job.is_done = True", "self.job.added = 1", "self.shallow.content.clear()"):
        with pytest.raises(BadRequestError, match="would have changed"):
            query(host, "run", change)
        with pytest.raises(BadRequestError, match="ZeroDivisionError"):
            query(host, "run", f"{change}; 1 / 0")
    assert (host.snapshot(), vars(NO_JOB)) == (before, {"is_done": False})


@pytest.mark.parametrize("size", SIZES)
def test_a_change_of_order_is_discarded_with_a_warning(size: int, caplog) -> None:
    shop = Shop()
    setattr(shop, f"lru{size}", lru := OrderedDict.fromkeys(range(size)))
    with caplog.at_level(logging.WARNING):
        query(MachineHost(shop), "run", f"self.lru{size}.move_to_end(0)")
        eventually(lambda: f"has changed the order of lru{size}" in caplog.text, "a warning")
    assert list(lru) == list(range(size))


def test_a_cached_method_keeps_no_copy() -> None:
    copies = weakref.WeakSet[Any]()

    class Cached(Shop):
        @functools.cache  # noqa: B019
        def _sum(self):
            copies.add(self)
            return sum(self.numbers)

        def sum(self):
            return self._sum()

    host = MachineHost(Cached())
    assert [query(host, "sum") for _ in range(5)] == [3] * 5
    gc.collect()
    assert not copies


Point = namedtuple("Point", "x ys")


class Tally(dict):
    def bump(self, key):
        self[key] = self.get(key, 0) + 1


class Inner:
    def __init__(self):
        self.items = [1]


class Custom:
    __slots__ = ("closed", "event", "inner", "point", "space", "tally", "wide")

    def __init__(self, closed):
        self.inner, self.tally, self.point = Inner(), Tally(a=1), Point(1, [2])
        self.space, self.wide = SimpleNamespace(items=[1]), [Inner() for _ in range(300)]
        self.event, self.closed = threading.Event(), closed

    def __del__(self):
        self.closed()

    def apply(self, _command):
        pass

    def query(self, _question):
        self.event.set()
        self.tally.bump("a")
        for items in (self.inner.items, self.point.ys, self.space.items, self.wide[-1].items):
            items.clear()
        return self.tally["a"], self.point.x

    def snapshot(self):
        return [self.inner.items, dict(self.tally), self.point.ys, self.space.items, self.wide[-1].items]

    def restore(self, state):
        raise NotImplementedError(state)


def test_a_class_with_its_own_snapshot_keeps_its_data_and_shares_its_resources() -> None:
    closed: list[None] = []
    host = MachineHost(machine := Custom(lambda: closed.append(None)))
    before = host.snapshot()
    assert query(host, "anything") == (2, 1)
    assert (host.snapshot(), machine.event.is_set(), closed) == (before, True, [])


def test_a_result_shows_what_the_query_did_to_its_copy() -> None:
    class Rows(ReplDict):
        def marked(self):
            self._data["0"].append("mark")
            return self._data

    rows = Rows()
    rows._data.update({str(n): [] for n in range(300)})
    assert query(MachineHost(rows), "marked")["0"] == ["mark"]
    assert rows["0"] == []


class Orders:
    def __init__(self):
        self.orders = []

    @replicated
    def order(self, name):
        self.orders.append(name)
        self.trim(100)

    def trim(self, keep):
        del self.orders[: max(0, len(self.orders) - keep)]

    def count(self):
        return len(self.orders)


def test_a_read_token_erases_nothing(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("r" * 32)
    settings = {"data_dir": tmp_path / "data", "token_file": tmp_path / "token", "request_timeout": 30}
    with solo(state_machine=(orders := Orders()), **settings) as node:
        for name in "abc":
            orders.order(name)
        with (
            RaftClient([node.address], token="r" * 32, timeout=30) as root,
            RaftClient([node.address], token=root.add_token("viewer", role="read"), timeout=30) as viewer,
        ):
            with pytest.raises(BadRequestError, match="would have changed orders"):
                viewer.query({"call": "trim", "args": [0]})
            assert viewer.query({"call": "count"}) == orders.count() == 3


def test_a_variable_that_names_the_proxy_leads_to_the_copy(tmp_path: Path) -> None:
    class Global(Orders):
        def erase(self):
            orders.orders.clear()

    orders = Global()
    with solo(state_machine=orders, workers=True, data_dir=tmp_path, request_timeout=30):
        orders.order("a")
        with pytest.raises(BadRequestError, match="would have changed orders"):
            orders.erase()
        assert orders.count() == 1


class Listed(Orders):
    query_methods = ("count", "size", "__len__")

    def __len__(self):
        return 0

    @property
    def size(self):
        return 0

    @property
    def secret(self):
        return self.orders

    def __iter__(self):
        return iter(self.orders)


def test_query_methods_restricts_queries_but_not_commands() -> None:
    class Ledger(Database):
        query_methods = ()

        def dump(self):
            return "everything"

    local, remote = Listed(), Listed()
    with (
        solo(state_machine=local, shared={"ledger": Ledger()}, request_timeout=30) as node,
        RaftClient([node.address], state_machine=remote, timeout=30) as client,
    ):
        remote.order("a")
        assert (remote.count(), remote.size, len(remote), local.secret) == (1, 0, 0, ["a"])
        refused = [
            lambda: remote.trim(5),
            lambda: remote.secret,
            lambda: iter(remote),
            lambda: client.query({"call": "trim", "args": [5]}),
            lambda: client.query({"call": "dump"}, on="ledger"),
        ]
        for call in refused:
            with pytest.raises(BadRequestError, match="is not in the query_methods of"):
                call()


@pytest.mark.parametrize("listed", ["count", ("cuont",), ("order",), ("__init__",), (Orders.count,)])
def test_a_wrong_query_methods_is_refused(listed: object) -> None:
    with pytest.raises(ConfigError, match=r"Wrong\.query_methods"):
        MachineHost(type("Wrong", (Orders,), {"query_methods": listed})())


def test_query_methods_is_refused_where_it_has_no_effect() -> None:
    with pytest.raises(ConfigError, match="no effect"):
        MachineHost(type("Wrong", (), {"query_methods": (), "apply": lambda _self, _command: None})())

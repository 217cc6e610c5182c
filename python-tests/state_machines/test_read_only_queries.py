"""Queries run on the object itself. Those of a read token change nothing, and `query_methods` limits all."""

import functools
import heapq
import json
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pydantic
import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import solo
from raft_py import BadRequestError, ConfigError, RaftClient, replicated
from raft_py._objects import machine_host
from raft_py._objects.machine_host import MachineHost
from raft_py.batteries import ReplDict
from raft_py.database import Database


@dataclass
class Order:
    id: int
    tags: list = field(default_factory=list)


class Report(pydantic.BaseModel):
    numbers: list[int]


class Shop(list):
    __slots__ = ("__dict__", "slot")

    def __init__(self):
        self.name, self.slot = "shop", [1]
        self.numbers = [0, 1, 2]
        self.orders = {n: Order(n, ["new"]) for n in range(3)}
        self.first = self.orders[0]
        self.members = {0, 1}
        self.recent = deque(range(3), maxlen=3)
        self.counts = Counter("abc")
        self.ordered = OrderedDict.fromkeys(range(3))
        self.groups = {"all": defaultdict(list)}
        self.report = Report(numbers=[1])
        self._private = []

    @replicated
    def rename(self, name):
        self.name = name

    def run(self, code):
        exec(code, {"heapq": heapq, "self": self})

    def generate(self):
        yield 1
        self.numbers.reverse()

    @property
    def next_number(self):
        return self.numbers.pop()

    def __len__(self):
        return len(self.orders[1].tags.pop())

    @functools.cached_property
    def total(self):
        return sum(self.numbers)


def query(host: MachineHost, name: str, *arguments: Any, may_write: bool = False, **more: Any) -> Any:
    question = json.dumps({"call": name, "args": arguments, **more})
    return host.protocol.decode_result(host.query(question.encode(), may_write))


CHANGES = [
    "self.name = 'other'",
    "self.added = 1",
    "self.added = object()",
    "del self.numbers",
    "vars(self).clear()",
    "heapq.heappop(self.numbers)",
    "self.numbers[1] = True",
    "self.numbers.append(self.numbers)",
    "self.orders[2].tags.clear()",
    "self.first = type(self.first)(0, ['new'])",
    "self.members -= {1}",
    "self.recent.rotate()",
    "self.counts['a'] += 1",
    "self.ordered.move_to_end(0)",
    "self.groups['all']['new'].append(2)",
    "self.report.numbers.pop()",
    "self._private.append(1)",
    "self.total",
    "self.slot.clear()",
    "del self.slot",
    "self.append(1)",
]


@pytest.mark.parametrize("change", CHANGES)
def test_the_change_of_a_read_token_is_undone(change: str) -> None:
    host = MachineHost(shop := Shop())
    before = host.snapshot()
    query(host, "run", change)
    with pytest.raises(BadRequestError, match="ZeroDivisionError"):
        query(host, "run", f"{change}\n1 / 0")
    assert (host.snapshot(), host.failure) == (before, "")
    assert shop.first is shop.orders[0]


@pytest.mark.parametrize("name", ["generate", "next_number", "__len__"])
def test_that_includes_generators_properties_and_special_methods(name: str) -> None:
    host = MachineHost(Shop())
    before = host.snapshot()
    assert query(host, name, proxy="read") in ({"$iterator": [1]}, 2, 3)
    assert host.snapshot() == before


@pytest.mark.parametrize("cache", ["self.total", "self._private.append(object())"])
def test_the_unchanged_attributes_are_not_replaced(cache: str, monkeypatch: pytest.MonkeyPatch) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(machine_host, "warn_visibly_once", warnings.append)
    host = MachineHost(shop := Shop())
    orders, slot = shop.orders, shop.slot
    query(host, "run", cache)
    assert shop.orders is orders
    assert shop.slot is slot
    assert ("was undone" in str(warnings)) == (cache != "self.total")


def test_a_caller_that_may_write_changes_the_object_itself() -> None:
    host = MachineHost(shop := Shop())
    query(host, "run", "self._private.append(1)", may_write=True, proxy="read")
    assert shop._private == [1]


class Counted:
    snapshots = 0

    def snapshot(self):
        self.snapshots += 1

    def restore(self, _state):
        pass

    def count(self):
        return 0


@pytest.mark.parametrize(
    ("bases", "members", "name", "is_copied"),
    [
        ((Counted, ReplDict), {}, "count", True),
        ((Counted, ReplDict), {}, "keys", False),
        ((Counted, ReplDict), {"query_methods": ("count",)}, "count", False),
        ((Counted,), {"apply": lambda _self, _command: None, "query": lambda _self, _question: 0}, "", False),
    ],
)
def test_only_undeclared_reads_copy_the_state(bases, members, name: str, is_copied: bool) -> None:
    host = MachineHost(machine := type("Machine", bases, members)())
    machine.snapshots = 0
    query(host, name, may_write=True)
    assert machine.snapshots == 0
    query(host, name)
    assert bool(machine.snapshots) == is_copied


def test_a_slow_copy_is_reported(monkeypatch: pytest.MonkeyPatch, caplog) -> None:
    monkeypatch.setattr(machine_host, "_SLOW_COPY_SECONDS", -1)
    query(MachineHost(Orders(), "large"), "count")
    eventually(lambda: "Each query with a read token copies all of large" in caplog.text, "it warns")


def test_a_state_that_cannot_be_copied_fails_only_the_query() -> None:
    host = MachineHost(orders := Orders())
    orders.orders.append(object())
    with pytest.raises(BadRequestError, match="a read token cannot query Orders"):
        query(host, "trim", 0)
    assert (orders.count(), host.failure) == (1, "")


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
    settings = {"data_dir": tmp_path / "data", "token_file": tmp_path / "token", "request_timeout": TIMEOUT}
    with solo(state_machine=(orders := Orders()), **settings) as node:
        for name in "abc":
            orders.order(name)
        with (
            RaftClient([node.address], token="r" * 32, timeout=TIMEOUT) as root,
            RaftClient(
                [node.address], token=root.add_token("viewer", role="read"), timeout=TIMEOUT
            ) as viewer,
        ):
            viewer.query({"call": "trim", "args": [0]})
            assert viewer.query({"call": "count"}) == orders.count() == 3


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
        solo(state_machine=local, shared={"ledger": Ledger()}) as node,
        RaftClient([node.address], state_machine=remote, timeout=TIMEOUT) as client,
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

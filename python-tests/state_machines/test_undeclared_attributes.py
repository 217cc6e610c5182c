"""What snapshots do with the attributes that a dataclass does not declare."""

import itertools
import re
from dataclasses import dataclass, field
from datetime import date, datetime
from enum import Enum
from zoneinfo import ZoneInfo

import pytest
from raft_py import replicated
from raft_py._objects.codec import Codec
from raft_py._objects.machine_host import MachineHost
from raft_py.batteries import ReplQueue


@dataclass
class Order:
    number: int
    parts: list = field(default_factory=list)
    paid = False  # Without an annotation, this is no field.


class Kind(Enum):
    GIFT = 1

    @classmethod
    def _missing_(cls, value):
        unknown = object.__new__(cls)
        unknown._value_ = value
        if isinstance(value, str):
            unknown._name_ = value
        return unknown


class Shop:
    def __init__(self):
        self.orders = []

    @replicated
    def clear(self):
        self.orders.clear()


def restored(*orders):
    host = MachineHost(Shop())
    host.level_raised(9)
    host.machine.orders.extend(orders)
    MachineHost(other := Shop()).restore(host.snapshot())
    return other.orders


def order(number, **attributes):
    vars(it := Order(number)).update(attributes)
    return it


def undeclared(it):
    return {name: value for name, value in vars(it).items() if name not in ("number", "parts")}


def test_scalars_are_restored():
    scalars = {"paid": True, "due": date(2027, 1, 6), "note": "x" * 256, "kind": Kind.GIFT}
    assert [undeclared(it) for it in restored(order(1, **scalars), order(2))] == [scalars, {}]


@pytest.mark.parametrize(
    "cache",
    [
        [1],
        Order(2),
        "x" * 257,
        pytest.param(Kind("UNKNOWN"), id="a member with another name"),
        pytest.param(Kind("GIFT"), id="a member with a listed name"),
        pytest.param(Kind(7), id="a member without a name"),
        re.compile("a"),
        datetime(2027, 1, 6, tzinfo=ZoneInfo("UTC")),
    ],
)
def test_a_record_with_another_value_keeps_none(cache):
    """A flag must not say that an omitted cache is filled."""
    orders = restored(order(1, cache=cache, is_filled=True), order(2, paid=True))
    assert [undeclared(it) for it in orders] == [{}, {"paid": True}]


@dataclass(frozen=True)
class Seat:
    row: str


def test_a_frozen_record_keeps_none():
    """The hash of a string differs in the next process."""
    object.__setattr__(seat := Seat("a"), "cached_hash", hash(seat))
    assert vars(*restored(seat)) == {"row": "a"}


def test_a_thread_may_change_a_cache_during_a_snapshot(monkeypatch):
    """Whenever the encoder calls Python, another thread can run."""
    host, convert = MachineHost(shop := Shop()), Codec.convert
    host.level_raised(9)
    shop.orders = [order(number, paid=True) for number in range(3)]
    shop.recent = [order(10 + it.number, source=it) for it in shop.orders]

    def evict_and_convert(codec, value):
        if value is shop.orders[0] and len(shop.recent) > 1 and next(visits):
            shop.recent.pop(0)
        return convert(codec, value)

    visits = itertools.count()
    monkeypatch.setattr(Codec, "convert", evict_and_convert)
    MachineHost(other := Shop()).restore(host.snapshot())
    assert [it.paid for it in other.orders] == [True] * 3


def test_a_snapshot_has_no_digest_while_it_contains_one():
    host = MachineHost(shop := Shop())
    host.level_raised(9)
    for attributes, uncompared in [({"paid": True}, []), ({"pattern": re.compile("a")}, [[]]), ({}, [[]])]:
        shop.orders = [order(1, **attributes)]
        host.snapshot()
        assert host.uncompared == uncompared


def test_they_are_omitted_before_cluster_version_9():
    """0.12.0 takes them for removed fields, so an unsupported value would fail its later snapshots."""
    host = MachineHost(shop := Shop())
    host.level_raised(8)
    shop.orders = [order(1, pattern=None)]
    assert host.snapshot() == b'[[0,1,8],{"orders":[{"$Order":{"number":1,"parts":[]}}]}]'


def test_a_restored_one_does_not_fail_a_snapshot():
    host = MachineHost(shop := Shop())
    host.level_raised(9)
    shop.orders = [order(1, pattern=None)]
    host.restore(host.snapshot())
    shop.orders[0].pattern = re.compile("a")
    host.restore(host.snapshot())
    assert shop.orders == [Order(1)]


@pytest.mark.parametrize("level", [8, 9])
@pytest.mark.parametrize("depth", [1, 40, 110])
def test_a_removed_field_stays_in_its_record(level, depth):
    """The code that declares it needs it there after a rollback."""
    record = b'{"$Order":{"number":1,"parts":[],"old":%s}}' % (b"[" * depth + b"]" * depth)
    host = MachineHost(shop := Shop())
    host.restore(b'[[0,1,%d],{"orders":[%s]}]' % (level, record))
    assert record in host.snapshot()
    shop.orders.append(shop.orders[0].old)
    assert record in host.snapshot()


class Backlog(ReplQueue):
    def __init__(self):
        super().__init__()
        self.template = order(1, paid=True, pattern=re.compile("a"))


@pytest.mark.parametrize("level", [8, 9])
def test_an_unchanged_attribute_of_a_battery_keeps_them(level):
    host = MachineHost(backlog := Backlog())
    host.level_raised(level)
    host.restore(host.snapshot())
    assert undeclared(backlog.template).keys() == {"paid", "pattern"}

"""What snapshots do with the attributes that a dataclass does not declare."""

import itertools
import re
from dataclasses import dataclass, field
from datetime import date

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


class Shop:
    def __init__(self):
        self.orders = []

    @replicated
    def clear(self):
        self.orders.clear()


@dataclass(unsafe_hash=True)
class Tag:
    name: str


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


def test_they_are_restored():
    first, second = restored(order(1, paid=True, tags={"gift"}), order(2))
    assert (undeclared(first), undeclared(second)) == ({"paid": True, "tags": {"gift"}}, {})


def test_an_unsupported_value_and_a_record_are_omitted():
    parent = order(1)
    parent.parts.append(order(2, parent=parent, gifts=[order(3)], pattern=re.compile("a"), paid=True))
    (found,) = restored(parent)
    assert undeclared(found.parts[0]) == {"paid": True}


def test_an_unsupported_value_does_not_affect_other_records():
    orders = restored(order(1, notes=[object()]), order(2, notes=["fragile"]))
    assert [undeclared(it) for it in orders] == [{}, {"notes": ["fragile"]}]


def test_a_record_that_occurs_twice_keeps_them():
    gift = order(1, notes={"on": [date(2027, 1, 6), "x" * 1000]})
    first, second = restored(gift, gift)
    assert first is second
    assert first.notes == gift.notes


def test_records_can_have_the_same_constant():
    size = (20, 30)
    assert [it.size for it in restored(order(1, size=size), order(2, size=size))] == [size] * 2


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


def chain(count):
    orders = [order(number) for number in range(count)]
    for one, other in itertools.pairwise(orders):
        one.next, other.previous = other, one
    return orders


def backward_chain(count):
    orders = chain(count)
    for it in orders[:-1]:
        del it.next
    return orders


def shared(count, *more):
    prices = [*map(Tag, map(str, range(count))), *more]
    return [order(number, prices=prices, own=[prices]) for number in range(count)]


def dag(count):
    top = order(0)
    for number in range(count):
        top = order(number, left=top, right=top, both=[top, top])
    return [top]


SHAPES = {
    "backward chain": backward_chain,
    "chain": chain,
    "head of a chain": lambda count: chain(count)[:1],
    "shared": shared,
    "shared numbers": lambda count: [order(0, same=it) for it in [[*range(9 * count)]] * count],
    "shared and unsupported": lambda count: shared(count, object()),
    "repeated record": lambda count: shared(count)[:1] * count,
    "dag": dag,
}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_cost_is_linear(shape, monkeypatch):
    count, calls, convert = 200, itertools.count(), Codec.convert

    def counted(codec, value):
        if next(calls) > 30 * count:
            pytest.fail("too many conversions")
        return convert(codec, value)

    monkeypatch.setattr(Codec, "convert", counted)
    host = MachineHost(shop := Shop())
    host.level_raised(9)
    shop.orders = SHAPES[shape](count)
    host._snapshots.check()
    assert len(host.snapshot()) < 2000 * count


def test_a_shared_container_is_saved_once_and_stays_shared():
    parts = ["tea"]
    first, second, third = restored(order(1, parts=parts), order(2, same=parts), order(3, same=parts))
    assert second.same is first.parts
    assert undeclared(third) == {}


def test_deep_and_endless_values_are_omitted():
    deep, endless = [], []
    for _ in range(2000):
        deep = [deep]
    endless.append(endless)
    (found,) = restored(order(1, deep=deep, endless=endless))
    assert undeclared(found) == {}


def test_they_are_omitted_before_cluster_version_9():
    """0.12.0 takes them for removed fields, so an unsupported value would fail its later snapshots."""
    host = MachineHost(shop := Shop())
    host.level_raised(8)
    shop.orders = [order(1, pattern=None, tags=["gift"])]
    assert host.snapshot() == b'[[0,1,8],{"orders":[{"$Order":{"number":1,"parts":[]}}]}]'


def test_a_restored_one_does_not_fail_a_snapshot():
    vars(tag := Tag("a"))["cache"] = []
    host = MachineHost(shop := Shop())
    host.level_raised(9)
    shop.orders = [tag]
    host.restore(host.snapshot())
    shop.orders *= 2
    host.restore(host.snapshot())
    shop.orders[0].cache.append(re.compile("a"))
    host.restore(host.snapshot())
    assert shop.orders == [tag, tag]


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

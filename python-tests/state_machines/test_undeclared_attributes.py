"""What snapshots do with the attributes that a dataclass does not declare."""

import functools
import ipaddress
import itertools
import json
import logging
import re
import threading
from collections import defaultdict
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime
from enum import Enum
from fractions import Fraction
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Annotated
from zoneinfo import ZoneInfo

import pytest
from raft_harness.generated_states import GeneratedState, describe
from raft_harness.process import REPOSITORY
from raft_harness.seeds import seed
from raft_py import BadRequestError, ConfigError, replicated
from raft_py._objects import graph_copy
from raft_py._objects.codec import Codec
from raft_py._objects.machine_host import MachineHost, SnapshotFailure
from raft_py._objects.on_disk import OnDisk, OnDiskHost
from raft_py.batteries import ReplDict, ReplQueue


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
    "value",
    [
        [1],
        Order(2),
        pytest.param("x" * 257, id="a long text"),
        pytest.param(Kind("UNKNOWN"), id="a member with another name"),
        pytest.param(Kind("GIFT"), id="a member with a listed name"),
        re.compile("a", re.IGNORECASE),
        datetime(2027, 1, 6, tzinfo=ZoneInfo("UTC")),
        Fraction(1, 3),
        Path("a/b"),
        PurePosixPath("/a"),
        PureWindowsPath("C:/a"),
        ipaddress.ip_network("10.0.0.0/8"),
        itertools.count(0.5, 2),
        logging.getLogger(),
        logging.getLogger("shop"),
        defaultdict(list, a=[1]),
    ],
)
def test_other_values_are_restored(value):
    (it,) = restored(order(1, value=value))
    assert (type(it.value), repr(it.value)) == (type(value), repr(value))


def test_a_lock_is_restored_unlocked():
    with (lock := threading.Lock()):
        assert not restored(order(1, lock=lock))[0].lock.locked()


@pytest.mark.parametrize("value", [1j, {"a": [(1j,)]}])
def test_an_unsupported_value_fails_the_snapshot_with_its_class_and_attribute(value):
    with pytest.raises(SnapshotFailure, match=r"Order\.total contains .* type complex"):
        restored(order(1, paid=True), order(2, total=value))


def test_a_long_chain_is_restored():
    orders = [order(number) for number in range(3000)]
    for later in orders[1:]:
        orders[later.number - 1].next = later
    assert restored(orders[0])[0].next.next.number == 2


@dataclass(frozen=True)
class Seat:
    row: str = ""
    _hash = None

    def __hash__(self):
        if self._hash is None:
            object.__setattr__(self, "_hash", hash(self.row))
        return self._hash


def test_a_hash_that_a_record_caches_is_left_out():
    """The hash of a string differs in the next process."""
    hash(seat := Seat("a"))
    assert vars(*restored(seat)) == {"row": "a"}


@dataclass
class Friend:
    name: tuple = ()

    def __post_init__(self):
        self.group = frozenset([self])

    def __hash__(self):
        return hash(self.name)


@dataclass
class Member:
    group = None

    def __hash__(self):
        return hash(bool(self.group))


def test_records_can_refer_to_each_other_through_frozen_sets():
    first = Friend(("a", Seat("a"), frozenset([Kind.GIFT, third := Friend()])))
    second = Friend(("b", first))
    first.group = second.group = third.group = frozenset([first, second])
    orders = ReplDict()
    orders._data[1] = stored = Order(1, [first])
    for it in (orders[1], *restored(stored)):
        (friend,) = it.parts
        assert friend is not first
        assert friend.group == first.group
        assert all(other.group is friend.group for other in friend.group)


@dataclass
class Role:
    rights: set | dict

    def __hash__(self):
        return hash(frozenset(self.rights))


@dataclass(unsafe_hash=True)
class RefusalError(Exception):
    code: int


@pytest.mark.parametrize("right", [Kind.GIFT, ("read", 1), Seat("a"), RefusalError(1)], ids=repr)
def test_the_member_of_a_frozen_set_can_hash_its_set(right):
    (it,) = restored(order(1, roles=frozenset([Role({right})])))
    assert Role({right}) in it.roles


@pytest.mark.parametrize("right", [Kind.GIFT, ("read", 1), Seat("a")], ids=repr)
def test_a_member_can_hash_the_keys_of_a_dictionary_whose_values_lead_back(right):
    role = Role({right: (grant := Order(2))})
    grant.roles = {role}
    (it,) = restored(order(1, role=role, roles=frozenset([role])))
    assert it.role in it.roles
    assert it.role in it.role.rights[right].roles


@pytest.mark.parametrize("collection", [set, dict.fromkeys])
def test_a_key_can_hash_a_set_that_leads_back(collection):
    seats = [Friend(name) for name in "ab"]
    roles = [Role({seat}) for seat in seats]
    for seat in seats:
        seat.roles = collection(roles)
    (it,) = restored(order(1, roles=roles))
    for (seat,) in (role.rights for role in it.roles):
        assert seat.roles == collection(it.roles)


@dataclass
class Line:
    order: Order

    def __hash__(self):
        return hash(self.order.number)


class Cell:
    def __init__(self, *position):
        self.neighbours = frozenset()
        self.position = position

    def __hash__(self):
        return hash(self.position)


def test_the_member_of_a_frozen_set_can_hash_its_parent_or_a_later_attribute():
    cells = Cell(0, 1), Cell(1, 1)
    cells[0].neighbours = frozenset(cells[1:])
    cells[1].neighbours = frozenset(cells[:1])
    stored = order(1, cell=cells[0])
    stored.lines = frozenset([Line(stored)])
    (it,) = restored(stored)
    assert Line(it) in it.lines
    (neighbour,) = it.cell.neighbours
    assert it.cell in neighbour.neighbours


def test_such_records_can_get_a_new_field():
    before = make_dataclass("Peer", ["name"], unsafe_hash=True)
    after = make_dataclass("Peer", ["name", ("tags", tuple, field(default_factory=tuple))], unsafe_hash=True)
    host = MachineHost(shop_of(before))
    host.machine.orders.append(peer := before("a"))
    peer.group = frozenset([peer])
    MachineHost(edited := shop_of(after)).restore(host.snapshot())
    assert after("a") in edited.orders[0].group


def test_a_hash_that_depends_on_such_a_set_fails_the_snapshot():
    member = Member()
    member.group = True
    member.group = frozenset([member])
    with pytest.raises(SnapshotFailure, match="use a set"):
        restored(order(1, member=member))


class Outside:
    """A descriptor that keeps its values outside the records."""

    def __init__(self):
        self._values = {}

    def __get__(self, record, kind):
        return 0 if record is None else self._values[id(record)][1]

    def __set__(self, record, value):
        self._values[id(record)] = (record, value)


@dataclass
class Stock:
    count: int = Outside()


def test_a_field_that_its_descriptor_keeps_elsewhere_is_restored():
    assert restored(Stock(7))[0].count == 7


def shop_of(kind):
    return type("Shop", (Shop,), {"types": (kind,)})()


def test_edits_of_a_class_apply_to_the_graph():
    old = make_dataclass("Line", ["number", "removed"])
    cache = functools.cached_property(lambda _: "computed")
    new = make_dataclass("Line", ["number", ("added", int, 5)], namespace={"cache": cache})
    cache.__set_name__(new, "cache")
    host = MachineHost(shop_of(old))
    host.machine.orders.append(line := old(1, 2))
    vars(line).update(notes=[3], cache="stale")
    MachineHost(shop := shop_of(new)).restore(host.snapshot())
    assert vars(shop.orders[0]) == {"number": 1, "removed": 2, "notes": [3], "added": 5}


def test_a_misplaced_mark_of_an_added_field_is_refused():
    kind = make_dataclass("Plan", [("burst", Annotated[int, "raft_py:added"], 0)])
    with pytest.raises(ConfigError, match=r"the mark of Plan\.burst has no effect"):
        MachineHost(shop_of(kind))


def test_a_battery_returns_a_copy_of_each():
    orders = ReplDict()
    orders._data[1] = stored = order(1, notes=["a"], lock=threading.Lock())
    orders[1].notes.append("b")
    with stored.lock:
        assert (orders[1].notes, orders[1].lock.locked()) == (["a"], False)


class Index:
    """A plain class."""


def test_those_of_a_batterys_copy_lead_to_its_own_parts():
    orders = ReplDict()
    orders._data[1] = stored = order(1, index=Index(), by_kind=defaultdict(list), callback=len)
    stored.parts = [order(2, parent=stored, owner=orders)]
    stored.index.by_number = {2: stored.parts[0]}
    stored.by_kind[Kind.GIFT] += stored.parts
    for it in (orders[1], orders.copy()[1]):
        (part,) = it.parts
        assert part is not stored.parts[0]
        assert it.index.by_number[2] is it.by_kind[Kind.GIFT][0] is part
        assert part.parent is it
        assert (part.owner, it.callback, it.by_kind["new"]) == (orders, len, [])


def test_a_battery_copies_generated_records_exactly():
    orders = ReplDict()
    for state_seed in range(seed(), seed() + 20):
        MachineHost((state := GeneratedState(state_seed)).kind()).apply([(1, b'{"call":"fill"}')])
        orders._data[1] = order(1, values=state.values)
        expected = describe(state.values, {})
        if "Owner" not in repr(expected):  # A copy shares the replicated object.
            assert describe(orders[1].values, {}) == expected, state_seed


def test_a_battery_copies_a_long_chain():
    orders = ReplDict()
    for number in range(3000):
        orders._data[number] = order(number, previous=orders._data.get(number - 1))
    assert orders[2999].previous.previous.number == 2997
    copies = orders.copy()
    assert copies[2999].previous is copies[2998] is not orders._data[2998]


def test_a_batterys_read_shares_only_a_large_record_outside_its_fields():
    orders = ReplDict()
    orders._data[0] = parent = order(0)
    parent.parts = [order(number, parent=parent, note=order(-1)) for number in range(1000)]
    parent.index = order(-2, parts=parent.parts[:])
    orders._data[1] = stored = parent.parts[1]
    assert orders[1].parent is parent
    assert orders[1].note is not stored.note
    whole = orders[0]
    assert whole.index.parts[-1] is whole.parts[-1] is not parent.parts[-1]
    assert whole.parts[-1].note is not parent.parts[-1].note


def test_a_battery_scans_a_large_container_outside_its_fields_once(monkeypatch):
    scanned = []
    parts_of = graph_copy._parts_of
    monkeypatch.setattr(
        graph_copy, "_parts_of", lambda it, **kw: scanned.append(id(it)) or parts_of(it, **kw)
    )
    orders = ReplDict()
    customers = []
    for number in range(600):
        customers.append(order(number, all=customers))
        orders._data[number] = order(number, customer=customers[-1])
    assert len(orders.copy()) == 600
    assert scanned.count(id(customers)) == 1


@dataclass
class Tally:
    count: int = 0

    def __post_init__(self):
        self.lock = threading.Lock()
        self.numbers = itertools.count(1)


def test_a_restored_default_can_have_a_lock():
    (it,) = restored(order(1, tallies=defaultdict(Tally)))
    (it,) = restored(it)
    with it.tallies["a"].lock:
        assert not it.tallies["b"].lock.locked()
    assert [next(it.tallies[key].numbers) for key in "aab"] == [1, 2, 1]


def test_a_golden_snapshot_has_a_graph():
    golden = (REPOSITORY / "raft-py/tests/golden/object-snapshot/v10/snapshot.json").read_bytes()
    written = MachineHost(shop := Shop())
    written.level_raised(10)
    values = [
        (Kind.GIFT, Path("a/b")),
        {2: {3}},
        re.compile("a"),
        datetime(2027, 1, 6, tzinfo=ZoneInfo("UTC")),
    ]
    shop.orders = [order(1, shop=shop, values=values)]
    assert written.snapshot() == golden
    host = MachineHost(other := Shop())
    host.restore(golden)
    assert undeclared(other.orders[0]) == {"shop": other, "values": values}
    assert host.snapshot() == golden


def test_a_call_with_an_unknown_field_is_refused_from_cluster_version_10():
    host = MachineHost(shop := Shop())
    call = b'{"call":"clear","kwargs":{}}'
    host.level_raised(9)
    assert host.apply([(1, call)]) == [b"null"]
    host.level_raised(10)
    host.restore(host.snapshot())
    shop.orders.append(Order(1))
    with pytest.raises(BadRequestError, match="a call has no field 'kwargs'"):
        host.protocol.decode_result(host.apply([(2, call)])[0])
    assert shop.orders


class Journal(OnDisk):
    mark = None

    def open(self, _folder):
        return self.mark

    def save(self, mark):
        self.mark = mark

    def copy(self, _folder):
        pass

    @replicated
    def clear(self):
        pass


def test_a_state_on_disk_still_refuses_it_after_a_restart(tmp_path):
    host = OnDiskHost(journal := Journal())
    host.level_raised(10)
    host.save("mark")
    (restarted := OnDiskHost(journal)).open(tmp_path)
    assert b"no field" in restarted.apply([(1, b'{"call":"clear","kwargs":{}}')])[0]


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


@pytest.mark.parametrize(
    ("level", "in_view", "uncompared"), [(9, {"paid": True}, []), (10, {}, [[]])], ids=["9", "10"]
)
def test_the_view_has_scalars_and_no_digest_only_for_the_previous_release(level, in_view, uncompared):
    """It gets all of a record's or none, because a flag must not say that an omitted cache is filled."""
    host = MachineHost(shop := Shop())
    host.level_raised(level)
    shop.orders = [order(1, paid=True), order(2, is_filled=True, cache=[1])]
    first, second = (it["$Order"] for it in json.loads(host.snapshot())["state"][1]["orders"])
    assert (first, second) == ({"number": 1, "parts": [], **in_view}, {"number": 2, "parts": []})
    assert host.uncompared == uncompared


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

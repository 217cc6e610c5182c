"""What snapshots do with the attributes that a dataclass does not declare."""

import re
from dataclasses import dataclass, field

from raft_py import replicated
from raft_py._objects.machine_host import MachineHost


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


def restored(*orders):
    host = MachineHost(Shop())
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


def test_an_unsupported_value_and_a_parent_are_omitted():
    parent = order(1)
    parent.parts.append(order(2, parent=parent, pattern=re.compile("a"), paid=True))
    assert undeclared(restored(parent)[0].parts[0]) == {"paid": True}


def test_an_unsupported_value_does_not_affect_other_records():
    orders = restored(order(1, notes=[object()]), order(2, notes=["fragile"]))
    assert [undeclared(it) for it in orders] == [{}, {"notes": ["fragile"]}]


def test_a_record_in_one_is_saved_although_it_has_a_cache_and_occurs_twice():
    gift = order(2, paid=True, pattern=re.compile("a"))
    (found,) = restored(order(1, gifts=[gift, gift]))
    assert [undeclared(it) for it in found.gifts] == [{"paid": True}] * 2


def test_a_snapshot_has_no_digest_while_it_contains_one():
    host = MachineHost(shop := Shop())
    for attributes, uncompared in [({"paid": True}, []), ({"pattern": re.compile("a")}, [[]]), ({}, [[]])]:
        shop.orders = [order(1, **attributes)]
        host.snapshot()
        assert host.uncompared == uncompared

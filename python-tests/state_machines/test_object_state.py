"""What a snapshot of an in-memory object contains, and the warnings about what it lacks."""

import itertools
import json
import logging
import queue
import re
import threading
from collections import defaultdict, deque
from dataclasses import dataclass, field

import pydantic
import pytest
from raft_harness import eventually
from raft_harness.generated_states import Position
from raft_py import replicated
from raft_py._objects.machine_host import MachineFailure, MachineHost, SnapshotFailure
from raft_py.batteries import ReplQueue


def add(host: MachineHost, name: str) -> None:
    command = json.dumps({"call": "add", "args": [name]}).encode()
    host.protocol.decode_result(host.apply([(host.index + 1, command)])[0])


class Users:
    __slots__ = ()

    def __init__(self):
        self.users = []

    @replicated
    def add(self, name):
        self.users.append(name)


def variant(**members):
    return type("Users", (Users,), members)()


@pytest.mark.parametrize(
    ("name", "value", "change"),
    [
        ("known", dict, lambda self: self.known.update(a=1)),
        ("ids", itertools.count, lambda self: next(self.ids)),
        ("total", int, lambda self: setattr(type(self), "total", 1)),
    ],
)
def test_a_changed_class_attribute_is_reported_and_prevents_the_final_snapshot(name, value, change, caplog):
    def add_user(self, user):
        if user == "changes":
            change(self)

    add_user.__name__ = "add"
    host = MachineHost(variant(LIMITS={"a": [1]}, add=replicated(add_user), **{name: value()}))
    add(host, "ann")
    assert host.wants_final_snapshot()
    add(host, "changes")
    eventually(lambda: f"Snapshots of Users lack Users.{name}." in caplog.text, "it warns")
    assert not host.wants_final_snapshot()


@pytest.mark.parametrize(("make", "is_complete"), [(threading.Lock, True), (threading.Condition, False)])
def test_a_lock_stays_in_its_slot_and_only_an_unsupported_one_prevents_the_final_snapshot(make, is_complete):
    first, second = (variant(__slots__=("users", "lock")) for _ in range(2))
    first.lock = second.lock = lock = make()
    add(host := MachineHost(first), "ann")
    MachineHost(second).restore(host.snapshot())
    assert (second.users, second.lock, host.wants_final_snapshot()) == (["ann"], lock, is_complete)


def test_a_slot_that_the_graph_saves_is_not_reported():
    first, second = (variant(__slots__=("users", "ids")) for _ in range(2))
    first.ids = itertools.count()
    second.ids = itertools.count()
    host = MachineHost(first)
    next(first.ids)
    MachineHost(second).restore(host.snapshot())
    assert (next(second.ids), host.wants_final_snapshot()) == (1, True)


@pytest.mark.parametrize(
    ("report", "fault"),
    [
        (lambda self: {"total": len(self.users)}, "lacks users"),
        (lambda self: self.users, "has the type list"),
    ],
)
def test_a_method_named_snapshot_that_returns_a_report_is_refused(report, fault):
    with pytest.raises(TypeError, match=rf"Users\.snapshot, which {fault}: give that method another name"):
        MachineHost(variant(snapshot=report))


def test_a_snapshot_without_restore_fails_once_it_lacks_an_attribute():
    add(host := MachineHost(variant(snapshot=lambda self: {} if self.users else {"users": []})), "ann")
    with pytest.raises(SnapshotFailure, match="lacks users"):
        host.snapshot()


def test_a_snapshot_without_restore_can_omit_a_cache():
    first, second = (variant(snapshot=lambda self: {"users": self.users}) for _ in range(2))
    add(host := MachineHost(first), "ann")
    first.pattern = re.compile("a")
    MachineHost(second).restore(host.snapshot())
    assert second.users == ["ann"]


class Accounts(dict):
    @replicated
    def add(self, name):
        self[name] = 0


@pytest.mark.parametrize("in_slot", [False, True])
def test_one_unsupported_value_in_a_container_fails_the_snapshot(in_slot):
    it = variant(__slots__=("users",)) if in_slot else Accounts()
    add(host := MachineHost(it), "ann")
    if in_slot:
        it.users.append(object())
    else:
        it["bob"] = object()
    path = r"Users\.users\[1\]" if in_slot else r"Accounts\.\[items\]\['bob'\]"
    with pytest.raises(SnapshotFailure, match=f"{path} has the type object"):
        host.snapshot()


def test_handlers_among_the_items_and_a_late_pattern_in_a_slot_do_not_fail_snapshots():
    slotted = variant(__slots__=("users", "pattern"))
    hosts = [MachineHost(slotted), MachineHost(Accounts(lower=str.lower))]
    slotted.pattern = re.compile("a")
    with_graph, plain = (json.loads(host.snapshot()) for host in hosts)
    assert (with_graph["state"][2], plain[2]) == ({"": {"users": []}}, {"": {}})


def test_a_restore_unsets_a_slot_that_the_snapshot_lacks():
    host = MachineHost(users := variant(__slots__=("users", "late")))
    before, users.late = host.snapshot(), 1
    del users.users
    after = host.snapshot()
    for snapshot, expected in [(before, (True, False)), (after, (False, True))]:
        host.restore(snapshot)
        assert (hasattr(users, "users"), hasattr(users, "late")) == expected


@pytest.mark.parametrize("direction", [1, -1])
def test_an_attribute_can_become_a_slot_and_the_reverse(direction):
    old, new = [variant(), variant(__slots__=("users",))][::direction]
    add(host := MachineHost(old), "ann")
    MachineHost(new).restore(host.snapshot())
    assert new.users == ["ann"]


def test_a_removed_slot_is_not_dropped():
    old = variant(__slots__=("users", "note"))
    old.note = "kept"
    with pytest.raises(MachineFailure, match="the stored state has note: keep it in __slots__"):
        MachineHost(variant(__slots__=("users",))).restore(MachineHost(old).snapshot())


def test_items_follow_the_attributes_where_earlier_releases_ignore_them():
    class Names(list):
        @replicated
        def add(self, name):
            self.append(name)

    add(host := MachineHost(Names()), "ann")
    assert json.loads(host.snapshot()) == [1, {}, {"": {"[items]": ["ann"]}}, {"": []}]


@dataclass
class Page:
    text: str
    notes: list = field(default_factory=list)


def test_a_cycle_is_found_in_its_first_round():
    page = Page("x" * 1000)
    page.notes.append({"page": page})
    codec = MachineHost(variant(types=(Page,))).protocol.state_codec
    with pytest.raises(TypeError, match="contains itself"):
        codec.encode_within(1500, page, "it", is_state=True)


def holder(base, value, change):
    """Returns the host of an object whose command calls `change`, and which has a value in `held`."""

    def add(self, _name):
        change(self)

    members = {"add": replicated(add), "__module__": __name__}
    it = type("Holder", (base,), members | ({"__slots__": ("held",)} if base is object else {}))()
    it.held = value
    return MachineHost(it)


@pytest.mark.parametrize("base", [object, ReplQueue])
def test_an_unsupported_value_that_a_command_replaces_fails_the_snapshot_until_a_reset(base):
    host = holder(base, Position(0), lambda it: setattr(it, "held", Position(it.held.offset + 1)))
    host.machine.held = Position(5)  # The process may replace its own.
    host.snapshot()
    add(host, "ann")
    add(host, "bob")
    with pytest.raises(SnapshotFailure, match=r"Holder\.held contains .* type Position"):
        host.snapshot()
    host.reset()
    assert host.machine.held == Position(5)
    host.snapshot()


@pytest.mark.parametrize("base", [object, ReplQueue])
def test_a_command_can_replace_a_callback(base):
    add(host := holder(base, len, lambda it: setattr(it, "held", print)), "ann")
    host.restore(host.snapshot())
    assert host.machine.held is print


class History(list):
    pass


class Statistics:
    def __init__(self):
        self.count = 0
        self.changed = threading.Condition()
        self.listener = None


def recent(size):
    return defaultdict(lambda: deque(maxlen=size))


@pytest.mark.parametrize(
    ("value", "change", "is_complete"),
    [
        (History(), lambda it: it.held.append(1), False),
        (Statistics(), lambda it: setattr(it.held, "count", 1), False),
        (recent(3), lambda it: it.held["ann"].append(1), False),
        (Statistics(), lambda it: setattr(it.held, "listener", print), True),
        (recent(3), lambda it: it.held["event"].append(print), True),
        (threading.Lock(), lambda it: it.held.acquire(), True),
        (logging.getLogger("held"), lambda it: it.held.debug("added"), True),
        (queue.Queue(), lambda it: it.held.put(1), True),
        (json.JSONDecoder(), lambda it: setattr(it.held, "strict", False), True),
    ],
)
def test_new_data_in_a_value_that_a_battery_leaves_to_the_process_is_reported(value, change, is_complete):
    host = holder(ReplQueue, value, change)
    assert host.wants_final_snapshot()
    add(host, "ann")
    host.snapshot()
    assert host.wants_final_snapshot() is is_complete


class Team(pydantic.BaseModel, frozen=True):
    name: str
    _wins: int = 0


def test_a_shared_frozen_model_with_a_private_attribute_remains_one():
    first, second = (variant(types=(Team,)) for _ in range(2))
    host = MachineHost(first)
    first.users += [Team(name="a")] * 2
    MachineHost(second).restore(host.snapshot())
    assert second.users[0] is second.users[1]

"""What the native module gets from a state machine in Python, without a node."""

import contextlib
import json
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest
from raft_harness import TIMEOUT
from raft_py import BadRequestError, ConfigError, ConflictError, ProtocolError, batteries, replicated
from raft_py._coroutines import Mode, run_blocking
from raft_py._objects import machine_host, object_state
from raft_py._objects.machine_host import MachineFailure, MachineHost
from raft_py._objects.machine_protocol import MachineProtocol


class Poor(Exception):
    def __init__(self, name: str, missing: int) -> None:
        super().__init__(f"{name} lacks {missing}")
        self.missing = missing


class Bank:
    errors = (Poor, LookupError)

    def __init__(self) -> None:
        self.accounts = {"ann": 5}

    def apply(self, command: Any) -> Any:
        name, amount = command
        if self.accounts[name] < amount:
            raise Poor(name, amount - self.accounts[name])
        self.accounts[name] -= amount
        return self.accounts[name] if amount else object()

    def query(self, question: Any) -> Any:
        if question == "stop":
            raise RuntimeError("as planned")
        if question == "exit":
            raise SystemExit(1)
        return self.accounts[question]


def applied(host: MachineHost, *commands: Any) -> Any:
    """Applies commands, and returns or raises the result of the last one."""
    batch = [(host.index + n, json.dumps(command).encode()) for n, command in enumerate(commands, 1)]
    return host.protocol.decode_result(host.apply(batch)[-1])


def asked(host: MachineHost, question: Any) -> Any:
    return host.protocol.decode_result(host.query(json.dumps(question).encode()))


def test_a_call_waits_for_its_command_however_many_come_before() -> None:
    host, count = MachineHost(Bank()), 300

    def apply() -> None:
        for _ in range(count):
            applied(host, ["ann", -1])
            time.sleep(0.001)

    applying = threading.Thread(target=apply)
    applying.start()
    run_blocking(host.wait_for(Mode.BLOCKING, count, TIMEOUT, lambda: True))
    assert host.index == count
    applying.join()


def test_commands_queries_and_declared_exceptions() -> None:
    host = MachineHost(Bank())
    assert (host.name, host.version) == ("Bank", 1)
    assert applied(host, ["ann", 1], ["ann", 2]) == 2
    assert asked(host, "ann") == 2
    with pytest.raises(Poor, match="ann lacks 3") as poor:
        applied(host, ["ann", 5])
    assert (poor.value.args, poor.value.missing) == (("ann lacks 3",), 3)
    for call, given in ((applied, ["bob", 1]), (asked, "bob")):
        with pytest.raises(KeyError) as unknown:
            call(host, given)
        assert unknown.value.args == ("bob",)
    with pytest.raises(BadRequestError, match="query failed: RuntimeError: as planned"):
        asked(host, "stop")
    with pytest.raises(BadRequestError, match="query failed: SystemExit: 1"):
        asked(host, "exit")


def test_a_client_that_does_not_know_the_class() -> None:
    answer = MachineHost(Bank()).apply([(1, b'["ann", 9]')])[0]
    assert json.loads(answer)["$error"]["args"] == ["ann lacks 4"], "shell and HTTP clients read it too"
    with pytest.raises(ConflictError, match=r"Poor\('ann lacks 4'\).* state_machine="):
        MachineProtocol(None).decode_result(answer)
    with pytest.raises(ProtocolError, match=r"\$Point.* state_machine="):
        MachineProtocol(None).decode_result(b'{"$Point":{"x":1}}')


@pytest.mark.parametrize("command", [b"", b"\xff", b"{", b'{"$nobody":1}', b"[" * 9999, b"9" * 9999])
def test_an_invalid_command_cannot_stop_the_cluster(command: bytes) -> None:
    host = MachineHost(Bank())
    with pytest.raises(BadRequestError, match="the command cannot be read"):
        host.protocol.decode_result(host.apply([(1, command)])[0])
    with pytest.raises(BadRequestError, match="the query cannot be read"):
        host.protocol.decode_result(host.query(command))
    assert applied(host, ["ann", 1]) == 4


def test_another_exception_fails_the_object_with_advice() -> None:
    host = MachineHost(Bank())
    with pytest.raises(MachineFailure) as stop:
        applied(host, ["ann", 1], ["ann"])
    reason = str(stop.value)
    assert reason.startswith("Bank.apply, for the command at log index 2, raised ValueError: not enough")
    assert "If the cause is in the code of Bank, correct it, and restart each node with it" in reason
    assert "every node" not in reason
    assert "name, amount = command" in reason
    assert "_machine.py" not in reason, "the traceback begins in the class"


def test_a_result_that_cannot_be_encoded_stops_nothing() -> None:
    host = MachineHost(Bank())
    with pytest.raises(
        TypeError, match="the command was applied, but the answer of apply has the type object"
    ):
        applied(host, ["ann", 0])


def test_a_snapshot_has_the_state_and_equal_states_equal_bytes() -> None:
    host, other = MachineHost(Bank()), MachineHost(Bank())
    applied(host, ["ann", 1], ["ann", 1])
    other.restore(host.snapshot())
    assert asked(other, "ann") == 3
    assert other.snapshot() == host.snapshot()
    host.reset()
    assert asked(host, "ann") == 5


class Careless:
    """Keeps objects of a type that nodes do not know."""

    def __init__(self) -> None:
        self.kept: dict[str, Any] = {}

    def apply(self, command: Any) -> None:
        self.kept["last"] = object() if command == "object" else command


@pytest.mark.parametrize(("before", "index"), [(1, 2), (20, 32), (1000, 1024)])
def test_all_nodes_warn_early_of_a_state_that_cannot_be_saved(before: int, index: int, monkeypatch) -> None:
    host, restored = MachineHost(Careless()), MachineHost(Careless())
    applied(host, *["x"] * before)
    restored.restore(host.snapshot())
    for each in (host, restored):
        monkeypatch.setattr(machine_host, "warn_in_background", warn := Mock())
        while not warn.called and each.index <= index:
            applied(each, "object")
        assert (each.index, each.failure) == (index, "")
        assert "the state of Careless['kept']['last'] has the type object" in warn.call_args.args[0]


class Growing:
    """Version 2 counts the commands, too."""

    def __init__(self, *, counts: bool) -> None:
        self.last, self.draft = 0, "a"
        if counts:
            self.count = 10

    def apply(self, command: Any) -> Any:
        self.last = command
        if command == 5:
            del self.draft
        return sorted(vars(self))


def test_a_snapshot_of_earlier_code_keeps_attributes_that_are_new() -> None:
    old, new, deleted = (
        MachineHost(Growing(counts=False)),
        MachineHost(Growing(counts=True)),
        MachineHost(Growing(counts=True)),
    )
    applied(old, 4)
    new.restore(old.snapshot())
    assert vars(new.machine) == {"last": 4, "draft": "a", "count": 10}
    always = MachineHost(Growing(counts=True))
    applied(always, 4)
    assert new.snapshot() == always.snapshot()
    applied(deleted, 5)
    new.restore(deleted.snapshot())
    assert vars(new.machine) == {"last": 5, "count": 10}, "a deleted attribute does not come back"
    old.restore(new.snapshot())
    assert vars(old.machine) == {"last": 5, "count": 10}


@pytest.mark.parametrize(
    ("attributes", "migrates", "warns"),
    [("entries", False, True), ("entries", True, False), ("items entries", False, False), ("", False, False)],
    ids=["renamed", "migrated", "added", "removed"],
)
def test_a_renamed_attribute_is_reported(attributes, migrates, warns, monkeypatch) -> None:
    def host(names: str, **members: Any) -> MachineHost:
        machine = type("Cart", (), {"apply": lambda *_: None, **members})()
        vars(machine).update(dict.fromkeys(names.split(), 0))
        return MachineHost(machine)

    warnings = []
    monkeypatch.setattr(object_state, "warn_visibly_once", warnings.append)
    members = {"version": 2, "run_version": lambda *_: None} if migrates else {}
    host(attributes, **members).restore(host("items").snapshot())
    assert ["has items, which __init__ does not set, and lacks entries" in it for it in warnings] == [
        True
    ] * warns


@pytest.mark.full
def test_a_rename_is_reported_if_the_last_migration_has_already_run(monkeypatch) -> None:
    kind = type("Cart", (), {"apply": lambda *_: None, "version": 2, "run_version": lambda *_: None})
    old, new, warnings = kind(), kind(), []
    old.items = new.entries = 0
    monkeypatch.setattr(object_state, "warn_visibly_once", warnings.append)
    (migrated := MachineHost(old)).run_version(2)
    MachineHost(new).restore(migrated.snapshot())
    assert len(warnings) == 1
    assert "has items, which __init__ does not set, and lacks entries" in warnings[0]


class Own:
    name, version = "own", 2

    def __init__(self) -> None:
        self.now, self.lock = 0, threading.Lock()

    def run_version(self, version: int) -> None:
        self.now = version

    def apply(self, command: Any) -> Any:
        return [command, self.now]

    def snapshot(self) -> Any:
        return self.now

    def restore(self, state: Any) -> None:
        self.now = state


def test_own_names_versions_and_snapshots() -> None:
    host = MachineHost(Own())
    assert (host.name, host.version) == ("own", 2)
    host.run_version(2)
    assert applied(host, 1) == [1, 2]
    host.reset()
    assert applied(host, 1) == [1, 0]
    with pytest.raises(BadRequestError, match="own has no method query"):
        asked(host, 1)


@pytest.mark.parametrize(
    ("machine", "kind", "why"),
    [
        (Bank, ConfigError, r"Bank is a class: give an object, Bank\(\)"),
        (object(), ConfigError, r"needs a method apply\(self, command\), or @replicated"),
        ({}, ConfigError, "empty dictionary"),
        ({"a": Bank()}, ConfigError, "Bank cannot be replicated"),
        (type("A", (Bank,), {"version": 2})(), ConfigError, r"no method run_version"),
        (
            type("Größe", (Bank,), {})(),
            ConfigError,
            "cannot be named 'Größe': give the class an attribute name",
        ),
        (type("A", (Bank,), {"name": 5})(), ConfigError, r"A\.name is 5: it must be a string"),
        (type("A", (Bank,), {"errors": 5})(), ConfigError, r"A\.errors is 5: it must be a tuple"),
        (type("A", (), {"add": replicated(lambda _: 1)})(), ConfigError, "A.add .*'<lambda>'.*def add"),
        (
            type("A", (Bank,), {"snapshot": lambda _: object(), "restore": lambda *_: None})(),
            TypeError,
            "the state of A has the type object.*snapshot",
        ),
        (type("A", (Bank,), {"snapshot": lambda _: 1 / 0})(), TypeError, "division by zero"),
    ],
)
def test_what_cannot_be_replicated(machine: object, kind: type[Exception], why: str) -> None:
    with pytest.raises(kind, match=why):
        MachineHost(machine)


def test_what_changes_the_state_cannot_wait() -> None:
    async def add() -> None:
        pass

    def each() -> Iterator[int]:
        yield 1

    for method in (add, each):
        with pytest.raises(TypeError, match=r"(add|each)\(\) cannot be @replicated: .*without async"):
            replicated(method)
        with pytest.raises(ConfigError, match=r"A\.apply .*without async"):
            MachineHost(type("A", (Bank,), {"apply": method})())


def test_ctrl_c_in_a_call_does_not_stop_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may come when a lock of `threading` is taken, which then stays so."""

    def interrupted(condition: Any) -> None:
        condition.acquire()
        if threading.get_ident() == caller:  # The threads of pytest-xdist use conditions too.
            raise KeyboardInterrupt

    host, caller = MachineHost(Bank()), threading.get_ident()
    with monkeypatch.context() as patched, contextlib.suppress(KeyboardInterrupt):
        patched.setattr(threading.Condition, "__enter__", interrupted)
        run_blocking(host.wait_for(Mode.BLOCKING, 1, 0.1, lambda: True))
    node = threading.Thread(target=host.apply, args=([(1, b'["ann", 1]')],), daemon=True)
    node.start()
    node.join(TIMEOUT)
    assert not node.is_alive()


class Tally:
    def __init__(self) -> None:
        self.total = 0

    @replicated
    def add(self, amount: int, *, times: int = 1) -> int:
        for _ in range(times):
            self._one(amount)
        return self.total

    @replicated
    def _one(self, amount: int) -> None:
        self.total += amount

    def twice(self) -> int:
        return 2 * self.total

    def wrong(self) -> int:
        return self.add(1)


def test_calls_of_replicated_methods() -> None:
    tally = Tally()
    assert tally.add(1) == 1, "nothing replicates it yet"
    host = MachineHost(tally)
    assert applied(host, {"call": "add", "args": [2]}) == 3
    assert applied(host, {"call": "add", "args": [2], "named": {"times": 2}}) == 7
    assert applied(host, {"call": "add", "args": [1], "wait": True}) == {"index": 3, "answer": 8}
    assert asked(host, {"call": "twice"}) == 16


class Strict(Tally):
    """Overrides a replicated method without @replicated, and has a switch of its own."""

    errors, version = (Poor,), 2

    def add(self, amount: int, *, times: int = 1) -> int:
        if amount < 0:
            raise Poor("it", -amount)
        return super().add(amount, times=times)

    def run_version(self, version: int) -> None:
        self.add(100 * version)


class Stricter(Strict):
    errors = KeyError  # type: ignore[assignment]
    types = (Poor,)


def test_a_subclass_adds_to_its_bases() -> None:
    tally = Stricter()
    host = MachineHost(tally)
    assert applied(host, {"call": "add", "args": [2]}) == 2
    with pytest.raises(BadRequestError, match="add is not a method that reads"):
        asked(host, {"call": "add", "args": [2]})
    assert set(host.protocol.errors) == {BadRequestError, KeyError, Poor}
    host.run_version(2)
    assert tally.total == 202


@pytest.mark.skipif(sys.version_info < (3, 14), reason="Python before 3.14 needs the class at once")
@pytest.mark.full
def test_an_annotation_can_name_a_class_that_comes_later() -> None:
    program = "class Early:\n @replicated\n def add(self, one: Late): return 1\nclass Late: pass"
    space: dict[str, Any] = {"replicated": replicated}
    exec(program, space)
    assert space["Early"]().add(1) == 1


@pytest.mark.parametrize(
    ("call", "why"),
    [
        (5, "a call has the form"),
        ({"call": 5}, "a call has the form"),
        ({"call": "nothing"}, "there is no method nothing"),
        ({"call": "__class__"}, "there is no method __class__"),
        ({"call": "total"}, "there is no method total"),
        ({"call": "twice"}, "twice is not a @replicated method: use query"),
        ({"call": "__init__"}, "__init__ is not a @replicated method"),
        ({"call": "add"}, r"do not fit add\(amount, times\)"),
        ({"call": "add", "args": 5}, '"args" must be a list'),
        ({"call": "add", "args": [1], "on": "x"}, '"on" must be one of'),
    ],
    ids=str,
)
def test_a_call_that_is_wrong_stops_nothing(call: Any, why: str) -> None:
    host = MachineHost(Tally())
    with pytest.raises(BadRequestError, match=why):
        applied(host, call)
    host = MachineHost(batteries.ReplQueue())
    for question in ({"call": "put", "args": [1]}, {"call": "__init__"}, {"call": "restore", "args": [[]]}):
        with pytest.raises(BadRequestError, match="is not a method that reads"):
            asked(host, question)


def test_several_objects() -> None:
    hits, users = batteries.ReplCounter(), batteries.ReplDict()
    host = MachineHost({"hits": hits, "users": users})
    assert host.name == "hits-users"
    assert applied(host, {"on": "hits", "call": "inc"}) == 1
    applied(host, {"on": "users", "call": "set", "args": ["ann", 30]})
    assert (hits.get(), users["ann"], asked(host, {"on": "users", "call": "keys"})) == (1, 30, ["ann"])
    again = MachineHost({"hits": batteries.ReplCounter(), "users": batteries.ReplDict()})
    again.restore(host.snapshot())
    assert again.snapshot() == host.snapshot()


CALLS: dict[type, list[tuple[Any, ...]]] = {
    batteries.ReplCounter: [("set", 5), ("add", 2.5), ("sub", 1), ("inc",), ("add", "x"), ("set", None)],
    batteries.ReplDict: [
        *(("set", "a", 1), ("__setitem__", "b", 2), ("setdefault", "a"), ("update", {"c": 3}), ("pop", "a")),
        *(("__delitem__", "b"), ("__delitem__", "b"), ("set", [], 1), ("update", 5), ("reset", {"d": 1})),
    ],
    batteries.ReplList: [
        *(("append", 3), ("extend", [1, 2]), ("insert", 0, 9), ("sort",), ("remove", 9), ("remove", 9)),
        *(("pop",), ("pop", 7), ("set", 0, "x"), ("set", 9, 1), ("sort",), ("__delitem__", 0), ("pop", "x")),
        *(("reset", [1]), ("reset", 5), ("insert", "x", 1), ("__setitem__", 0, 2), ("extend", 5)),
    ],
    batteries.ReplSet: [
        *(("add", 1), ("add", 2), ("add", 1), ("remove", 3), ("discard", 3), ("pop",), ("pop",), ("pop",)),
        *(("add", []), ("update", {"$set": ["b", "a", "c"]}), ("pop",), ("reset", 5), ("remove", "a")),
    ],
    batteries.ReplQueue: [("put", 1), ("put", [2]), ("get",), ("get",), ("get", "none"), ("put", 3)],
    batteries.ReplPriorityQueue: [("put", 2), ("put", 1), ("put", "x"), ("put", 1.5), ("get",), ("get",)],
    batteries.ReplLockManager: [
        *(("_acquire", "a", "me", 1, 9), ("_acquire", "a", "you", 2, 9), ("_acquire", [], "me", 1, 9)),
        *(("_acquire", "a", "you", 9, 12), ("_extend", "you", 10, 20), ("_extend", "you", 10, "x")),
        *(("_release", "a", "me"), ("_release", "a", "you"), ("_acquire", "b", "me", 1, 5)),
    ],
}


@pytest.mark.parametrize("kind", CALLS, ids=lambda kind: kind.__name__)
def test_a_battery_survives_every_call_and_every_snapshot(kind: Any) -> None:
    arguments = (10,) if kind is batteries.ReplLockManager else ()
    host, other = MachineHost(kind(*arguments)), MachineHost(kind(*arguments))
    answers = []
    for index, (name, *given) in enumerate(CALLS[kind], 1):
        batch = [(index, json.dumps({"call": name, "args": given}).encode())]
        answers.append(host.apply(batch)[0])
        assert other.apply(batch) == answers[-1:], "restored from a snapshot, it goes on in the same way"
        assert other.snapshot() == host.snapshot()
        other.restore(host.snapshot())
    refused = sum(answer.startswith(b'{"$error"') for answer in answers)
    assert 0 < refused < len(answers) or kind is batteries.ReplQueue


def test_full_queues() -> None:
    for queue in (batteries.ReplQueue(2), batteries.ReplPriorityQueue(2)):
        assert [queue.put(n) for n in (2, 1, 3)] == [True, True, False]
        assert (queue.full(), queue.empty(), queue.qsize(), len(queue)) == (True, False, 2, 2)
        assert sorted([queue.get(), queue.get()]) == [1, 2]
        assert queue.get("none") == "none"


@pytest.mark.parametrize("snapshot", [b"42", b"\x2a\0\0\0", b"", b"[]", b'["a", "b"]', b'{"state": 42}'])
def test_a_snapshot_from_another_language_is_named_as_such(snapshot: bytes) -> None:
    with pytest.raises(MachineFailure, match="Python replicas cannot be mixed with those in Rust or C"):
        MachineHost(Bank()).restore(snapshot)

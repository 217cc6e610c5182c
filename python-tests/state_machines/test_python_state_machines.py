"""State machines in Python on nodes in this process, with clients of every kind."""

import asyncio
import ctypes
import math
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncRaftClient,
    BadRequestError,
    ConfigError,
    FailedError,
    NotRunningError,
    OtherStateMachineError,
    RaftClient,
    RaftError,
    RaftNode,
    TooLargeError,
    replicated,
)
from raft_py.batteries import ReplCounter, ReplDict, ReplLockManager


@dataclass(frozen=True)
class Order:
    item: str
    price: Decimal
    at: datetime


class Unknown(Exception):
    pass


class Echo:
    """Keeps what it gets, and returns it."""

    errors = (Unknown,)
    halt_on_error = True

    def __init__(self) -> None:
        self.kept: list[Any] = []

    def apply(self, command: Any) -> Any:
        if command == "unknown":
            raise Unknown("nobody", 5)
        if command == "bug":
            raise RuntimeError("as planned")
        self.kept.append(command)
        return command

    def query(self, question: Any) -> Any:
        return self.kept[question]


@contextmanager
def three(make: Callable[[], object], **settings: Any) -> Iterator[list[RaftNode]]:
    """Three nodes in this process, each with an object of its own."""
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}
    settings = {"election_timeout_min": 1000, "election_timeout_max": 1500, "ephemeral": True, **settings}
    with ExitStack() as stack:
        yield [
            stack.enter_context(
                RaftNode(name, int(address.rpartition(":")[2]), peers=peers, state_machine=make(), **settings)
            )
            for name, address in peers.items()
        ]


@pytest.fixture(scope="module")
def echo() -> Iterator[list[RaftNode]]:
    with three(Echo, request_timeout=TIMEOUT) as nodes:
        yield nodes


ORDER = Order("tea", Decimal("1.10"), datetime(2026, 1, 2, tzinfo=UTC))
VALUES: list[Any] = [
    ORDER,
    (1, {2, 3}),
    {1: b"\xff"},
    {"$set": 1},
    {"a": [None, 2**100]},
    "é\0",
    b"",
    -math.inf,
]


@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
def test_values_go_through_the_log(echo: list[RaftNode], value: Any) -> None:
    with RaftClient([node.address for node in echo], state_machine=Echo, timeout=TIMEOUT) as client:
        for caller in (*echo, client):
            assert caller.propose(value) == value
            assert caller.query(-1) == value
            assert type(caller.query(-1)) is type(value)

        async def use() -> Any:
            async with AsyncRaftClient([echo[1].address], state_machine=Echo, timeout=TIMEOUT) as own:
                return await own.propose(value), await own.query(-1, consistency="linearizable")

        assert asyncio.run(use()) == (value, value)


def test_exceptions_are_the_same_for_every_caller(echo: list[RaftNode]) -> None:
    with RaftClient([echo[2].address], state_machine=Echo(), timeout=TIMEOUT) as client:
        for caller in (*echo, client):
            with pytest.raises(Unknown) as unknown:
                caller.propose("unknown")
            assert unknown.value.args == ("nobody", 5)
            with pytest.raises(BadRequestError, match="query failed: IndexError"):
                caller.query(10**6)
            with pytest.raises(TooLargeError, match="bytes: at most"):
                caller.propose("x" * 2_000_000)
            with pytest.raises(TypeError, match=r"the command\[0\] has the type object"):
                caller.propose([object()])
    assert all(node.explain()["ok"] for node in echo)


@pytest.mark.full
def test_a_stale_query_and_a_time_limit(echo: list[RaftNode]) -> None:
    echo[1].propose("earlier")
    echo[1].query(-1)  # A stale query of an empty replica would raise IndexError.
    value = echo[0].propose("x", timeout=TIMEOUT)
    eventually(lambda: echo[1].query(-1, consistency="stale", timeout=TIMEOUT) == value, "it has it too")


@pytest.mark.full
def test_the_other_state_machine(echo: list[RaftNode]) -> None:
    echo[0].set("k", 1)
    assert (echo[1].get("k"), echo[2].keys()) == (1, ["k"]), "the store stands beside it"
    with solo() as store:
        for ask in (store.propose, store.query):
            with pytest.raises(OtherStateMachineError):
                ask(1)


def _isolation_reason(node: RaftNode) -> str | None:
    problems = node.status().get("problems", [])
    return next((problem["detail"] for problem in problems if problem["code"] == "object_failed"), None)


@pytest.mark.full
def test_another_exception_isolates_the_object_everywhere_and_status_says_why() -> None:
    with three(Echo) as nodes:
        nodes[0].propose(1)
        with pytest.raises(RaftError) as error:
            nodes[0].propose("bug", timeout=3)
        assert error.value.maybe_happened
        for node in nodes:
            reason = eventually(partial(_isolation_reason, node), "it isolates the object")
            assert "RuntimeError: as planned" in reason
            assert "the code of Echo, correct it" in reason
            assert 'raise RuntimeError("as planned")' in reason
            node.set("the store", "works")


@pytest.mark.full
def test_a_node_continues_while_the_program_holds_the_gil() -> None:
    with three(Echo) as nodes:
        nodes[0].propose(1)
        before = nodes[0].status()
        assert ctypes.PyDLL(None).usleep(3_000_000) == 0
        after = nodes[0].status()
        assert (after["term"], after["leader_id"]) == (before["term"], before["leader_id"])
        assert nodes[0].propose(2) == 2


@pytest.mark.full
def test_a_slow_state_machine_does_not_keep_its_node_from_leading() -> None:
    class Slow(Echo):
        def apply(self, command: Any) -> Any:
            time.sleep(command)
            return command

    with three(Slow) as nodes:
        nodes[0].propose(0)
        term = nodes[0].status()["term"]
        assert nodes[0].propose(2, timeout=TIMEOUT) == 2
        assert nodes[0].status()["term"] == term


class Tally:
    def __init__(self) -> None:
        self.total = 0

    @replicated
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    def get(self) -> int:
        return self.total


def test_replicated_methods() -> None:
    tallies: list[Tally] = []

    def make() -> Tally:
        tallies.append(Tally())
        return tallies[-1]

    with three(make, request_timeout=TIMEOUT) as nodes:
        for n in range(30):
            assert tallies[n % 3].add(1) == n + 1
            assert tallies[n % 3].total == n + 1, "a node sees its own calls at once"
        eventually(lambda: {tally.total for tally in tallies} == {30}, "all have the same")
        assert nodes[0].propose({"call": "add", "args": [1]}) == 31
        for arguments, why in (({"sync": True}, "leave out sync="), ({"amounts": 1}, "amount")):
            with pytest.raises(TypeError, match=why):
                tallies[0].add(**arguments)
        with pytest.raises(ConfigError, match="this Tally belongs to another RaftNode"):
            RaftNode("n0", nodes[0].port, peers=nodes[0].peers, state_machine=tallies[0])
    with pytest.raises(NotRunningError):
        tallies[0].add(1)


class Upgraded:
    version = 2

    def __init__(self) -> None:
        self.running = 1

    def run_version(self, version: int) -> None:
        self.running = version

    def apply(self, _command: Any) -> int:
        return self.running


@pytest.mark.full
def test_the_cluster_switches_once_all_nodes_can(tmp_path: Any) -> None:
    old = type("Upgraded", (Upgraded,), {"version": 1})
    with solo(state_machine=old(), data_dir=tmp_path) as node:
        assert node.propose(0) == 1
        assert node.status()["state_machine"] == {"name": "Upgraded", "version": 1, "latest_version": 1}
        settings = {"peers": node.peers, "data_dir": tmp_path}
    with RaftNode("solo", node.port, state_machine=Upgraded(), **settings) as node:
        eventually(lambda: node.propose(0) == 2, "the cluster runs version 2")
        node.snapshot()
    with node:
        assert node.propose(0) == 2, "after a snapshot too"


@pytest.mark.full
def test_no_node_applies_its_log_to_the_state_of_an_earlier_one(tmp_path: Any) -> None:
    tally = Tally()
    node = solo(state_machine=tally, data_dir=tmp_path).start()
    assert tally.add(1) == 1
    node.stop()
    with pytest.raises(ConfigError, match="give each RaftNode a new object"):
        solo(state_machine=tally, data_dir=tmp_path)
    reference = weakref.ref(node)
    del node
    eventually(lambda: reference() is None, "nobody refers to the node")
    with pytest.raises(ConfigError, match="give each RaftNode a new object"):
        solo(state_machine=tally, data_dir=tmp_path)
    with pytest.raises(NotRunningError, match=r"this Tally is gone.* keep a reference to the node"):
        tally.add(1)
    assert tally.get() == 1


class Slots:
    __slots__ = ("total",)

    def __init__(self) -> None:
        self.total = 0

    @replicated
    def add(self, amount: int) -> None:
        self.total += amount

    def snapshot(self) -> int:
        return self.total

    def restore(self, total: int) -> None:
        self.total = total


@pytest.mark.filterwarnings("ignore:add.. changes this")
@pytest.mark.parametrize("make", [Tally, Slots])
@pytest.mark.full
def test_nothing_can_be_changed_after_the_node_is_gone(make: type[Tally]) -> None:
    tally = make()
    solo(state_machine=tally)
    tally.add(1)
    assert tally.total == 1, "without a node that has run, it is a plain object"
    solo(state_machine=tally).start().stop()
    for _ in range(2):
        with pytest.raises(NotRunningError, match="keep a reference to the node"):
            tally.add(1)
        assert tally.total == 1
    with solo(state_machine=tally):
        tally.add(1)
        assert tally.total == 2
    with pytest.raises(NotRunningError):
        tally.add(1)


@pytest.mark.full
def test_an_object_whose_node_has_never_run_can_have_another() -> None:
    tally = Tally()
    solo(state_machine=tally)
    with solo(state_machine=tally):
        assert tally.add(1) == 1


def test_a_restart_does_not_apply_anything_twice(tmp_path: Any) -> None:
    tally = Tally()
    with solo(state_machine=tally, data_dir=tmp_path, snapshot_mib=0) as node:
        assert [tally.add(1) for _ in range(5)][-1] == 5
        node.snapshot()
        tally.add(1)
    for _ in range(2):
        with node:
            assert node.query({"call": "get"}, timeout=TIMEOUT) == 6


@pytest.mark.full
def test_several_objects_and_locks() -> None:
    made: list[dict[str, Any]] = []

    def make() -> dict[str, Any]:
        locks = ReplLockManager(4.0, f"owner{len(made)}")
        made.append({"hits": ReplCounter(), "users": ReplDict(), "locks": locks})
        return made[-1]

    with three(make):
        first, second, _ = made
        first["users"]["ann"] = {"age": 30}
        assert first["users"]["ann"] == {"age": 30}
        assert second["hits"].inc() == 1
        with pytest.raises(KeyError):
            del second["users"]["bob"]
        assert first["locks"].try_acquire("printer")
        assert not second["locks"].try_acquire("printer")
        time.sleep(5)
        assert first["locks"].is_acquired("printer"), "it is renewed"
        assert not second["locks"].try_acquire("printer")
        first["locks"].release("printer")
        assert second["locks"].try_acquire("printer")


class Users(ReplDict):
    errors = (Unknown,)

    def __setitem__(self, name: str, user: dict[str, Any]) -> None:
        if not name:
            raise ValueError("a user has a name")
        super().__setitem__(name, user)

    @replicated
    def birthday(self, name: str) -> int:
        if name not in self:
            raise Unknown(name)
        self[name]["age"] += 1
        return int(self[name]["age"])


@pytest.mark.full
def test_a_battery_with_methods_of_its_own() -> None:
    made: list[Users] = []

    def make() -> Users:
        made.append(Users())
        return made[-1]

    with three(make) as nodes:
        users = made[0]
        with pytest.raises(ValueError, match="has a name"):
            users[""] = {}
        users["ann"] = {"age": 30}
        users["ann"]["age"] = 99
        assert users["ann"] == {"age": 30}, "that was a copy"
        assert made[1].birthday("ann") == 31
        for kind, call in ((KeyError, users.__delitem__), (Unknown, users.birthday)):
            with pytest.raises(kind, match="nobody"):
                call("nobody")
        assert made[2].pop("ann") == {"age": 31}
        assert made[2].get("ann") is None
        eventually(lambda: all(node.explain()["ok"] for node in nodes), "all are well")


@pytest.mark.full
def test_many_threads_at_once() -> None:
    with three(Tally) as nodes:

        def add(node: RaftNode) -> None:
            for _ in range(20):
                node.propose({"call": "add", "args": [1]}, timeout=TIMEOUT)

        threads = [threading.Thread(target=add, args=(nodes[n % 3],)) for n in range(12)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert [node.query({"call": "get"}) for node in nodes] == [240] * 3


@pytest.mark.full
def test_the_caller_learns_why_its_command_has_stopped_the_node() -> None:
    with solo(state_machine=Echo()) as node:
        for _ in range(2):
            with pytest.raises(FailedError, match="RuntimeError: as planned"):
                node.propose("bug")


@pytest.mark.full
def test_a_node_that_has_failed_can_be_started_again() -> None:
    with solo(state_machine=Echo()) as node:
        with pytest.raises(FailedError):
            node.propose("bug")
        assert node.start().propose("alive") == "alive"
        assert node.start().query(0) == "alive", "it goes on"


@pytest.mark.parametrize("end", ["", "sys.exit(0)", "del node"])
@pytest.mark.full
def test_an_interpreter_with_a_state_machine_exits(end: str) -> None:
    done = run(f"""
        class Echo:
            def apply(self, command):
                return command
        node = solo(state_machine=Echo()).start()
        print(node.propose("alive"), flush=True)
        threading.Thread(target=lambda: [node.propose(n) for n in range(10**9)], daemon=True).start()
        time.sleep(0.2)
        {end}
    """)
    assert (done.returncode, done.stdout) == (0, "alive\n"), done.stderr
    assert "panicked" not in done.stderr


@pytest.mark.full
def test_an_object_without_a_node_warns() -> None:
    forgotten = ReplDict()
    with solo():
        with pytest.warns(RuntimeWarning, match=r"changes this ReplDict in this process only.* shared="):
            forgotten["limit"] = 5
        assert forgotten == {"limit": 5}


@pytest.mark.full
def test_a_leader_whose_method_hangs_steps_down() -> None:
    """The others keep working, the node reports what hangs, and it recovers once the method returns."""
    stuck: list[object] = []
    made: list[object] = []

    class Waits:
        def __init__(self) -> None:
            made.append(self)

        def apply(self, command: int) -> int:
            while self in stuck:
                time.sleep(0.01)
            return command

    with three(Waits) as nodes:
        assert nodes[0].propose(1) == 1
        leader = next(node for node in nodes if node.status()["state"] == "leader")
        others = [node for node in nodes if node is not leader]
        stuck.append(made[nodes.index(leader)])
        with pytest.raises(RaftError):
            leader.propose(2, timeout=0.2)
        eventually(lambda: any(node.status()["state"] == "leader" for node in others), "another one leads")
        assert leader.propose(3) == 3
        (reason,) = leader.explain()["reasons"]
        assert reason["code"] == "machine_hung"
        assert "state machine Waits has not responded" in reason["detail"]
        stuck.clear()
        eventually(lambda: leader.explain()["ok"], "it is well again")

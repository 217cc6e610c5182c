"""An object that fails or differs on some nodes gets the state of a healthy leader, without a restart."""

import contextlib
import functools
import random
import sqlite3
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import make_leader, solo
from raft_py import FailedError, RaftClient, RaftError, RaftNode, latest, replicated
from raft_py.database import Database

# The ids of the objects that behave differently.
FAULTY: set[int] = set()


class Table(Database):
    tables = "CREATE TABLE steps (size)"

    def configure(self, connection: sqlite3.Connection) -> None:
        connection.create_function("step", 0, lambda: 1 + (id(self) in FAULTY), deterministic=True)

    @replicated
    def add(self) -> int:
        self.db.execute("INSERT INTO steps VALUES (step())")
        return self.total()

    def total(self) -> int:
        return int(self.db.execute("SELECT total(size) FROM steps").fetchone()[0])


class Diverging:
    def __init__(self) -> None:
        self.count = 0

    @replicated
    def add(self) -> int:
        self.count += self._step()
        return self.count

    def _step(self) -> int:
        return 1 + (id(self) in FAULTY)

    def total(self) -> int:
        return self.count


class Raising(Diverging):
    def _step(self) -> int:
        if id(self) in FAULTY:
            raise KeyError("step")
        return 1


class Failing(Diverging):
    def __init__(self) -> None:
        super().__init__()
        # Incompressible, so that a snapshot takes many chunks.
        self.padding = random.Random(0).randbytes(1_500_000)

    def _step(self) -> int:
        if id(self) in FAULTY:
            raise MemoryError
        return 1


class Accounts(Database):
    tables = "CREATE TABLE accounts (iban, balance); INSERT INTO accounts VALUES ('IBAN-1111', 0)"

    @replicated
    def add(self) -> int:
        self.db.execute("UPDATE accounts SET balance = balance + 1")
        return self.total()

    def total(self) -> int:
        return int(self.db.execute("SELECT balance FROM accounts").fetchone()[0])

    @property
    def iban(self) -> str:
        return str(self.db.execute("SELECT iban FROM accounts").fetchone()[0])


class Account(Diverging, list):
    def __init__(self) -> None:
        super().__init__()
        self.iban = "IBAN-1111"
        self.notes: Any = None

    @functools.cached_property
    def country(self) -> str:
        return self.iban[:2]


class EditedAccount(Account):
    def _step(self) -> int:
        return 1


Start = Callable[..., tuple[RaftNode, Any]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    ports = free_ports(3)
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    timing: dict[str, Any] = {
        "election_timeout_min": 500,
        "election_timeout_max": 1000,
        "request_timeout": TIMEOUT,
    }
    with contextlib.ExitStack() as stack:
        stack.callback(FAULTY.clear)

        def start_node(n: int, it: Any, **settings: Any) -> tuple[RaftNode, Any]:
            settings.update(timing, peers=peers, data_dir=tmp_path / str(n), shared={"it": it})
            node = RaftNode(f"n{n}", ports[n], **settings).start()
            stack.callback(node.stop)
            return node, it

        yield start_node


def wait_for_total(it: Any, total: int) -> None:
    def has_total() -> bool:
        with contextlib.suppress(RaftError):
            return bool(latest(it).total() == total)
        return False

    eventually(has_total, f"the total is {total}")


def leader_first(members: list[tuple[RaftNode, Any]]) -> list[tuple[RaftNode, Any]]:
    assert members[0][1].add() == 1
    for _, it in members:
        wait_for_total(it, 1)
    return sorted(members, key=lambda member: member[0].status()["state"] != "leader")


@pytest.mark.parametrize("kind", [Table, Failing, Diverging])
def test_a_follower_heals_each_time_it_fails(start: Start, kind: type) -> None:
    (_, healthy), _, (node, faulty) = leader_first([start(n, kind()) for n in range(3)])
    FAULTY.add(id(faulty))
    for total in (2, 3):
        assert healthy.add() == total
        node.set("the store", total)
        assert node.get("the store") == total
        wait_for_total(faulty, total)
    FAULTY.clear()
    assert faulty.add() == 4


@pytest.mark.parametrize("running", [3, 2])
@pytest.mark.full
def test_calls_fail_quickly_if_all_running_replicas_have_halted(
    start: Start, timed: bool, running: int
) -> None:
    members = leader_first([start(n, Failing()) for n in range(3)])
    with RaftClient(
        [node.address for node, _ in members], shared={"it": (proxy := Failing())}, timeout=TIMEOUT
    ):
        for node, _ in members[running:]:
            node.stop()
        replicas = [it for _, it in members[:running]]
        FAULTY.update(map(id, replicas))
        began = time.monotonic()
        with pytest.raises(RaftError):
            replicas[0].add()
        for it in (*replicas, proxy):
            with pytest.raises(FailedError, match="MemoryError"):
                latest(it).total()
        # The wait for a voter that reports nothing ends after 5 s.
        assert time.monotonic() - began < (3 if timed else TIMEOUT)


@pytest.mark.parametrize("is_leader_fixed", [True, False])
@pytest.mark.full
def test_the_callers_result_stands_while_a_fix_is_rolled_out(start: Start, is_leader_fixed: bool) -> None:
    members = leader_first([start(n, Raising()) for n in range(3)])
    leader, *followers = (it for _, it in members)
    FAULTY.update(map(id, followers if is_leader_fixed else [leader]))
    total = 1
    with contextlib.suppress(KeyError):
        total = leader.add()
    for it in (*followers, leader):
        wait_for_total(it, total)
    assert not any("results_overruled" in str(node.explain()) for node, _ in members)


@pytest.mark.parametrize("caller", ["node", pytest.param("client", marks=pytest.mark.full)])
@pytest.mark.full
def test_a_caller_on_a_fixed_node_gets_the_leaders_whole_exception(start: Start, caller: str) -> None:
    members = leader_first([start(n, Raising()) for n in range(3)])
    FAULTY.add(id(members[0][1]))
    endpoints = [node.address for node, _ in reversed(members)]
    with RaftClient(endpoints, timeout=30) as client, pytest.raises(KeyError) as raised:
        (client if caller == "client" else members[2][0]).propose({"call": "add"}, on="it")
    assert raised.value.args == ("step",)


@pytest.mark.parametrize("method", ["add_many", pytest.param("add", marks=pytest.mark.full)])
@pytest.mark.full
def test_a_new_method_or_parameter_without_since_loses_no_acknowledged_call(
    start: Start, method: str
) -> None:
    class Extended(Diverging):
        @replicated
        def add(self, amount: int = 1) -> int:
            self.count += amount
            return self.count

        @replicated
        def add_many(self, amount: int) -> int:
            return self.add(amount)

    (node, new), *_ = members = [start(n, Diverging() if n else Extended()) for n in range(3)]
    leader_first(members)
    lead(node)
    assert getattr(new, method)(5) == 6
    for _, it in reversed(members):
        wait_for_total(it, 6)


@pytest.mark.full
def test_the_majority_overrules_a_leader_with_a_corrupt_state(start: Start) -> None:
    (node, leader), *_ = leader_first([start(n, Diverging()) for n in range(3)])
    vars(leader)["count"] = 100
    with contextlib.suppress(RaftError):
        leader.add()
    wait_for_total(leader, 2)
    assert "results_overruled" in [problem["code"] for problem in node.status()["problems"]]


@pytest.mark.full
def test_a_follower_with_a_failed_object_catches_up_at_cluster_version_5(start: Start) -> None:
    members = [start(n, Failing(), max_cluster_version=5) for n in range(3)]
    (_, healthy), _, (node, faulty) = leader_first(members)
    FAULTY.add(id(faulty))
    assert healthy.add() == 2
    eventually(lambda: "healing requires cluster version 6" in str(node.explain()), "it fails", 60)
    node.stop()
    leader = next(other for other, it in members if it is healthy)
    for _ in range(3):
        leader.snapshot()
    node.start()
    wait_for_total(faulty, 2)


@pytest.mark.parametrize("kind", [Table, Failing])
@pytest.mark.full
def test_objects_start_from_an_earlier_snapshot_if_the_latest_is_corrupt(tmp_path: Path, kind: type) -> None:
    it = kind()
    with solo(data_dir=tmp_path, shared={"it": it}) as node:
        for total in range(3):
            it.add()
            node.set("key", total)
            node.snapshot()
        it.add()
    file = max(tmp_path.glob("snapshot-*"))
    file.write_bytes(file.read_bytes()[:100])
    it = kind()
    with solo(data_dir=tmp_path, shared={"it": it}) as node:
        assert (it.add(), node.get("key")) == (5, 2)


def corrupt(tmp_path: Path, node: RaftNode, it: Any) -> None:
    """Changes a part of the state that no result shows."""
    # After a stop during its first snapshot, the node would rebuild the file from the log.
    eventually(lambda: node.status()["snapshot_index"], "the node has its first snapshot")
    node.stop()
    file = next((tmp_path / node.node_id[1:]).glob("database-it/current/*.sqlite3"))
    with contextlib.closing(sqlite3.connect(file)) as connection, connection:
        connection.execute("UPDATE accounts SET iban = 'IBAN-6666'")
    node.start()
    wait_for_total(it, 1)
    assert it.iban == "IBAN-6666"


def problems(node: RaftNode, code: str) -> list[str]:
    return [reason["detail"] for reason in node.explain()["reasons"] if reason["code"] == code]


def snapshot_until(node: RaftNode, is_done: Callable[[], Any], what: str) -> None:
    """Repeats the snapshot, because a node that is busy with one skips the next."""

    def check() -> bool:
        if not is_done():
            with contextlib.suppress(RaftError):
                node.snapshot()
        return bool(is_done())

    eventually(check, what)


def lead(node: RaftNode) -> None:
    make_leader(node, node.node_id)


def kept_states(directory: Path) -> bytes:
    return b"".join(file.read_bytes() for file in directory.glob("database-it/replaced/*"))


@pytest.mark.parametrize("leads", [True, pytest.param(False, marks=pytest.mark.long)])
@pytest.mark.full
def test_a_snapshot_finds_and_heals_a_corrupt_minority(start: Start, tmp_path: Path, leads: bool) -> None:
    *intact, (node, it) = members = leader_first([start(n, Accounts()) for n in range(3)])
    corrupt(tmp_path, node, it)
    lead(node if leads else intact[0][0])
    snapshot_until(intact[0][0], lambda: problems(node, "replica_replaced"), "it heals")
    eventually(lambda: it.iban == "IBAN-1111", "the snapshot is restored", 60)
    wait_for_total(it, 1)
    assert [latest(it).iban for _, it in members] == ["IBAN-1111"] * 3
    assert b"IBAN-6666" in kept_states(tmp_path / node.node_id[1:])
    assert len(list(tmp_path.glob("*/database-it/replaced*"))) == 1
    eventually(lambda: not any(problems(node, "copies_differ") for node, _ in members), "the reports end")
    assert it.add() == 2


@pytest.mark.full
def test_intact_replicas_keep_their_files_if_a_corrupt_leader_makes_them_fail(
    start: Start, tmp_path: Path
) -> None:
    *intact, (node, it) = leader_first([start(n, Accounts()) for n in range(3)])
    corrupt(tmp_path, node, it)
    lead(node)
    assert it.add() == 2
    for _, other in [*intact, (node, it)]:
        wait_for_total(other, 2)
    node.snapshot()
    # If an election came first, the intact replicas have won.
    for loser, _ in intact if it.iban == "IBAN-6666" else []:
        assert b"IBAN-1111" in kept_states(tmp_path / loser.node_id[1:])
        assert problems(loser, "replica_replaced")


@pytest.mark.parametrize("third", [Account, EditedAccount])
@pytest.mark.full
def test_a_difference_in_memory_is_only_reported(start: Start, tmp_path: Path, third: type) -> None:
    members = [start(n, kind()) for n, kind in enumerate([Account, Account, third])]
    leader_first(members)
    members[2][1].append("an item")
    for total in (2, 3):
        snapshot_until(
            members[0][0], lambda: all(problems(n, "copies_differ") for n, _ in members), "reports"
        )
        assert members[2][1].add() == total
    assert ("different code" in problems(members[2][0], "copies_differ")[0]) == (third is EditedAccount)
    assert [list(latest(it)) for _, it in members] == [[], [], ["an item"]]
    assert not list(tmp_path.glob("*/database-it/replaced*"))


@pytest.mark.full
def test_equal_states_with_different_snapshots_do_not_differ(start: Start) -> None:
    (node, first), (_, second), (_, third) = leader_first([start(n, Account()) for n in range(3)])
    first.notes = {"a": {1: '"}', (2, 3): None}, "b": [1], "c": [1]}
    second.notes = {"c": (shared := [1]), "b": shared, "a": {(2, 3): None, 1: '"}'}}
    assert second.country == "IB"
    third.notes = {**first.notes, "a": {1: None, (2, 3): '"}'}}
    snapshot_until(node, lambda: problems(node, "copies_differ"), "the third differs")
    third.notes = first.notes
    snapshot_until(node, lambda: not problems(node, "copies_differ"), "all agree")


class Stamped(Diverging):
    def _step(self) -> int:
        self.last = uuid.uuid4()
        return 1


@pytest.mark.long
def test_a_stored_random_value_is_reported_within_a_minute(start: Start) -> None:
    (node, _), *_ = leader_first([start(n, Stamped()) for n in range(3)])
    eventually(lambda: problems(node, "copies_differ"), "it is reported", 60, 0.5)

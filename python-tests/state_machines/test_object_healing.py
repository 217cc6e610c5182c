"""An object that fails on some nodes gets the state of a healthy leader, without a restart."""

import contextlib
import random
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness import eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import RaftClient, RaftError, RaftNode, latest, replicated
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


Start = Callable[..., tuple[RaftNode, Any]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    ports = free_ports(3)
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    timing: dict[str, Any] = {
        "election_timeout_min": 500,
        "election_timeout_max": 1000,
        "request_timeout": 30,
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

    eventually(has_total, f"the total is {total}", 60)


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


@pytest.mark.parametrize("is_leader_fixed", [True, False])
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
def test_a_caller_on_a_fixed_node_gets_the_leaders_whole_exception(start: Start, caller: str) -> None:
    members = leader_first([start(n, Raising()) for n in range(3)])
    FAULTY.add(id(members[0][1]))
    endpoints = [node.address for node, _ in reversed(members)]
    with RaftClient(endpoints, timeout=30) as client, pytest.raises(KeyError) as raised:
        (client if caller == "client" else members[2][0]).propose({"call": "add"}, on="it")
    assert raised.value.args == ("step",)


@pytest.mark.parametrize("method", ["add_many", pytest.param("add", marks=pytest.mark.full)])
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
    node.transfer_leadership("n0")
    assert getattr(new, method)(5) == 6
    for _, it in reversed(members):
        wait_for_total(it, 6)


def test_the_majority_overrules_a_leader_with_a_corrupt_state(start: Start) -> None:
    (node, leader), *_ = leader_first([start(n, Diverging()) for n in range(3)])
    vars(leader)["count"] = 100
    with contextlib.suppress(RaftError):
        leader.add()
    wait_for_total(leader, 2)
    assert "results_overruled" in [problem["code"] for problem in node.status()["problems"]]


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

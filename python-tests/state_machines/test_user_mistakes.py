"""Ordinary mistakes in in-memory state machines: they are caught where they happen, and spare the store."""

import asyncio
import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import (
    BadRequestError,
    ConfigError,
    FailedError,
    Lock,
    RaftClient,
    RaftNode,
    call_async,
    deterministic,
    latest,
    replicated,
)
from raft_py._objects.machine_host import MachineHost
from raft_py.batteries import ReplCounter, ReplDict, ReplList
from raft_py.database import Database
from raft_py.testing import RaftCluster, simulate

OTHER: dict[str, Any] = {}


class Orders:
    price = None
    halt_on_error = True

    def __init__(self) -> None:
        self.placed: list[Any] = []

    @replicated
    def place(self, count: int) -> None:
        self.placed.append(count and count * self.price)

    @replicated
    def issue(self) -> Any:
        self.placed.append(
            (deterministic.now(), deterministic.uuid(), deterministic.random().randrange(1 << 60))
        )
        return self.placed[-1]

    @replicated
    def read_other(self) -> Any:
        return OTHER["read"](OTHER["object"])


class Table(Database):
    tables = "CREATE TABLE t (a)"

    @replicated
    def read_other(self) -> Any:
        self.db.execute("INSERT INTO t VALUES (1)")
        return OTHER["read"](OTHER["object"])


def test_a_failed_object_is_isolated_until_its_code_is_corrected(tmp_path: Path) -> None:
    orders, hits = Orders(), ReplCounter()
    with solo(data_dir=tmp_path, shared={"orders": orders, "hits": hits}) as node:
        orders.place(0)
        with pytest.raises(FailedError, match="TypeError: unsupported operand") as failed:
            orders.place(2)
        assert failed.value.maybe_happened
        for _ in range(2):
            with pytest.raises(FailedError, match="halted the object orders"):
                latest(orders)
            with Lock(node, "lock", TIMEOUT):
                hits.inc()
            status = node.status()
            assert ("failed" in status, status["problems"][0]["code"]) == (False, "object_failed")
            node.start()
    fixed, hits = type("Orders", (Orders,), {"price": 3})(), ReplCounter()
    with RaftNode(
        "solo", node.port, peers=node.peers, data_dir=tmp_path, shared={"orders": fixed, "hits": hits}
    ):
        assert (latest(fixed, timeout=TIMEOUT).placed, latest(hits, timeout=TIMEOUT).get()) == ([0, 6], 2)


@pytest.mark.full
def test_a_rejected_command_is_not_applied_by_a_restart_with_corrected_code(tmp_path: Path) -> None:
    def started(price: int | None) -> tuple[RaftNode, Orders]:
        orders = type("Orders", (Orders,), {"price": price, "errors": (TypeError,)})()
        settings: dict[str, Any] = {"data_dir": tmp_path, "shared": {"orders": orders}, "request_timeout": 30}
        settings["snapshot_mib"] = 0  # The stop takes no snapshot, as in a crash.
        return RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"}, **settings), orders

    (port,) = free_ports(1)
    node, orders = started(None)
    with node, pytest.raises(TypeError):
        orders.place(2)
    node, orders = started(3)
    with node:
        with pytest.raises(FailedError, match=r'"call":"place".* another result on replay.* earlier code'):
            latest(orders)
        node.set("the store", "works")
        shutil.rmtree(tmp_path / "database-orders/results")
        node.start()
        assert latest(orders).placed == [6], "the operator has accepted the new outcome"


def test_commands_get_the_same_time_and_randomness_everywhere() -> None:
    with RaftCluster(Orders, request_timeout=TIMEOUT) as cluster:
        issued = [cluster.state_machines[1].issue()]
        with RaftClient([cluster[0].address], state_machine=Orders, timeout=TIMEOUT) as client:
            issued.append(client.propose({"call": "issue"}))
        with (
            RaftClient([cluster[0].address], timeout=TIMEOUT) as client,
            pytest.raises(BadRequestError, match="no timestamp"),
        ):
            client.propose({"call": "issue"})
        assert [latest(orders).placed for orders in cluster.state_machines] == [issued] * 3
    assert len({*issued[0], *issued[1]}) == 6
    assert issued[0][0] < Orders().issue()[0], "without a node, it is the host's clock"


@pytest.mark.full
def test_a_simulation_supplies_time_and_randomness() -> None:
    simulate(Orders, lambda _: {"call": "issue"}, seeds=1)


@pytest.mark.parametrize("stamp", [None, [1], [-1, ""], [1 << 70, ""], [1, "\ud800"], ["1", ""]])
@pytest.mark.full
def test_an_invalid_stamp_fails_only_its_command(stamp: Any) -> None:
    (result,) = MachineHost(Orders()).apply([(1, json.dumps({"call": "issue", "stamp": stamp}).encode())])
    assert b"no timestamp" in result


@pytest.mark.parametrize(("level", "advice"), [(9, "all nodes run 0.4"), (10, 'add "stamp"')])
def test_the_error_for_a_missing_stamp_names_it_from_cluster_version_10(level: int, advice: str) -> None:
    host = MachineHost(Orders())
    host.level_raised(level)
    with pytest.raises(BadRequestError, match=advice):
        host.protocol.decode_result(host.apply([(1, b'{"call":"issue"}')])[0])


@pytest.mark.parametrize(
    ("kind", "read"),
    [
        (ReplDict, lambda other: "cart" in other),
        (ReplList, len),
        (ReplCounter, ReplCounter.get),
        (Orders, lambda other: len(other.placed)),
        (Table, lambda other: other.db.execute("SELECT 1").fetchall()),
    ],
)
@pytest.mark.full
def test_a_command_cannot_read_another_object(kind: type, read: Any) -> None:
    orders, table = Orders(), Table()
    OTHER.update(object=kind(), read=read)
    with solo(
        shared={"orders": orders, "table": table, "other": OTHER["object"]}, request_timeout=30
    ) as node:
        with pytest.raises(RuntimeError, match="a command of table reads the object other"):
            table.read_other()
        assert table.db.execute("SELECT * FROM t").fetchall() == []
        read(latest(OTHER["object"]))
        # A command of an earlier release has to replay as it ran.
        node.propose({"call": "read_other"}, on="orders")
        with pytest.raises(FailedError, match="a command of orders reads the object other"):
            orders.read_other()


@pytest.mark.full
def test_the_objects_of_one_dictionary_can_read_each_other() -> None:
    orders = Orders()
    OTHER.update(object=ReplList(), read=len)
    with solo(state_machine={"orders": orders, "other": OTHER["object"]}):
        assert orders.read_other() == 0


async def _asynchronous(_self: Any, _argument: Any = None) -> None:
    pass


def snapshot(_self: Any) -> None:
    pass


@pytest.mark.parametrize(
    ("members", "why"),
    [
        ({"snapshot": lambda _, _name: None}, r"Orders.snapshot clashes with the method snapshot\(self\)"),
        ({"snapshot": replicated(snapshot)}, "Orders.snapshot cannot be @replicated"),
        ({"restore": lambda _: None}, r"restore\(self, state\)"),
        ({"restore": _asynchronous}, "without async"),
        ({"run_version": _asynchronous, "version": 2}, "without async"),
    ],
)
@pytest.mark.full
def test_methods_that_clash_are_refused(members: dict[str, Any], why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        solo(state_machine=type("Orders", (Orders,), members)())


@pytest.mark.full
def test_a_command_named_restore_does_not_receive_snapshots() -> None:
    class Archive(Orders):
        @replicated
        def restore(self, order: int) -> None:
            self.placed.append(order)

    first, second = MachineHost(Archive()), MachineHost(Archive())
    first.apply([(1, b'{"call": "restore", "args": [7]}')])
    second.restore(first.snapshot())
    assert second.machine.placed == [7]


@pytest.mark.full
def test_replicated_calls_can_be_awaited() -> None:
    async def main() -> list[int]:
        with pytest.raises(TypeError, match="blocking function"):
            await call_async(_asynchronous, None)
        with pytest.raises(TypeError, match="needs a number"):
            await call_async(hits.add, "1")
        assert await call_async(latest, hits) is hits
        return await asyncio.gather(*(call_async(hits.add, value=1) for _ in range(100)))

    hits = ReplCounter()
    with solo(state_machine=hits):
        assert sorted(asyncio.run(main())) == list(range(1, 101))

"""An in-memory class survives an exception that it does not declare, and the later fix of its cause."""

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import AsyncRaftClient, ConflictError, FailedError, NoLeaderError, RaftClient, latest, replicated
from raft_py._objects.machine_host import MachineFailure, MachineHost
from raft_py._objects.machine_protocol import EXCEPTION_QUERY


class Bank:
    def __init__(self) -> None:
        self.accounts = {"ann": 100}

    @replicated
    def pay(self, to: str) -> None:
        self.accounts["ann"] -= 1
        self._credit(to)

    def _credit(self, to: str) -> None:
        self.accounts[to] += 1


class FixedBank(Bank):
    def _credit(self, to: str) -> None:
        self.accounts[to] = self.accounts.get(to, 0) + 1


class Overdrawn(Exception):
    def __init__(self, name: str, missing: int) -> None:
        super().__init__(f"{name} lacks {missing}")


def host_raising(error: BaseException, level: int = 6, **members: Any) -> MachineHost:
    def apply(_self: object, _command: object) -> None:
        raise error

    host = MachineHost(type("Raises", (), {"apply": apply, **members})())
    host.level_raised(level)
    return host


def test_every_caller_gets_the_exception_and_learns_that_changes_remain() -> None:
    bank, call = Bank(), {"call": "pay", "args": ["bob"]}

    async def pay_async() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as other:
            await other.propose(call)

    with (
        solo(state_machine=bank) as node,
        RaftClient([node.address], timeout=TIMEOUT) as client,
    ):
        for pay in (lambda: bank.pay("bob"), lambda: client.propose(call), lambda: asyncio.run(pay_async())):
            with pytest.raises(KeyError, match="before the exception remain") as raised:
                pay()
            assert raised.value.args == ("bob",)
            assert "self.accounts[to] += 1" in str(raised.value.__cause__)
        assert bank.accounts == {"ann": 97}


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.full)])
@pytest.mark.full
def test_a_restart_with_the_fix_keeps_the_outcomes(tmp_path: Path, size: int) -> None:
    with ObjectCluster(tmp_path, size, snapshot_mib=0) as cluster:
        cluster.restart_all(bank=Bank)
        for n in range(30):
            with pytest.raises(KeyError):
                cluster.objects[n % size]["bank"].pay("bob")
        assert all(latest(objects["bank"]).accounts == {"ann": 70} for objects in cluster.objects.values())
        cluster.restart_all(bank=FixedBank)
        cluster.objects[0]["bank"].pay("bob")
        for objects in cluster.objects.values():
            assert latest(objects["bank"]).accounts == {"ann": 69, "bob": 1}


@pytest.mark.full
def test_the_snapshot_does_not_wait_for_a_graceful_stop(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 1) as cluster:
        node = cluster.deploy(0, bank=Bank)
        with pytest.raises(KeyError):
            cluster.objects[0]["bank"].pay("bob")
        eventually(lambda: node.status()["snapshot_index"], "it takes a snapshot")


def accounts_of(bank: Any) -> dict[str, int] | None:
    """Returns None while the object is halted."""
    try:
        return latest(bank).accounts
    except FailedError:
        return None


@pytest.mark.full
def test_a_rolling_fix_ends_with_equal_replicas(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(bank=Bank)
        for n in range(3):
            cluster.await_ready(n)
        for n in range(2):
            with pytest.raises(KeyError):
                cluster.objects[2]["bank"].pay("bob")
            # With the fix, n0 gets another result and heals. It is also ready before it notices that.
            eventually(
                lambda n=n: accounts_of(cluster.objects[0]["bank"]) == {"ann": 99 - n}, "n0 agrees", 60
            )
            cluster.await_ready(0)
            cluster.deploy(n, bank=FixedBank)
            cluster.await_ready(n)
        cluster.nodes[2].stop()
        shutil.rmtree(tmp_path / "2")
        cluster.deploy(2, bank=FixedBank)
        cluster.await_ready(2)
        assert [latest(objects["bank"]).accounts for objects in cluster.objects.values()] == [{"ann": 98}] * 3


@pytest.mark.full
def test_a_held_cluster_version_keeps_the_released_behaviour() -> None:
    bank = Bank()
    with solo(shared={"bank": bank}, max_cluster_version=5), pytest.raises(FailedError):
        bank.pay("bob")


@pytest.mark.parametrize(
    ("error", "members"),
    [(KeyError(), {"halt_on_error": True}), (MemoryError(), {}), (OSError(), {}), (SystemExit(), {})],
)
@pytest.mark.full
def test_some_exceptions_halt_the_object(error: BaseException, members: dict[str, Any]) -> None:
    with pytest.raises(MachineFailure):
        host_raising(error, **members).apply([(1, b"1")])


@pytest.mark.full
def test_replicas_agree_whatever_the_message_is_and_after_a_restore() -> None:
    one, other = host_raising(ValueError(object())), host_raising(ValueError("text"), level=1)
    other.restore(one.snapshot())
    assert one.apply([(1, b"1")]) == other.apply([(1, b"1")])


@pytest.mark.parametrize(
    ("error", "kind", "text"),
    [
        (Overdrawn("ann", 5), Overdrawn, "ann lacks 5"),
        (ValueError(object()), ValueError, "object at"),
        (ValueError("x" * 100_000), ValueError, "^The command was not rolled back"),
        (UnicodeDecodeError("ascii", b"\xff", 0, 1, "no"), UnicodeDecodeError, "0xff"),
        (StopIteration(), ConflictError, "StopIteration"),
        (NoLeaderError("of another cluster"), ConflictError, "NoLeaderError"),
    ],
)
@pytest.mark.full
def test_the_exception_is_rebuilt_for_the_caller(error: Exception, kind: type[Exception], text: str) -> None:
    host = host_raising(error)
    (result,) = host.apply([(7, b"1")])
    with pytest.raises(kind, match=text):
        host.protocol.decode_result(result + b"\n" + host.query(EXCEPTION_QUERY + result))

"""Upgrading a replicated class with a rolling restart."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.python_binding import solo
from raft_py import BadRequestError, ConfigError, RaftNode, latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.testing import simulate


class Till:
    def __init__(self) -> None:
        self.total = 0

    @replicated
    def pay(self, amount: int) -> int:
        self.total += amount
        return self.total


class Later(Till):
    """Counts in cents, and supports refunds."""

    name, version = "Till", 2

    def __init__(self) -> None:
        super().__init__()
        self.refunds = 0

    def run_version(self, _version: int) -> None:
        self.total *= 100

    @replicated(since=2)
    def refund(self, amount: int) -> int:
        self.refunds += 1
        return self.pay(-amount)


class Added(Till):
    """Only a method is new."""

    name, version = "Till", 2

    @replicated(since=2)
    def empty(self) -> None:
        self.total = 0


def _runs_version_2(node: RaftNode) -> bool:
    return node.status()["state_machine"]["version"] == 2


def test_a_new_method_waits_until_all_nodes_have_it(tmp_path: Path) -> None:
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}

    def start(name: str, till: Till) -> RaftNode:
        port = int(peers[name].rpartition(":")[2])
        settings: dict[str, Any] = {
            "election_timeout_min": 500,
            "election_timeout_max": 1000,
            "request_timeout": TIMEOUT,
        }
        node = RaftNode(name, port, peers=peers, data_dir=tmp_path / name, state_machine=till, **settings)
        return node.start()

    nodes = {name: start(name, Till()) for name in peers}
    try:
        assert nodes["n0"].propose({"call": "pay", "args": [5]}, timeout=TIMEOUT) == 5
        for paid, name in enumerate(peers, 6):
            nodes[name].stop()
            till = Later()
            nodes[name] = start(name, till)
            if name != "n2":
                with pytest.raises(BadRequestError, match="some nodes may still run earlier code"):
                    till.refund(1)
                assert till.pay(1) == paid
        eventually(partial(_runs_version_2, nodes["n0"]), "version 2 runs")
        assert till.refund(200) == 500
        assert not any("failed" in node.status() for node in nodes.values()), "all have the same state"
    finally:
        for node in nodes.values():
            node.stop()


@pytest.mark.full
def test_a_state_is_converted_only_once(tmp_path: Path) -> None:
    with solo(state_machine=Till(), data_dir=tmp_path) as node:
        node.propose({"call": "pay", "args": [5]})
    settings: dict[str, Any] = {"peers": node.peers, "data_dir": tmp_path}
    for restart in range(3):
        till = Later()
        with RaftNode("solo", node.port, state_machine=till, **settings) as again:
            eventually(partial(_runs_version_2, again), "version 2 runs")
            assert till.pay(0) == 500, f"after {restart} snapshots"
            again.snapshot()


class Steps(Till):
    """Records its migrations."""

    name, version = "Till", 4

    def __init__(self) -> None:
        super().__init__()
        self.steps: list[int] = []

    def run_version(self, version: int) -> None:
        self.steps.append(version)


@pytest.mark.parametrize(("level", "steps"), [(7, [4]), (8, [2, 3, 4])])
def test_skipped_versions_run_from_cluster_version_8(tmp_path: Path, level: int, steps: list[int]) -> None:
    settings: dict[str, Any] = {"data_dir": tmp_path, "snapshot_mib": 0, "request_timeout": TIMEOUT}
    with solo(state_machine=(till := Steps()), max_cluster_version=level, **settings) as node:
        assert latest(till).steps == steps
    with RaftNode("solo", node.port, peers=node.peers, state_machine=(till := Steps()), **settings):
        assert latest(till).steps == steps, "a replay after an upgrade does the same"


@pytest.mark.parametrize(("level", "steps"), [(7, [4]), (8, [2, 3, 4])])
def test_a_golden_snapshot_has_its_cluster_version(level: int, steps: list[int]) -> None:
    golden = (REPOSITORY / f"raft-py/tests/golden/object-snapshot/v{level}/snapshot.json").read_bytes()
    written, restored = MachineHost(Steps()), MachineHost(till := Steps())
    written.level_raised(level)
    written.apply([(3, b'{"call":"pay","args":[5]}')])
    assert written.snapshot() == golden
    restored.restore(golden)
    restored.run_version(4)
    assert (till.total, till.steps) == (5, steps)


@pytest.mark.full
def test_versions_on_simulated_clusters() -> None:
    def call(random: Any) -> dict[str, Any]:
        return {"call": random.choice(["pay", "refund"]), "args": [random.randrange(9)]}

    simulate(Later, call, seeds=10)
    simulate(Added, lambda random: {"call": "empty"} if random.random() < 0.2 else call(random), seeds=5)


def test_a_new_method_needs_a_version() -> None:
    with pytest.raises(ConfigError, match=r"Till has a method with since=2, .*: give the class version = 2"):
        solo(state_machine=type("Till", (Added,), {"version": 1})())
    solo(state_machine=Added())

"""raft_py.testing detects nondeterministic classes, and starts clusters for tests."""

import contextlib
import pickle
import signal
import time
from collections.abc import Callable
from random import Random

import pytest
from raft_harness import TIMEOUT, eventually
from raft_py import RaftClient, RaftError
from raft_py.batteries import ReplCounter
from raft_py.testing import RaftCluster, SimulationError, simulate


class Queue:
    """Numbers its visitors."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.served = 0

    def apply(self, name: str | None) -> int | str | None:
        if name is None:
            self.served += 1
            return self.names.pop(0) if self.names else None
        self.names.append(name)
        return len(self.names)

    def query(self, _question: None) -> int:
        return self.served


class Clock(Queue):
    def apply(self, name: str | None) -> int | str | None:
        return f"{super().apply(name)} at {time.time_ns()}"


class Forgetful(Queue):
    def snapshot(self) -> object:
        return self.names

    def restore(self, names: list[str]) -> None:
        self.names = names


def command(random: object) -> str | None:
    return random.choice([None, "ann", "bob", "cem"])  # type: ignore[attr-defined, no-any-return]


def test_a_deterministic_class_passes() -> None:
    simulate(Queue, command, question=lambda _: None, seeds=3)


@pytest.mark.parametrize(("kind", "says"), [(Clock, "clock"), (Forgetful, "snapshot")])
@pytest.mark.full
def test_divergence_is_found(kind: type[Queue], says: str) -> None:
    with pytest.raises(SimulationError, match=says) as caught:
        simulate(kind, command, question=lambda _: None, seeds=50)
    seed = caught.value.seed
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (copy.seed, str(copy)) == (seed, str(caught.value)), "another process can send it"
    with pytest.raises(SimulationError, match=f"seeds=\\[{seed}\\]"):
        simulate(kind, command, question=lambda _: None, seeds=[seed])


class Interrupted(Queue):
    """Ctrl-C arrives while one of its methods runs."""

    moment = ""

    def __init__(self) -> None:
        super().__init__()
        self._arrive("__init__")

    def apply(self, name: str | None) -> int | str | None:
        self._arrive("apply")
        return super().apply(name)

    def _arrive(self, moment: str) -> None:
        if moment == self.moment:
            signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize("moment", ["__init__", "apply"])
@pytest.mark.full
def test_ctrl_c_ends_a_simulation(monkeypatch: pytest.MonkeyPatch, moment: str) -> None:
    def choose(random: Random) -> str | None:
        monkeypatch.setattr(Interrupted, "moment", moment)
        return command(random)

    with pytest.raises(KeyboardInterrupt):
        simulate(Interrupted, choose, seeds=5)


@pytest.mark.full
def test_only_malformed_commands_fail_the_simulation() -> None:
    with pytest.raises(ValueError, match=r'rejected every command.* a call has the form \{"call": "add"'):
        simulate(ReplCounter, lambda _: ["add", 1], seeds=1)


def test_the_fixture_starts_a_cluster(raft_cluster: Callable[..., RaftCluster]) -> None:
    cluster = raft_cluster(Queue, request_timeout=TIMEOUT)
    assert cluster[0].propose("ann", timeout=TIMEOUT) == 1
    cluster[0].stop()
    assert cluster[1].propose("bob", timeout=TIMEOUT) == 2
    assert cluster[2].propose(None, timeout=TIMEOUT) == "ann"


def test_the_objects_of_a_cluster_can_be_called(raft_cluster: Callable[..., RaftCluster]) -> None:
    first, second = raft_cluster(ReplCounter, size=2, request_timeout=TIMEOUT).state_machines
    assert [first.inc(), second.inc(), second.get()] == [1, 2, 2]


@pytest.mark.full
def test_without_a_class_it_has_the_store(raft_cluster: Callable[..., RaftCluster]) -> None:
    with RaftClient([raft_cluster(size=1)[0].address], timeout=TIMEOUT) as client:
        client.set("name", "Raft")
        assert client.get("name") == "Raft"


@pytest.mark.full
def test_running_nodes_also_detect_divergence(raft_cluster: Callable[..., RaftCluster]) -> None:
    """The leader compares the state hashes. The node that has diverged isolates the object."""
    cluster = raft_cluster(Clock)

    def isolated() -> str | None:
        with contextlib.suppress(RaftError):
            cluster[0].propose("ann", timeout=1)
        problems = (problem for node in cluster for problem in node.status().get("problems", ()))
        return next((problem["detail"] for problem in problems if problem["code"] == "object_failed"), None)

    detail = eventually(isolated, "a node isolates it")
    assert "its state differs" in detail
    assert "Run the same, correct code on all nodes" in detail
    assert not any("failed" in node.status() for node in cluster)

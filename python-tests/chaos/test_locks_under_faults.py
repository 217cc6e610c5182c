"""Processes contend for a lock while they and the nodes are killed, paused and partitioned.

The lock never has two holders, no write with an old fencing token is accepted, no lock expires early, and
each expires in time after its holder is gone. RAFT_LOCKS_SECONDS sets the duration (12; 600 for the full
proof). RAFT_SEED reproduces the order of the faults.
"""

import json
import os
import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import pytest
from raft_harness import Cluster, MakeCluster, Node, Process, eventually
from raft_harness.c_toolchain import prefix, require_tools
from raft_harness.namespaces import NamespaceCluster, unavailable_reason
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import environment
from raft_harness.releases import previous_package
from raft_harness.seeds import seed

pytestmark = pytest.mark.full

SECONDS = float(os.environ.get("RAFT_LOCKS_SECONDS", "12"))
DEADLINE = int(SECONDS * 1.2) + 90
SEED = seed()
TTL = 2
"""etcdctl takes only whole seconds."""
MAX_EXPIRY_DELAY = 1.0
"""How late a lease may expire, in seconds."""
WORKERS = 4
PROGRAM = "raft_harness.lock_worker"


@dataclass(frozen=True, order=True)
class WorkerEvent:
    """An event that a worker has printed."""

    at: float
    what: str
    number: int
    """The token or the term."""
    revision: int
    worker: int


class LockWorkers:
    """The processes that share the lock, each through its interface, and one that watches who leads. An
    interface that ends in `-old` is that of the previous release."""

    def __init__(self, cluster: Cluster, directory: Path, interfaces: list[str]) -> None:
        self.cluster, self.directory = cluster, directory
        self.tasks = [*interfaces, "watch"]
        self.processes = [self._start(n) for n in range(WORKERS)]
        self.watcher = self._start(WORKERS)

    def _start(self, n: int) -> Process:
        inside = self.cluster.hub if isinstance(self.cluster, NamespaceCluster) else None
        where = [] if inside is None else ["ip", "netns", "exec", inside]
        nodes = [node.address for node in self.cluster]
        task = self.tasks[n].removesuffix("-old")
        command = [*where, sys.executable, "-m", PROGRAM, task, str(TTL), *nodes]
        packages = [previous_package()] if task != self.tasks[n] else []
        variables = {"PYTHONPATH": os.pathsep.join(map(str, [*packages, PYTHON_TESTS]))}
        if task == "c":
            variables["LIBRAFT"] = str(prefix().library)
        return Process(command, self.directory / f"worker{n}", env=environment() | variables)

    def events(self) -> list[WorkerEvent]:
        """All events so far, in order."""
        found = []
        for n in range(WORKERS + 1):
            for line in (self.directory / f"worker{n}").read_text().splitlines(keepends=True):
                if line.startswith("[") and line.endswith("]\n"):  # a killed worker may not finish its line
                    what, at, number, revision = json.loads(line)
                    found.append(WorkerEvent(at, what, number, revision, n))
        return sorted(found)

    def holder(self) -> int:
        """Waits until a worker gets the lock, and returns which."""
        began = time.monotonic()
        return eventually(lambda: self._got_after(began), "a worker gets the lock", 15).worker

    def _got_after(self, moment: float) -> WorkerEvent | None:
        return next((event for event in self.events() if event.what == "got" and event.at > moment), None)

    def kill(self, n: int) -> None:
        self.processes[n].kill()

    def restart(self, n: int) -> None:
        self.processes[n] = self._start(n)

    def close(self) -> None:
        for process in [*self.processes, self.watcher]:
            process.send(signal.SIGCONT)
            process.kill()


def _kill_holder(workers: LockWorkers) -> float:
    holder = workers.holder()
    workers.kill(holder)
    at = time.monotonic()
    workers.holder()
    workers.restart(holder)
    return at


def _pause_holder(workers: LockWorkers) -> float:
    holder = workers.holder()
    group = workers.processes[holder].pid  # It includes etcdctl.
    os.killpg(group, signal.SIGSTOP)
    at = time.monotonic()
    workers.holder()
    time.sleep(0.1)
    os.killpg(group, signal.SIGCONT)
    return at


def _to_leader(
    strike: Callable[[Cluster, Node], object], heal: Callable[[Cluster, Node], object]
) -> Callable[[LockWorkers], float]:
    def fault(workers: LockWorkers) -> float:
        leader = workers.cluster.wait_for_leader()
        workers.holder()
        strike(workers.cluster, leader)
        at = time.monotonic()
        workers.holder()
        heal(workers.cluster, leader)
        return at

    return fault


def _isolate(cluster: Cluster, node: Node) -> None:
    assert isinstance(cluster, NamespaceCluster)
    cluster.isolate(node)


def _heal(cluster: Cluster, _node: Node) -> None:
    assert isinstance(cluster, NamespaceCluster)
    cluster.heal()


FAULTS: dict[str, Callable[[LockWorkers], float]] = {
    "holder killed": _kill_holder,
    "holder paused": _pause_holder,
    "leader killed": _to_leader(lambda _, node: node.kill(), lambda _, node: node.start()),
    "leader paused": _to_leader(lambda _, node: node.pause(), lambda _, node: node.resume()),
    "leader cut off": _to_leader(_isolate, _heal),
}


def _check_order(events: list[WorkerEvent]) -> None:
    """Holders do not overlap, and neither do their writes."""
    got = sorted((event.number, event.at) for event in events if event.what == "got")
    tokens = [token for token, _ in got]
    assert len(set(tokens)) == len(tokens), "two have the same token"
    held = {event.number: event.at for event in events if event.what == "held"}
    for (token, _), (following, at) in pairwise(got):
        assert held.get(token, 0) <= at, f"{token} was still held when {following} got the lock"
    wrote = sorted((event.revision, event.number) for event in events if event.what == "wrote")
    late = [pair for pair in pairwise(wrote) if pair[0][1] > pair[1][1]]
    assert not late, f"written under an old token: {late[:3]}"


def _longest_wait(events: list[WorkerEvent], faults: list[tuple[str, float]]) -> float:
    """Seconds until the lock had its next holder after a fault, or after the last change of leader before."""
    got = [event.at for event in events if event.what == "got"]
    leads = [event.at for event in events if event.what == "leads"]
    longest = 0.0
    for _, at in faults:
        following = next(moment for moment in got if moment > at)
        since = max([at, *(moment for moment in leads if moment < following)])
        longest = max(longest, following - since)
    return longest


@pytest.mark.parametrize(
    "interfaces",
    [
        pytest.param("python python c etcd-api", marks=pytest.mark.deadline(DEADLINE)),
        pytest.param("etcdctl etcdctl c etcd-api", marks=[pytest.mark.long, pytest.mark.deadline(DEADLINE)]),
        # These may have to build that release.
        *(
            pytest.param(interfaces, marks=[pytest.mark.long, pytest.mark.deadline(DEADLINE + 3000)])
            for interfaces in ("python-old python-old python python", "python-old python-old c etcd-api")
        ),
    ],
)
def test_a_lock_has_one_holder_whatever_fails(
    make_cluster: MakeCluster, tmp_path: Path, timed: bool, interfaces: str
) -> None:
    if "etcdctl" in interfaces:
        require_tools("etcdctl", "setpriv")
    can_cut = unavailable_reason() is None
    cluster = make_cluster(3, kind=NamespaceCluster if can_cut else Cluster).start()
    names = [name for name in FAULTS if can_cut or "cut" not in name]
    chance = random.Random(SEED)
    workers = LockWorkers(cluster, tmp_path, interfaces.split())
    struck: list[tuple[str, float]] = []
    try:
        workers.holder()
        end = time.monotonic() + SECONDS
        while time.monotonic() < end:
            if len(struck) % len(names) == 0:
                chance.shuffle(names)
            name = names[len(struck) % len(names)]
            struck.append((name, FAULTS[name](workers)))
            cluster.wait_healthy()
        events = workers.events()
    finally:
        workers.close()
    _check_order(events)
    longest = _longest_wait(events, struck)
    if timed:
        assert longest <= TTL + MAX_EXPIRY_DELAY
    told = Counter(event.what for event in events)
    assert told["wrote"] > 0
    print(f"\nseed {SEED}, faults {dict(Counter(name for name, _ in struck))}, {dict(told)},")
    print(f"longest wait after a fault {longest:.2f} s (ttl {TTL} s)")

"""Processes share a lock, semaphore or barrier while they are killed and paused, also beside the previous
release."""

import itertools
import random
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.python_binding import solo
from raft_harness.releases import previous_package
from raft_harness.seeds import seed
from raft_py import RaftNode

PATIENCE = 180
# The last process has more threads than pass a gate. Each holder counts the earlier contenders in the store.
CONTENDERS = """
import random, sys, threading, time
from raft_py import Key, Lock, Prefix, RaftClient, RaftError, Semaphore

client, name = RaftClient([sys.argv[1]], timeout=30), sys.argv[2]
kind, permits, choose = sys.argv[3], int(sys.argv[4]), random.Random(sys.argv[5])
shared = Semaphore(client, "q", permits, ttl=15)

def new():
    if kind == "lock":
        return Lock(client, "q", ttl=15)
    return shared if kind == "shared" else Semaphore(client, "q", permits, ttl=15)

def contend():
    while True:
        try:
            if choose.random() < 0.2:
                if (impatient := new()).acquire(choose.random()):
                    impatient.release()
            with new() as held:
                done = client.txn([held.guard], [Prefix("q/").get(), Key(f"by/{name}").increment()])
                if done and sum(item.created < held.token for item in done.results[0]) >= permits:
                    client.set(f"too-many/{held.token}", name)
        except RaftError:
            time.sleep(0.01)

for _ in range(20 if name == "3" else 3):
    threading.Thread(target=contend).start()
"""
# It waits once for each key that it is given, and records its arrival index.
PARTY = """
import sys
from raft_py import Barrier, RaftClient

client, name, parties = RaftClient([sys.argv[1]], timeout=30), sys.argv[2], int(sys.argv[3])
for change in client.watch(f"go/{name}/", since=int(sys.argv[4])):
    client.set(f"passed/{change.value}/{name}", Barrier(client, "q", parties, ttl=15).wait())
"""

Start = Callable[..., Process]
pytestmark = [pytest.mark.full, pytest.mark.deadline(4000)]
beside_previous_release = pytest.mark.parametrize("old", [0, pytest.param(2, marks=pytest.mark.long)])


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.fixture
def start(node: RaftNode, tmp_path: Path, old: int) -> Iterator[Start]:
    """Starts process number `n` of four. The first `old` ones run the previous release."""
    processes = []

    def start(program: str, n: int, *arguments: object) -> Process:
        env = {"PYTHONPATH": str(previous_package())} if n < old else {}
        command = [sys.executable, "-c", program, node.address, *map(str, (n, *arguments))]
        processes.append(Process(command, tmp_path / "log", env=env))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
    assert "Traceback" not in (tmp_path / "log").read_text()


@beside_previous_release
@pytest.mark.parametrize(("kind", "permits"), [("lock", 1), ("semaphore", 3), ("shared", 3)])
def test_there_are_never_too_many_holders(node: RaftNode, start: Start, kind: str, permits: int) -> None:
    def wait_for_turns(running: set[int]) -> None:
        before = {n: node.get(f"by/{n}", 0) for n in running}
        eventually(
            lambda: all(node.get(f"by/{n}", 0) > before[n] + 1 for n in running),
            "all have turns",
            PATIENCE,
            0.2,
        )

    choose, everyone = random.Random(seed()), set(range(4))
    processes = [start(CONTENDERS, n, kind, permits, choose.random()) for n in range(4)]
    wait_for_turns(everyone)
    for n, fault in zip(choose.sample(range(4), 2), (signal.SIGKILL, signal.SIGSTOP), strict=True):
        processes[n].send(fault)
        wait_for_turns(everyone - {n})
        if fault == signal.SIGSTOP:
            processes[n].send(signal.SIGCONT)
        else:
            processes[n] = start(CONTENDERS, n, kind, permits, choose.random())
    wait_for_turns(everyone)
    assert node.keys("too-many/") == []


class Parties:
    """Four processes that meet at a barrier."""

    def __init__(self, node: RaftNode, start: Start, size: int) -> None:
        self.node = node
        since = node.set("begin", None)
        self.processes = [start(PARTY, n, size, since) for n in range(4)]

    def send(self, n: int, meeting: str) -> None:
        self.node.set(f"go/{n}/{meeting}", meeting)

    def wait_until_waiting(self, count: int) -> None:
        eventually(lambda: len(self.node.keys("q/")) == count, f"{count} wait", PATIENCE)

    def indexes(self, meeting: str, count: int) -> dict[int, int]:
        prefix = f"passed/{meeting}/"
        eventually(lambda: len(self.node.keys(prefix)) == count, f"{count} pass", PATIENCE)
        return {int(item.key.removeprefix(prefix)): item.value for item in self.node.items(prefix)}


@beside_previous_release
def test_a_barrier_opens_whichever_party_arrives_last(node: RaftNode, start: Start) -> None:
    parties = Parties(node, start, 4)
    for order in itertools.permutations(range(4)):
        for arrived, n in enumerate(order):
            parties.wait_until_waiting(arrived)
            parties.send(n, str(order))
        assert parties.indexes(str(order), 4) == {n: index for index, n in enumerate(order)}
    for meeting, n in itertools.product(range(10), range(4)):  # They overlap, and arrive at once.
        parties.send(n, str(meeting))
    for meeting in range(10):
        assert sorted(parties.indexes(str(meeting), 4).values()) == [0, 1, 2, 3]


@beside_previous_release
@pytest.mark.parametrize("order", [(0, 2, 1, 3), (2, 0, 3, 1)])
def test_a_dead_party_does_not_count(node: RaftNode, start: Start, order: tuple[int, ...]) -> None:
    parties = Parties(node, start, 3)
    first, dead, second, last = order
    for arrived, n in enumerate((first, dead), 1):
        parties.send(n, "meeting")
        parties.wait_until_waiting(arrived)
    parties.processes[dead].kill()
    parties.wait_until_waiting(1)
    parties.send(second, "meeting")
    parties.wait_until_waiting(2)
    assert node.keys("passed/") == []
    parties.send(last, "meeting")
    assert parties.indexes("meeting", 3) == {first: 0, second: 1, last: 2}

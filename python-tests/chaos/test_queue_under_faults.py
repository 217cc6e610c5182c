"""Many consumers of a queue are killed, paused and stopped at random, also beside the previous release."""

import random
import signal
import sys
import time
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.python_binding import solo
from raft_harness.releases import PREVIOUS_VERSION, previous_package
from raft_harness.seeds import seed
from raft_py import Queue, QueueCounts, QueueEmptyError, RaftNode

# It records each effect with its version, and each job that has come too early.
CONSUMERS = """
import random, signal, sys, threading, time
import raft_py
from raft_py import Key, Queue, RaftClient, RaftError

client, seed = RaftClient([sys.argv[1]], timeout=30), sys.argv[2]

def consume(choose):
    queue = Queue(client, "jobs", ttl=2, max_attempts=None, retry_delay=choose.choice([0, 0.1]))
    while True:
        try:
            with queue.claim(choose.choice([None, None, 0.5])) as job:
                if time.monotonic() < job.value["due"]:
                    client.set(f"early/{job.id}", raft_py.__version__)
                time.sleep(choose.random() / 50)
                if choose.random() < 0.15:
                    job.release()
                else:
                    effects = f"done/{job.value['n']}", f"by/{raft_py.__version__}"
                    job.ack([Key(key).increment() for key in effects])
        except RaftError:
            time.sleep(0.01)

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
for n in range(4):
    threading.Thread(target=consume, args=[random.Random(f"{seed} {n}")], daemon=True).start()
while True:
    time.sleep(0.1)
"""


def start_consumers(node: RaftNode, log: Path, own_seed: float, package: Path | None) -> Process:
    env = {} if package is None else {"PYTHONPATH": str(package)}
    return Process([sys.executable, "-c", CONSUMERS, node.address, str(own_seed)], log, env=env)


def put(queue: Queue, n: int, delay: float) -> None:
    queue.put({"n": n, "due": time.monotonic() + delay}, delay=delay)


def check_effects(node: RaftNode, count: int) -> None:
    eventually(lambda: len(node.keys("done/")) == count, "every job completes", 120, 0.1)
    assert {item.value for item in node.items("done/")} == {1}
    assert node.keys("early/") == []


@pytest.mark.deadline(4000)
@pytest.mark.parametrize(
    ("rounds", "old"),
    [
        pytest.param(4, 0, marks=pytest.mark.full),
        pytest.param(60, 0, marks=pytest.mark.long),
        pytest.param(60, 2, marks=pytest.mark.long),
    ],
)
@pytest.mark.full
def test_each_job_takes_effect_once(tmp_path: Path, rounds: int, old: int) -> None:
    choose, count = random.Random(seed()), 0
    packages = [previous_package() if n < old else None for n in range(4)]
    with solo(request_timeout=30) as node:
        queue = Queue(node, "jobs")
        # So many hidden jobs make the consumers of the previous release count ranges.
        for _ in range(100):
            queue.put(None, delay=3600)
        pools = [start_consumers(node, tmp_path / "log", choose.random(), package) for package in packages]
        paused = None
        try:
            for _ in range(rounds):
                done = len(node.keys("done/"))
                for _ in range(choose.choice([5, 40])):
                    put(queue, count := count + 1, choose.choice([0, 0, 0.05, 0.5]))
                eventually(lambda done=done: len(node.keys("done/")) > done, "they work", 120, 0.005)
                if paused is not None:
                    paused.send(signal.SIGCONT)
                n, fault = (
                    choose.randrange(4),
                    choose.choice([signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP]),
                )
                pools[n].send(fault)
                paused = pools[n] if fault == signal.SIGSTOP else None
                if paused is None:
                    pools[n].wait(60)
                    pools[n] = start_consumers(node, tmp_path / "log", choose.random(), packages[n])
            check_effects(node, count)
            eventually(lambda: queue.counts() == QueueCounts(0, 0, 100, 0), "only the delayed jobs remain")
            assert len(node.keys("by/")) == 1 + bool(old)
        finally:
            for pool in pools:
                pool.kill()
    assert "Traceback" not in (tmp_path / "log").read_text()


@pytest.mark.long
@pytest.mark.deadline(4000)
def test_consumers_of_the_previous_release_alone_deliver_delayed_jobs(tmp_path: Path) -> None:
    with solo(request_timeout=30) as node:
        queue = Queue(node, "jobs")
        pool = start_consumers(node, tmp_path / "log", seed(), previous_package())
        try:
            queue.put(None, delay=3600)
            for n in range(20):
                put(queue, n, n % 4)
            check_effects(node, 20)
            assert node.keys("by/") == [f"by/{PREVIOUS_VERSION}"]
            with pytest.raises(QueueEmptyError):
                queue.claim(0)
        finally:
            pool.kill()

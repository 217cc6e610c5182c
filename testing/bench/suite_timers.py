"""How late a timer of a Python object takes effect, on three nodes in one process."""

import random
import threading
import time
from typing import Any

from raft_harness import TIMEOUT
from suite_model import OURS, Row, Run, Workload
from suite_python import BASELINE

# Seconds from arming a timer to its time, at least and at most.
WAIT = 0.1, 0.3


def delay_ms(deadlines: Any, due: float) -> float:
    """Waits until a replica has no deadline left, and returns how long ago that was due."""
    from raft_py import changes

    for has_changed in changes(deadlines, timeout=TIMEOUT):
        assert has_changed, "the timer did not run"
        if not deadlines.heap:
            break
    return 1000 * (time.time() - due)


def thread_delay_ms(node: Any, due: float) -> float:
    """Returns when a write ends that a `threading.Timer` begins."""
    ended = []

    def write() -> None:
        node.set("baseline", due)
        ended.append(time.time())

    timer = threading.Timer(due - time.time(), write)
    timer.start()
    timer.join()
    return 1000 * (ended[0] - due)


def idle_round(cluster: Any) -> tuple[float, float]:
    leader = cluster.leader
    deadlines = cluster.state_machines[leader]
    ours = delay_ms(deadlines, deadlines.add([random.uniform(*WAIT)]).timestamp())
    return ours, thread_delay_ms(cluster[leader], time.time() + random.uniform(*WAIT))


def failover_round(cluster: Any) -> tuple[float, float]:
    """The leader crashes just before the time of both."""
    leader = cluster.leader
    deadlines = cluster.state_machines[leader - 1]
    due = deadlines.add([WAIT[1]]).timestamp()
    baseline = []
    writer = threading.Thread(target=lambda: baseline.append(thread_delay_ms(cluster[leader - 1], due)))
    writer.start()
    time.sleep(max(due - time.time() - 0.01, 0))
    cluster.crash(leader)
    ours = delay_ms(deadlines, due)
    writer.join()
    cluster.start()
    return ours, baseline[0]


def measure(run: Run) -> None:
    from breadth.timer_classes import Deadlines
    from raft_py.testing import RaftCluster

    with RaftCluster(Deadlines, data_dir=run.directory / "nodes", request_timeout=TIMEOUT) as cluster:
        for metric, one_round, count in (("idle", idle_round, 50), ("failover", failover_round, 15)):
            rounds = [one_round(cluster) for _ in range(run.scaled(count))]
            for system, delays in zip((OURS, BASELINE), zip(*rounds, strict=True), strict=True):
                run.record(metric, delays, system)


ROWS = [
    Row("idle", "Delay until a timer has run on the leader, against a write by a `threading.Timer`", "ms"),
    Row("failover", "… on another node, if the leader crashes 10 ms earlier", "ms"),
]
WORKLOADS = [Workload("python-timers", measure, ROWS, 60, paired=True, baseline=BASELINE, needs=("raft_py",))]

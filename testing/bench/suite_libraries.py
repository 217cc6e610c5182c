"""Workloads whose baseline is not etcd: a minimal replicated log, openraft, or a plain write."""

import statistics
import time
from functools import partial

from bench_targets import Load
from compare import in_turn
from raft_harness import Cluster
from suite_model import OURS, Row, Run, Workload
from suite_throughput import requests, start

MINIMAL_LOG, PLAIN_WRITE = "Minimal log", "Plain write"


def measure_single_write(run: Run) -> None:
    with start(run, ("raft", "bare")) as (servers, options):
        options.rounds = run.scaled(5)
        rounds = in_turn(Load("put", 3, 256, 1), servers, options)
    for system, found in zip((OURS, MINIMAL_LOG), rounds.values(), strict=True):
        run.record("median", [one["latency_us"]["p50"] for one in found], system)


def measure_lock(run: Run) -> None:
    from raft_py import Lock, RaftClient

    locks, writes = [], []
    with Cluster(run.directory / OURS) as cluster:
        cluster.start()
        with RaftClient([cluster.wait_for_leader().address]) as client:
            lock = Lock(client, "lock")
            for n in range(run.scaled(2000)):
                began = time.perf_counter()
                with lock:
                    pass
                released = time.perf_counter()
                client.set("plain", n)
                locks.append(released - began)
                writes.append(time.perf_counter() - released)
    run.record("median", 1e6 * statistics.median(locks), OURS)
    run.record("median", 1e6 * statistics.median(writes), PLAIN_WRITE)


WRITE_ROW = Row("median", "One write at a time, median", "µs")
LOCK_ROW = Row("median", "Uncontended Python lock and release, median", "µs")

WRITE_NEEDS = ("raft-server", "raft-bench", "raft-bench-bare")
LOCK_NEEDS = ("raft-server", "raft_py")
# The server only names the version and the profile of the build.
OPENRAFT_NEEDS = ("raft-server", "raft-bench-embedded", "raft-bench-openraft")

_workload = partial(Workload, paired=True)
WORKLOADS = [
    _workload("single-write", measure_single_write, [WRITE_ROW], 35, baseline=MINIMAL_LOG, needs=WRITE_NEEDS),
    _workload("lock", measure_lock, [LOCK_ROW], 10, baseline=PLAIN_WRITE, needs=LOCK_NEEDS),
    requests("openraft", ("embedded", "openraft"), [64], OPENRAFT_NEEDS, baseline="openraft"),
]

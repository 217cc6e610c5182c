"""Workloads whose baseline is not etcd: a minimal replicated log, openraft, or a plain write."""

import statistics
import time

from bench_targets import Load
from compare import in_turn, median
from raft_harness import Cluster
from suite_model import OURS, Row, Run, Target, Workload
from suite_throughput import requests, start

MINIMAL_LOG, PLAIN_WRITE = "Minimal log", "Plain write"


def measure_single_write(run: Run) -> None:
    with start(run, ("raft", "bare")) as (servers, options):
        options.rounds = run.scaled(5)
        rounds = in_turn(Load("put", 3, 256, 1), servers, options)
    for system, found in zip((OURS, MINIMAL_LOG), rounds.values(), strict=True):
        run.record("median", median([one["latency_us"] for one in found], "p50"), system)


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


WRITE_ROW = Row("median", "One write at a time, median", "µs", Target(1.4, relative=True))
LOCK_ROW = Row("median", "Uncontended Python lock and release, median", "µs", Target(3, relative=True))

WORKLOADS = [
    Workload("single-write", measure_single_write, [WRITE_ROW], 35, paired=True, baseline=MINIMAL_LOG),
    Workload("lock", measure_lock, [LOCK_ROW], 10, paired=True, baseline=PLAIN_WRITE),
    requests("openraft", ("embedded", "openraft"), {64: 1}, baseline="openraft"),
]

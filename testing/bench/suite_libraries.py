"""Workloads whose baseline is not etcd: a minimal replicated log, other libraries, or a plain write."""

import statistics
import time
from contextlib import ExitStack
from functools import partial

import python_counter
from bench_targets import Load
from compare import in_turn, median
from raft_harness import Cluster
from raft_harness.ports import free_ports
from suite_model import OURS, Row, Run, Target, Workload
from suite_throughput import requests, start

MINIMAL_LOG, PYSYNCOBJ, PLAIN_WRITE = "Minimal log", "PySyncObj", "Plain write"
NOT_SLOWER = Target(1, relative=True, is_minimum=True)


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


def measure_counter(run: Run, library: str) -> dict[str, float]:
    """Runs one cluster by itself, because PySyncObj with short timers uses the CPU while it is idle."""
    with ExitStack() as stack:
        ports = free_ports(len(python_counter.IDS))
        cluster = python_counter.Cluster(library, run.directory / library, ports)
        stack.callback(cluster.stop)
        trials = {
            "sequential": partial(cluster.rate, max(0.2, run.scale), 1),
            "concurrent": partial(cluster.rate, max(0.2, run.scale), 1000),
            "failover": lambda: 1000 * cluster.failover(),
        }
        found = {name: [trial() for _ in range(run.scaled(3))] for name, trial in trials.items()}
    print(library, found)
    return {name: statistics.median(values) for name, values in found.items()}


def measure_python(run: Run) -> None:
    found = {library: measure_counter(run, library) for library in python_counter.SERVERS}
    for metric, value in found.pop("raft_py").items():
        best = (min if metric == "failover" else max)(one[metric] for one in found.values())
        for settings, theirs in (("default", found[PYSYNCOBJ][metric]), ("best", best)):
            run.record(f"{metric} {settings}", value, OURS)
            run.record(f"{metric} {settings}", theirs, PYSYNCOBJ)


PYTHON_ROWS = [
    Row("sequential default", "Sequential calls, default settings", "/s", NOT_SLOWER),
    Row("sequential best", "… best settings", "/s", NOT_SLOWER),
    Row("concurrent default", "1,000 concurrent calls, default settings", "/s", NOT_SLOWER),
    Row("concurrent best", "… best settings", "/s", NOT_SLOWER),
    Row("failover default", "Next call after SIGKILL of the leader, default settings", "ms"),
    Row("failover best", "… best settings", "ms"),
]
WRITE_ROW = Row("median", "One write at a time, median", "µs", Target(1.4, relative=True))
LOCK_ROW = Row("median", "Uncontended Python lock and release, median", "µs", Target(3, relative=True))

WORKLOADS = [
    Workload("single-write", measure_single_write, [WRITE_ROW], 35, paired=True, baseline=MINIMAL_LOG),
    Workload("lock", measure_lock, [LOCK_ROW], 10, paired=True, baseline=PLAIN_WRITE),
    requests("openraft", ("embedded", "openraft"), {64: 1}, baseline="openraft"),
    Workload("pysyncobj", measure_python, PYTHON_ROWS, 190, paired=True, baseline=PYSYNCOBJ),
]

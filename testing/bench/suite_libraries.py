"""Workloads whose baseline is not etcd: a minimal replicated log, openraft, HTTP/2, or a plain write."""

import statistics
import time
from functools import partial

from bench_targets import Load
from compare import in_turn
from raft_harness import Cluster
from suite_model import OURS, Row, Run, Workload
from suite_throughput import OPERATIONS, requests, start

MINIMAL_LOG, PLAIN_WRITE = "Minimal log", "Plain write"
HTTP2 = "HTTP/2"
MULTIPLEXED_CALLS = 256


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


def measure_multiplexing(run: Run) -> None:
    with start(run, ("client", "http2")) as (servers, options):
        options.rounds = run.scaled(5)
        for operation in OPERATIONS:
            rounds = in_turn(Load(operation, 3, 256, MULTIPLEXED_CALLS), servers, options)
            for system, found in zip((OURS, HTTP2), rounds.values(), strict=True):
                assert not any(one["errors"] for one in found), found
                run.record(operation, [one["operations_per_second"] for one in found], system)
                cpu_times = [one["client_us"] + one["processor_us"] for one in found]
                run.record(f"{operation} cpu", cpu_times, system)


MULTIPLEXING_ROWS = [
    Row("put", f"Writes, {MULTIPLEXED_CALLS} in flight", "/s"),
    Row("put cpu", "… CPU time of client and nodes", "µs"),
    Row("get", f"Linearizable reads, {MULTIPLEXED_CALLS} in flight", "/s"),
    Row("get cpu", "… CPU time of client and nodes", "µs"),
]
WRITE_ROW = Row("median", "One write at a time, median", "µs")
LOCK_ROW = Row("median", "Uncontended Python lock and release, median", "µs")

WRITE_NEEDS = ("raft-server", "raft-bench", "raft-bench-bare")
CLIENT_NEEDS = ("raft-server", "raft-bench")
LOCK_NEEDS = ("raft-server", "raft_py")
# The server only names the version and the profile of the build.
OPENRAFT_NEEDS = ("raft-server", "raft-bench-embedded", "raft-bench-openraft")

_workload = partial(Workload, paired=True)
WORKLOADS = [
    _workload("single-write", measure_single_write, [WRITE_ROW], 35, baseline=MINIMAL_LOG, needs=WRITE_NEEDS),
    _workload("lock", measure_lock, [LOCK_ROW], 10, baseline=PLAIN_WRITE, needs=LOCK_NEEDS),
    _workload(
        "multiplexing", measure_multiplexing, MULTIPLEXING_ROWS, 70, baseline=HTTP2, needs=CLIENT_NEEDS
    ),
    requests("openraft", ("embedded", "openraft"), [64], OPENRAFT_NEEDS, baseline="openraft"),
    requests("openraft-recorded", ("recorded", "openraft"), [64], OPENRAFT_NEEDS, baseline="openraft"),
]

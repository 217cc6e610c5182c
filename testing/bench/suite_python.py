"""The workloads of replicated Python objects. They need only `raft_py` and PySyncObj."""

import json
import os
import statistics
import subprocess
import sys
import timeit
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import python_counter
import python_dict
from raft_harness.ports import free_ports
from suite_model import OURS, Row, Run, Target, Workload

PYSYNCOBJ, BASELINE = "PySyncObj", "Baseline"
PREVIOUS_PACKAGE = "RAFT_PREVIOUS_PACKAGE"
"""The variable that tells a job the directory of the previous release's package."""
ENTRIES = 1_000_000
IN_FLIGHT = 1000

# Each metric of the counter: our configuration, and the trial for us and for PySyncObj.
COUNTER_METRICS = {
    "sequential": ("raft_py", "sequential", "sequential"),
    "ephemeral": ("raft_py ephemeral", "sequential", "sequential"),
    "concurrent": ("raft_py", "concurrent", "concurrent"),
    "workers": ("raft_py workers", "concurrent", "concurrent"),
    "batch": ("raft_py", "batch", "concurrent"),
    "failover": ("raft_py", "failover", "failover"),
}


def start_counter(run: Run, library: str, package: Path | None = None) -> python_counter.Cluster:
    directory = run.directory / (f"{library} previous" if package else library)
    return python_counter.Cluster(library, directory, free_ports(len(python_counter.IDS)), package)


def measure_counter(run: Run, library: str, names: Sequence[str]) -> dict[str, float]:
    """Runs one cluster by itself, because PySyncObj with short timers uses the CPU while it is idle."""
    with closing(start_counter(run, library)) as cluster:
        rate = partial(cluster.rate, max(0.2, run.scale))
        trials = {
            "sequential": partial(rate, 1),
            "concurrent": partial(rate, IN_FLIGHT),
            "batch": partial(rate, IN_FLIGHT, as_batch=True),
            "failover": lambda: 1000 * cluster.failover(),
        }
        found = {name: [trials[name]() for _ in range(run.scaled(3))] for name in dict.fromkeys(names)}
    print(library, found)
    return {name: statistics.median(values) for name, values in found.items()}


def measure_calls(run: Run) -> None:
    wanted = COUNTER_METRICS.values()
    ours = {
        library: measure_counter(run, library, [trial for other, trial, _ in wanted if other == library])
        for library in dict.fromkeys(library for library, *_ in wanted)
    }
    theirs = {
        library: measure_counter(run, library, [trial for *_, trial in wanted])
        for library in python_counter.SERVERS
        if library.startswith(PYSYNCOBJ)
    }
    for metric, (library, our_trial, trial) in COUNTER_METRICS.items():
        best = (min if trial == "failover" else max)(one[trial] for one in theirs.values())
        for settings, value in (("default", theirs[PYSYNCOBJ][trial]), ("best", best)):
            run.record(f"{metric} {settings}", ours[library][our_trial], OURS)
            run.record(f"{metric} {settings}", value, PYSYNCOBJ)


def run_dictionary(run: Run, library: str, phase: str) -> dict[str, float]:
    (directory := run.directory / library).mkdir(exist_ok=True)
    arguments = [library, phase, str(free_ports(1)[0]), str(run.scaled(ENTRIES))]
    command = [sys.executable, python_dict.__file__, *arguments]
    found: dict[str, float] = json.loads(subprocess.check_output(command, cwd=directory))
    return found


def measure_large(run: Run) -> None:
    for system, library in ((OURS, "raft_py"), (PYSYNCOBJ, PYSYNCOBJ)):
        for phase in ("fill", "restart"):
            for metric, value in run_dictionary(run, library, phase).items():
                run.record(metric, value, system)


def measure_snapshot(run: Run) -> None:
    found = run_dictionary(run, "raft_py", "snapshot")
    for metric, baseline in (("write", "pickle"), ("pause", "duration")):
        run.record(metric, found[metric], OURS)
        run.record(metric, found[baseline], BASELINE)


def measure_database(run: Run) -> None:
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(closing(start_counter(run, "raft_py Database", package)))
            for package in (None, Path(os.environ[PREVIOUS_PACKAGE]))
        ]
        seconds, in_flight = max(0.2, 2 * run.scale), max(2, run.scaled(IN_FLIGHT))
        rounds = [[cluster.rate(seconds, in_flight) for cluster in clusters] for _ in range(run.scaled(5))]
    for system, rates in zip((OURS, BASELINE), zip(*rounds, strict=True), strict=True):
        run.record("concurrent", statistics.median(rates), system)


def measure_local_read(run: Run) -> None:
    from raft_py import RaftNode
    from raft_py.batteries import ReplDict

    plain = {"ann": {"name": "Ann", "age": 30, "tags": ["a", "b"]}}
    shared, reads = ReplDict(), run.scaled(200_000)
    with RaftNode("a", free_ports(1)[0], single=True, ephemeral=True, shared={"users": shared}):
        shared.update(plain)
        for system, users in ((OURS, shared), (BASELINE, plain)):
            times = timeit.repeat("users['ann']", globals={"users": users}, number=reads, repeat=5)
            run.record("record", 1e9 * min(times) / reads, system)


def at_least(factor: float) -> Target:
    return Target(factor, relative=True, is_minimum=True)


def at_most(factor: float) -> Target:
    return Target(factor, relative=True)


CALL_ROWS = [
    Row("sequential default", "Sequential calls, against PySyncObj's default settings", "/s", at_least(1)),
    Row("sequential best", "… against its best settings", "/s", at_least(0.8)),
    Row("ephemeral best", "… with `ephemeral=True`", "/s", at_least(1.4)),
    Row("concurrent best", "1,000 concurrent `call_async`, against its best settings", "/s", at_least(0.6)),
    Row("workers best", "… with `workers=True`", "/s", at_least(0.6)),
    Row("batch best", "… as a `Batch`", "/s", at_least(1)),
    Row("failover default", "Failover after `kill -9` of the leader, against its default settings", "ms"),
    Row("failover best", "… against its best settings", "ms"),
]
LARGE_ROWS = [
    Row("fill", "Filling a `ReplDict` with 1,000,000 records on one node", "ms", at_most(1)),
    Row("restart", "… its restart", "ms", at_most(1.2)),
    Row("memory", "… its peak memory", "MiB", at_most(1.2)),
]
SNAPSHOT_ROWS = [
    Row(
        "write", "Slowest write during a snapshot of those records, against `pickle.dumps`", "ms", at_most(1)
    ),
    Row("pause", "… longest pause of other threads, against the snapshot's duration", "ms", at_most(0.1)),
]
DATABASE_ROW = Row("concurrent", "Concurrent `Database` transactions, against 0.5.0", "/s", at_least(2.5))
READ_ROW = Row("record", "Local read of a record in a `ReplDict`, against a `dict`", "ns", at_most(20))

_workload = partial(Workload, paired=True, needs_binaries=False)
DATABASE = _workload("python-database", measure_database, [DATABASE_ROW], 40, baseline=BASELINE)
WORKLOADS = [
    _workload("pysyncobj", measure_calls, CALL_ROWS, 150, baseline=PYSYNCOBJ),
    _workload("python-large", measure_large, LARGE_ROWS, 60, baseline=PYSYNCOBJ),
    _workload("python-snapshot", measure_snapshot, SNAPSHOT_ROWS, 50, baseline=BASELINE),
    DATABASE,
    _workload("python-read", measure_local_read, [READ_ROW], 5, baseline=BASELINE),
]

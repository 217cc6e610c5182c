"""The workloads of large Python objects, and of `Database`."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import python_counter
import python_dict
from raft_harness.ports import free_ports
from suite_calls import IN_FLIGHT, PYSYNCOBJ
from suite_model import OURS, Row, Run, Value, Workload

BASELINE = "Baseline"
PREVIOUS_PACKAGE = "RAFT_PREVIOUS_PACKAGE"
"""The variable that tells a job the directory with the package of 0.5.0."""
ENTRIES = 1_000_000


def run_dictionary(run: Run, library: str, phase: str, entries: int = ENTRIES) -> dict[str, Value]:
    (directory := run.directory / library).mkdir(exist_ok=True)
    arguments = [library, phase, str(free_ports(1)[0]), str(run.scaled(entries))]
    command = [sys.executable, python_dict.__file__, *arguments]
    found: dict[str, Value] = json.loads(subprocess.check_output(command, cwd=directory))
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


def measure_pages(run: Run) -> None:
    found = run_dictionary(run, "raft_py", "pages", 500_000)
    for row in PAGE_ROWS:
        run.record(row.metric, found[row.metric], OURS)
        run.record(row.metric, found["pickle"], BASELINE)


def measure_database(run: Run) -> None:
    with ExitStack() as stack:
        clusters = {}
        for system, package in ((OURS, None), (BASELINE, Path(os.environ[PREVIOUS_PACKAGE]))):
            ports = free_ports(len(python_counter.IDS))
            cluster = python_counter.Cluster("raft_py Database", run.directory / system, ports, package)
            clusters[system] = stack.enter_context(closing(cluster))
        load = "awaited", max(0.2, 2 * run.scale), run.scaled(IN_FLIGHT)
        rounds = [[cluster.rate(*load) for cluster in clusters.values()] for _ in range(run.scaled(5))]
    for system, rates in zip(clusters, zip(*rounds, strict=True), strict=True):
        run.record("concurrent", rates, system)


LARGE_ROWS = [
    Row("fill", "Filling a `ReplDict` with 1,000,000 records on one node", "ms"),
    Row("restart", "… its restart", "ms"),
    Row("memory", "… its peak memory", "MiB"),
]
SNAPSHOT_ROWS = [
    Row(
        "write",
        "Slowest write during a snapshot of those records, against `pickle.dumps`",
        "ms",
    ),
    Row("pause", "… longest pause of other threads, against the snapshot's duration", "ms"),
]
DATABASE_ROW = Row("concurrent", "Concurrent `Database` transactions, against 0.5.0", "/s")

PAGE_ROWS = [
    Row(
        "last-page",
        "CPU time to browse the last page of 500,000 records, against `pickle.dumps`",
        "ms",
    ),
    Row("middle-page", "… the middle page, which is the slowest", "ms"),
]

_workload = partial(Workload, paired=True, baseline=BASELINE, needs=("raft_py",))
DATABASE = _workload("python-database", measure_database, [DATABASE_ROW], 40)
WORKLOADS = [
    _workload(
        "python-large", measure_large, LARGE_ROWS, 60, baseline=PYSYNCOBJ, needs=("raft_py", PYSYNCOBJ)
    ),
    _workload("python-snapshot", measure_snapshot, SNAPSHOT_ROWS, 50),
    _workload("python-pages", measure_pages, PAGE_ROWS, 20),
    DATABASE,
]

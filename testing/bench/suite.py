#!/usr/bin/env python3
"""Runs benchmark workloads, and prints their results.

Without names, it runs all sections of testing/bench/README.md. It rewrites a section as soon as all of its
workloads have finished in this run. Names run in the given order.
Each workload runs in child processes with limits on time and memory.
Logs are in target/bench. The exit code is 1 if a workload did not finish.
"""

import argparse
import json
import os
import resource
import shutil
import signal
import sys
import time
import zipfile
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from bench_tools import REPOSITORY, conditions, hardware, scratch_directory

# isort: split
import suite_breadth
import suite_cache
import suite_calls
import suite_celery
import suite_celery_hosts
import suite_channels
import suite_failover
import suite_footprint
import suite_kubernetes
import suite_large_store
import suite_libraries
import suite_network
import suite_page
import suite_python
import suite_queue
import suite_resources
import suite_table
import suite_throughput
import suite_timers
import suite_web
from raft_harness import Process
from raft_harness.releases import package_of_0_5
from suite_model import OURS, SAMPLES, SYSTEMS, Result, Run, Value, Workload
from suite_page import SECTIONS
from suite_versions import versions

MODULES = (
    suite_throughput,
    suite_libraries,
    suite_calls,
    suite_python,
    suite_timers,
    suite_queue,
    suite_failover,
    suite_network,
    suite_large_store,
    suite_resources,
    suite_footprint,
    suite_kubernetes,
    suite_cache,
    suite_channels,
    suite_celery,
    suite_celery_hosts,
    suite_web,
    suite_breadth,
)
WORKLOADS: dict[str, Workload] = {one.name: one for module in MODULES for one in module.WORKLOADS}
PAGE = Path(__file__).with_name("README.md")
ALL = "all"
LOGS = REPOSITORY / "target/bench"
MAX_JOBS = 2 * len(WORKLOADS)


class Job:
    """A child process that runs one workload on one system, or on both if the workload is paired."""

    def __init__(self, workload: Workload, run: Run, slot: int) -> None:
        self.workload, self.run = workload, run
        self.failure: str | None = None
        self.deadline = time.monotonic() + 60 + 2 * workload.seconds
        self.logs = LOGS / workload.name / ("both" if workload.paired else run.system)
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)
        command = [sys.executable, "-u", __file__, workload.name, "--scale", str(run.scale)]
        command += ["--job", run.system, str(run.directory), f"--rows={run.rows}"]
        # The harness gives each such worker a port range of its own.
        ports = {"PYTEST_XDIST_WORKER": f"gw{slot}", "PYTEST_XDIST_WORKER_COUNT": str(MAX_JOBS)}
        self.process = Process(command, self.logs / "job.log", env={**os.environ, **ports})

    def stop(self, failure: str | None = None) -> None:
        """Kills the job and its load generators. The kernel then kills its servers."""
        self.failure = self.failure or failure
        if self.process.running:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def finish(self) -> None:
        self.stop()
        for log in self.run.directory.glob("*/*.log"):
            shutil.copy(log, self.logs / f"{log.parent.name}-{log.name}")
        if self.process.wait() and not self.failure:
            self.failure = self.process.output().strip().rpartition("\n")[2][:300] or "killed"

    def samples(self) -> list[tuple[str, str, Value]]:
        path = self.run.directory / SAMPLES
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


def memory_with_children() -> Counter[int]:
    """Returns the resident bytes of each process together with its children."""
    resident: Counter[int] = Counter()
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = path.read_text().rpartition(")")[2].split()
            for pid in (path.parent.name, fields[1]):
                resident[int(pid)] += int(fields[21]) * resource.getpagesize()
    return resident


def supervise(jobs: Sequence[Job], max_gib: float) -> None:
    while running := [job for job in jobs if job.process.running]:
        resident = memory_with_children()
        for job in running:
            if time.monotonic() > job.deadline:
                job.stop("time limit exceeded")
            elif sum(resident[one.process.pid] for one in running) > max_gib * (1 << 30):
                max(running, key=lambda one: resident[one.process.pid]).stop("memory limit exceeded")
                break
        time.sleep(0.5)


def run_concurrently(
    pairs: Sequence[tuple[Workload, str]], options: argparse.Namespace, results: dict[str, Result]
) -> bool:
    """Runs a job for each workload and system, and adds to `results`. Returns whether all finished."""
    began = time.monotonic()
    with ExitStack() as stack:
        jobs = []
        for slot, (workload, system) in enumerate(pairs):
            run = Run(system, options.scale, stack.enter_context(scratch_directory()), options.rows)
            jobs.append(Job(workload, run, slot))
            stack.callback(jobs[-1].stop)
        supervise(jobs, options.max_memory_gib)
        for job in jobs:
            job.finish()
            for system, metric, value in job.samples():
                results[job.workload.name][system][metric] = value
            outcome = f"FAILED: {job.failure}" if job.failure else "done"
            print(f"{job.logs.relative_to(LOGS)}, {time.monotonic() - began:.0f} s: {outcome}", flush=True)
    os.sync()  # Pending writeback would slow down the next workload.
    return not any(job.failure for job in jobs)


def run_group(group: Sequence[Workload], options: argparse.Namespace, results: dict[str, Result]) -> bool:
    """Runs one workload, or those of one group, and adds to `results`. Returns whether all finished."""
    pairs = [(one, system) for one in group for system in ([OURS] if one.paired else SYSTEMS)]
    batches = [pairs] if group[0].group else [[pair] for pair in pairs]
    finished = [run_concurrently(batch, options, results) for batch in batches]
    for one in group:
        if one.report:
            table = one.report(results[one.name], False)
        else:
            table = suite_table.markdown(one.name, one.baseline, suite_table.lines(one, results[one.name]))
        print(table, end="\n\n", flush=True)
    return all(finished)


def select(name: str) -> list[Workload]:
    """Returns the workloads that an argument names."""
    if name in SECTIONS:
        return [WORKLOADS[one] for one in SECTIONS[name]]
    return [one for one in WORKLOADS.values() if name in (one.name, one.group, ALL)]


def run_all(chosen: Sequence[Workload], options: argparse.Namespace) -> bool:
    """Runs the workloads, and publishes each section that they complete. Returns whether all finished."""
    date, before = time.strftime("%Y-%m-%d %H:%M"), conditions()
    # The page states its host once, so only results from another one name theirs.
    host = "" if f"Host: {hardware()}." in PAGE.read_text() else f", on another host: {hardware()}"

    def environment(workloads: Sequence[Workload]) -> str:
        return f"{date} ({before}) with {versions(workloads)}{host}"

    print(environment(chosen), flush=True)
    groups: dict[str, list[Workload]] = {}
    for one in chosen:
        groups.setdefault(one.group or one.name, []).append(one)
    results: dict[str, Result] = {one.name: {OURS: {}, one.baseline: {}} for one in chosen}
    finished: set[str] = set()
    unpublished = set(SECTIONS) if options.scale == 1 and not options.rows else set()
    for group in groups.values():
        if run_group(group, options, results):
            finished.update(one.name for one in group)
        (LOGS / "results.json").write_text(json.dumps(results, indent=1))
        for section in [it for it in unpublished if finished.issuperset(SECTIONS[it])]:
            parts = [(one, results[one.name]) for one in select(section)]
            suite_page.write(PAGE, section, environment(select(section)), parts)
            unpublished.remove(section)
    return len(finished) == len(chosen)


def unpack_previous(given: Path | None) -> Path:
    """Returns a directory with the package of 0.5.0."""
    if given is None:
        return package_of_0_5()
    if given.is_dir():
        return given.resolve()
    shutil.rmtree(directory := LOGS / "previous", ignore_errors=True)
    with zipfile.ZipFile(given) as wheel:
        wheel.extractall(directory)
    return directory


def arguments() -> argparse.Namespace:
    names = "\n".join(
        f"  {one.name:<22}{one.seconds:>4} s  {one.group or ''}".rstrip() for one in WORKLOADS.values()
    )
    sections = "\n".join(
        f"  {name:<22}{sum(WORKLOADS[one].seconds for one in section):>4} s  {' '.join(section)}"
        for name, section in SECTIONS.items()
    )
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"workloads, their estimated durations, and the groups that run concurrently:\n{names}"
        f"\n\nsections of the page:\n{sections}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="sections, workloads, groups, or all")
    parser.add_argument("--previous", type=Path, help="the wheel of 0.5.0; built from git by default")
    parser.add_argument("--scale", type=float, default=1, help="shrink sizes and durations; keeps the table")
    parser.add_argument("--rows", default="", metavar="REGEX", help="select rows of breadth; keeps the table")
    parser.add_argument("--max-memory-gib", type=float, default=12, help="limit for all running processes")
    parser.add_argument("--job", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := [name for name in options.names if not select(name)]:
        parser.error(f"unknown workload {', '.join(unknown)}: --help lists them")
    if not 0 < options.scale <= 1:
        parser.error(f"--scale is {options.scale:g}: give a number above 0 and at most 1")
    if (previous := options.previous) and not (
        zipfile.is_zipfile(previous) or (previous / "raft_py").is_dir()
    ):
        parser.error(f"--previous is {previous}: give a wheel, or a directory that contains raft_py")
    return options


def main() -> None:
    options = arguments()
    if options.job:
        _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        run = Run(options.job[0], options.scale, Path(options.job[1]), options.rows)
        WORKLOADS[options.names[0]].measure(run)
        return
    chosen = {one.name: one for name in options.names or SECTIONS for one in select(name)}
    if suite_python.DATABASE.name in chosen:
        os.environ[suite_python.PREVIOUS_PACKAGE] = str(unpack_previous(options.previous))
    sys.exit(0 if run_all(list(chosen.values()), options) else 1)


if __name__ == "__main__":
    main()

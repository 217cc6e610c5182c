#!/usr/bin/env python3
"""Checks that three nodes keep their throughput, their leader and their memory when far more clients ask than
they can serve.

Each connection sends its next request as soon as it has the answer to the last one. `--saturation` is the
number of connections that the nodes need to reach their highest throughput. Half of it, once, twice, five and
ten times as many ask in turn, and each round begins with another number. Only answers with 200 count. Load
of the same length comes before each measurement. If the machine's speed changes, take many short rounds.

It exits with 1 if the median throughput of any number is more than a tenth below that of the best, if the
leader or the term changed, or if a client got an error other than 429.
"""

import argparse
import statistics
import sys
import threading
from dataclasses import dataclass, field
from typing import Any

from bench_tools import (
    cpu_time,
    machine_notes,
    memory,
    processes_of,
    reset_peak_memory,
    run_load,
    scratch_directory,
)
from raft_harness import Cluster, Unreachable

FACTORS = (0.5, 1, 2, 5, 10)

Views = set[tuple[str | None, int]]


def watch(cluster: Cluster, views: Views, slow: list[str], done: threading.Event) -> None:
    """Records each leader and term that any node reports."""
    while not done.wait(0.5):
        for node in cluster.nodes:
            try:
                status = node.http.get("/api/status", timeout=5).ok()
                views.add((status["leader_id"], status["term"]))
            except Unreachable as error:
                slow.append(str(error))


@dataclass
class Measurements:
    """The measurements for one operation and number of connections."""

    rates: list[float] = field(default_factory=list)
    processor_us: list[float] = field(default_factory=list)
    p99_ms: list[float] = field(default_factory=list)
    peak: int = 0
    """The most memory that any node used, in bytes."""
    errors: dict[str, int] = field(default_factory=dict)


AllMeasurements = dict[tuple[str, float], Measurements]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=5, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--saturation", type=int, default=256, help="connections")
    parser.add_argument("--operations", default="put,get")
    parser.add_argument("--value-bytes", type=int, default=256)
    parser.add_argument("--max-requests", type=int, default=32_768, help="the option of the nodes")
    return parser.parse_args()


def measure(
    options: argparse.Namespace, cluster: Cluster, operation: str, factor: float, course: Measurements
) -> None:
    for node in cluster:
        reset_peak_memory(node)
    before = cpu_time(processes_of(cluster))
    figures: dict[str, Any] = run_load(
        operation,
        "raft",
        cluster.endpoints,
        connections=round(factor * options.saturation),
        seconds=options.seconds,
        value_bytes=options.value_bytes,
        warmup=options.seconds,
    )
    used = cpu_time(processes_of(cluster)) - before
    course.rates.append(figures["operations_per_second"])
    # The load before the measurement took as long.
    course.processor_us.append(used / 2 / max(1, figures["operations"]) * 1e6)
    course.p99_ms.append(figures["latency_us"]["p99"] / 1000)
    course.peak = max(course.peak, *(memory(node)[1] for node in cluster))
    for status, count in figures["errors"].items():
        course.errors[status] = course.errors.get(status, 0) + count
    print(f"  {operation} {factor:>4g}× {course.rates[-1]:>9,.0f}/s", flush=True)


def table(courses: AllMeasurements, saturation: int) -> tuple[list[str], bool]:
    """Returns the lines of a table, and whether the throughput is stable."""
    lines = ["| | connections | per second | of the best | p99 ms | CPU µs | memory, MiB | errors |"]
    lines.append("| --- " * 8 + "|")
    stays = True
    for operation in dict.fromkeys(key[0] for key in courses):
        medians = {key[1]: statistics.median(courses[key].rates) for key in courses if key[0] == operation}
        for factor, rate in medians.items():
            course, share = courses[operation, factor], rate / max(medians.values())
            stays &= share >= 0.9
            p99, processor = statistics.median(course.p99_ms), statistics.median(course.processor_us)
            lines.append(
                f"| {operation} | {factor:g} × {saturation} | {rate:,.0f} | {share:.2f} | {p99:,.1f} |"
                f" {processor:.1f} | {course.peak >> 20} | {course.errors or 0} |"
            )
    return lines, stays


def main() -> None:
    options = arguments()
    notes = machine_notes()
    operations = options.operations.split(",")
    courses: AllMeasurements = {
        (operation, factor): Measurements() for operation in operations for factor in FACTORS
    }
    views: Views = set()
    slow: list[str] = []
    limit = ["--max-requests", str(options.max_requests)]
    with scratch_directory() as directory, Cluster(directory, arguments=limit) as cluster:
        cluster.start()
        leader = cluster.wait_for_leader()
        before = (leader.node_id, leader.status()["term"])
        done = threading.Event()
        watcher = threading.Thread(target=watch, args=(cluster, views, slow, done), daemon=True)
        watcher.start()
        for number in range(options.rounds):
            for operation in operations:
                for place in range(len(FACTORS)):
                    factor = FACTORS[(place + number) % len(FACTORS)]
                    measure(options, cluster, operation, factor, courses[operation, factor])
        done.set()
        watcher.join(30)
        cluster.assert_stores_equal(60)
    lines, stays = table(courses, options.saturation)
    print("\n".join([*notes, f"medians of {options.rounds} rounds of {options.seconds:g} s", "", *lines]))
    changes = views - {before}
    wrong = [course.errors for course in courses.values() if course.errors.keys() - {"429"}]
    print(f"leader and term at first: {before}, changes: {sorted(map(str, changes))}, slow status: {slow}")
    if not stays or changes or wrong:
        sys.exit("not as it should be: see above")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Compares writes and linearizable reads of raft-server and etcd, on the same machine in the same run.

The clusters run all the time, and are asked in turn (A B A B). The output has the medians of the rounds.
"Ratio" is the throughput of the first target over that of each other one. "Nodes µs" is the CPU time of
all nodes for one operation, "client µs" that of the load generator, with the nodes in its process.

  raft       raft-server over HTTP; each connection has one call under way
  client     one client of raft-node; its calls share a connection
  http2      the same calls over one HTTP/2 connection to the leader
  bare       processes that only sync and forward a put; needs --operations put --connections 1
  etcd       etcd over HTTP and JSON, like raft
  grpc       etcd over gRPC; all calls share a connection to the leader, like client
  raft_grpc  raft-server with the same client
  embedded   three nodes of raft-node in the process that calls them; nothing on disk
  recorded   the same with the recorder, which is on by default
  openraft   the same with the library openraft
  tls        raft-server with TLS
  python     a dictionary in Python that is a state machine; needs raft_py
  raft_py    calls of a replicated Python object, from one thread; needs raft_py
  pysyncobj  the same with PySyncObj; needs pysyncobj

--connections, --nodes, --value-bytes and --rate take lists. Each list is measured by itself, while the
others have their usual value: 64 connections, 3 nodes, 256 bytes, and a closed loop. If a list lacks the
usual value, its first one is used.
"""

import argparse
import json
import statistics
from contextlib import ExitStack
from itertools import groupby
from pathlib import Path

from bench_targets import CALL, TARGETS, Load, Metrics, Server, measure
from bench_tools import machine_notes, scratch_directory

Results = dict[Load, dict[str, list[Metrics]]]

COLUMNS = ("", "nodes", "bytes", "in flight", "due per s")


def numbers(text: str) -> list[int]:
    found = [int(one) for one in text.split(",")]
    if min(found) < 1:
        raise ValueError
    return found


def targets(text: str) -> list[str]:
    found = text.split(",")
    if unknown := set(found) - TARGETS.keys():
        raise argparse.ArgumentTypeError(f"{', '.join(unknown)}: the targets are {', '.join(TARGETS)}")
    return found


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=5, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of each kind and server")
    parser.add_argument("--connections", type=numbers, default=[1, 64, 256], help="calls at the same time")
    parser.add_argument("--operations", default="put,get")
    parser.add_argument("--targets", type=targets, default=["raft", "etcd"])
    parser.add_argument("--nodes", type=numbers, default=[3], help="sizes of the clusters")
    parser.add_argument("--value-bytes", type=numbers, default=[256])
    parser.add_argument("--rate", type=numbers, default=[], help="open loop: calls that are due each second")
    parser.add_argument("--keys", type=int, default=1000)
    parser.add_argument("--route", choices=["auto", "all", "leader"], default="auto")
    parser.add_argument("--json", type=Path, help="write every measurement there")
    options = parser.parse_args()
    if unknown := set(options.operations.split(",")) - {"put", "get", "txn"}:
        parser.error(f"{', '.join(unknown)}: the operations are put, get and txn")
    if "bare" in options.targets and (options.operations, options.connections) != ("put", [1]):
        parser.error("bare has only --operations put --connections 1")
    within = set(options.targets) & {"embedded", "recorded", "openraft"}
    if "txn" in options.operations and (
        within or set(options.targets) & {"client", "http2", "grpc", "raft_grpc", "python"}
    ):
        parser.error("client, http2, grpc, raft_grpc, python and nodes in one process have only put and get")
    if within and options.nodes != [3]:
        parser.error("embedded, recorded and openraft always have 3 nodes")
    return options


def usual(given: list[int], value: int) -> int:
    return value if value in given else given[0]


def plan(options: argparse.Namespace) -> list[Load]:
    """Returns the measurements to run, grouped by kind of cluster."""
    nodes, size = usual(options.nodes, 3), usual(options.value_bytes, 256)
    calls = usual(options.connections, 64)
    points: list[tuple[int, int, int, float | None]] = []
    points += [(nodes, size, one, None) for one in options.connections]
    points += [(nodes, one, calls, None) for one in options.value_bytes]
    points += [(nodes, size, calls, one) for one in options.rate]
    points += [(one, size, calls, None) for one in options.nodes]
    loads = [Load(operation, *point) for operation in options.operations.split(",") for point in points]
    loads.append(Load(CALL, 3, 0, 1))
    return sorted(dict.fromkeys(loads), key=group)


def group(load: Load) -> tuple[bool, int]:
    """The clusters run as long as this remains the same."""
    return load.operation == CALL, load.nodes


def measure_all(options: argparse.Namespace, notes: list[str]) -> Results:
    """Runs the measurements and adds the results to `notes`."""
    results: Results = {}
    for (calls_objects, size), loads in groupby(plan(options), group):
        targets = [name for name in options.targets if TARGETS[name].is_object == calls_objects]
        with ExitStack() as stack:
            directory = stack.enter_context(scratch_directory())
            starts = dict.fromkeys(TARGETS[name].start for name in targets)
            servers = {start: start(directory / str(n), size, stack) for n, start in enumerate(starts)}
            notes += [server.note for server in servers.values() if server.note not in notes]
            for load in loads if targets else ():
                results[load] = in_turn(
                    load, {name: servers[TARGETS[name].start] for name in targets}, options
                )
    return results


def in_turn(load: Load, servers: dict[str, Server], options: argparse.Namespace) -> dict[str, list[Metrics]]:
    found: dict[str, list[Metrics]] = {target: [] for target in servers}
    for number in range(options.rounds):
        for target, server in servers.items():
            figures = measure(server, TARGETS[target], load, options)
            found[target].append({**figures, "target": target, "nodes": load.nodes})
            what = ", ".join(
                f"{cell} {of}".strip() for cell, of in zip(described(load), COLUMNS, strict=True) if cell
            )
            told = f"{figures['operations_per_second']:>9,.0f}/s"
            errors = f"  errors {figures['errors']}" if figures["errors"] else ""
            print(f"  {what}: {target} #{number + 1} {told}{errors}", flush=True)
    return found


def described(load: Load) -> list[str]:
    """Returns the cells below `COLUMNS`."""
    rate = f"{load.rate:,.0f}" if load.rate else ""
    size = f"{load.value_bytes:,}" if load.value_bytes else ""
    return [load.operation, f"{load.nodes}", size, f"{load.calls:,}", rate]


def table(results: Results) -> list[str]:
    columns = [*COLUMNS, "target", "per s", "ratio"]
    columns += ["p50 µs", "p99 µs", "p99.9 µs", "nodes µs", "client µs", "errors"]
    lines = [f"| {' | '.join(columns)} |", "| --- " * len(columns) + "|"]
    for load, runs in results.items():
        first = 0.0
        for target, found in runs.items():
            rate = median(found, "operations_per_second")
            ratio = f"{first / rate:.1f}×" if first and rate and load.rate is None else ""
            first = first or rate
            flat = [run["latency_us"] | run for run in found]
            names = ("p50", "p99", "p999", "processor_us", "client_us")
            medians = [f"{median(flat, name):,.0f}" if name in flat[0] else "" for name in names]
            errors = sum(sum(run["errors"].values()) for run in found)
            cells = [*described(load), target, f"{rate:,.0f}", ratio, *medians, f"{errors:,}"]
            lines.append(f"| {' | '.join(cells)} |")
    return lines


def median(found: list[Metrics], name: str) -> float:
    return float(statistics.median(figures[name] for figures in found))


def main() -> None:
    options = arguments()
    notes = machine_notes()
    results = measure_all(options, notes)
    runs = [run for by_target in results.values() for found in by_target.values() for run in found]
    print()
    print("\n".join(notes))
    print(
        f"on loopback, {options.keys} keys, route {options.route}, medians of {options.rounds} runs of"
        f" {options.seconds:g} s each, alternating\n"
    )
    print("\n".join(table(results)))
    if options.json:
        options.json.write_text(json.dumps(runs, indent=1))


if __name__ == "__main__":
    main()

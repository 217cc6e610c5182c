#!/usr/bin/env python3
"""Measures what 10,000 watches and 10,000 leases of etcd's clients cost the writers.

Each lease lasts 10 s, has a key, and is renewed after a third of that. Watches and leases are spread over 30
connections to all nodes. The writers use as many keys as there are watches. Each round measures these, in
changing order:

  none    only the writers
  quiet   the watches are on keys that nobody writes
  busy    each write is an event for one watch

The machine's speed changes from second to second, so this needs many rounds. The output has their means,
and the standard error of each ratio.
"""

import argparse
import itertools
import json
import math
import statistics
import subprocess

from bench_tools import (
    cpu_time,
    load_generator,
    machine_notes,
    processes_of,
    run_load,
    scratch_directory,
)
from raft_harness import Cluster

KINDS = ("none", "quiet", "busy")
WARMUP = 0.3


def write(cluster: Cluster, options: argparse.Namespace) -> tuple[float, float]:
    """Returns the writes per second, and the nodes' CPU time per write in microseconds."""
    before = cpu_time(processes_of(cluster))
    load = {"in_flight": options.in_flight, "keys": options.watches, "seconds": options.seconds}
    figures = run_load(
        "put", "etcd", cluster.endpoints, "raft-bench-grpc", route="leader", warmup=WARMUP, **load
    )
    assert not figures["errors"], figures
    rate = figures["operations_per_second"]
    return rate, 1e6 * (cpu_time(processes_of(cluster)) - before) / (options.seconds + WARMUP) / rate


def write_with_watchers(cluster: Cluster, options: argparse.Namespace, first_key: int) -> tuple[float, float]:
    given = (
        f"watch --endpoints {cluster.endpoints} --connections 30 --watches {options.watches}"
        f" --first-key {first_key} --keys {options.watches} --leases {options.leases}"
        f" --seconds {options.seconds + 2 * WARMUP} --warmup 0"
    )
    command = [str(load_generator("raft-bench-grpc")), *given.split()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as crowd:
        assert crowd.stderr is not None
        said = crowd.stderr.readline()
        assert said == "ready\n", said
        measured = write(cluster, options)
        figures = json.loads(crowd.communicate()[0])
    print(
        f"    {figures['changes_per_second']:,.0f} events/s, {figures['kept_per_second']:,.0f} keep-alives/s"
    )
    assert figures["ended_early"] == 0, "watches or leases were lost"
    return measured


def compared(measured: tuple[float, ...], bases: tuple[float, ...]) -> str:
    mean, base = statistics.mean(measured), statistics.mean(bases)
    differences = [one - other for one, other in zip(measured, bases, strict=True)]
    error = statistics.pstdev(differences) / math.sqrt(max(1, len(bases) - 1)) / base
    return f"{mean:,.1f} ({mean / base:.2f} ± {error:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--watches", type=int, default=10_000)
    parser.add_argument("--leases", type=int, default=10_000)
    parser.add_argument("--in-flight", type=int, default=256)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--rounds", type=int, default=30)
    options = parser.parse_args()
    notes = machine_notes()
    found: dict[str, list[tuple[float, float]]] = {kind: [] for kind in KINDS}
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        # New nodes first fill their log and history.
        write(cluster, argparse.Namespace(**{**vars(options), "seconds": 5}))
        orders = itertools.islice(itertools.cycle(itertools.permutations(KINDS)), options.rounds)
        for kind in itertools.chain(*orders):
            first_key = options.watches if kind == "quiet" else 0
            measured = (
                write(cluster, options)
                if kind == "none"
                else write_with_watchers(cluster, options, first_key)
            )
            print(f"  {kind}: {measured[0]:,.0f} writes/s", flush=True)
            found[kind].append(measured)
    print("", *notes, sep="\n")
    for kind, rounds in found.items():
        rates, costs = zip(*rounds, strict=True)
        base_rates, base_costs = zip(*found["none"], strict=True)
        print(f"{kind}: {compared(rates, base_rates)} writes a second")
        print(f"  {compared(costs, base_costs)} µs of the nodes' time for each")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures how many keys one Python program sets a second if it makes many calls at the same time: from
threads that share a client, and with `asyncio.gather`. Needs the package raft_py.

Three nodes and the program share the machine. The output has the medians of the rounds, and the CPU
time of the nodes and of the program for one call.
"""

import argparse
import asyncio
import statistics
import threading
import time
from collections.abc import Callable

from bench_tools import cpu_time, machine_notes, processes_of, scratch_directory
from raft_harness import Cluster
from raft_py import AsyncRaftClient, RaftClient


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=3, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--threads", type=int, default=64)
    parser.add_argument("--calls", type=int, default=1000, help="of each asyncio.gather")
    parser.add_argument("--value-bytes", type=int, default=256)
    return parser.parse_args()


def from_threads(endpoints: list[str], options: argparse.Namespace) -> int:
    """Returns how many keys were set."""
    value, until = bytes(options.value_bytes), time.monotonic() + options.seconds
    counts = [0] * options.threads
    with RaftClient(endpoints, timeout=30) as client:

        def write(n: int) -> None:
            while time.monotonic() < until:
                client.set(f"k{n}", value)
                counts[n] += 1

        threads = [threading.Thread(target=write, args=(n,)) for n in range(options.threads)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    return sum(counts)


def gathered(endpoints: list[str], options: argparse.Namespace) -> int:
    """Returns how many keys were set."""

    async def write() -> int:
        value, until, count = bytes(options.value_bytes), time.monotonic() + options.seconds, 0
        async with AsyncRaftClient(endpoints, timeout=30) as client:
            while time.monotonic() < until:
                await asyncio.gather(*(client.set(f"k{n}", value) for n in range(options.calls)))
                count += options.calls
        return count

    return asyncio.run(write())


def main() -> None:
    options = arguments()
    ways: dict[str, Callable[[list[str], argparse.Namespace], int]] = {
        f"{options.threads} threads": from_threads,
        f"asyncio.gather over {options.calls}": gathered,
    }
    found: dict[str, list[tuple[float, float, float]]] = {way: [] for way in ways}
    notes = machine_notes()
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        endpoints, nodes = cluster.endpoints.split(","), processes_of(cluster)
        for _ in range(options.rounds):
            for way, write in ways.items():
                began, own, theirs = time.monotonic(), time.process_time(), cpu_time(nodes)
                count = write(endpoints, options)
                rate = count / (time.monotonic() - began)
                nodes_us = 1e6 * (cpu_time(nodes) - theirs) / count
                found[way].append((rate, nodes_us, 1e6 * (time.process_time() - own) / count))
                print(f"  {way}: {rate:,.0f}/s", flush=True)
    print("\n" + "\n".join(notes) + "\n\n| | sets a second | µs of the nodes | µs of the program |")
    print("| --- " * 4 + "|")
    for way, figures in found.items():
        rate, nodes_us, program_us = (statistics.median(column) for column in zip(*figures, strict=True))
        print(f"| {way} | {rate:,.0f} | {nodes_us:.0f} | {program_us:.0f} |")


if __name__ == "__main__":
    main()

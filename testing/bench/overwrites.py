#!/usr/bin/env python3
"""Fills a store, overwrites it several times, and compares the memory with that of nodes that only have it.

The values are random bytes, which do not shrink when a snapshot compresses them. `--order one` overwrites a
single key, so that each write leaves an old value behind.
"""

import argparse
import itertools
import os
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench_tools import machine_notes, memory, scratch_directory
from raft_harness import Cluster, Http, Node

MIB = 1 << 20
TARGET = 1.5


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store-mib", type=int, default=400)
    parser.add_argument("--overwrite-mib", type=int, default=2400)
    parser.add_argument("--value-bytes", type=int, default=1_000_000)
    parser.add_argument("--order", choices=["turns", "random", "one"], default="turns")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--writers", type=int, default=4)
    parser.add_argument("--snapshot-mib", type=int, default=64)
    return parser.parse_args()


def write(node: Node, keys: Iterator[int], options: argparse.Namespace) -> None:
    """Gives each of the keys a new value."""
    octets = {"Content-Type": "application/octet-stream"}

    def work(mine: list[int]) -> None:
        http = Http(node.host, node.port)
        for key in mine:
            value = os.urandom(options.value_bytes)
            http.request("PUT", f"/api/raw/key{key:07}", value, octets, timeout=60).ok()
        http.close()

    everything = list(keys)
    with ThreadPoolExecutor(options.writers) as pool:
        list(pool.map(work, (everything[n :: options.writers] for n in range(options.writers))))


def overwritten(options: argparse.Namespace, count: int) -> Iterator[int]:
    """The keys to overwrite."""
    writes = options.overwrite_mib * MIB // options.value_bytes
    match options.order:
        case "turns":
            return itertools.islice(itertools.cycle(range(count)), writes)
        case "random":
            return (random.randrange(count) for _ in range(writes))
        case _:
            return itertools.repeat(0, writes)


def report(cluster: Cluster, when: str) -> int:
    """Prints the memory of the nodes once they are idle, and returns the largest."""
    time.sleep(3)
    used = [memory(node)[0] for node in cluster]
    print(f"{when}: {', '.join(f'{used / MIB:.0f} MiB' for used in used)}", flush=True)
    return max(used)


def main() -> None:
    options = arguments()
    for note in machine_notes():
        print(note)
    count = options.store_mib * MIB // options.value_bytes
    with scratch_directory() as directory:
        settings = ["--snapshot-mib", str(options.snapshot_mib)]
        with Cluster(directory, options.nodes, arguments=settings) as cluster:
            cluster.start()
            leader = cluster.wait_for_leader(30)
            write(leader, iter(range(count)), options)
            filled = report(cluster, f"{options.store_mib} MiB written once")
            for node in cluster:
                node.stop()
                node.start().wait_healthy(120)
            fresh = report(cluster, "the same after a restart")
            write(cluster.wait_for_leader(30), overwritten(options, count), options)
            after = report(cluster, f"{options.overwrite_mib} MiB overwritten ({options.order})")
    print(f"{after / filled:.2f} times the first, {after / fresh:.2f} times the second; target {TARGET}")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Compares payments per second in a `Database` on three nodes with release 0.4.0.

The clusters take turns, and each rate is the median of its rounds. It needs a release build of raft_py.
"""

import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from bench_tools import machine_notes, scratch_directory
from raft_harness.ledger import LedgerCluster
from raft_harness.releases import package_of_0_4
from raft_py import RaftClient

# The concurrent callers, and the payments in a command.
WORKLOADS = [(1, 1), (32, 1), (4, 500)]
ROUNDS = 9


def rate(cluster: LedgerCluster, callers: int, size: int, seconds: float) -> float:
    """Returns the payments per second."""
    command = {"call": "pay", "args": [[[n, f"account {n * 7919}", n % 100] for n in range(size)]]}

    def pay(_caller: int) -> int:
        count = 0
        while time.monotonic() < began + seconds:
            client.propose(command)
            count += size
        return count

    leader = cluster.wait_for_leader()
    with RaftClient([leader.address], timeout=60) as client, ThreadPoolExecutor(callers) as pool:
        client.propose(command)
        began = time.monotonic()
        result = sum(pool.map(pay, range(callers))) / (time.monotonic() - began)
    cluster.wait_settled()
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--previous", type=Path, help="an unzipped wheel; built from git by default")
    parser.add_argument("--seconds", type=float, default=1, help="for each round")
    options = parser.parse_args()
    print("\n".join(machine_notes()))
    print("| Callers | Payments per command | 0.4.0 | This one | Ratio |\n" + "| --- " * 5 + "|")
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(LedgerCluster(stack.enter_context(scratch_directory()))) for _ in range(2)
        ]
        for node in clusters[0].ledgers:
            node.package = (options.previous or package_of_0_4()).resolve()
        for cluster in clusters:
            cluster.start(60)
        for callers, size in WORKLOADS:
            rounds = [[rate(it, callers, size, options.seconds) for it in clusters] for _ in range(ROUNDS)]
            old, new = map(statistics.median, zip(*rounds, strict=True))
            print(f"| {callers} | {size} | {old:.0f} | {new:.0f} | {new / old:.2f} |", flush=True)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures how fast a lock changes hands: from the holder's call of `release` until `acquire` returns.

Threads of several processes always want the same lock. Their clients know only the leader, only a follower,
or all three nodes. A hand-over needs one write, so the output also has plain writes through the same
endpoints: one after another, and each after a pause as long as a turn. It needs the package raft_py.
"""

import argparse
import statistics
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from itertools import pairwise
from multiprocessing import get_context
from typing import NamedTuple

from bench_tools import machine_notes, scratch_directory
from raft_harness import Cluster
from raft_py import Barrier, Lock, RaftClient

WRITES = 100


class LockHold(NamedTuple):
    """One thread's time with the lock. All processes of a machine share the monotonic clock."""

    token: int
    acquired: float
    released: float


def contend(endpoints: list[str], options: argparse.Namespace) -> list[LockHold]:
    """Lets the threads of one process acquire the lock repeatedly."""
    turns = []

    def work(lock: Lock) -> None:
        for _ in range(options.turns + 2):
            with lock:
                acquired = time.monotonic()
                time.sleep(options.hold_ms / 1000)
                turns.append(LockHold(lock.token, acquired, time.monotonic()))

    with RaftClient(endpoints) as client, ThreadPoolExecutor(options.threads) as pool:
        Barrier(client, "start", options.processes).wait(60)
        list(pool.map(work, [Lock(client, "lock") for _ in range(options.threads)]))
    return turns


def hand_overs(endpoints: list[str], options: argparse.Namespace) -> list[float]:
    """Returns the seconds that each hand-over took while all threads were queueing."""
    with ProcessPoolExecutor(options.processes, get_context("spawn")) as pool:
        running = [pool.submit(contend, endpoints, options) for _ in range(options.processes)]
        turns = sorted(turn for process in running for turn in process.result())
    if any(later.acquired < earlier.released for earlier, later in pairwise(turns)):
        raise SystemExit("two threads held the lock at the same time")
    # The queue grows in the first round, and shrinks in the last one.
    threads = options.processes * options.threads
    return [later.acquired - earlier.released for earlier, later in pairwise(turns)][threads - 1 : -threads]


def writes(endpoints: list[str], pause: float) -> list[float]:
    """Returns the seconds that each write of an otherwise idle cluster took."""
    times = []
    with RaftClient(endpoints) as client:
        for n in range(WRITES):
            time.sleep(pause)
            began = time.monotonic()
            client.set("plain", n)
            times.append(time.monotonic() - began)
    return times


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--turns", type=int, default=6, help="turns of each thread in a measurement")
    parser.add_argument("--rounds", type=int, default=3, help="measurements for each choice of endpoints")
    parser.add_argument("--processes", type=int, default=3)
    parser.add_argument("--threads", type=int, default=20, help="threads in each process")
    parser.add_argument("--hold-ms", type=float, default=5, help="length of a turn")
    options = parser.parse_args()
    print("\n".join(machine_notes()))
    rows: dict[str, tuple[list[float], list[float], list[float]]] = {}
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        for _ in range(options.rounds):
            leader = cluster.wait_for_leader()
            # All nodes come first: a follower that has forwarded a write learns of commits sooner for a
            # while.
            choices = {"all nodes": cluster.nodes, "the leader": [leader]}
            choices |= {f"follower {n}": [node] for n, node in enumerate(cluster.others(leader), 1)}
            for name, nodes in choices.items():
                endpoints = [node.address for node in nodes]
                passed, written, written_after_pause = rows.setdefault(name, ([], [], []))
                passed += hand_overs(endpoints, options)
                written += writes(endpoints, 0)
                written_after_pause += writes(endpoints, options.hold_ms / 1000)
    print("\n| medians, through | hand-over | plain write | … after a pause | hand-overs |")
    print("| --- | --- | --- | --- | --- |")
    for name, row in rows.items():
        medians = " | ".join(f"{statistics.median(times) * 1000:.2f} ms" for times in row)
        print(f"| {name} | {medians} | {len(row[0]):,} |")


if __name__ == "__main__":
    main()

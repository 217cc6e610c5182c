#!/usr/bin/env python3
"""Compares calls with `workers=True` against calls on an unshared node, and times a scheduler's handover.

Each of three hosts has one process, or two that share the node. They take turns making sequential calls. The
rates are the mean over the hosts, so the leader's position does not matter. It needs the package raft_py.
"""

import argparse
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from multiprocessing import get_context
from pathlib import Path

from bench_tools import machine_notes, scratch_directory
from raft_harness.ports import free_ports
from raft_py import Election, RaftNode, latest
from raft_py.batteries import ReplCounter

ROUNDS = 10
node: RaftNode
counter = ReplCounter()
CALLS = {
    "replicated method": counter.inc,
    "linearizable object read": lambda: latest(counter).get(),
    "set": lambda: node.set("key", 1),
    "get": lambda: node.get("key"),
}


def start(name: str, peers: dict[str, str], directory: Path, workers: bool) -> None:
    """Starts this process's node."""
    global node
    settings = {"peers": peers, "data_dir": directory / name, "workers": workers, "request_timeout": 60}
    node = RaftNode(name, int(peers[name].split(":")[1]), shared={"counter": counter}, **settings).start()


def rate(call: str, seconds: float) -> float:
    """Returns the calls per second."""
    CALLS[call]()
    began, count = time.monotonic(), 0
    while (elapsed := time.monotonic() - began) < seconds:
        CALLS[call]()
        count += 1
    return count / elapsed


def campaign() -> float:
    """Returns when this process became the scheduler. It never resigns explicitly."""
    Election(node, "scheduler", ttl=60).campaign()
    return time.monotonic()


@contextmanager
def processes(workers: bool) -> Iterator[list[ProcessPoolExecutor]]:
    """Starts a cluster. The first three processes host its nodes."""
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}
    with scratch_directory() as directory, ExitStack() as stack:
        started = []
        for name in [*peers] * (1 + workers):
            started.append(stack.enter_context(ProcessPoolExecutor(1, get_context("spawn"))))
            started[-1].submit(start, name, peers, directory, workers).result()
        yield started


def mean_rates(groups: list[list[ProcessPoolExecutor]], call: str, seconds: float) -> list[float]:
    """Returns each group's rate. They alternate, so that a change in the host's load affects all."""
    rounds = [
        [
            statistics.mean(it.submit(rate, call, seconds / ROUNDS).result() for it in group)
            for group in groups
        ]
        for _ in range(ROUNDS)
    ]
    return [statistics.mean(rates) for rates in zip(*rounds, strict=True)]


def handovers(workers: list[ProcessPoolExecutor]) -> Iterator[float]:
    """Lets each hosting process exit while it is the scheduler. Returns the seconds until the next leads."""
    workers[0].submit(campaign).result()
    for leader, standby in pairwise(workers[:4]):
        elected = standby.submit(campaign)
        time.sleep(2)  # The standby joins the queue, and the previous takeover completes.
        began = time.monotonic()
        leader.shutdown()
        yield elected.result() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2, help="for each call and process")
    seconds = parser.parse_args().seconds
    print("\n".join(machine_notes()))
    print("| Call | Unshared, per second | Hosting worker | Other worker |\n| --- | --- | --- | --- |")
    with processes(workers=False) as unshared, processes(workers=True) as shared:
        for call in CALLS:
            base, hosting, standby = mean_rates([unshared, shared[:3], shared[3:]], call, seconds)
            print(f"| {call} | {base:.0f} | {hosting / base:.2f} x | {standby / base:.2f} x |")
        print(f"Slowest of three scheduler handovers: {max(handovers(shared)) * 1000:.0f} ms")


if __name__ == "__main__":
    main()

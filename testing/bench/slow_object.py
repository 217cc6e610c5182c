#!/usr/bin/env python3
"""Measures whether a slow object delays the store: sets and locks in two clusters of three processes each.

One cluster has only the store. The other also has an object whose `apply` takes 200 ms, and callers who keep
it busy. A client uses the clusters in turn. The exit code is 1 if the 99th percentile of a set is more than
1.2 times as long beside the object, or if that cluster changes its leader or reports a problem. It needs the
package raft_py.
"""

import argparse
import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path

from bench_tools import machine_notes, scratch_directory
from raft_harness.ports import free_ports
from raft_py import Lock, RaftClient, RaftNode

MAX_RATIO = 1.2


class Slow:
    def apply(self, seconds: float) -> None:
        time.sleep(seconds)


def serve(name: str, peers: dict[str, str], directory: Path, has_object: bool) -> None:
    """Runs a node. Nodes with objects have no recorder, so the others do without it too."""
    port = int(peers[name].partition(":")[2])
    shared = {"slow": Slow()} if has_object else {}
    with RaftNode(name, port, peers=peers, data_dir=directory / name, record_mib=0, shared=shared):
        signal.pause()


@contextmanager
def cluster(directory: Path, has_object: bool) -> Iterator[RaftClient]:
    """Starts three processes, and returns a client of them."""
    peers = {f"node_{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}
    spawn = get_context("spawn").Process
    nodes = [spawn(target=serve, args=(name, peers, directory, has_object), daemon=True) for name in peers]
    for node in nodes:
        node.start()
    try:
        with RaftClient(list(peers.values()), timeout=60) as client:
            with Lock(client, "lock"):
                client.set("key", "value")
            yield client
    finally:
        for node in nodes:
            node.kill()
            node.join()


@contextmanager
def kept_busy(endpoints: list[str], options: argparse.Namespace) -> Iterator[None]:
    """Lets callers send a continuous stream of commands to the slow object."""
    has_ended = threading.Event()

    def call() -> None:
        while not has_ended.is_set():
            client.propose(options.apply_ms / 1000, on="slow")

    with RaftClient(endpoints, timeout=60) as client, ThreadPoolExecutor(options.callers) as pool:
        client.propose(0, on="slow")
        callers = [pool.submit(call) for _ in range(options.callers)]
        try:
            yield
        finally:
            has_ended.set()
        for caller in callers:
            caller.result()


def set_key(client: RaftClient) -> None:
    client.set("key", "value")


def take_lock(client: RaftClient) -> None:
    with Lock(client, "lock"):
        pass


def compare(call: Callable[[RaftClient], None], clients: list[RaftClient], seconds: float) -> float:
    """Makes a call with each client in turn, and prints a row. Returns the ratio of the 99th percentiles."""
    times: list[list[float]] = [[] for _ in clients]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for client, took in zip(clients, times, strict=True):
            began = time.perf_counter()
            call(client)
            took.append((time.perf_counter() - began) * 1000)
    alone, beside = (statistics.quantiles(took, n=100) for took in times)
    cells = [f"{alone[at]:.2f} ms | {beside[at]:.2f} ms | {beside[at] / alone[at]:.2f}" for at in (49, 98)]
    print(f"| {call.__name__} | {len(times[0]):,} | {' | '.join(cells)} |")
    return beside[98] / alone[98]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=20, help="length of each measurement")
    parser.add_argument("--apply-ms", type=float, default=200, help="length of a command of the object")
    parser.add_argument("--callers", type=int, default=8, help="threads that keep the object busy")
    options = parser.parse_args()
    print("\n".join(machine_notes()))
    with (
        scratch_directory() as directory,
        cluster(directory / "alone", has_object=False) as alone,
        cluster(directory / "beside", has_object=True) as beside,
        kept_busy(beside.endpoints, options),
    ):
        term = beside.status()["term"]
        print("\n| call | calls | median alone | beside the object | ratio | p99 alone | beside it | ratio |")
        print("| --- " * 8 + "|")
        ratio = compare(set_key, [alone, beside], options.seconds)
        compare(take_lock, [alone, beside], options.seconds)
        status = beside.status()
    if status["term"] != term or "problems" in status:
        raise SystemExit(f"the term was {term}, and is {status['term']}; problems: {status.get('problems')}")
    if ratio > MAX_RATIO:
        raise SystemExit(f"the object delays sets: p99 is more than {MAX_RATIO} times as long")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Compares reads of a `Cache` with those of a dictionary, and `Queue.claim` with a short and a long backlog.

Both sides of a comparison alternate, so that other load affects them equally. It needs the package raft_py.
"""

import argparse
import asyncio
import statistics
import time
import timeit

from bench_tools import machine_notes, scratch_directory
from raft_harness import Cluster
from raft_py import AsyncQueue, AsyncRaftClient, Cache, Key, Queue, RaftClient

FLAGS = 1000
PRODUCERS = 200


def compare_reads(client: RaftClient) -> None:
    """Prints the best time for reading each key once, including the loop."""
    keys = [f"flags/{n}" for n in range(FLAGS)]
    client.txn([], [Key(key).set(True) for key in keys])
    print("\n| read | dict | Cache | ratio |\n| --- | --- | --- | --- |")
    with Cache(client, "flags/") as cache:
        for read in ("flags[key]", "flags.get(key)", "key in flags"):
            timers = [
                timeit.Timer(f"for key in keys: {read}", globals={"flags": flags, "keys": keys})
                for flags in (cache.copy(), cache)
            ]
            rounds = [[timer.timeit(1) / FLAGS * 1e9 for timer in timers] for _ in range(1000)]
            plain, cached = map(min, zip(*rounds, strict=True))
            print(f"| `{read}` | {plain:.0f} ns | {cached:.0f} ns | {cached / plain:.2f} |")


async def fill(endpoints: list[str], name: str, count: int) -> None:
    """Adds jobs concurrently."""
    numbers = iter(range(count))

    async def produce(queue: AsyncQueue) -> None:
        for n in numbers:
            await queue.put(n)

    async with AsyncRaftClient(endpoints, timeout=60) as client:
        await asyncio.gather(*(produce(AsyncQueue(client, name)) for _ in range(PRODUCERS)))


def compare_claims(client: RaftClient, backlogs: list[int], claims: int) -> None:
    """Prints the median time to claim and acknowledge a job."""
    times: dict[int, list[float]] = {backlog: [] for backlog in backlogs}
    for backlog in times:
        asyncio.run(fill(client.endpoints, f"jobs-{backlog}", backlog))
    for _ in range(claims):
        for backlog, samples in times.items():
            queue, began = Queue(client, f"jobs-{backlog}"), time.perf_counter()
            queue.claim().ack()
            samples.append(time.perf_counter() - began)
            queue.put(0)
    medians = {backlog: statistics.median(samples) for backlog, samples in times.items()}
    print("\n| waiting jobs | claim and acknowledge | ratio |\n| --- | --- | --- |")
    for backlog, median in medians.items():
        print(f"| {backlog:,} | {median * 1000:.2f} ms | {median / medians[backlogs[0]]:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--backlogs", type=int, nargs="+", default=[1000, 100_000], help="waiting jobs")
    parser.add_argument("--claims", type=int, default=300, help="measurements for each backlog")
    options = parser.parse_args()
    print("\n".join(machine_notes()))
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        with RaftClient(cluster.endpoints.split(","), timeout=60) as client:
            compare_reads(client)
            compare_claims(client, options.backlogs, options.claims)


if __name__ == "__main__":
    main()

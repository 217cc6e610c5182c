"""Workloads that compare the memory of one node with that of one Redis server."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench_tools import processes_of
from raft_harness import Cluster, Node
from raft_harness.procfs import memory_bytes
from redis_servers import NEEDS_REDIS, REDIS, redis_server
from suite_model import MIB, OURS, Row, Run, Workload

COUNTERS = 1000
HITS = 300_000
CONCURRENT_HITS = 64
KEYS = 1_000_000
KEYS_PER_REQUEST = 1000
VALUE = "x" * 100
DAY = 86_400
TTLS = {"plain": None, "with a TTL": DAY}


@contextmanager
def single_node(run: Run, name: str) -> Iterator[tuple[Node, int]]:
    """Starts a new node with default settings. Returns it with its process ID."""
    with Cluster(run.directory / name, size=1) as cluster:
        cluster.start()
        yield cluster[0], processes_of(cluster)[0].pid


def counter_name(hit: int) -> str:
    """Returns a name like those of a rate limiter. Consecutive hits go to different counters."""
    return f"limits/LIMITER/client-{hit % COUNTERS:04}/login/1000/1/day"


def batches(count: int) -> Iterator[range]:
    return (range(first, min(first + KEYS_PER_REQUEST, count)) for first in range(0, count, KEYS_PER_REQUEST))


def key_name(number: int) -> str:
    """Returns a key of 16 bytes."""
    return f"key/{number:012}"


async def hit_counters(node: Node, hits: int) -> None:
    """Sends each hit as a request of its own, so that it has its own log entry, as in an application."""
    from raft_py import AsyncRaftClient

    async def send(first: int) -> None:
        for hit in range(first, hits, CONCURRENT_HITS):
            await client.increment(counter_name(hit), ttl=DAY)

    async with AsyncRaftClient([node.address], timeout=60) as client:
        await asyncio.gather(*map(send, range(CONCURRENT_HITS)))


def record_memory(run: Run, pid: int, system: str) -> None:
    found = memory_bytes(pid)
    run.record("peak", found["VmHWM"] / MIB, system)
    run.record("anonymous", found["RssAnon"] / MIB, system)


def measure_counters(run: Run) -> None:
    from redis import Redis

    hits = run.scaled(HITS)
    with single_node(run, OURS) as (node, pid):
        asyncio.run(hit_counters(node, hits))
        record_memory(run, pid, OURS)
        assert sum(node.store().values()) == hits, "the counters lack hits"
    with redis_server(run.directory) as (port, pid), Redis("127.0.0.1", port) as redis:
        for batch in batches(hits):
            pipeline = redis.pipeline(transaction=False)
            for name in map(counter_name, batch):
                pipeline.incr(name).expire(name, DAY, nx=True)
            pipeline.execute()
        record_memory(run, pid, REDIS)


def our_growth(run: Run, count: int, ttl: int | None) -> int:
    """Returns by how many bytes the keys raise the memory of a new node."""
    fields = {"value": VALUE, "ttl_ms": 1000 * ttl} if ttl else {"value": VALUE}
    with single_node(run, f"{OURS}-{ttl}") as (node, pid):
        before = memory_bytes(pid)["VmRSS"]
        for batch in batches(count):
            sets = [{"set": {"key": key_name(number), **fields}} for number in batch]
            node.http.post("/api/txn", {"then": sets}, timeout=60).ok()
        return memory_bytes(pid)["VmRSS"] - before


def redis_growth(run: Run, count: int, ttl: int | None) -> int:
    """Returns by how many bytes the keys raise the memory of a new Redis server."""
    from redis import Redis

    with redis_server(run.directory) as (port, pid), Redis("127.0.0.1", port) as redis:
        before = memory_bytes(pid)["VmRSS"]
        for batch in batches(count):
            pipeline = redis.pipeline(transaction=False)
            for number in batch:
                pipeline.set(key_name(number), VALUE, ex=ttl)
            pipeline.execute()
        return memory_bytes(pid)["VmRSS"] - before


def measure_keys(run: Run) -> None:
    count = run.scaled(KEYS)
    for metric, ttl in TTLS.items():
        run.record(metric, our_growth(run, count, ttl) / count, OURS)
        run.record(metric, redis_growth(run, count, ttl) / count, REDIS)


COUNTER_ROWS = [
    Row("peak", f"Peak memory with {COUNTERS:,} counters, after {HITS:,} hits", "MiB"),
    Row("anonymous", "… anonymous memory at the end", "MiB"),
]
KEY_ROWS = [
    Row("plain", f"Memory for each of {KEYS:,} keys", "bytes"),
    Row("with a TTL", "… with a TTL", "bytes"),
]
KEY_NEEDS = ("raft-server", *NEEDS_REDIS)

_workload = partial(Workload, paired=True, baseline=REDIS)
WORKLOADS = [
    _workload("counter-memory", measure_counters, COUNTER_ROWS, 60, needs=("raft_py", *KEY_NEEDS)),
    _workload("key-memory", measure_keys, KEY_ROWS, 90, needs=KEY_NEEDS),
]

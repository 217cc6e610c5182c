"""A `Queue` on one node against Redis streams with `appendfsync always`."""

import multiprocessing
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from multiprocessing.queues import SimpleQueue
from multiprocessing.synchronize import Barrier

from raft_harness import Cluster
from redis_servers import NEEDS_REDIS, REDIS, redis_server
from suite_model import OURS, Row, Run, Workload

CONSUMERS = (1, 16)
VALUE = "x" * 256

Connect = Callable[[], Callable[[], None]]
"""Returns a function that puts a job, claims one and acknowledges it."""


def connect_to_node(address: str) -> Callable[[], None]:
    from raft_py import Queue, RaftClient

    queue = Queue(RaftClient([address], timeout=30), "jobs")

    def cycle() -> None:
        queue.put(VALUE)
        with queue.claim() as job:
            assert job.value == VALUE

    return cycle


def connect_to_redis(port: int) -> Callable[[], None]:
    import redis

    client, name = redis.Redis(port=port, protocol=2), multiprocessing.current_process().name

    def cycle() -> None:
        client.xadd("jobs", {"value": VALUE})
        [(_, [(job, fields)])] = client.xreadgroup("workers", name, {"jobs": ">"}, count=1, block=0)
        assert fields[b"value"].decode() == VALUE
        client.xack("jobs", "workers", job)

    return cycle


@contextmanager
def redis_stream(run: Run) -> Iterator[int]:
    """Starts Redis with a consumer group, and returns its port."""
    import redis

    with redis_server(run.directory) as (port, _):
        with redis.Redis(port=port) as client:
            client.xgroup_create("jobs", "workers", mkstream=True)
        yield port


def work(connect: Connect, ready: Barrier, seconds: float, rates: "SimpleQueue[float]") -> None:
    cycle, count = connect(), 0
    cycle()
    ready.wait(60)
    began = time.perf_counter()
    while (elapsed := time.perf_counter() - began) < seconds:
        cycle()
        count += 1
    rates.put(count / elapsed)


def rate(connect: Connect, consumers: int, seconds: float) -> float:
    """Returns the jobs per second of so many processes."""
    context = multiprocessing.get_context("fork")
    ready, rates = context.Barrier(consumers), context.SimpleQueue()
    workers = [context.Process(target=work, args=(connect, ready, seconds, rates)) for _ in range(consumers)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert not any(worker.exitcode for worker in workers), "a consumer has failed"
    return sum(rates.get() for _ in workers)


def measure(run: Run) -> None:
    with Cluster(run.directory / OURS, 1) as cluster, redis_stream(run) as port:
        systems = {
            OURS: partial(connect_to_node, cluster.start()[0].address),
            REDIS: partial(connect_to_redis, port),
        }
        for consumers in CONSUMERS:
            rounds = [
                [rate(connect, consumers, max(0.2, 2 * run.scale)) for connect in systems.values()]
                for _ in range(run.scaled(5))
            ]
            for system, rates in zip(systems, zip(*rounds, strict=True), strict=True):
                run.record(str(consumers), rates, system)


ROWS = [
    Row("1", "Jobs put, claimed and acknowledged on one node, 1 consumer", "/s"),
    Row("16", "… 16 consumers", "/s"),
]
NEEDS = ("raft_py", "raft-server", *NEEDS_REDIS)
WORKLOADS = [Workload("queue", measure, ROWS, 45, paired=True, baseline=REDIS, needs=NEEDS)]

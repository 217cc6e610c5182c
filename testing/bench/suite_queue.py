"""A `Queue` on one node against Redis streams with `appendfsync always`. It needs Redis and redis-py."""

import multiprocessing
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from multiprocessing.queues import SimpleQueue
from multiprocessing.synchronize import Barrier

from raft_harness import Cluster, Process, eventually
from raft_harness.ports import free_ports
from suite_model import OURS, Row, Run, Target, Workload

REDIS = "Redis"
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
def redis_server(run: Run) -> Iterator[tuple[int, int]]:
    """Starts one Redis that syncs each write, and returns its port and its process ID."""
    binary, port = shutil.which("redis-server"), free_ports(1)[0]
    assert binary, "redis-server is not in PATH: install it from Debian or conda-forge"
    (directory := run.directory / f"{REDIS}{port}").mkdir()
    options = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always".split()
    server = Process([binary, *options, "--save", ""], directory / "server.log", directory)
    try:
        eventually(lambda: "Ready to accept" in server.output(), "Redis starts")
        yield port, server.pid
    finally:
        server.kill()


@contextmanager
def redis_stream(run: Run) -> Iterator[int]:
    """Starts Redis with a consumer group, and returns its port."""
    import redis

    with redis_server(run) as (port, _):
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
                run.record(str(consumers), statistics.median(rates), system)


HALF = Target(0.5, relative=True, is_minimum=True)
ROWS = [
    Row("1", "Jobs put, claimed and acknowledged on one node, 1 consumer", "/s", HALF),
    Row("16", "… 16 consumers", "/s", HALF),
]
WORKLOADS = [Workload("queue", measure, ROWS, 70, paired=True, baseline=REDIS, needs_binaries=False)]

"""Celery with a producer and a worker on each of three distant hosts, against one Redis on the first.

The workers import this module.
"""

import json
import os
import random
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from raft_harness import TIMEOUT, Process, eventually
from raft_harness.proxy import LatencyProxy
from raft_harness.web_servers import kill_group
from redis_servers import REDIS, redis_server
from suite_celery import CELERY_NEEDS, application
from suite_model import OURS, Row, Run, Workload
from suite_queue import VALUE
from suite_web import ROUND_TRIP, ThreeHosts

NODES = SimpleNamespace()
# Seconds for which the workers finish a task and become idle, before the next one is sent.
PAUSE = 0.3
# The long tasks: their seconds, the processes of each worker, and the share of those that they keep busy.
TASK_SECONDS, PROCESSES, LOAD = 3.0, 2, 0.6


class Host(NamedTuple):
    """How a host reaches its broker: at Redis's port, at a node's, or as one of the peers."""

    port: int
    node_id: str = ""
    peers: dict[str, str] | None = None


def record_start(path: str, _value: str) -> None:
    with Path(path).open("a") as file:
        file.write(f"{time.monotonic()}\n")


def record_wait(path: str, sent: float, seconds: float) -> None:
    with Path(path).open("a") as file:
        file.write(f"{time.monotonic() - sent}\n")
    time.sleep(seconds)


def application_on(host: Host) -> Any:
    from raft_py import RaftClient, RaftNode

    url = f"redis://127.0.0.1:{host.port}"
    if host.node_id:
        if host.peers:
            options: dict[str, Any] = {"peers": host.peers, "client_only": True, "request_timeout": TIMEOUT}
            store: Any = RaftNode(host.node_id, host.port, **options).start()
        else:
            store = RaftClient([f"127.0.0.1:{host.port}"], timeout=TIMEOUT)
        setattr(NODES, host.node_id, store)
        url = f"raft://{__name__}.NODES.{host.node_id}"
    app = application(url)
    app.task(name="record_start", shared=False)(record_start)
    app.task(name="record_wait", shared=False)(record_wait)
    return app


def run_worker(host: str, *options: str) -> None:
    application_on(Host(*json.loads(host))).worker_main(["worker", "--loglevel", "info", *options])


@contextmanager
def worker(run: Run, host: Host, queue: str, processes: int, *more: str) -> Iterator[None]:
    program = f"import sys, {__name__}; {__name__}.run_worker(*sys.argv[1:])"
    name = f"{queue}-{host.port}-{os.urandom(3).hex()}"
    options = [json.dumps(host), "-Q", queue, "-c", str(processes), "-n", name, *more]
    (log := run.directory / f"workers/{name}.log").parent.mkdir(exist_ok=True)
    env = {"PYTHONPATH": os.pathsep.join(sys.path)}
    process = Process([sys.executable, "-c", program, *options], log, env=env)
    try:
        eventually(lambda: " ready." in process.output(), "the worker is ready", 120)
        yield
    finally:
        kill_group(process)


def wait_for_starts(path: Path, count: int) -> list[float]:
    eventually(lambda: path.read_text().count("\n") >= count, "the tasks start", 120)
    return [float(line) for line in path.read_text().split()]


def latencies(run: Run, producers: Sequence[Any]) -> tuple[float, float]:
    """Returns the mean milliseconds until `delay` returns, and until the task starts."""
    (path := run.directory / "starts").write_text("")
    delays, starts = [], []
    for count, app in enumerate([*producers] * run.scaled(6), 1):
        time.sleep(PAUSE)
        began = time.monotonic()
        result = app.send_task("record_start", [str(path), VALUE])
        delays.append(time.monotonic() - began)
        starts.append(wait_for_starts(path, count)[-1] - began)
        del result  # With Redis, this unsubscribes.
    return 1000 * statistics.mean(delays), 1000 * statistics.mean(starts)


def drain_rate(run: Run, producer: Any, host: Host) -> float:
    """Returns the tasks per second, from the start of the first one to that of the last."""
    (path := run.directory / "starts").write_text("")
    count, queue = max(2, run.scaled(100)), f"backlog{os.urandom(3).hex()}"
    for _ in range(count):
        producer.send_task("record_start", [str(path), VALUE], queue=queue)
    with worker(run, host, queue, 4):
        starts = wait_for_starts(path, count)
    return (count - 1) / (max(starts) - min(starts))


def start_brokers(run: Run, stack: ExitStack) -> dict[str, list[Host]]:
    """Returns the three hosts of each system. The first has the leader, or Redis."""
    cluster = stack.enter_context(ThreeHosts(run.directory / OURS)).start()
    near, _ = stack.enter_context(redis_server(run.directory))
    far = stack.enter_context(LatencyProxy(near, ROUND_TRIP / 2)).port
    peers, leader = {it.node_id: it.address for it in cluster}, eventually(cluster.leader, "a leader")
    followers = [
        Host(it.port, it.node_id, peers | {it.node_id: f"127.0.0.1:{it.port}"})
        for it in cluster
        if it is not leader
    ]
    return {
        # A client with several endpoints would discover the leader's proxy, and use it on the same host.
        OURS: [Host(leader.port, leader.node_id), *followers],
        REDIS: [Host(port) for port in (near, far, far)],
    }


def start_programs(run: Run, stack: ExitStack, hosts: Sequence[Host], processes: int) -> list[Any]:
    """Starts a worker on each host, and returns a producer for each."""
    producers = [stack.enter_context(application_on(host)) for host in hosts]
    for host in hosts:
        stack.enter_context(worker(run, host, "celery", processes))
    latencies(run, producers)  # This opens the connections.
    return producers


def waits(run: Run, producers: Sequence[Any], path: Path) -> list[float]:
    """Sends long tasks at random times, which are the same in each call. Returns the milliseconds from each
    `delay` until its task starts."""
    path.write_text("")
    count, choose, due = max(2, run.scaled(120)), random.Random(0), time.monotonic()
    tasks_per_second = LOAD * PROCESSES * len(producers) / TASK_SECONDS
    for _ in range(count):
        due += choose.expovariate(tasks_per_second)
        time.sleep(max(0, due - time.monotonic()))
        choose.choice(producers).send_task("record_wait", [str(path), time.monotonic(), TASK_SECONDS])
    return [1000 * seconds for seconds in wait_for_starts(path, count)]


def measure_waits(run: Run) -> None:
    """Both systems run at the same time, because their tasks only sleep."""
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        running = {
            system: start_programs(run, stack, hosts, PROCESSES)
            for system, hosts in start_brokers(run, stack).items()
        }
        results = {it: pool.submit(waits, run, running[it], run.directory / f"{it}-waits") for it in running}
        for system, result in results.items():
            run.record("median", statistics.median(result.result()), system)
            run.record("p95", statistics.quantiles(result.result(), n=20, method="inclusive")[-1], system)


def measure(run: Run) -> None:
    with ExitStack() as stack:
        hosts = start_brokers(run, stack)
        producers = {system: start_programs(run, stack, hosts[system], 1) for system in hosts}
        rounds = [
            [
                (*latencies(run, producers[it]), drain_rate(run, producers[it][0], hosts[it][1]))
                for it in hosts
            ]
            for _ in range(run.scaled(5))
        ]
    for system, results in zip(hosts, zip(*rounds, strict=True), strict=True):
        for row, values in zip(ROWS, zip(*results, strict=True), strict=True):
            run.record(row.metric, values, system)


ROWS = [
    Row("delay", "Celery's `delay` with three producers and three workers on hosts 30 ms apart", "ms"),
    Row("start", "… from `delay` until the task starts", "ms"),
    Row("drain", "… a worker with four processes drains a backlog", "/s"),
]
WAIT_ROWS = [
    Row("median", "Median wait of Celery tasks of 3 s, with three workers 30 ms apart at 60 % load", "ms"),
    Row("p95", "… their p95", "ms"),
]
WORKLOADS = [
    Workload("celery-hosts", measure, ROWS, 240, paired=True, baseline=REDIS, needs=CELERY_NEEDS),
    Workload("celery-waits", measure_waits, WAIT_ROWS, 140, paired=True, baseline=REDIS, needs=CELERY_NEEDS),
]

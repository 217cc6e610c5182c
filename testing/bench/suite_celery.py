"""A Celery worker on our broker and backend, against Redis with `appendfsync always`.

The workers import this module.
"""

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from raft_harness import Cluster, Process, procfs
from raft_harness.web_servers import kill_group
from redis_servers import REDIS, redis_server
from suite_model import OURS, Row, Run, Workload
from suite_queue import NEEDS, VALUE


def length(value: str) -> int:
    return len(value)


def application(url: str) -> Any:
    import raft_py.celery  # noqa: F401
    from celery import Celery

    app = Celery(broker=url, backend=url, set_as_current=False, task_acks_late=True)
    app.task(name="length", shared=False)(length)
    return app


@contextmanager
def worker(run: Run, url: str) -> Iterator[Any]:
    """Starts a worker, and returns its application and its process ID once it has run a task."""
    program = f"import suite_celery; suite_celery.application({url!r}).worker_main(['worker', '-c', '2'])"
    env = {"PYTHONPATH": os.pathsep.join(sys.path)}
    (log := run.directory / "workers/all.log").parent.mkdir(exist_ok=True)
    process = Process([sys.executable, "-c", program], log, env=env)
    try:
        with application(url) as app:
            app.send_task("length", [VALUE]).get(60)
            yield app, process.pid
    finally:
        kill_group(process)


def cpu_seconds(pids: Sequence[int]) -> float:
    """Of these processes with their children, and of this one."""
    tree = [pid for parent in pids for pid in (parent, *procfs.descendants(parent))]
    stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in tree)
    return time.process_time() + sum(int(it[11]) + int(it[12]) for it in stats) / os.sysconf("SC_CLK_TCK")


def one_round(app: Any, pids: Sequence[int], count: int) -> tuple[float, float]:
    """Returns the tasks per second, and the microseconds of CPU time for each."""
    began, used = time.perf_counter(), cpu_seconds(pids)
    results = [app.send_task("length", [VALUE]) for _ in range(count)]
    assert app.GroupResult("round", results).get(120) == [len(VALUE)] * count
    return count / (time.perf_counter() - began), (cpu_seconds(pids) - used) / count * 1e6


def measure(run: Run) -> None:
    for nodes in (1, 3):
        with ExitStack() as stack:
            cluster = stack.enter_context(Cluster(run.directory / f"{OURS}{nodes}", nodes)).start()
            port, redis = stack.enter_context(redis_server(run.directory))
            ours, our_worker = stack.enter_context(worker(run, f"raft://{cluster.endpoints}"))
            theirs, their_worker = stack.enter_context(worker(run, f"redis://127.0.0.1:{port}"))
            systems = {
                OURS: (ours, [our_worker, *(node.process.pid for node in cluster)]),
                REDIS: (theirs, [their_worker, redis]),
            }
            rounds = [
                [one_round(*it, run.scaled(1000)) for it in systems.values()] for _ in range(run.scaled(5))
            ]
            for system, results in zip(systems, zip(*rounds, strict=True), strict=True):
                for metric, values in zip(("rate", "cpu"), zip(*results, strict=True), strict=True):
                    run.record(f"{metric} {nodes}", values, system)


ROWS = [
    Row("rate 1", "Celery tasks through a worker, one node", "/s"),
    Row("rate 3", "… three nodes", "/s"),
    Row("cpu 1", "CPU time of all processes for a Celery task, one node", "µs"),
    Row("cpu 3", "… three nodes", "µs"),
]
WORKLOADS = [Workload("celery", measure, ROWS, 180, paired=True, baseline=REDIS, needs=(*NEEDS, "Celery"))]

"""A Celery worker on our broker and backend, against Redis with `appendfsync always`.

The workers import this module.
"""

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from raft_harness import Cluster, Process, procfs
from raft_harness.web_servers import kill_group
from redis_servers import REDIS, redis_server
from suite_model import OURS, Row, Run, Workload
from suite_queue import NEEDS, VALUE


class Pool(NamedTuple):
    """How a worker starts: the code that must run before all imports, and its options."""

    prelude: str
    options: Sequence[str]


PREFORK = Pool("", ["-c", "2"])
# The tasks go to the first queue, which is Celery's default. The worker waits for the others meanwhile.
QUEUES = ["celery", *(f"idle{n}" for n in range(15))]
GEVENT = Pool(
    "from gevent import monkey; monkey.patch_all()",
    ["--pool", "gevent", "-c", "100", "--task-events", "--queues", ",".join(QUEUES)],
)


def length(value: str) -> int:
    return len(value)


def application(url: str) -> Any:
    import raft_py.celery  # noqa: F401
    from celery import Celery

    app = Celery(broker=url, backend=url, set_as_current=False, task_acks_late=True)
    app.task(name="length", shared=False)(length)
    return app


@contextmanager
def worker(run: Run, url: str, pool: Pool) -> Iterator[Any]:
    """Starts a worker, and returns its application and its process ID once it has run a task."""
    arguments = ["worker", *pool.options]
    program = (
        f"{pool.prelude}\nimport suite_celery; suite_celery.application({url!r}).worker_main({arguments})"
    )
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


def compare(run: Run, nodes: int, pool: Pool) -> dict[str, list[tuple[float, float]]]:
    """Returns the results of each system's rounds. The systems take turns."""
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(run.directory / f"{OURS}{nodes}", nodes)).start()
        port, redis = stack.enter_context(redis_server(run.directory))
        ours, our_worker = stack.enter_context(worker(run, f"raft://{cluster.endpoints}", pool))
        theirs, their_worker = stack.enter_context(worker(run, f"redis://127.0.0.1:{port}", pool))
        our_pids = [our_worker, *(node.process.pid for node in cluster)]
        results: dict[str, list[tuple[float, float]]] = {OURS: [], REDIS: []}
        for _ in range(run.scaled(5)):
            results[OURS].append(one_round(ours, our_pids, run.scaled(1000)))
            results[REDIS].append(one_round(theirs, [their_worker, redis], run.scaled(1000)))
        return results


def measure(run: Run) -> None:
    for nodes in (1, 3):
        for system, rounds in compare(run, nodes, PREFORK).items():
            run.record(f"rate {nodes}", [rate for rate, _ in rounds], system)
            run.record(f"cpu {nodes}", [cpu for _, cpu in rounds], system)


def measure_gevent(run: Run) -> None:
    for system, rounds in compare(run, 1, GEVENT).items():
        run.record("time", [1e6 / rate for rate, _ in rounds], system)
        run.record("cpu", [cpu for _, cpu in rounds], system)


ROWS = [
    Row("rate 1", "Celery tasks through a worker, one node", "/s"),
    Row("rate 3", "… three nodes", "/s"),
    Row("cpu 1", "CPU time of all processes for a Celery task, one node", "µs"),
    Row("cpu 3", "… three nodes", "µs"),
]
GEVENT_ROWS = [
    Row("time", "Time for a Celery task through a gevent worker with 16 queues and events", "µs"),
    Row("cpu", "… CPU time of all processes", "µs"),
]
CELERY_NEEDS = (*NEEDS, "Celery")
GEVENT_NEEDS = (*CELERY_NEEDS, "gevent")
WORKLOADS = [
    Workload("celery", measure, ROWS, 180, paired=True, baseline=REDIS, needs=CELERY_NEEDS),
    Workload(
        "celery-gevent", measure_gevent, GEVENT_ROWS, 90, paired=True, baseline=REDIS, needs=GEVENT_NEEDS
    ),
]

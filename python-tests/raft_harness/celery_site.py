"""Runs Celery's programs, for an application whose tasks record their runs in a file."""

import contextlib
import json
import runpy
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from raft_harness import Process, eventually
from raft_harness.python_binding import environment
from raft_harness.web_servers import kill_group

APPLICATION = """
import json, os, pathlib, time
import raft_py.celery
from celery import Celery, signals
from celery.exceptions import Reject
from celery.schedules import crontab

HERE = pathlib.Path(__file__).parent
app = Celery("tasks", broker={url!r}, set_as_current=False)
app.conf.update({settings})

def record(event, name):
    with open(HERE / event, "a") as file:
        file.write(json.dumps([name, time.time()]) + "\\n")

@app.task(name="run", shared=False)
def run(name, until="."):
    record("run", name)
    while not (HERE / until).exists():
        time.sleep(0.05)

@app.task(name="reject_once", bind=True, shared=False)
def reject_once(self, name):
    record("run", name)
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)

if name := os.environ.get("PROGRAM"):
    for event in ("worker_ready", "task_received", "task_revoked", "after_task_publish"):
        getattr(signals, event).connect(lambda signal, **_: record(signal.name, name), weak=False)
"""


@contextlib.contextmanager
def celery(directory: Path, subcommand: str, *options: str, **env: str) -> Iterator[Process]:
    """Runs a subcommand for the directory's `tasks.py`."""
    command = [sys.executable, "-m", "celery", "--app", "tasks", subcommand, *options]
    log = directory / f"{env.get('PROGRAM', subcommand)}.log"
    process = Process(command, log, directory, environment() | env)
    try:
        yield process
    finally:
        kill_group(process)
        print(process.output())


class Site(contextlib.ExitStack):
    """The application and its processes. `settings` is source code."""

    def __init__(self, directory: Path, url: str, settings: str = "") -> None:
        super().__init__()
        self.directory = directory
        directory.mkdir(exist_ok=True)
        (directory / "tasks.py").write_text(APPLICATION.format(url=url, settings=settings))
        self.app = self.enter_context(runpy.run_path(str(directory / "tasks.py"))["app"])

    def start(self, name: str, *command: str, **env: str) -> Process:
        return self.enter_context(celery(self.directory, *command, PROGRAM=name, **env))

    def run_script(self, script: str, name: str, **env: str) -> Process:
        """Starts a script that can import `tasks`, with the name as its argument."""
        log = self.directory / f"script-{name}.log"
        process = Process([sys.executable, "-c", script, name], log, self.directory, environment() | env)
        self.callback(kill_group, process)
        return process

    def worker(self, name: str, *options: str, **env: str) -> Process:
        """Starts a worker for one task at a time, and waits until it is ready."""
        process = self.start(name, "worker", "-c", "1", "-n", name, *options, **env)
        self.wait("worker_ready", name)
        return process

    def send(self, *arguments: str, task: str = "run", **options: Any) -> Any:
        return self.app.send_task(task, arguments, **options)

    def records(self, event: str) -> list[tuple[str, float]]:
        """The names and times of the runs, or those of the programs that got a signal of Celery."""
        (path := self.directory / event).touch()
        return [tuple(json.loads(line)) for line in path.read_text().split("\n")[:-1]]

    def counts(self, event: str = "run") -> Counter[str]:
        return Counter(name for name, _ in self.records(event))

    def wait(self, event: str, name: str, count: int = 1) -> None:
        eventually(lambda: self.counts(event)[name] >= count, f"{name} has {count} of {event}", 120)

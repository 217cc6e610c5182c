"""examples/python/service.py in three processes, under uvicorn and gunicorn, through an outage."""

import ast
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import Http, Process, Unreachable, eventually
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_py import RaftClient

SERVICE = REPOSITORY / "examples/python/service.py"
# Even the short outage is longer than the timeout that `MAIN` sets for calls.
OUTAGE = float(os.environ.get("RAFT_OUTAGE_SECONDS", "1.5"))
# Moves the service to free ports, and shows what ends its jobs.
MAIN = """
import concurrent.futures, raft_py
real, peers = raft_py.RaftNode, {peers!r}
raft_py.RaftNode = lambda name, _port, **more: real(
    name, int(peers[name].partition(":")[2]), peers=peers, request_timeout={timeout}, **more
)

class Shown(concurrent.futures.ThreadPoolExecutor):
    def submit(self, *job):
        begun = super().submit(*job)
        begun.add_done_callback(lambda done: print("ended:", repr(done.exception()), flush=True))

import service
service.ThreadPoolExecutor, app = Shown, service.app
"""


class Service:
    """Three processes. The first runs under gunicorn, which forks after it has imported the service."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.ports = directory, free_ports(3)
        self.peers = {f"node_{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}
        (directory / "main.py").write_text(MAIN.format(peers=self.peers, timeout=min(5, OUTAGE / 1.5)))
        self.processes = [self._start(n) for n in range(3)]

    def _start(self, n: int) -> Process:
        uvicorn = ["uvicorn", "--port", str(self.ports[n])]
        gunicorn = ["gunicorn", "--preload", "-k", "asgi", "--bind", f"127.0.0.1:{self.ports[n]}"]
        env = {"NODE": str(n), "PYTHONPATH": str(SERVICE.parent), "PYTHONDONTWRITEBYTECODE": "1"}
        command = [sys.executable, "-m", *(uvicorn if n else gunicorn), "main:app"]
        return Process(
            command, self.directory / f"log{n}", self.directory, {**env, "HOME": str(self.directory)}
        )

    def kill(self, n: int) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.processes[n].pid, signal.SIGKILL)
        self.processes[n].wait()

    def restart(self, n: int) -> None:
        self.processes[n] = self._start(n)

    def visit(self, n: int, name: str) -> Any:
        """The response of a process, or None if it does not respond."""
        door = Http("127.0.0.1", self.ports[n])
        try:
            answer = door.request("PUT", f"/users/{name}")
            return answer.json() if answer.status == 200 else None
        except Unreachable:
            return None
        finally:
            door.close()

    def greets(self, n: int, name: str, greeting: str) -> Any:
        answer = self.visit(n, name)
        return answer and answer["greeting"] == greeting and answer["first_seen"]

    def reports(self, n: int, users: int) -> bool:
        return f"report: {users} users" in self.processes[n].output()


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    running = Service(tmp_path)
    yield running
    for n, process in enumerate(running.processes):
        running.kill(n)
        print(process.output())


def test_it_has_25_lines() -> None:
    text = SERVICE.read_text()
    code = text.splitlines()[ast.parse(text).body[0].end_lineno :]
    assert len([line for line in code if line]) <= 25


@pytest.mark.deadline(300)
@pytest.mark.parametrize("survivor", [0, 1] if "RAFT_OUTAGE_SECONDS" in os.environ else [0])
def test_it_survives_an_outage_of_the_majority(service: Service, survivor: int) -> None:
    def all_greet(name: str, greeting: str) -> set[float]:
        client.set("config/greeting", greeting)
        return {eventually(partial(service.greets, n, name, greeting), greeting, 60) for n in range(3)}

    with RaftClient(list(service.peers.values()), timeout=60) as client:
        first_seen = all_greet("ann", "Hello")
        assert len(first_seen) == 1, "they share one dictionary"
        eventually(partial(service.reports, survivor, 1), "the job runs", 60)
        others = {0, 1, 2} - {survivor}
        for n in others:
            service.kill(n)
        time.sleep(OUTAGE)
        for n in others:
            service.restart(n)
        assert all_greet("ann", "Welcome back") == first_seen
        all_greet("bob", "Hi")
    # The killed processes stay in the lock's queue until their leases expire.
    if "RAFT_OUTAGE_SECONDS" in os.environ:
        eventually(partial(service.reports, survivor, 2), "the job runs again", 60)
    assert not [process for process in service.processes if "ended:" in process.output()]

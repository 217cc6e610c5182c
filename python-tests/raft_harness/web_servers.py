"""Helpers for servers with worker processes."""

import json
import os
import signal
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from raft_harness.process import Process
from raft_harness.waiting import eventually


def fetch(port: int, path: str = "/", method: str = "GET") -> Any:
    """Makes one request on a new connection, and returns its JSON."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request(method, path, headers={"Connection": "close"})
        response = connection.getresponse()
        body = response.read()
    assert response.status == 200, body
    return json.loads(body)


def first_response(port: int) -> Any:
    """Waits until the server listens, and returns its response."""

    def attempt() -> Any:
        with suppress(ConnectionRefusedError):
            return fetch(port)

    return eventually(attempt, "the server responds", 120, 0.2)


def hosting_process(data_dir: Path) -> int:
    """The process that last started the node."""
    return int((data_dir / "lock").read_text())


def kill_group(process: Process) -> None:
    """Kills a process with its workers."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.child.communicate()

"""A program for each interface, which makes the calls of a job queue that it is told to.

An agent connects to RAFT_ENDPOINTS. It reads lines of fields between tabs, where `-` is none and values are
JSON, and holds at most one job. It responds to each line with `{"ok":RESULT}` or `{"error":CODE}`.
For `result`, the reasons `job_failed` and `job_not_found` replace the code.

    put QUEUE VALUE DELAY_MS UNIQUE PERIOD_MS   the ID
    claim QUEUE TTL_MS MAX_ATTEMPTS HAS_RESULT  {id, value, attempt, token}, once there is a job
    report PROGRESS, ack RESULT COUNTER         whether the job was held; `ack` also increments that key
    release ERROR, postpone                     null
    info QUEUE ID                               as GET /api/queues/job without the ID, or null
    result QUEUE ID                             the result, once there is one
    cancel QUEUE ID RUNNING                     whether there was such a job
    retry QUEUE ID, discard QUEUE ID            the same
    counts QUEUE                                [waiting, running, delayed, failed]
"""

import json
import select
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Self

from raft_harness.c_toolchain import prefix
from raft_harness.doc_runner import EXAMPLES
from raft_harness.process import PYTHON_TESTS, clean_environment
from raft_harness.skip_report import require_built
from raft_harness.waiting import TIMEOUT

# No test waits this long, so none passes because a claim has expired.
LONG_TTL_MS = 300_000
NO_RESULT = object()


class CallFailed(Exception):
    """Its argument is the code of the failure."""


class AgentExited(Exception):
    """The agent has exited instead of responding."""


@cache
def command(interface: str) -> list[str | Path]:
    if interface == "c":
        source = PYTHON_TESTS / "data/job_agent.c"
        return [prefix().compile(source, prefix().directory / "job_agent", "cc", "-std=c11")]
    if interface == "rust":
        return [require_built(EXAMPLES / "job_agent")]
    return [sys.executable, PYTHON_TESTS / "data/job_agent.py", interface]


class Agent:
    def __init__(self, interface: str, endpoints: str, directory: Path) -> None:
        env = {**clean_environment(), "RAFT_ENDPOINTS": endpoints, "PYTHONPATH": str(PYTHON_TESTS)}
        pipe = subprocess.PIPE
        self.interface = interface
        self.process = subprocess.Popen(command(interface), stdin=pipe, stdout=pipe, cwd=directory, env=env)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(BrokenPipeError), self.process:
            self.process.kill()

    def send(self, *fields: object) -> None:
        assert self.process.stdin
        line = "\t".join("-" if field is None else str(field) for field in fields)
        try:
            self.process.stdin.write(f"{line}\n".encode())
            self.process.stdin.flush()
        except BrokenPipeError:
            raise AgentExited(self.interface) from None

    def has_responded(self, timeout: float) -> bool:
        return bool(select.select([self.process.stdout], [], [], timeout)[0])

    def receive(self) -> Any:
        assert self.process.stdout
        assert self.has_responded(3 * TIMEOUT), f"the agent for {self.interface} does not respond"
        line = self.process.stdout.readline()
        if not line.endswith(b"\n"):
            raise AgentExited(self.interface)
        response = json.loads(line)
        if "error" in response:
            raise CallFailed(response["error"])
        return response["ok"]

    def ask(self, *fields: object) -> Any:
        self.send(*fields)
        return self.receive()

    def put(
        self, queue: str, value: Any, delay_ms: int = 0, unique: str | None = None, period_ms: int = 0
    ) -> str:
        return str(self.ask("put", queue, json.dumps(value), delay_ms, unique, period_ms))

    def claim(
        self, queue: str, ttl_ms: int = LONG_TTL_MS, max_attempts: int = 5, has_result: bool = True
    ) -> Any:
        """The CLI must know in advance whether the job will have a result."""
        return self.ask("claim", queue, ttl_ms, max_attempts, int(has_result))

    def report(self, progress: Any) -> bool:
        return bool(self.ask("report", json.dumps(progress)))

    def ack(self, result: Any = NO_RESULT, counter: str | None = None) -> bool:
        return bool(self.ask("ack", None if result is NO_RESULT else json.dumps(result), counter))

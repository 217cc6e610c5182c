"""The agents of raft_harness/job_agents.py for Python, asyncio, HTTP and the CLI."""

import asyncio
import base64
import contextlib
import inspect
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from raft_harness import TIMEOUT, eventually
from raft_harness.cli import client_command
from raft_harness.http import Http, Unreachable
from raft_harness.job_agents import CallFailed
from raft_py import AsyncQueue, AsyncRaftClient, Key, Queue, RaftClient, RaftError

ENDPOINTS = os.environ["RAFT_ENDPOINTS"]
STATES = ("waiting", "running", "delayed", "failed")


def decoded(text: str) -> Any:
    return json.loads(text, object_hook=lambda it: base64.b64decode(it["$base64"]) if "$base64" in it else it)


def encoded(data: bytes) -> dict[str, str]:
    return {"$base64": base64.b64encode(data).decode()}


def without_none(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def without_id(info: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in info.items() if name != "id"}


def result_of(info: dict[str, Any] | None) -> Any:
    if info is None or info["state"] == "failed":
        raise CallFailed("job_not_found" if info is None else "job_failed")
    return info["result"]


class Python:
    def __init__(self, is_async: bool) -> None:
        self.loop = asyncio.new_event_loop()
        self.kind: Any = AsyncQueue if is_async else Queue
        self.client = (AsyncRaftClient if is_async else RaftClient)(timeout=TIMEOUT)

    def wait(self, result: Any) -> Any:
        return self.loop.run_until_complete(result) if inspect.isawaitable(result) else result

    def queue(self, name: str, **options: Any) -> Any:
        return self.kind(self.client, name, **options)

    def put(self, queue: str, value: str, delay_ms: str, unique: str | None, period_ms: str) -> Any:
        options = without_none(
            delay=int(delay_ms) / 1000, unique=unique, period=int(period_ms) / 1000 or None
        )
        return self.wait(self.queue(queue).put(decoded(value), **options))

    def claim(self, queue: str, ttl_ms: str, max_attempts: str, _has_result: str) -> Any:
        self.job = self.wait(
            self.queue(queue, ttl=int(ttl_ms) / 1000, max_attempts=int(max_attempts)).claim()
        )
        return {name: getattr(self.job, name) for name in ("id", "value", "attempt", "token")}

    def report(self, progress: str) -> Any:
        return self.wait(self.job.report(decoded(progress)))

    def ack(self, result: str | None, counter: str | None) -> Any:
        then = [Key(counter).increment()] if counter else []
        return self.wait(self.job.ack(then) if result is None else self.job.ack(then, result=decoded(result)))

    def release(self, error: str) -> None:
        """Python records the exception that ends the job's block."""

        async def fail() -> None:
            async with self.job:
                raise OSError(error)

        with contextlib.suppress(OSError):
            if self.kind is AsyncQueue:
                self.wait(fail())
            else:
                with self.job:
                    raise OSError(error)

    def postpone(self) -> None:
        self.wait(self.job.postpone(0))

    def info(self, queue: str, job_id: str) -> Any:
        info = self.wait(self.queue(queue).job(job_id))
        names = ("state", "attempt", "value", "progress", "result", "error")
        return info and without_none(**{name: getattr(info, name) for name in names})

    def result(self, queue: str, job_id: str) -> Any:
        return self.wait(self.queue(queue).result(job_id))

    def cancel(self, queue: str, job_id: str, running: str) -> Any:
        return self.wait(self.queue(queue).cancel(job_id, running=running == "1"))

    def retry(self, queue: str, job_id: str) -> bool:
        return bool(self.wait(self.queue(queue).retry_failed(job_id)))

    def discard(self, queue: str, job_id: str) -> bool:
        return bool(self.wait(self.queue(queue).discard_failed(job_id)))

    def counts(self, queue: str) -> Any:
        counts = self.wait(self.queue(queue).counts())
        return [counts.waiting, counts.claimed, counts.delayed, counts.failed]


class PlainHttp:
    """A program without a library. Its jobs are shorter than their TTL, so it renews no claim."""

    def __init__(self) -> None:
        addresses = [endpoint.rpartition(":") for endpoint in ENDPOINTS.split(",")]
        self.nodes = [Http(host, int(port)) for host, _, port in addresses]

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Retries at the next node. Returns None for 404."""
        # A unique put is safe to retry by itself.
        headers = {"Idempotency-Key": uuid.uuid4().hex} if body and "unique" not in body else {}
        while True:
            with contextlib.suppress(Unreachable):
                response = self.nodes[0].request(method, f"/api/queues/{path}", body, headers)
                if response.status in (200, 404):
                    return response.json() if response.status == 200 else None
                if response.status < 500:
                    raise CallFailed(response.code)
            self.nodes.append(self.nodes.pop(0))
            time.sleep(0.1)

    def get(self, path: str, **query: Any) -> Any:
        return self.request("GET", f"{path}?{urlencode(query)}")

    def post(self, path: str, **fields: Any) -> Any:
        return self.request("POST", path, without_none(**fields))

    def put(self, queue: str, value: str, delay_ms: str, unique: str | None, period_ms: str) -> Any:
        options = {"delay_ms": int(delay_ms) or None, "unique": unique, "period_ms": int(period_ms) or None}
        if int(delay_ms) > 0:  # A retry must be the same command.
            options["due_ms"] = int(1000 * time.time()) + int(delay_ms)
        return self.post("put", queue=queue, values=[json.loads(value)], **options)["ids"][0]

    def claim(self, queue: str, ttl_ms: str, max_attempts: str, _has_result: str) -> Any:
        self.max_attempts = int(max_attempts)
        options = {"queue": queue, "ttl_ms": int(ttl_ms), "max_attempts": self.max_attempts}
        while not (jobs := self.post("claim", **options)["jobs"]):
            self.get("wait", queue=queue, wait_ms=1000)
        self.held = {"queue": queue, "id": jobs[0]["id"], "token": jobs[0]["token"]}
        return {name: jobs[0][name] for name in ("id", "value", "attempt", "token")}

    def report(self, progress: str) -> Any:
        return self.post("report", **self.held, progress=json.loads(progress))["succeeded"]

    def ack(self, result: str | None, counter: str | None) -> Any:
        then = counter and [{"increment": {"key": counter, "by": 1}}]
        return self.post("ack", **self.held, result=result and json.loads(result), then=then)["succeeded"]

    def release(self, error: str) -> None:
        self.post("release", **self.held, error=error, max_attempts=self.max_attempts)

    def postpone(self) -> None:
        self.post("release", **self.held, postpone=True)

    def info(self, queue: str, job_id: str) -> Any:
        info = self.get("job", queue=queue, id=job_id)
        return info and without_id(info)

    def result(self, queue: str, job_id: str) -> Any:
        while True:
            info = self.get("job", queue=queue, id=job_id, wait_ms=1000)
            if info is None or info["state"] in ("done", "failed"):
                return result_of(info)

    def cancel(self, queue: str, job_id: str, running: str) -> Any:
        return self.post("cancel", queue=queue, id=job_id, running=running == "1")["succeeded"]

    def resolve(self, queue: str, job_id: str, retry: bool) -> bool:
        listed = [job for job in self.get("jobs", queue=queue, state="failed")["jobs"] if job["id"] == job_id]
        for job in listed:
            self.post("failed", queue=queue, id=job_id, revision=job["revision"], retry=retry)
        return bool(listed)

    def retry(self, queue: str, job_id: str) -> bool:
        return self.resolve(queue, job_id, True)

    def discard(self, queue: str, job_id: str) -> bool:
        return self.resolve(queue, job_id, False)

    def counts(self, queue: str) -> Any:
        counts = self.get("counts", queue=queue)
        return [counts[state] for state in STATES]


class Cli:
    """Holds a job in `queue work --once`, whose command waits for a file with its exit code."""

    SCRIPT = """cat >value; echo $$ $RAFT_JOB_ID $RAFT_JOB_ATTEMPT $RAFT_FENCING_TOKEN >new; mv new claim
        until [ -e code ]; do sleep 0.02; done; cat result; exit $(cat code)"""

    def __init__(self) -> None:
        self.command = [*client_command(ENDPOINTS), "--output", "json", "queue"]

    def run(self, *arguments: str, stdin: bytes = b"", **env: str) -> subprocess.CompletedProcess[bytes]:
        command = [*self.command, *arguments]
        done = subprocess.run(command, input=stdin, capture_output=True, env=os.environ | env, check=False)
        if done.returncode not in (0, 1):
            raise CallFailed(json.loads(done.stderr)["code"] if done.stderr[:1] == b"{" else "bad_request")
        return done

    def run_with_value(self, value: str, *arguments: str, **env: str) -> subprocess.CompletedProcess[bytes]:
        data = decoded(value)
        flag, stdin = ("--bytes", data) if isinstance(data, bytes) else ("--json", value.encode())
        return self.run(*arguments, "-", flag, stdin=stdin, **env)

    def put(self, queue: str, value: str, delay_ms: str, unique: str | None, period_ms: str) -> Any:
        options = [f"--delay={delay_ms}ms"]
        options += [] if unique is None else [f"--unique={unique}"]
        options += [f"--period={period_ms}ms"] if int(period_ms) else []
        return json.loads(self.run_with_value(value, "put", *options, queue).stdout)["id"]

    def claim(self, queue: str, ttl_ms: str, max_attempts: str, has_result: str) -> Any:
        self.queue = queue
        self.directory = Path(tempfile.mkdtemp(dir=Path.cwd()))
        options = [f"--ttl={ttl_ms}ms", f"--max-attempts={max_attempts}", "--once"]
        options += ["--keep-result=1h"] if has_result == "1" else []
        command = [*self.command, "work", queue, *options, "--", "sh", "-c", self.SCRIPT]
        guard = ["setpriv", "--pdeathsig", "KILL"]
        self.worker = subprocess.Popen([*guard, *command], cwd=self.directory, stdout=subprocess.DEVNULL)
        claim = self.directory / "claim"
        eventually(lambda: claim.exists() or self.worker.poll() is not None, "it has a job")
        if not claim.exists():
            raise CallFailed("bad_request" if self.worker.returncode == 2 else "unreachable")
        self.pid, self.id, attempt, self.token = claim.read_text().split()
        return {"id": self.id, "value": self.value(), "attempt": int(attempt), "token": int(self.token)}

    def value(self) -> Any:
        """The command gets no type, and the scenarios have no string that is also JSON."""
        data = (self.directory / "value").read_bytes()
        for parse in (json.loads, bytes.decode):
            with contextlib.suppress(ValueError):
                return parse(data)
        return data

    def report(self, progress: str) -> bool:
        env = {"RAFT_JOB_ID": self.id, "RAFT_FENCING_TOKEN": self.token}
        return self.run_with_value(progress, "report", self.queue, **env).returncode == 0

    def finish(self, code: str, result: str | bytes = b"") -> int:
        (self.directory / "result").write_bytes(
            result if isinstance(result, bytes) else f"{result}\n".encode()
        )
        (self.directory / "new").write_text(code)
        (self.directory / "new").rename(self.directory / "code")
        return self.worker.wait(TIMEOUT)

    def ack(self, result: str | None, counter: None) -> bool:
        assert counter is None
        code = self.finish("0", decoded(result or '""'))
        if code == 2:
            raise CallFailed("too_large")
        return code == 0

    def release(self, error: str) -> None:
        code = error.removeprefix("exit code ")
        assert self.finish(code) == int(code)

    def postpone(self) -> None:
        """Stops the worker as a service manager does."""
        self.worker.terminate()
        os.kill(int(self.pid), signal.SIGTERM)
        self.worker.wait(TIMEOUT)

    def info(self, queue: str, job_id: str, *options: str) -> Any:
        shown = self.run("show", queue, job_id, *options).stdout
        return without_id(json.loads(shown)) if shown else None

    def result(self, queue: str, job_id: str) -> Any:
        return result_of(self.info(queue, job_id, "--wait"))

    def cancel(self, queue: str, job_id: str, running: str) -> bool:
        return self.run("cancel", queue, job_id, *["--running"] * int(running)).returncode == 0

    def retry(self, queue: str, job_id: str) -> bool:
        return self.run("retry", queue, job_id).returncode == 0

    def discard(self, queue: str, job_id: str) -> bool:
        return self.run("discard", queue, job_id).returncode == 0

    def counts(self, queue: str) -> Any:
        listed = [it for it in json.loads(self.run("list", queue).stdout)["queues"] if it["name"] == queue]
        return [sum(it[state] for it in listed) for state in STATES]


def main() -> None:
    agents = {"python": lambda: Python(False), "asyncio": lambda: Python(True), "http": PlainHttp, "cli": Cli}
    agent = agents[sys.argv[1]]()
    for line in sys.stdin:
        name, *fields = (None if field == "-" else field for field in line.removesuffix("\n").split("\t"))
        try:
            response = {"ok": getattr(agent, str(name))(*fields)}
        except RaftError as error:
            is_of_job = error.reason in ("job_failed", "job_not_found")
            response = {"error": error.reason if is_of_job else error.code}
        except ValueError:
            response = {"error": "bad_request"}
        except CallFailed as error:
            response = {"error": error.args[0]}
        print(json.dumps(response, default=encoded), flush=True)


main()

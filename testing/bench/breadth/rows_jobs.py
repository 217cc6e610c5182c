"""A job queue through each interface: a job's whole life, without and with a result."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from raft_harness.http import Http
from raft_py import AsyncQueue, Queue
from redis_servers import REDIS

from breadth.model import Case, Size, Table
from breadth.rows_cli import Shell, client
from breadth.rows_programs import c_program, operation, rust_program
from breadth.rows_store import VALUE, connect
from breadth.trial import NotInBuildError, Program, Trial

JOBS, COMMANDS = Size(100, "jobs"), Size(5, "jobs")
PLAIN, WITH_RESULT = "job: put, claim and ack", "job: put, claim, ack and result"


def python_jobs(queue: Queue, count: int) -> int:
    done = 0
    for _ in range(count):
        queue.put(VALUE)
        done += queue.claim().ack()
    return done


def python_results(queue: Queue, count: int) -> int:
    result = queue.result  # An earlier release lacks it.
    done = 0
    for _ in range(count):
        job_id = queue.put(VALUE)
        queue.claim().ack(result=VALUE)
        done += result(job_id) == VALUE
    return done


async def async_queue(trial: Trial) -> AsyncQueue:
    return AsyncQueue(await connect(trial), "jobs")


async def async_jobs(queue: AsyncQueue, count: int) -> int:
    done = 0
    for _ in range(count):
        await queue.put(VALUE)
        job = await queue.claim()
        done += await job.ack()
    return done


async def async_results(queue: AsyncQueue, count: int) -> int:
    result = queue.result
    done = 0
    for _ in range(count):
        job_id = await queue.put(VALUE)
        job = await queue.claim()
        await job.ack(result=VALUE)
        done += await result(job_id) == VALUE
    return done


def stream(trial: Trial) -> Any:
    trial.redis.xgroup_create("stream", "workers", mkstream=True)
    return trial.redis


def stream_jobs(redis: Any, count: int, has_result: bool = False) -> int:
    done = 0
    for _ in range(count):
        redis.xadd("stream", {"value": VALUE})
        [(_, [(job, _)])] = redis.xreadgroup("workers", "one", {"stream": ">"}, count=1)
        if has_result:
            redis.pipeline().xack("stream", "workers", job).set(job, VALUE, ex=86400).execute()
            done += redis.get(job) == VALUE.encode()
        else:
            done += redis.xack("stream", "workers", job)
    return done


stream_results = partial(stream_jobs, has_result=True)


def http(trial: Trial) -> Http:
    host, _, port = trial.address.rpartition(":")
    connection = Http(host, int(port))
    if "/api/queues/put" not in connection.get("/openapi.json").ok()["paths"]:
        raise NotInBuildError
    return connection


def http_jobs(connection: Http, count: int, has_result: bool = False) -> int:
    def post(path: str, **fields: Any) -> Any:
        return connection.post(f"/api/queues/{path}", {"queue": "jobs", **fields}).ok()

    done = 0
    for _ in range(count):
        post("put", values=[VALUE])
        [job] = post("claim", ttl_ms=10_000)["jobs"]
        if has_result:
            post("ack", id=job["id"], token=job["token"], result=VALUE)
            done += connection.get(f"/api/queues/job?queue=jobs&id={job['id']}").ok()["result"] == VALUE
        else:
            done += post("ack", id=job["id"], token=job["token"])["succeeded"]
    return done


def cli_jobs(shell: Shell, count: int, has_result: bool = False) -> int:
    """Each step is a process. The worker runs `cat`."""
    queue = Shell(shell.trial, [*shell.program, "client", *shell.options, "queue"], [])
    done = 0
    for _ in range(count):
        job_id = queue.run("put", "jobs", VALUE).read_text().strip()
        output = queue.run("work", "jobs", "--once", *["--keep-result=1h"] * has_result, "--", "cat")
        if has_result:
            output = queue.run("show", "jobs", job_id, "--wait")
        done += VALUE in output.read_text()
    return done


def native_rows(language: str, build: Callable[[Trial], Path]) -> list[Case]:
    def program(trial: Trial) -> Program:
        http(trial)  # The program of an earlier release lacks these operations too.
        return trial.program(build(trial), trial.address)

    table = Table(language, program)
    return [table.row(PLAIN, JOBS, operation("job")), table.row(WITH_RESULT, JOBS, operation("result"))]


python = Table("Python", lambda trial: Queue(trial.client, "jobs"), REDIS, stream)
aio = Table("asyncio", async_queue)
plain_http = Table("HTTP", http, REDIS, stream, servers_only=True)
cli = Table("CLI", client)

ROWS = [
    python.row(PLAIN, JOBS, python_jobs, stream_jobs),
    python.row(WITH_RESULT, JOBS, python_results, stream_results),
    aio.row(PLAIN, JOBS, async_jobs),
    aio.row(WITH_RESULT, JOBS, async_results),
    *native_rows("Rust", rust_program),
    *native_rows("C", c_program),
    plain_http.row(PLAIN, JOBS, http_jobs, stream_jobs),
    plain_http.row(WITH_RESULT, JOBS, partial(http_jobs, has_result=True), stream_results),
    cli.row(PLAIN, COMMANDS, cli_jobs),
    cli.row(WITH_RESULT, COMMANDS, partial(cli_jobs, has_result=True)),
]

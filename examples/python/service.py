"""An asyncio service with registration, feature flags, a scheduler and a job queue, and no separate server.

Every host runs this file. NODE names the host, and PEERS lists all hosts:

    pip install fastapi uvicorn
    export PEERS='{"a": "127.0.0.1:7300", "b": "127.0.0.1:7301", "c": "127.0.0.1:7302"}'
    NODE=a uvicorn service:app --port 8000      likewise b and c, on other ports

The data is in ./raft-data.
"""

import asyncio
import json
import logging
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from raft_py import AsyncCache, AsyncElection, AsyncQueue, Key, QueueEmptyError, RaftError, RaftNode

TTL = 10
"""Seconds until the others notice that an instance has died."""

logging.basicConfig(format="%(asctime)s [%(process)d] %(message)s")
log = logging.getLogger("service")
log.setLevel(logging.INFO)

name = os.environ["NODE"]
peers: dict[str, str] = json.loads(os.environ["PEERS"])
instance = f"{name}/{os.getpid()}"

node = RaftNode(name, int(peers[name].rpartition(":")[2]), peers=peers, workers=True)
flags: AsyncCache[bool] = AsyncCache(node, "flags/")
ticks = AsyncQueue(node, "ticks", TTL)
scheduler = AsyncElection(node, "scheduler", TTL)


async def register() -> None:
    """Keeps this instance's key until its lease is lost. The next call then sets it again."""
    lost = asyncio.Event()
    async with node.aio.lease(TTL, on_lost=lost.set) as lease:
        await node.aio.set(f"instances/{instance}", name, lease=lease)
        await lost.wait()


async def follow_flags() -> None:
    """Acts on every change of a flag. The loop continues after an outage, and misses nothing."""
    async with await node.aio.watch("flags/", since=flags.revision) as changes:
        async for change in changes:
            log.info("%s is now %s", change.key, change.value)


async def enqueue_ticks(election: AsyncElection) -> None:
    """Puts one job for every second, also for those in which no instance was the scheduler."""
    cursor = Key("last-tick")
    while True:
        last = await node.aio.get("last-tick")
        tick = int(time.time()) if last is None else last + 1
        await asyncio.sleep(tick - time.time())
        put = await ticks.prepare_put(tick)
        # The job and the cursor change together, and only while this instance leads.
        is_unchanged = cursor.absent if last is None else cursor.value == last
        await node.aio.txn([is_unchanged], [cursor.set(tick), put], fence=election.guard)


async def schedule() -> None:
    await scheduler.run(enqueue_ticks, instance)


async def run_next_job() -> None:
    """Returns after one job, or after a second without one."""
    try:
        job = await ticks.claim(timeout=1)
    except QueueEmptyError:
        return
    async with job:
        log.info("working on tick %d", job.value)
        await asyncio.sleep(0.5)  # The work goes here.
        report = {"instance": instance, "attempt": job.attempt}
        await job.ack([Key(f"reports/{job.value}").set(report, ttl=3600)])


async def repeat(step: Callable[[], Awaitable[None]], stopping: asyncio.Event) -> None:
    while not stopping.is_set():
        try:
            await step()
        except RaftError as error:
            log.warning("%s failed: %s", step.__name__, error)
            await asyncio.sleep(1)
        except Exception:
            log.exception("%s failed", step.__name__)
            await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    with node:
        # The first host waits here for the others. Not for ever, because uvicorn defers Ctrl-C meanwhile.
        async with await flags.start(retry_for=120):
            stopping = asyncio.Event()
            steps = register, follow_flags, schedule
            tasks = [asyncio.create_task(repeat(step, stopping)) for step in steps]
            consumer = asyncio.create_task(repeat(run_next_job, stopping))
            yield
            # The consumer finishes its job. Cancelling it would cost the job an attempt.
            stopping.set()
            for task in tasks:
                task.cancel()
            await asyncio.wait([consumer, *tasks])


app = FastAPI(lifespan=lifespan)


@app.exception_handler(RaftError)
async def unavailable(_request: Request, error: RaftError) -> JSONResponse:
    return JSONResponse({"error": str(error)}, status_code=503)


@app.put("/flags/{flag}")
async def set_flag(flag: str, enabled: bool) -> dict[str, bool]:
    await node.aio.set(f"flags/{flag}", enabled)
    return {flag: enabled}


@app.get("/")
async def overview() -> dict[str, object]:
    instances = await node.aio.keys("instances/")
    return {"instances": instances, "flags": flags.copy(), "scheduler": await scheduler.leader()}

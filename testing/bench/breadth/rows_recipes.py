"""Locks, semaphores, barriers, counters and queues in Python."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from raft_py import (
    AsyncBarrier,
    AsyncLock,
    AsyncQueue,
    AsyncSemaphore,
    Batch,
    Counter,
    Election,
    Lock,
    Queue,
    Semaphore,
)
from redis_servers import REDIS

from breadth.model import Size, Table, chunks, repeat
from breadth.rows_store import CALLS, VALUE, add_to_stream, connect, names
from breadth.trial import Trial

THREADS, JOBS = Size(10, "threads"), Size(100, "jobs")
CYCLES = 100


async def contend(locks: list[Any]) -> int:
    """Lets a task pass each of these locks, all at the same time."""

    async def take(lock: Any) -> bool:
        async with lock:
            await asyncio.sleep(0)
        return True

    return sum(await asyncio.gather(*map(take, locks)))


async def uncontended(client: Any, count: int) -> int:
    lock = AsyncLock(client, "lock")
    return sum([await contend([lock]) for _ in range(count)])


async def arrive_in_turn(client: Any, count: int) -> list[Any]:
    async def arrive(n: int) -> None:
        await asyncio.sleep(n / 100)
        await AsyncBarrier(client, "barrier", count).wait()

    return await asyncio.gather(*map(arrive, range(count)))


def three_turns(make: Callable[[], Any], threads: int) -> int:
    def work(lock: Any) -> bool:
        for _ in range(3):
            with lock:
                time.sleep(0.001)
        return True

    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(work, [make() for _ in range(threads)]))


def many_waiters(client: Any, count: int) -> int:
    """Holds a lock until that many threads wait for it. Each then takes it once."""

    def take() -> bool:
        with Lock(client, "lock", ttl=60):
            return True

    with ThreadPoolExecutor(count) as pool, Lock(client, "lock", ttl=60):
        turns = [pool.submit(take) for _ in range(count)]
        time.sleep(1)
    return sum(turn.result() for turn in turns)


def campaigns(client: Any, count: int) -> set[int]:
    election = Election(client, "election")
    tokens = set()
    for _ in range(count):
        election.campaign(VALUE)
        tokens.add(election.token)
        election.resign()
    return tokens


def put_in_batches(queue: Queue, count: int) -> Any:
    for part in chunks(range(count)):
        batch = Batch()
        for _ in part:
            batch.add(queue.put, VALUE)
        batch.execute()
    return lambda: queue.counts().waiting


def put_many(queue: Queue, count: int) -> Any:
    queue.put_many([VALUE] * count)
    return lambda: queue.counts().waiting


def queue_with_backlog(trial: Trial, **options: Any) -> Queue:
    queue = Queue(trial.client, "jobs")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: queue.put(VALUE, **options), range(trial.size)))
    return queue


def queue_with_failures(trial: Trial) -> Queue:
    queue = Queue(trial.client, "jobs", max_attempts=1)
    for _ in range(trial.size):
        queue.put(VALUE)
        queue.claim().release()
    assert queue.counts().failed == trial.size
    return queue


def retry_failed(queue: Queue, _count: int) -> Any:
    queue.retry_failed()
    return lambda: queue.counts().waiting


def cycles(queue: Queue, _backlog: int) -> int:
    done = 0
    for _ in range(CYCLES):
        queue.put(VALUE)
        with queue.claim() as job:
            done += job.value == VALUE
    return done


def stream_with_backlog(trial: Trial) -> Any:
    trial.redis.xgroup_create("stream", "workers", mkstream=True)
    trial.redis.zadd("delayed", dict.fromkeys(names(trial.size), 1))
    return add_to_stream(trial.redis, trial.size)


def stream_cycles(client: Any, _backlog: int) -> int:
    done = 0
    for _ in range(CYCLES):
        client.xadd("stream", {"value": VALUE})
        [(_, [(job, _)])] = client.xreadgroup("workers", "one", {"stream": ">"}, count=1)
        done += client.xack("stream", "workers", job)
    return done


def stream_pipeline(client: Any, count: int) -> int:
    return add_to_stream(client, count).xlen("stream")


async def idle_consumers(trial: Trial) -> Any:
    client = await connect(trial)
    done: asyncio.Queue[str] = asyncio.Queue()

    async def consume() -> None:
        queue = AsyncQueue(client, "jobs")
        while True:
            job = await queue.claim()
            await job.ack()
            done.put_nowait(job.value)

    consumers = [asyncio.create_task(consume()) for _ in range(trial.size)]
    await asyncio.sleep(0.3)
    return AsyncQueue(client, "jobs"), done, consumers


async def feed(subject: Any, _consumers: int) -> int:
    queue, done, _ = subject
    count = 0
    for _ in range(CYCLES):
        await queue.put(VALUE)
        count += await done.get() == VALUE
    return count


python = Table("Python", lambda t: t.client, REDIS, lambda t: t.redis)
aio = Table("asyncio", connect, "no contention", connect)
queue = replace(python, ours=lambda t: Queue(t.client, "jobs"))
waiting = Table("Python", queue_with_backlog, REDIS, stream_with_backlog)
delayed = replace(waiting, ours=partial(queue_with_backlog, delay=3600))

ROWS = [
    aio.row(
        "AsyncLock, an object each",
        Size(200, "tasks"),
        lambda c, n: contend([AsyncLock(c, "lock") for _ in range(n)]),
        uncontended,
    ),
    aio.row(
        "AsyncLock, one object",
        Size(100, "tasks"),
        lambda c, n: contend([AsyncLock(c, "lock")] * n),
        uncontended,
    ),
    aio.row(
        "AsyncSemaphore(5)",
        Size(40, "tasks"),
        lambda c, n: contend([AsyncSemaphore(c, "s", 5)] * n),
        uncontended,
    ),
    aio.row("AsyncBarrier, arrivals 10 ms apart", Size(10, "parties"), arrive_in_turn),
    python.row(
        "Lock, 3 turns each",
        THREADS,
        lambda c, n: three_turns(lambda: Lock(c, "lock"), n),
        lambda r, n: three_turns(lambda: r.lock("lock", timeout=10), n),
    ),
    python.row(
        "Semaphore(5), 3 turns each", THREADS, lambda c, n: three_turns(lambda: Semaphore(c, "s", 5), n)
    ),
    python.row("lock with many waiters", Size(50, "threads"), many_waiters),
    python.row("Election, campaign and resign", Size(30, "calls"), campaigns),
    python.row(
        "Counter.add",
        CALLS,
        lambda c, n: repeat(n, Counter(c, "hits").add),
        lambda r, n: repeat(n, lambda: r.incr("hits")),
    ),
    waiting.row("100 × put, claim and ack, with a backlog", Size(500, "jobs"), cycles, stream_cycles, CYCLES),
    delayed.row(
        "100 × put, claim and ack, with delayed jobs", Size(500, "jobs"), cycles, stream_cycles, CYCLES
    ),
    replace(delayed, reads=True).row(
        "Queue.counts of delayed jobs",
        Size(1000, "jobs"),
        lambda q, _: q.counts().delayed,
        lambda r, _: min(r.xlen("stream"), r.zcard("delayed")),
    ),
    queue.row("Batch of Queue.put", JOBS, put_in_batches, stream_pipeline),
    queue.row("Queue.put_many", Size(1000, "jobs"), put_many, stream_pipeline),
    Table("Python", queue_with_failures).row("Queue.retry_failed", JOBS, retry_failed),
    Table("asyncio", idle_consumers).row(
        "100 jobs to idle consumers", Size(10, "consumers"), feed, count=CYCLES
    ),
]

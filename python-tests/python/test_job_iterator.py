"""`Queue.jobs`, `Job.postpone`, and puts in a `Batch`."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.node_metrics import UNRENEWED_TTL, committed_writes
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncQueue,
    BadRequestError,
    Batch,
    Key,
    Queue,
    QueueCounts,
    RaftClient,
    RaftNode,
    TooLargeError,
)
from raft_py._recipes.queue_calls import Claim

HOUR = 3600


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        eventually(lambda: node.status()["readiness"]["complete"], "the node has written its own entries")
        node["session"] = "is open"
        yield node


def filled(client: RaftNode | RaftClient, values: Any, **settings: Any) -> Queue:
    queue = Queue(client, "jobs", ttl=UNRENEWED_TTL, **settings)
    queue.put_many(values)
    return queue


def drain(queue: Queue) -> list[tuple[Any, int]]:
    """Returns the value and the attempt of each waiting job."""
    return [(job.value, job.attempt) for job in queue.jobs(timeout=0) if job.ack()]


@pytest.mark.parametrize("batch", [1, 16])
def test_an_acknowledgement_claims_the_next_jobs(node: RaftNode, batch: int) -> None:
    queue = filled(node, range(40))
    before = committed_writes(node)
    for job in queue.jobs(batch, timeout=0):
        assert queue.counts().claimed <= batch
        assert job.ack([Key(f"done/{job.value:02}").increment()])
    assert committed_writes(node) - before == 41
    done = list(node.items("done/"))
    assert [item.value for item in done] == [1] * 40
    assert done == sorted(done, key=lambda item: item.revision)


@pytest.mark.parametrize("batch", [1, 3])
def test_leaving_the_loop_returns_the_other_jobs_uncounted(node: RaftNode, batch: int) -> None:
    queue = filled(node, range(4))
    for job in queue.jobs(batch):
        with job:
            break
    assert queue.counts() == QueueCounts(3, 0, 0, 0)
    with pytest.raises(KeyError):  # noqa: PT012
        for job in queue.jobs(batch):
            with job:
                raise KeyError
    assert drain(queue) == [(1, 2), (2, 1), (3, 1)]


def test_a_job_that_outlasts_its_iterator_claims_no_other(node: RaftNode) -> None:
    queue = filled(node, range(2))
    job = next(queue.jobs())
    assert job.ack()
    assert queue.counts() == QueueCounts(1, 0, 0, 0)


@pytest.mark.full
def test_a_late_acknowledgement_keeps_no_job_from_a_waiting_iterator(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = filled(node, ["first", "second"])
    has_claimed, may_return = threading.Event(), threading.Event()
    acknowledge = Claim.acknowledge

    async def late(*arguments: Any) -> Any:
        result = await acknowledge(*arguments)
        has_claimed.set()
        assert may_return.wait(TIMEOUT)
        return result

    monkeypatch.setattr(Claim, "acknowledge", late)
    jobs = queue.jobs(timeout=TIMEOUT)
    with ThreadPoolExecutor() as pool:
        acknowledged = pool.submit(next(jobs).ack)
        assert has_claimed.wait(TIMEOUT)
        threading.Timer(0.2, may_return.set).start()
        with next(jobs) as job:
            assert (job.value, job.attempt, acknowledged.result()) == ("second", 1, True)


@pytest.mark.full
def test_closing_the_client_returns_a_batch_uncounted(node: RaftNode) -> None:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        jobs = filled(client, range(3)).jobs(3)
        job = next(jobs)
    assert not job.is_held
    jobs.close()
    assert drain(Queue(node, "jobs")) == [(0, 1), (1, 1), (2, 1)]


@pytest.mark.full
def test_an_acknowledgement_that_a_close_follows_has_succeeded(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = Claim.end

    def close_first(claim: Claim) -> None:
        client.close()
        end(claim)

    client = RaftClient([node.address], timeout=TIMEOUT)
    jobs = filled(client, range(2)).jobs()
    job = next(jobs)
    monkeypatch.setattr(Claim, "end", close_first)
    assert job.ack([Key("done").increment()])
    assert node["done"] == 1


@pytest.mark.parametrize(
    "program",
    [
        "jobs = Queue(client, 'jobs').jobs(3); next(jobs).ack()",
        "asyncio.run(first(AsyncQueue(client, 'jobs').jobs(3)))",
    ],
)
@pytest.mark.full
def test_an_exit_returns_a_batch_uncounted(node: RaftNode, program: str) -> None:
    queue = filled(node, range(3))
    done = run(f"""
        import asyncio
        raft_py._kv.undo_on_close._TIMEOUT = {TIMEOUT}
        async def first(jobs):
            async for job in jobs:
                return await job.ack()
        client = RaftClient(["{node.address}"], timeout={TIMEOUT})
        {program}
    """)
    assert (done.stderr, drain(queue)) == ("", [(1, 1), (2, 1)])


@pytest.mark.full
def test_a_forked_child_leaves_the_batch_to_its_parent(node: RaftNode) -> None:
    filled(node, range(3))
    done = run(f"""
        queue = Queue(RaftClient(["{node.address}"], timeout={TIMEOUT}), "jobs", ttl={HOUR})
        for job in queue.jobs(3):
            with job:
                if os.fork():
                    os.wait()
                    print(queue.counts().claimed)
                break
    """)
    assert (done.stdout, done.stderr) == ("3\n", "")
    assert drain(Queue(node, "jobs")) == [(1, 1), (2, 1)]


@dataclass
class Mail:
    to: str


@pytest.mark.full
def test_a_job_that_does_not_match_the_model_fails_alone(node: RaftNode) -> None:
    queue = filled(node, [5, Mail("ann")], max_attempts=1)
    with pytest.raises(BadRequestError, match="batch is 0"):
        queue.jobs(0)
    with pytest.raises(ValueError, match="as Mail"):
        next(queue.jobs(2, model=Mail))
    assert [job.value for job in queue.jobs(2**70, timeout=0, model=Mail) if job.ack()] == [Mail("ann")]
    assert [job.value for job in queue.failed()] == [5]


def test_an_async_queue_iterates_and_postpones(node: RaftNode) -> None:
    async def main() -> None:
        jobs = AsyncQueue(node, "jobs", ttl=HOUR).jobs(2)
        async for job in jobs:
            async with job:
                if job.value == 2:
                    await job.postpone(HOUR)
                    break
        await jobs.aclose()

    queue = filled(node, range(5))
    asyncio.run(main())
    assert drain(queue) == [(3, 1), (4, 1)]
    assert queue.counts() == QueueCounts(0, 0, 1, 0)


def test_a_postponed_job_uses_no_attempt(node: RaftNode) -> None:
    queue = filled(node, ["report"], max_attempts=1)
    for delay in (0, 0.05, HOUR):
        with queue.claim(TIMEOUT) as job:
            assert job.attempt == 1
            with pytest.raises(BadRequestError, match="0 to 10 years"):
                job.postpone(-1)
            job.postpone(delay)
            assert not job.is_held
    assert queue.counts() == QueueCounts(0, 0, 1, 0)


def test_consecutive_puts_of_a_batch_share_a_write(node: RaftNode) -> None:
    queue, other, batch = Queue(node, "jobs"), Queue(node, "other"), Batch()
    value = []
    for n in range(3):
        value.append(n)
        batch.add(queue.put, value)
    batch.add(queue.put, "later", delay=HOUR)
    batch.add(other.put, "other")
    with pytest.raises(BadRequestError, match="delay is -1"):
        batch.add(queue.put, 1, delay=-1)
    before = committed_writes(node)
    ids = batch.execute()
    assert committed_writes(node) - before == 2
    assert [node[f"jobs/items/{it}"] for it in ids[:4]] == [[0], [0, 1], [0, 1, 2], "later"]
    assert (queue.counts(), other.get(0)) == (QueueCounts(3, 0, 1, 0), "other")


@pytest.mark.full
def test_a_refused_put_of_a_batch_stops_no_other() -> None:
    with solo(max_keys=3) as node:
        queue, batch = Queue(node, "jobs"), Batch()
        for n in range(3):
            batch.add(queue.put, n)
        results = batch.execute(return_exceptions=True)
        assert [type(it) for it in results] == [str, str, TooLargeError]


def test_jobs_with_a_single_attempt_are_claimed_alone(node: RaftNode) -> None:
    """Otherwise a crash would fail the jobs of the batch that never ran."""
    queue = Queue(node, "once", max_attempts=1)
    queue.put_many([1, 2, 3, 4])
    for job in queue.jobs(4, timeout=0):
        with job:
            assert queue.counts().claimed == 1
    assert queue.counts() == QueueCounts(0, 0, 0, 0)

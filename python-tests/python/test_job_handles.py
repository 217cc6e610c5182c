"""A job's ID, `cancel`, `put_many`, `prepare_put`, and the calls for all failed jobs."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import solo
from raft_py import (
    AsyncQueue,
    BadRequestError,
    Key,
    LeaseNotFoundError,
    Lock,
    Queue,
    QueueCounts,
    QueueEmptyError,
    RaftClient,
    RaftNode,
    TooLargeError,
)


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        eventually(lambda: node.status()["readiness"]["complete"], "the cluster version has risen")
        yield node


def job_id(number: int) -> str:
    return f"{number:020}"


def with_writes(node: RaftNode, action: Callable[[], Any]) -> tuple[Any, int]:
    """Returns an action's result, and its number of log entries."""
    before = node.set("mark", 0)
    result = action()
    return result, node.set("mark", 0) - before - 1


def store_failed(node: RaftNode, values: list[Any]) -> None:
    for number, value in enumerate(values):
        job = job_id(number)
        node.txn([], [Key(f"jobs/failed/{job}").set(value), Key(f"jobs/errors/{job}").set("KeyError")])


def test_a_job_is_cancelled_unless_it_runs_or_has_failed(node: RaftNode) -> None:
    queue = Queue(node, "jobs", ttl=TIMEOUT, max_attempts=2)
    failed = queue.put(0)
    for _ in range(2):
        queue.claim().release()
    released, waiting, delayed = queue.put(1), queue.put(2), queue.put(3, delay=3600)
    with queue.claim() as job:
        assert job.id == released
        assert not queue.cancel(released)
        job.release(delay=3600)
    assert [queue.cancel(it) for it in (released, waiting, delayed)] == [True] * 3
    assert [queue.cancel(it) for it in (waiting, failed)] == [False] * 2
    assert node.keys() == [f"jobs/failed/{failed}", "jobs/last"]
    with pytest.raises(BadRequestError, match="not the ID of a job"):
        queue.cancel("")
    with pytest.raises(TypeError, match="job_id is a int"):
        queue.cancel(1)  # type: ignore[arg-type]


@pytest.mark.full
def test_a_job_is_either_cancelled_or_delivered(node: RaftNode) -> None:
    queue = Queue(node, "jobs", ttl=TIMEOUT)
    ids = queue.put_many(range(200))

    def consume() -> list[str]:
        delivered = []
        with contextlib.suppress(QueueEmptyError):
            while True:
                with queue.claim(timeout=1) as job:
                    delivered.append(job.id)
        return delivered

    with ThreadPoolExecutor() as pool:
        consumers = [pool.submit(consume) for _ in range(2)]
        cancelled = [it for it in ids if queue.cancel(it)]
        assert sorted(cancelled + [it for consumer in consumers for it in consumer.result()]) == ids


def test_many_jobs_are_put_in_order_with_one_write(node: RaftNode) -> None:
    queue = Queue(node, 'jo"bs/é', ttl=TIMEOUT)
    values = [None, b"\xff", {"a": ["é"]}, 1.5]
    first = queue.put("first")
    ids, writes = with_writes(node, lambda: queue.put_many(iter(values)))
    assert writes == 1
    delayed = queue.put_many(["a", "b"], delay=3600)
    last = queue.put("last")
    assert queue.counts() == QueueCounts(6, 0, 2, 0)
    for expected in zip([first, *ids, last], ["first", *values, "last"], strict=True):
        with queue.claim() as job:
            assert (job.id, job.value) == expected
    assert all(queue.cancel(it) for it in delayed)
    assert with_writes(node, lambda: queue.put_many([])) == ([], 0)


@pytest.mark.parametrize(
    ("values", "error"),
    [([1, object()], BadRequestError), (["v" * 100_000] * 40, TooLargeError), ("ab", TypeError)],
    ids=["invalid", "large", "text"],
)
def test_a_refused_put_many_stores_no_job(node: RaftNode, values: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        Queue(node, "jobs").put_many(values)
    assert node.keys("jobs/items/") == []


@pytest.mark.parametrize(
    "values", [["v" * 100_000] * 40, itertools.repeat("v" * 100_000)], ids=["list", "endless"]
)
def test_put_many_says_to_split_an_oversized_list(node: RaftNode, values: Any) -> None:
    with pytest.raises(TooLargeError, match="split"):
        Queue(node, "jobs").put_many(values)


def test_a_prepared_put_is_part_of_a_transaction(node: RaftNode) -> None:
    queue = Queue(node, "jobs", ttl=TIMEOUT)
    with Lock(node, "scheduler") as lock:
        guard = lock.guard
    with pytest.raises(LeaseNotFoundError):
        node.txn([], [queue.prepare_put("tick")], fence=guard)
    put = queue.prepare_put("order", delay=0.01)
    assert queue.counts() == QueueCounts(0, 0, 0, 0)
    assert node.txn([], [put]).results == [put.id]
    with queue.claim(TIMEOUT) as job:
        assert (job.id, job.value) == (put.id, "order")
        node.txn([], [put])
        assert job.ack([queue.prepare_put("receipt")])
    assert queue.get(0) == "receipt"
    assert node.keys() == ["jobs/last"]


def test_a_prepared_put_that_runs_again_does_not_duplicate_a_failed_job(node: RaftNode) -> None:
    queue = Queue(node, "jobs", ttl=TIMEOUT, max_attempts=1)
    put = queue.prepare_put("order")
    node.txn([], [put])
    with pytest.raises(KeyError), queue.claim(TIMEOUT):
        raise KeyError
    node.txn([], [put])
    assert queue.counts() == QueueCounts(0, 0, 0, 1)
    assert queue.retry_failed() == 1


def test_a_failed_job_is_retried_or_discarded_by_its_id(node: RaftNode) -> None:
    queue = Queue(node, "jobs", ttl=TIMEOUT, max_attempts=1)
    ids = queue.put_many([1, 2, 3])
    for _ in ids:
        queue.claim().release()
    assert [job.id for job in queue.failed()] == ids
    assert (queue.retry_failed(ids[0]), queue.discard_failed(ids[1])) == (1, True)
    assert (queue.retry_failed(ids[0]), queue.discard_failed(ids[1])) == (0, False)
    assert queue.counts() == QueueCounts(1, 0, 0, 1)


def test_failed_jobs_are_retried_and_discarded_in_batches(node: RaftNode) -> None:
    queue = Queue(node, "jobs")
    node.txn([], [Key(f"jobs/failed/{job_id(n)}").set(n) for n in range(501)])
    node.set(f"jobs/items/{job_id(7)}", "another job")
    assert with_writes(node, queue.retry_failed) == (500, 2)
    assert (queue.counts(), queue.get()) == (QueueCounts(501, 0, 0, 1), 0)
    node.delete(prefix="jobs/")
    store_failed(node, [1, 2, 3])
    assert with_writes(node, queue.discard_all_failed) == (3, 1)
    assert node.keys("jobs/") == []


@pytest.mark.full
def test_a_batch_of_failed_jobs_has_at_most_a_mebibyte(node: RaftNode) -> None:
    store_failed(node, ["é" * 200_000] * 5)
    assert with_writes(node, Queue(node, "jobs").retry_failed) == (5, 3)


class MeasuringProxy(ThrottlingProxy):
    """Records how many bytes a client sends between two responses."""

    def __init__(self, target: int) -> None:
        self.sizes = [0]
        super().__init__(target, float("inf"))

    def _changed(self, request: bytes) -> bytes:
        self.sizes[-1] += len(request)
        return request

    def _closes_before(self, _response: bytes) -> bool:
        self.sizes.append(0)
        return False


@pytest.mark.full
def test_a_full_batch_of_failed_jobs_fits_the_default_limit_of_nginx(node: RaftNode) -> None:
    store_failed(node, ["x" * 2500] * 450)
    with (
        MeasuringProxy(node.port) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        assert Queue(client, "jobs").retry_failed() == 450
    assert 1 << 19 < max(proxy.sizes) <= 1 << 20


@pytest.mark.parametrize("call", [Queue.retry_failed, Queue.discard_all_failed])
def test_failed_jobs_are_resolved_in_a_full_store(call: Callable[[Queue], int]) -> None:
    with solo(max_keys=10) as node:
        store_failed(node, [1, 2, 3])
        with contextlib.suppress(TooLargeError):
            for number in range(10):
                node.set(f"filler/{number}", number)
        assert call(Queue(node, "jobs")) == 3


def test_a_nested_queue_is_neither_counted_nor_discarded(node: RaftNode) -> None:
    queue = Queue(node, "jobs")
    nested = Queue(node, "jobs/failed", max_attempts=1)
    nested.put_many([1, 2])
    nested.claim().release()
    store_failed(node, [3])
    node.set("jobs/failed/by-hand", 4)
    assert queue.counts().failed == len(queue.failed()) == 2
    with pytest.raises(BadRequestError, match="use its own queue"):
        queue.discard_failed(nested.failed()[0])
    assert queue.discard_all_failed() == 2
    assert (queue.counts().failed, nested.counts()) == (0, QueueCounts(1, 0, 0, 1))


def test_an_async_queue_has_the_same_calls(node: RaftNode) -> None:
    async def main() -> None:
        queue = AsyncQueue(node, "jobs", ttl=TIMEOUT, max_attempts=1)
        assert await queue.cancel(await queue.put(0))
        ids = await queue.put_many([1, 2])
        put = await queue.prepare_put(3)
        async with queue.claim() as job:
            assert (job.id, await job.ack([put])) == (ids[0], True)
        for expected in (ids[1], put.id):
            async with queue.claim() as job:
                assert job.id == expected
                await job.release()
        assert await queue.discard_all_failed() == 2

    asyncio.run(main())
    assert node.keys() == ["jobs/last"]

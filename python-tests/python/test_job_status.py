"""A job's state, progress and result by its ID, cancelling a running job, and unique and periodic jobs."""

import asyncio
import contextlib
import hashlib
import pickle
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.node_metrics import UNRENEWED_TTL, committed_writes, metric
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import run, solo_at_version
from raft_py import (
    AsyncQueue,
    BadRequestError,
    Batch,
    JobFailedError,
    JobInfo,
    JobNotFoundError,
    Key,
    NotRunningError,
    Queue,
    QueueCounts,
    RaftClient,
    RaftNode,
    RaftTimeoutError,
    TooLargeError,
    call_async,
)

HOUR = 3600
YEAR = 365 * 24 * HOUR


@dataclass
class Report:
    pages: int


@pytest.fixture(params=[10, pytest.param(9, marks=pytest.mark.full)])
def node(request: pytest.FixtureRequest) -> Iterator[RaftNode]:
    with solo_at_version(request.param) as node:
        yield node


@pytest.fixture(params=["client", pytest.param("node", marks=pytest.mark.full)])
def queue(request: pytest.FixtureRequest, node: RaftNode) -> Iterator[Queue]:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield Queue(client if request.param == "client" else node, "jobs", ttl=HOUR, max_attempts=2)


def folders(node: RaftNode) -> list[str]:
    """The folder of each key of the queue, apart from its counter."""
    return [key.split("/")[1] for key in node.keys("jobs/") if key != "jobs/last"]


def wait_for_watchers(node: RaftNode, count: int) -> None:
    eventually(lambda: metric(node, "raft_watchers") == count, f"the node has {count} watchers")


def fail(queue: Queue) -> None:
    for _ in range(2):
        with contextlib.suppress(OSError), queue.claim(TIMEOUT) as job:
            job.report("half")
            raise OSError("no\npaper")


def test_a_job_is_followed_from_its_put_to_its_result(node: RaftNode, queue: Queue) -> None:
    later = queue.put("later", delay=HOUR)
    job_id = queue.put(b"\xff")
    assert queue.job(later) == JobInfo(later, "delayed", "later", 0, None, None, None)
    assert queue.job(job_id) == JobInfo(job_id, "waiting", b"\xff", 0, None, None, None)
    job = queue.claim()
    assert job.report({"pages": 4})
    assert queue.job(job_id) == JobInfo(job_id, "running", b"\xff", 1, {"pages": 4}, None, None)
    with pytest.raises(RaftTimeoutError, match="is still running"):
        queue.result(job_id, 0)
    with ThreadPoolExecutor() as pool:
        result = pool.submit(queue.result, job_id, TIMEOUT)
        wait_for_watchers(node, 1)
        assert job.ack([Key("printed").increment()], result=None)
        assert result.result() is None
    assert queue.job(job_id) == JobInfo(job_id, "done", None, 0, None, None, None)
    assert not job.report("late")
    assert (queue.cancel(later), node["printed"], folders(node)) == (True, 1, ["results"])


def test_a_job_without_a_result_says_why(node: RaftNode, queue: Queue) -> None:
    failed = queue.put("bad")
    fail(queue)
    assert queue.job(failed) == JobInfo(failed, "failed", "bad", 0, None, None, "OSError: no\npaper")
    assert folders(node) == ["errors", "failed"]
    with pytest.raises(JobFailedError, match=r"no\\npaper") as caught:
        queue.result(failed)
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (type(copy), copy.reason, copy.error) == (JobFailedError, "job_failed", "OSError: no\npaper")
    plain = queue.put("plain")
    queue.claim().ack()
    assert queue.job(plain) is None
    with pytest.raises(JobNotFoundError, match=plain):
        queue.result(plain)


@pytest.mark.full
def test_a_result_has_a_model_and_expires(queue: Queue) -> None:
    kept, expiring = queue.put_many([1, 2])
    for job, keep in zip(queue.jobs(), (HOUR, 0.05), strict=False):
        job.ack(result=Report(4), keep=keep)
        if job.id == expiring:
            break
    eventually(lambda: queue.job(expiring) is None, "the result has expired")
    assert queue.result(kept, model=Report) == Report(4)


@pytest.mark.full
@pytest.mark.parametrize("end", ["release", "delay", "postpone", "lose", "delete"])
def test_progress_ends_with_its_attempt(node: RaftNode, queue: Queue, end: str) -> None:
    job_id = queue.put("report")
    job = queue.claim()
    job.report(50)
    (claim,) = node.items("jobs/claims/")
    ends: dict[str, Callable[[], object]] = {
        "release": job.release,
        "delay": lambda: job.release(delay=0.01),
        "postpone": lambda: job.postpone(0),
        "lose": lambda: node._calls().request("DELETE", f"/api/leases/{claim.lease}", ""),
        "delete": lambda: node.delete(claim.key),
    }
    ends[end]()
    assert ("progress" in folders(node)) == (end == "delete")
    with queue.claim(TIMEOUT):
        assert not job.report(60)
        assert not job.is_held
        assert queue.job(job_id).progress is None


@pytest.mark.parametrize("removal", ["cancel", pytest.param("purge", marks=pytest.mark.full)])
def test_a_running_job_is_removed(node: RaftNode, queue: Queue, removal: str) -> None:
    job_id = queue.put("report", unique="key")
    job = queue.claim()
    job.report(50)
    assert not queue.cancel(job_id)
    if removal == "cancel":
        assert queue.cancel(job_id, running=True)
    else:
        node.txn([], [Key(key).delete() for key in node.keys("jobs/")])
    eventually(lambda: not job.is_held, "the consumer knows it")
    assert not job.ack([Key("printed").increment()], result=1)
    assert not queue.cancel(job_id, running=True)
    assert (queue.job(job_id), folders(node), node.get("printed")) == (None, [], None)


def test_concurrent_puts_add_one_unique_job(queue: Queue) -> None:
    with ThreadPoolExecutor(8) as pool:
        (job_id,) = set(pool.map(lambda n: queue.put(n, unique="order/7"), range(8)))
    assert job_id[20:] == "-" + hashlib.sha256(b"order/7").hexdigest()[:32]
    assert queue.put("other", unique="order/8") != job_id
    assert queue.counts() == QueueCounts(2, 0, 0, 0)
    fail(queue)
    assert queue.put("again", unique="order/7") == job_id
    assert queue.retry_failed(job_id) == 1
    assert queue.put("again", unique="order/7") == job_id


ENDS: dict[str, Callable[[Queue, str], object]] = {
    "ack": lambda queue, _: queue.claim().ack(),
    "jobs": lambda queue, _: [job.ack() for job in queue.jobs(timeout=0)],
    "get": lambda queue, _: queue.get(),
    "get with a model": lambda queue, _: queue.get(model=Report),
    "cancel": lambda queue, job_id: queue.cancel(job_id),
    "cancel delayed": lambda queue, job_id: (queue.claim().postpone(HOUR), queue.cancel(job_id)),
    "discard": lambda queue, job_id: (fail(queue), queue.discard_failed(job_id)),
    "discard all": lambda queue, _: (fail(queue), queue.discard_all_failed()),
}


@pytest.mark.full
def test_no_end_of_a_unique_job_leaves_a_key(node: RaftNode, queue: Queue) -> None:
    for name, end in ENDS.items():
        end(queue, queue.put(Report(1), unique="key"))
        assert folders(node) == [], name


@pytest.mark.full
def test_a_cancelled_get_puts_a_job_back_with_its_key_and_attempts(node: RaftNode, queue: Queue) -> None:
    job_id = queue.put(Report(1), unique="key")
    queue.claim().release()
    before = queue.job(job_id)

    @dataclass
    class Cancels(Report):
        def __post_init__(self) -> None:
            task = asyncio.current_task()
            assert task is not None
            task.cancel()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(AsyncQueue(node, "jobs").get(model=Cancels))
    eventually(lambda: queue.counts().waiting, "it is put back")
    assert queue.put(Report(2), unique="key") == job_id
    assert queue.job(job_id) == before


@pytest.mark.full
def test_discarding_counts_unique_jobs_once(node: RaftNode, queue: Queue) -> None:
    for key in ("a", None, "b"):
        queue.put("sync", unique=key)
        fail(queue)
    assert (queue.discard_all_failed(), folders(node)) == (3, [])


@pytest.mark.full
def test_a_key_without_its_job_blocks_nothing_and_an_undo_frees_no_other_job(
    node: RaftNode, queue: Queue
) -> None:
    old = queue.put("old", unique="key")
    node.delete(f"jobs/items/{old}")  # As a consumer of 0.13.0 does.
    new = queue.put("new", unique="key")
    assert new != old
    node[f"jobs/items/{old}"] = "old"
    with queue.claim() as job:
        assert job.id == old
    assert queue.put("third", unique="key") == new


@pytest.mark.full
@pytest.mark.parametrize(("imported", "failed"), [("other", ["other", "mail"]), ("mail", ["mail"])])
def test_a_failure_replaces_only_a_copy_of_its_job(
    node: RaftNode, queue: Queue, imported: str, failed: list[str]
) -> None:
    job_id = queue.put("mail")
    node[f"jobs/failed/{job_id}"] = imported
    fail(queue)
    assert [job.value for job in queue.failed()] == failed
    assert queue.failed()[-1].error == "OSError: no\npaper"
    assert queue.retry_failed() == len(failed)
    assert [queue.get(0) for _ in failed] == failed


@pytest.mark.full
def test_the_later_end_of_an_imported_job_counts(node: RaftNode, queue: Queue) -> None:
    job_id = queue.put("mail")
    fail(queue)
    node[f"jobs/items/{job_id}"] = "mail"
    queue.claim().ack(result="sent")
    assert queue.result(job_id, 0) == "sent"
    node[f"jobs/items/{job_id}"] = "mail"
    fail(queue)
    assert queue.job(job_id).state == "failed"


def test_a_period_has_one_job(node: RaftNode, queue: Queue) -> None:
    with ThreadPoolExecutor(4) as pool:
        (job_id,) = set(pool.map(lambda _: queue.put("poll", unique="poll", period=5 * YEAR), range(4)))
    queue.claim().ack()
    assert queue.put("poll", unique="poll", period=5 * YEAR) == job_id
    assert folders(node) == ["periods"]
    first = queue.put("tick", unique="tick", period=0.01)
    eventually(lambda: queue.put("tick", unique="tick", period=0.01) != first, "the next period has a job")
    assert queue.counts().waiting == 2
    # An earlier period stands for a producer whose clock is behind.
    queue.put("tick", unique="tick", period=5 * YEAR)
    assert queue.counts().waiting == 2


@pytest.mark.full
def test_a_batch_puts_unique_jobs(node: RaftNode) -> None:
    queue = Queue(node, "jobs")
    batch = Batch()
    for key in (None, "key", "key", None):
        batch.add(queue.put, "sync", unique=key)
    assert len(set(batch.execute())) == queue.counts().waiting == 3


def test_bad_input_changes_nothing(node: RaftNode, queue: Queue) -> None:
    queue.put("report")
    job = queue.claim()
    before = list(node.items())
    large = "x" * 2_000_000
    calls: list[tuple[Callable[[], object], type[Exception], str]] = [
        (lambda: Queue(node, "").put(1), BadRequestError, "name is empty"),
        (lambda: Queue(node, "").claim(0), BadRequestError, "name is empty"),
        (lambda: queue.job("../last"), BadRequestError, "not the ID of a job"),
        (lambda: queue.result(""), BadRequestError, "not the ID of a job"),
        (lambda: queue.cancel("-1", running=True), BadRequestError, "not the ID of a job"),
        (lambda: queue.put(1, unique=""), BadRequestError, "key of a unique job is empty"),
        (lambda: queue.put(1, unique=7), TypeError, "unique is a int"),  # type: ignore[arg-type]
        (lambda: queue.put(1, period=60), BadRequestError, "also pass `unique`"),
        (lambda: queue.put(1, unique="key", period=-1), BadRequestError, "period is -1 seconds"),
        (lambda: queue.put(1, unique="key", delay=-1), BadRequestError, "delay is -1 seconds"),
        (lambda: job.report(large), TooLargeError, "bytes"),
        (lambda: job.ack(result=large), TooLargeError, "bytes"),
        (lambda: job.ack(result=1, keep=0), BadRequestError, "keep is 0 seconds"),
    ]
    for call, kind, text in calls:
        with pytest.raises(kind, match=text):
            call()
    assert list(node.items()) == before
    assert job.ack(result="small")


@pytest.mark.full
def test_a_full_store_takes_short_progress_and_keeps_a_job_whose_result_does_not_fit() -> None:
    with solo_at_version(10, max_store_mib=1) as node:
        queue = Queue(node, "jobs", ttl=HOUR)
        job_id = queue.put("report")
        for size in (100_000, 1000, 1):
            with contextlib.suppress(TooLargeError):
                while True:
                    queue.put("x" * size)
        job = queue.claim()
        assert job.report(50)
        with pytest.raises(TooLargeError) as caught:
            job.ack(result="x" * 100_000)
        assert caught.value.reason == "store_full"
        job.release(delay=HOUR)
        assert (queue.job(job_id).state, node.keys("jobs/progress/")) == ("delayed", [])


class RecordingProxy(ThrottlingProxy):
    sent = b""

    def _changed(self, request: bytes) -> bytes:
        self.sent += request
        return request


def test_only_the_jobs_that_use_a_feature_pay_for_it() -> None:
    with (
        solo_at_version(10) as node,
        RecordingProxy(node.port, 1e9) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        queue = Queue(client, "jobs", ttl=UNRENEWED_TTL)
        queue.put("opens the session")
        queue.get()

        def cost(action: Callable[[], object]) -> tuple[float, int]:
            """Counts the writes, and the keys in the requests."""
            before = committed_writes(node)
            proxy.sent = b""
            action()
            return committed_writes(node) - before, proxy.sent.count(b'"jobs/')

        assert cost(lambda: queue.put(1)) == (1, 0)
        assert cost(lambda: queue.claim().release()) == (2, 2)
        assert cost(lambda: queue.claim().ack()) == (2, 4)
        job_id = queue.put(1, unique="key")
        assert cost(lambda: queue.put(1, unique="key"))[0] == 0
        assert cost(lambda: queue.claim().ack(result=1))[0] == 2
        assert cost(lambda: (queue.job(job_id), queue.result(job_id)))[0] == 0


def test_asyncio_has_the_same_calls(node: RaftNode) -> None:
    async def main() -> None:
        queue = AsyncQueue(node, "jobs", ttl=HOUR)
        job_id = await queue.put("report", unique="key")
        result: Any = asyncio.ensure_future(queue.result(job_id))
        async with queue.claim() as job:
            assert await job.report(50)
            assert (await queue.job(job_id)).progress == 50
            assert await job.ack(result=[1], keep=HOUR)
        assert await result == [1]
        job_id = await queue.put("poll", unique="key", period=HOUR)
        job = await queue.claim()
        assert await queue.cancel(job_id, running=True)
        assert not await job.ack()

    asyncio.run(main())


@pytest.mark.full
@pytest.mark.parametrize("through", ["AsyncQueue", "call_async"])
def test_a_cancelled_wait_for_a_result_ends_its_watch(node: RaftNode, through: str) -> None:
    queue = Queue(node, "jobs")
    job_id = queue.put("report")

    async def main() -> None:
        is_async = through == "AsyncQueue"
        wait: Any = AsyncQueue(node, "jobs").result(job_id) if is_async else call_async(queue.result, job_id)
        task = asyncio.ensure_future(wait)
        await asyncio.to_thread(wait_for_watchers, node, 1)
        task.cancel()
        await asyncio.to_thread(wait_for_watchers, node, 0)

    asyncio.run(main())


@pytest.mark.full
def test_a_wait_for_a_result_ends_at_close(node: RaftNode, queue: Queue) -> None:
    job_id = queue.put("report")
    with ThreadPoolExecutor() as pool:
        result = pool.submit(queue.result, job_id)
        wait_for_watchers(node, 1)
        queue._client.__exit__(None, None, None)  # type: ignore[attr-defined]
        assert isinstance(result.exception(TIMEOUT), NotRunningError)


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="needs SIGINT")
def test_a_wait_for_a_result_ends_at_ctrl_c() -> None:
    program = """
with solo() as node:
    queue = Queue(node, "jobs")
    job_id = queue.put("report")
    try:
        threading.Timer(0.3, os.kill, [os.getpid(), signal.SIGINT]).start()
        queue.result(job_id)
    except KeyboardInterrupt:
        print(queue.job(job_id).state)
"""
    assert run(program, TIMEOUT).stdout == "waiting\n"


@pytest.mark.full
def test_a_result_arrives_although_the_leader_dies(cluster: Cluster) -> None:
    leader = cluster.leader()
    addresses = [leader.address, *(node.address for node in cluster if node is not leader)]
    with RaftClient(addresses, timeout=TIMEOUT) as client, ThreadPoolExecutor() as pool:
        queue = Queue(client, "jobs", ttl=HOUR)
        job_id = queue.put("report")
        job = queue.claim()
        result = pool.submit(queue.result, job_id, 2 * TIMEOUT)
        eventually(lambda: sum(it.metrics()["raft_watchers"] for it in cluster) == 1, "the client waits")
        leader.kill()
        assert job.ack(result=7)
        assert result.result() == 7

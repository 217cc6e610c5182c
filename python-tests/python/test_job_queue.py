"""`Queue.claim`: redelivery, attempts and failed jobs, through failures of consumers and nodes."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, eventually
from raft_harness.doc_runner import blocks
from raft_harness.process import REPOSITORY
from raft_harness.proxy import ResponseLossProxy
from raft_harness.python_binding import run, running, solo
from raft_py import (
    AsyncQueue,
    AsyncRaftClient,
    BadRequestError,
    ConflictError,
    Key,
    NoLeaderError,
    Queue,
    QueueCounts,
    QueueEmptyError,
    RaftClient,
    RaftNode,
    RaftTimeoutError,
)
from raft_py._recipes.queue_calls import Claim


@pytest.fixture(params=[10, pytest.param(9, marks=pytest.mark.full)])
def node(request: pytest.FixtureRequest) -> Iterator[RaftNode]:
    with solo(max_cluster_version=request.param) as node:
        eventually(lambda: node.status()["level"] == request.param, "the cluster version has risen")
        yield node


def filled(client: RaftNode | RaftClient, *values: Any, **settings: Any) -> Queue:
    queue = Queue(client, "jobs", **settings)
    for value in values:
        queue.put(value)
    return queue


def test_claimed_jobs_are_hidden_and_keep_their_position(node: RaftNode) -> None:
    values = [None, b"\xff", *range(20)]
    queue = filled(node, *values, "last")
    jobs = [queue.claim() for _ in values]
    assert [(job.value, job.attempt) for job in jobs] == [(value, 1) for value in values]
    assert queue.get() == "last"
    with pytest.raises(QueueEmptyError):
        queue.claim(timeout=0)
    for job in reversed(jobs):
        job.release()
    for first in jobs:
        with queue.claim() as job:
            assert (job.id, job.attempt, job.is_held, first.is_held) == (first.id, 2, True, False)
            assert job.token > first.token
    assert node.keys() == ["jobs/last"]
    assert node._calls().request("GET", "/api/leases", "")["leases"] == []


@pytest.mark.parametrize("limit", [1, 3])
def test_a_job_fails_after_its_last_attempt(
    node: RaftNode, limit: int, caplog: pytest.LogCaptureFixture
) -> None:
    queue = filled(node, 0, 1, max_attempts=limit)
    for _ in range(limit):
        with pytest.raises(ZeroDivisionError), queue.claim() as job:
            print(1 / job.value)
    reason = "ZeroDivisionError: division by zero"
    assert [(item.value, item.error) for item in queue.failed()] == [(0, reason)]
    assert f"max_attempts={limit}" in caplog.text
    assert reason in caplog.text
    assert (queue.get(), queue.retry_failed(), queue.failed()) == (1, 1, [])
    with queue.claim() as job:
        assert (job.value, job.attempt) == (0, 1)


def test_a_failed_job_has_the_value_that_was_put(node: RaftNode) -> None:
    queue = filled(node, {"amount": 5}, max_attempts=1)
    with queue.claim() as job:
        job.value["amount"] = 50_000
        job.release()
    assert [item.value for item in queue.failed()] == [{"amount": 5}]


def test_the_error_of_a_failed_job_ends_with_it(node: RaftNode) -> None:
    queue = filled(node, "caught", "released", max_attempts=1)
    with queue.claim() as job:
        try:
            raise OSError("\udcff" + "x" * 2_000_000)
        except OSError:
            job.release()
    queue.claim().release()
    caught, released = queue.failed()
    assert (caught.error, released.error) == ("OSError: \\udcff".ljust(1000, "x"), None)
    node[caught.key] = caught.value  # A client of 0.6.0 has retried it, and moved it here again.
    assert queue.failed()[0].error is None
    node.delete(caught.key)
    assert queue.failed() == [released]
    assert node.keys() == [released.key, "jobs/last"]


def test_one_failed_job_is_retried_or_discarded(node: RaftNode) -> None:
    queue = filled(node, ["ann"], b"\xff", max_attempts=1)
    for _ in range(2):
        with pytest.raises(KeyError), queue.claim():
            raise KeyError
    first, second = queue.failed()
    first.value.clear()
    with ThreadPoolExecutor() as pool:
        assert sum(pool.map(queue.retry_failed, [first] * 4)) == 1
    assert queue.failed() == [second]
    queue.claim().release()
    assert (queue.retry_failed(first), queue.discard_failed(first)) == (0, False), "it has failed again"
    again = queue.failed()[0]
    assert (again.value, asyncio.run(AsyncQueue(node, "jobs").discard_failed(again))) == (["ann"], True)
    with pytest.raises(BadRequestError, match="not a failed job of the queue other"):
        Queue(node, "other").discard_failed(second)
    with pytest.raises(TypeError, match="results of failed"):
        queue.retry_failed(1)  # type: ignore[arg-type]
    assert asyncio.run(AsyncQueue(node, "jobs").retry_failed(second)) == 1
    assert (queue.get(), node.keys()) == (b"\xff", ["jobs/last"])


@pytest.mark.full
def test_a_retry_overwrites_no_job_with_the_same_id(node: RaftNode) -> None:
    queue = filled(node, "old", max_attempts=1)
    queue.claim().release()
    node[f"jobs/items/{queue.failed()[0].id}"] = "new"
    assert (queue.retry_failed(), queue.get(0)) == (0, "new")
    assert (queue.retry_failed(), queue.get(0)) == (1, "old")


def test_a_release_chooses_its_delay(node: RaftNode) -> None:
    queue = filled(node, "later", "now", retry_delay=600)
    filled(node).claim().release(delay=600)
    with queue.claim() as job:
        with pytest.raises(BadRequestError, match="0 to 10 years"):
            job.release(delay=-1)
        job.release(delay=0)
    assert (queue.counts().delayed, queue.get()) == (1, "now")


def test_a_consumer_that_only_waited_reports_no_lost_job(make_cluster: MakeCluster) -> None:
    (server,) = make_cluster(1).start()
    with RaftClient([server.address], timeout=TIMEOUT) as client:
        client["session"] = "is open"
        server.pause()
        with pytest.raises(RaftTimeoutError) as raised:
            Queue(client, "jobs").claim(timeout=0)
        server.resume()
    assert not raised.value.maybe_happened


@pytest.mark.full
def test_the_guides_worker_finishes_its_job_at_sigterm(node: RaftNode) -> None:
    (guide,) = (it.text for it in blocks(REPOSITORY / "docs/guides/queues.md") if "# worker.py" in it.text)
    queue = filled(node, "poison", "refused", "sent", "left")
    for _ in range(4):
        queue.claim().release()
    program = f"""
        def send(value):
            if value in ("poison", "refused"):
                raise ConnectionError
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(0.1)
            print(value)
        sys.modules["mail"], os.environ["RAFT_ENDPOINTS"] = sys.modules[__name__], "{node.address}"
        exec({guide!r})
    """
    assert (run(program).stdout, queue.counts()) == ("sent\n", QueueCounts(1, 0, 1, 1))
    assert queue.failed()[0].error == "ConnectionError"


@pytest.mark.full
def test_a_delayed_retry_blocks_no_other_job(node: RaftNode) -> None:
    filled(node, "slow", "quick", retry_delay=600).claim().release()
    queue, began = filled(node, retry_delay=0.3), time.monotonic()
    queue.claim().release()
    with queue.claim(30) as job:
        assert (job.value, job.attempt) == ("quick", 2)
    assert time.monotonic() - began >= 0.3


@pytest.mark.full
def test_a_job_that_kills_its_consumers_reaches_the_limit(node: RaftNode) -> None:
    queue = filled(node, "poison", max_attempts=2)
    done = run(f"""
        queue = Queue(RaftClient(["{node.address}"]), "jobs", ttl=2)
        queue.failed()
        for _ in range(2):
            if os.fork() == 0:
                with queue.claim(30) as job:
                    print(job.attempt)
                    os.kill(os.getpid(), signal.SIGKILL)
            os.wait()
    """)
    assert done.stdout == "1\n2\n", done.stderr
    eventually(lambda: not node.keys("jobs/claims/"), "the claim expires")
    queue.put("next")
    with queue.claim() as job:
        assert (job.value, [item.value for item in queue.failed()]) == ("next", ["poison"])


@pytest.mark.full
def test_a_forked_child_leaves_the_job_to_its_parent(node: RaftNode) -> None:
    filled(node, 1)
    done = run(f"""
        with Queue(RaftClient(["{node.address}"]), "jobs").claim() as job:
            if os.fork():
                os.wait()
                print(job.ack())
    """)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_a_lost_claim_is_fenced(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    queue = filled(node, 1)
    with queue.claim() as first:
        node.delete(prefix="jobs/claims/")
        second = queue.claim()
        node.delete(prefix="jobs/claims/")
        third = queue.claim()
        assert not node.txn([first.guard], [])
        assert not second.ack([Key("done").increment()])
        eventually(lambda: not first.is_held, "it detects the loss")
    assert caplog.text.count("could not be acknowledged") == 1
    assert third.ack([Key("done").increment()])
    assert node["done"] == 1
    with pytest.raises(BadRequestError, match="only once"):
        third.ack()


@pytest.mark.full
def test_a_refused_acknowledgement_releases_the_job(node: RaftNode) -> None:
    queue = filled(node, 1)
    node["text"] = "a"
    with pytest.raises(ConflictError), queue.claim() as job:
        job.ack([Key("text").increment()])
    assert queue.get(30) == 1
    assert node.keys("jobs/") == ["jobs/last"]


@pytest.mark.parametrize("lost", [b"payment", b"7654321"], ids=["claim", "ack"])
@pytest.mark.full
def test_lost_responses_count_nothing_twice(node: RaftNode, lost: bytes) -> None:
    filled(node, "payment")
    with (
        ResponseLossProxy(node.port, lost) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
        filled(client, max_attempts=1).claim(TIMEOUT) as job,
    ):
        assert (job.value, job.attempt) == ("payment", 1)
        assert job.ack([Key("done").increment(7654321)])
    assert (proxy.has_lost_response, node["done"]) == (True, 7654321)


@dataclass
class Mail:
    to: str


@pytest.mark.full
def test_an_item_that_does_not_match_the_model_is_not_lost(node: RaftNode) -> None:
    queue = filled(node, 5, Mail("ann"), Mail("bob"), max_attempts=1)
    for take in (queue.get, queue.claim):
        with pytest.raises(TypeError, match="model must be"):
            take(model=int)
        with pytest.raises(ValueError, match="as Mail"):
            take(model=Mail)
    with queue.claim(model=Mail) as job:
        assert (job.value, queue.get(model=Mail)) == (Mail("ann"), Mail("bob"))
    assert [item.value for item in queue.failed()] == [5]


@pytest.mark.full
def test_a_get_with_a_model_waits_through_an_outage(node: RaftNode, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse_once(*_: Any) -> None:
        monkeypatch.undo()
        raise NoLeaderError

    monkeypatch.setattr(Claim, "acknowledge", refuse_once)
    assert filled(node, Mail("ann")).get(TIMEOUT, model=Mail) == Mail("ann")
    assert node.keys() == ["jobs/last"]


@pytest.mark.parametrize("settings", [{"max_attempts": 0}, {"max_attempts": "3"}, {"retry_delay": -1}])
@pytest.mark.full
def test_invalid_settings_are_refused(settings: dict[str, Any]) -> None:
    with pytest.raises(BadRequestError, match=next(iter(settings))):
        Queue(solo(), "jobs", **settings)


@pytest.mark.parametrize("through", ["node", "client"])
@pytest.mark.full
def test_cancelled_consumers_lose_no_job(node: RaftNode, through: str) -> None:
    async def hang(queue: AsyncQueue) -> None:
        async with queue.claim():
            await asyncio.sleep(600)

    async def finish(queue: AsyncQueue) -> int:
        async with await queue.claim(30) as job:
            return job.value

    async def main() -> list[int]:
        async with AsyncRaftClient([node.address]) as client:
            queue = AsyncQueue(node if through == "node" else client, "jobs", 600, max_attempts=None)
            for n in range(20):
                consumer = asyncio.create_task(hang(queue))
                await queue.put(n)
                await asyncio.sleep(n / 2000)
                consumer.cancel()
                await asyncio.wait([consumer])
            return await asyncio.gather(*(finish(queue) for _ in range(20)))

    assert sorted(asyncio.run(main())) == list(range(20))
    assert node.keys() == ["jobs/last"]


@pytest.mark.full
def test_a_waiting_consumer_gets_a_released_job(node: RaftNode) -> None:
    queue = filled(node, 1)
    with ThreadPoolExecutor() as pool, queue.claim() as job:
        waiting = pool.submit(queue.claim, 30)
        job.release()
        assert waiting.result().ack()


@pytest.mark.full
def test_each_job_takes_effect_once_through_kills(cluster: Cluster) -> None:
    consumer = f"""
        queue = Queue(RaftClient({cluster.endpoints.split(",")}), "jobs", ttl=2, max_attempts=None)
        while True:
            try:
                with queue.claim() as job:
                    print(job.value)
                    time.sleep(0.05)
                    job.ack([Key(f"done/{{job.value}}").increment()])
            except RaftError:
                pass
    """
    with RaftClient(cluster.endpoints.split(","), timeout=30) as client, contextlib.ExitStack() as stack:
        for first in range(0, 90, 30):
            with running(consumer) as victim:
                filled(client, *range(first, first + 30))
                assert victim.stdout.readline()
            with running(consumer), running(consumer):
                eventually(lambda least=first + 5: len(client.keys("done/")) >= least, "they work", 60)
                leader = cluster.wait_for_leader()
                leader.kill()
                eventually(lambda least=first + 20: len(client.keys("done/")) >= least, "they continue", 60)
                leader.start().wait_healthy()
        stack.enter_context(running(consumer))
        eventually(lambda: not client.keys("jobs/items/"), "all jobs are done", 60)
        assert client.keys("jobs/claims/") + client.keys("jobs/attempts/") == []
        assert [item.value for item in client.items("done/")] == [1] * 90


@pytest.mark.full
def test_a_job_is_not_removed_without_its_effects(node: RaftNode) -> None:
    queue = filled(node, 1)
    node["total"] = "text"
    with queue.claim() as job, pytest.raises(ConflictError):
        job.ack([Key("total").increment()])
    with queue.claim(timeout=5) as job:
        with pytest.raises(ConflictError):
            job.ack([Key("total").increment()])
        assert job.ack([Key("total").set(job.attempt)])
    assert (node.keys(), node["total"]) == (["jobs/last", "total"], 2)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.full
def test_a_dropped_job_is_reported(node: RaftNode) -> None:
    queue = filled(node, 1, 2)
    with pytest.warns(RuntimeWarning, match="neither acknowledged nor released") as seen:
        assert (queue.claim().ack(), queue.claim().value) == (True, 2)
    assert [it.category for it in seen].count(RuntimeWarning) == 1


@pytest.mark.parametrize("name", ["mail/errors", "mail/failed"])
def test_the_failed_jobs_of_a_queue_exclude_those_of_a_nested_one(node: RaftNode, name: str) -> None:
    mail, nested = Queue(node, "mail"), Queue(node, name)
    nested.put("job")
    node["mail/errors/count"] = 3
    before = node.keys()
    assert (mail.failed(), mail.retry_failed()) == ([], 0)
    assert node.keys() == before

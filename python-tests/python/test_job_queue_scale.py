"""`Queue` with many consumers, many delayed jobs, a full store, and consumers that stop or hang."""

import asyncio
import contextlib
import random
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import run, running, solo
from raft_harness.seeds import seed
from raft_py import (
    AsyncQueue,
    AsyncRaftClient,
    BadRequestError,
    Key,
    Queue,
    QueueCounts,
    QueueEmptyError,
    RaftClient,
    RaftNode,
    TooLargeError,
)
from raft_py._kv import recipe_io, undo_on_close
from raft_py._kv.requests import Request
from raft_py._recipes import queue_search, queue_waiting, recipe_algorithms

HOUR = 3600


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """A poll would hide a missed change, and a short timeout would fail on a busy host."""
    monkeypatch.setattr(queue_waiting, "_POLL_INTERVAL", HOUR)
    monkeypatch.setattr(recipe_algorithms, "_POLL_INTERVAL", HOUR)
    monkeypatch.setattr(queue_search, "_LISTING_INTERVAL", HOUR)
    monkeypatch.setattr(recipe_io, "_MIN_ATTEMPT_TIMEOUT", 30)
    monkeypatch.setattr(undo_on_close, "_TIMEOUT", 30)


@pytest.fixture
def _contended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Consumers join the wait queue at once, as if others had taken a job first."""
    monkeypatch.setattr(queue_waiting.Waiter, "_joins_when_idle", True)


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        eventually(lambda: node.status()["readiness"]["complete"], "the node has written its own entries")
        yield node


class CountingClient(RaftClient):
    """Counts its requests, other than watches, and the keys in their responses."""

    def __init__(self, node: RaftNode) -> None:
        super().__init__([node.address], timeout=TIMEOUT)
        self.responses: list[str] = []

    def _send(self, request: Request[Any], *options: Any) -> Any:
        def read(response: Any) -> Any:
            self.responses.append(str(response))
            return request.read(response)

        return super()._send(Request(request.method, request.path, request.body, read), *options)

    def cost(self) -> tuple[int, int]:
        """Returns both numbers since the last call."""
        responses, self.responses = self.responses, []
        return len(responses), sum(response.count("'key'") for response in responses)


def wait_for_waiters(node: RaftNode, count: int) -> None:
    eventually(lambda: len(node.keys("jobs/waiters/")) == count, f"{count} consumers wait")


def put_delayed(node: RaftNode, count: int) -> None:
    """Does what `put(delay=HOUR)` does, in few requests."""
    last = node.increment("jobs/last", count)
    for first in range(last - count + 1, last + 1, 500):
        ids = [f"{n:020}" for n in range(first, min(first + 500, last + 1))]
        timers = [Key(f"jobs/claims/{n}").set("delayed", ttl=HOUR) for n in ids]
        node.txn([], [*timers, *(Key(f"jobs/items/{n}").set(int(n)) for n in ids)])


def take(queue: Queue, timeout: float = 0) -> Any:
    with queue.claim(timeout) as job:
        return job.value


@pytest.mark.full
def test_a_job_takes_four_requests_and_three_writes(node: RaftNode) -> None:
    with CountingClient(node) as client:
        for n in range(11):
            if n == 1:
                client.cost()
            Queue(client, "jobs", ttl=HOUR).put(n)
            assert take(Queue(client, "jobs", ttl=HOUR)) == n
        assert client.cost()[0] == 40
    node["jobs/end"] = None
    with node.watch("jobs/", since=0) as watch:
        writes = {change.revision for change in takewhile(lambda it: it.key != "jobs/end", watch)}
    assert len(writes) == 1 + 3 * 11
    assert node._calls().request("GET", "/api/leases", "")["leases"] == []


@pytest.mark.full
def test_producers_that_alternate_keep_their_order(node: RaftNode) -> None:
    choose = random.Random(seed())
    with RaftClient([node.address], timeout=30) as client:
        values = [str(n) * choose.choice([1, 1, 20_000]) for n in range(40)]
        for value in values:
            Queue(choose.choice([node, node, client]), 'j"ö\\').put(value)
        assert [take(Queue(client, 'j"ö\\')) for _ in values] == values


def test_consumers_write_nothing_until_they_compete_for_a_job(node: RaftNode) -> None:
    with ThreadPoolExecutor() as pool, CountingClient(node) as client:
        before = node.status()["commit_index"]
        waiting = [pool.submit(take, Queue(client, "jobs"), TIMEOUT) for _ in range(3)]
        eventually(lambda: len(client.responses) >= 3, "they have found the queue empty")
        with pytest.raises(QueueEmptyError):
            take(Queue(client, "jobs"), 0.5)
        written = node.status()["commit_index"] - before
        Queue(node, "jobs").put(0)
        wait_for_waiters(node, 2)
        for n in (1, 2):
            Queue(node, "jobs").put(n)
        assert (sorted(one.result() for one in waiting), written) == ([0, 1, 2], 0)


@pytest.mark.usefixtures("_contended")
@pytest.mark.parametrize("method", ["claim", "get"])
@pytest.mark.full
def test_a_job_wakes_few_of_the_idle_consumers(node: RaftNode, method: str) -> None:
    with ThreadPoolExecutor(20) as pool, CountingClient(node) as client:
        queue = Queue(client, "jobs")
        consume = (lambda: take(queue, 100)) if method == "claim" else (lambda: queue.get(100))
        waiting = []
        for count in range(1, 21):
            waiting.append(pool.submit(consume))
            eventually(lambda count=count: len(node.keys("jobs/waiters/")) == count, "it waits", 60, 0.002)
        client.cost()
        for n, consumer in enumerate(waiting):
            Queue(node, "jobs").put(n)
            assert consumer.result(60) == n
        assert client.cost()[0] <= 6 * 20
    assert node.keys() == ["jobs/last"]


@pytest.mark.usefixtures("_contended")
@pytest.mark.full
def test_a_cancelled_or_timed_out_consumer_leaves_the_wait_queue(node: RaftNode) -> None:
    async def main() -> None:
        queue, waiting = AsyncQueue(node, "jobs"), []
        for count in range(1, 4):
            waiting.append(asyncio.ensure_future(queue.claim(100)))
            await asyncio.to_thread(wait_for_waiters, node, count)
        with pytest.raises(QueueEmptyError):
            await queue.claim(0.3)
        waiting[1].cancel()
        waiting[0].cancel()
        await queue.put("job")
        assert await (await asyncio.wait_for(waiting[2], 60)).ack()
        assert await queue.counts() == QueueCounts(0, 0, 0, 0)

    asyncio.run(main())
    eventually(lambda: node.keys() == ["jobs/last"], "all have left")


@pytest.mark.parametrize(
    "fault", ["blocked", *(pytest.param(it, marks=pytest.mark.long) for it in ("killed", "paused"))]
)
@pytest.mark.usefixtures("_contended")
@pytest.mark.full
def test_hung_waiters_hold_up_no_job(node: RaftNode, fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Their keys outlast the test, as those of a blocked event loop do in any case."""
    program = f"""
        import asyncio
        raft_py._recipes.queue_waiting._WAITER_TTL = {HOUR}
        raft_py._recipes.queue_waiting.Waiter._joins_when_idle = True
        async def main():
            signal.signal(signal.SIGUSR1, lambda *_: (print("blocked"), time.sleep({HOUR})))
            queue = AsyncQueue(AsyncRaftClient(["{node.address}"]), "jobs")
            await asyncio.gather(*(queue.claim() for _ in range(6)))
        asyncio.run(main())
    """
    monkeypatch.setattr(queue_waiting, "_POLL_INTERVAL", 0.05)
    with running(program) as hung, ThreadPoolExecutor() as pool:
        wait_for_waiters(node, 6)
        waiting = pool.submit(take, Queue(node, "jobs"), HOUR)
        wait_for_waiters(node, 7)
        hung.send_signal({"killed": signal.SIGKILL, "paused": signal.SIGSTOP}.get(fault, signal.SIGUSR1))
        assert fault != "blocked" or hung.stdout.readline()
        Queue(node, "jobs").put("job")
        try:
            assert waiting.result(60) == "job"
            assert node.keys() == ["jobs/last"]
        finally:
            node.stop()


@pytest.mark.usefixtures("_contended")
@pytest.mark.full
def test_a_waiter_whose_key_was_deleted_joins_again(node: RaftNode) -> None:
    with ThreadPoolExecutor() as pool:
        waiting = []
        # Of those that join at once, several may see no predecessor, and so would not notice the deletion.
        for count in range(1, 4):
            waiting.append(pool.submit(take, Queue(node, "jobs"), 100))
            wait_for_waiters(node, count)
        node.delete(prefix="jobs/waiters/")
        eventually(lambda: len(node.keys("jobs/waiters/")) >= 2, "they join again")
        for n in range(3):
            Queue(node, "jobs").put(n)
        assert sorted(one.result(60) for one in waiting) == [0, 1, 2]


def test_a_delayed_job_is_delivered_when_it_is_due(node: RaftNode) -> None:
    queue, began = Queue(node, "jobs"), time.monotonic()
    queue.put("later", delay=HOUR)
    queue.put("now")
    assert queue.get(0) == "now"
    queue.put("soon", delay=0.4)
    with queue.claim(TIMEOUT) as job:
        assert (job.value, job.attempt) == ("soon", 1)
        assert time.monotonic() - began >= 0.4
    with pytest.raises(QueueEmptyError):
        queue.get(0)


@pytest.mark.parametrize("delay", [-1, float("nan"), 11 * 365 * 86_400, "1", None])
@pytest.mark.full
def test_an_invalid_delay_changes_nothing(node: RaftNode, delay: Any) -> None:
    with pytest.raises((BadRequestError, TypeError), match="delay is"):
        Queue(node, "jobs").put(1, delay=delay)
    assert node.keys() == []


def test_counts(node: RaftNode) -> None:
    queue = Queue(node, "jobs", max_attempts=2, retry_delay=HOUR)
    assert queue.counts() == QueueCounts(0, 0, 0, 0)
    for n in range(10):
        queue.put(n)
    queue.put("later", delay=HOUR)
    queue.claim().release()
    Queue(node, "jobs", max_attempts=1).claim().release()
    with queue.claim(), queue.claim(), queue.claim():
        assert queue.counts() == QueueCounts(waiting=5, claimed=3, delayed=2, failed=1)


@pytest.mark.full
def test_the_cost_of_a_job_does_not_grow_with_the_delayed_ones(node: RaftNode) -> None:
    put_delayed(node, 3000)
    with CountingClient(node) as client:
        queue = Queue(client, "jobs")
        for n in range(20):
            queue.put("later", delay=HOUR)
            queue.put(n)
            assert take(queue) == n
            node.delete(f"jobs/claims/{(due := 1 + n * 997 % 3000):020}")
            assert take(queue) == due
        requests, keys = client.cost()
    assert requests <= 20 * 20
    assert keys <= 20 * 500


@pytest.mark.full
def test_a_consumer_starts_without_listing_many_delayed_jobs(node: RaftNode) -> None:
    put_delayed(node, 3000)
    with CountingClient(node) as client:
        with pytest.raises(QueueEmptyError):
            Queue(client, "jobs").claim(0)
        assert client.cost()[1] <= 500


@pytest.mark.full
def test_the_oldest_free_job_is_found_among_delayed_and_deleted_ones(node: RaftNode) -> None:
    choose, queue = random.Random(seed()), Queue(node, "jobs")
    delayed: set[int] = set()
    free: set[int] = set()
    last = 0
    for _ in range(150):
        step = choose.random()
        if step < 0.1:
            put_delayed(node, count := choose.choice([1, 40, 150]))
            delayed |= set(range(last + 1, (last := last + count) + 1))
        elif step < 0.25:
            queue.put(last := last + 1)
            free.add(last)
        elif step < 0.5 and delayed:
            delayed.remove(due := choose.choice(sorted(delayed)))
            free.add(due)
            node.delete(f"jobs/claims/{due:020}")
        elif free:
            assert (take(queue) if step < 0.8 else queue.get(0)) == min(free)
            free.remove(min(free))
        else:
            with pytest.raises(QueueEmptyError):
                queue.claim(0)
    assert queue.counts() == QueueCounts(len(free), 0, len(delayed), 0)


@pytest.mark.parametrize(("count", "deleted"), [(400, 1), (400, 2), (400, 150), (3000, 1)])
@pytest.mark.full
def test_the_claim_of_a_deleted_item_hides_no_job(node: RaftNode, count: int, deleted: int) -> None:
    put_delayed(node, count)
    node.txn([], [Key(f"jobs/items/{n:020}").delete() for n in range(200, 200 + deleted)])
    node.delete(f"jobs/claims/{199:020}")
    queue = Queue(node, "jobs")
    assert take(queue, 60) == 199
    with pytest.raises(QueueEmptyError):
        queue.claim(0)
    assert queue.counts() == QueueCounts(0, 0, count - 1 - deleted, 0)


@pytest.mark.full
def test_a_job_that_an_orphan_hides_later_is_found(node: RaftNode) -> None:
    put_delayed(node, 400)
    queue = Queue(node, "jobs")
    with pytest.raises(QueueEmptyError):
        queue.claim(0)
    node.txn([], [Key(f"jobs/items/{200:020}").delete(), Key(f"jobs/claims/{199:020}").delete()])
    queue_search.hints_for(recipe_io.BlockingIo(node), "jobs").list_at -= 2 * HOUR
    assert take(queue) == 199


@pytest.mark.parametrize("limit", [{"max_keys": 30}, {"max_store_mib": 1}])
@pytest.mark.full
def test_a_queue_drains_a_store_that_it_has_filled(limit: dict[str, int]) -> None:
    with solo(request_timeout=30, **limit) as node, ThreadPoolExecutor() as pool:
        queue, count = Queue(node, "jobs", max_attempts=2, retry_delay=0.01), 0
        for size in (50_000, 2_000, 100, 1):
            with contextlib.suppress(TooLargeError):
                while True:
                    queue.put("x" * size)
                    count += 1
        for write in (Key("cache/" + "k" * 99).set(1, ttl=HOUR), Key("count/" + "k" * 99).increment()):
            with pytest.raises(TooLargeError):
                node.txn([Key("other").absent], [write])
        with pytest.raises(TooLargeError):
            node.txn([Key("jobs/last").exists], [Key("cache").set("v" * 99, ttl=HOUR)])
        with RaftClient([node.address], timeout=30) as client:
            jobs = [Queue(client, "jobs").claim(0) for _ in range(count)]
            waiting = pool.submit(queue.claim, 60)
        jobs = [waiting.result(60), *(queue.claim(60) for _ in jobs[1:])]
        assert {job.attempt for job in jobs} == {1}
        for _ in range(2):
            jobs.pop().release()
            with contextlib.suppress(QueueEmptyError):
                jobs.append(queue.claim(0 if queue.failed() else 60))
        assert all(job.ack() for job in jobs)
        assert queue.counts() == QueueCounts(0, 0, 0, 1)


@pytest.mark.full
def test_a_claim_waits_while_the_reserve_is_used_up(caplog: pytest.LogCaptureFixture) -> None:
    with solo(request_timeout=30, max_keys=2) as node, ThreadPoolExecutor() as pool:
        (queue := Queue(node, "jobs")).put("job")
        node.txn([Key("jobs/last").exists], [Key(f"other/{n}").increment() for n in range(1024)])
        with pytest.raises(TooLargeError):
            queue.claim(0)
        waiting = pool.submit(take, queue, 60)
        eventually(lambda: "waiting for space" in caplog.text, "it warns")
        node.delete(prefix="other/")
        assert waiting.result(60) == "job"


@pytest.mark.parametrize("workers", [False, True])
@pytest.mark.full
def test_stopping_a_node_uses_no_attempt(tmp_path: Path, workers: bool) -> None:
    node = solo(data_dir=tmp_path, request_timeout=30, workers=workers)
    queue = Queue(node, "jobs", ttl=HOUR, max_attempts=1)
    for n in range(3):
        with node:
            if n == 0:
                queue.put("long")
            job = queue.claim(30)
            assert job.attempt == 1
        assert not job.is_held


@pytest.mark.full
def test_closing_an_async_client_uses_no_attempt(node: RaftNode) -> None:
    async def main() -> set[int]:
        async with AsyncRaftClient([node.address], timeout=30) as client:
            jobs = [await AsyncQueue(client, "jobs", ttl=HOUR).claim(0) for _ in range(3)]
        return {job.attempt for job in jobs}

    for n in range(3):
        Queue(node, "jobs").put(n)
    assert [asyncio.run(main()), asyncio.run(main())] == [{1}, {1}]


@pytest.mark.parametrize(
    ("ending", "is_counted"),
    [
        ("pass", False),
        ("with job: sys.exit()", False),
        ("with job: signal.raise_signal(signal.SIGINT)", False),
        ("signal.signal(signal.SIGTERM, lambda *_: client.close()); signal.raise_signal(15)", False),
        ("with job: sys.exit(1)", True),
        ("with client: 1 / 0", True),
        ("1 / 0", True),
    ],
)
@pytest.mark.full
def test_only_a_failure_of_the_program_uses_an_attempt(node: RaftNode, ending: str, is_counted: bool) -> None:
    (queue := Queue(node, "jobs")).put("job")
    done = run(f"""
        raft_py._kv.undo_on_close._TIMEOUT = 30
        signal.signal(signal.SIGINT, signal.default_int_handler)
        client = RaftClient(["{node.address}"], timeout=30)
        job = Queue(client, "jobs", ttl={HOUR}).claim()
        {ending}
    """)
    with queue.claim(30) as job:
        assert job.attempt == 1 + is_counted, done.stderr


@pytest.mark.long
def test_a_job_may_outlast_its_ttl(node: RaftNode) -> None:
    (queue := Queue(node, "jobs", ttl=2)).put("job")
    with queue.claim() as job:
        time.sleep(5)
        assert (job.is_held, job.ack()) == (True, True)


@pytest.mark.full
@pytest.mark.usefixtures("_contended")
def test_a_token_for_the_prefix_can_wait_claim_and_renew(tmp_path: Path) -> None:
    (file := tmp_path / "token").write_text(root := "r" * 32)
    with solo(token_file=file) as node, RaftClient([node.address], timeout=30, token=root) as admin:
        token = admin.add_token("app", role="write", prefixes=["jobs/"])
        with RaftClient([node.address], timeout=30, token=token) as client, ThreadPoolExecutor() as pool:
            queue = Queue(client, "jobs", ttl=8)
            waiting = pool.submit(queue.claim, 60)
            wait_for_waiters(node, 1)
            queue.put("job", delay=0.01)
            lease = (job := waiting.result(60))._claim.lease
            expiry = time.monotonic() + lease.left()
            eventually(lambda: time.monotonic() + lease.left() > expiry + 0.01, "it is renewed")
            job.release()
            assert queue.counts() == QueueCounts(1, 0, 0, 0)

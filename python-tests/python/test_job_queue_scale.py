"""`Queue` with many consumers, many delayed jobs, a full store, and consumers that stop or hang."""

import asyncio
import contextlib
import random
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.node_metrics import ROOT_TOKEN, UNRENEWED_TTL, committed_writes, metric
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
from raft_py._recipes import queue_calls

HOUR = 3600


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short timeout would fail on a busy host."""
    monkeypatch.setattr(recipe_io, "_MIN_ATTEMPT_TIMEOUT", 30)
    monkeypatch.setattr(undo_on_close, "_TIMEOUT", 30)
    monkeypatch.setattr(queue_calls, "REVOKE_TIMEOUT", 30)


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        eventually(lambda: node.status()["readiness"]["complete"], "the node has written its own entries")
        yield node


def cost(node: RaftNode) -> tuple[float, float]:
    """Returns the numbers of requests and of writes so far."""
    return metric(node, "raft_http_requests_total", "/api/"), committed_writes(node)


def connect(node: RaftNode) -> RaftClient:
    """Returns a client that has a session, and knows the cluster version."""
    client = RaftClient([node.address], timeout=TIMEOUT)
    Queue(client, "jobs").prepare_put(None)
    return client


def wait_for_waiters(node: RaftNode, count: int) -> None:
    eventually(lambda: metric(node, "raft_watchers") == count, f"{count} clients wait")


def put_delayed(node: RaftNode, count: int) -> list[str]:
    """Returns the IDs of the new jobs."""
    return Queue(node, "jobs").put_many([None] * count, delay=HOUR)


def take(queue: Queue, timeout: float = 0) -> Any:
    with queue.claim(timeout) as job:
        return job.value


@pytest.mark.parametrize("delayed", [0, pytest.param(3000, marks=pytest.mark.full)])
def test_a_job_takes_three_requests_and_three_writes(node: RaftNode, delayed: int) -> None:
    put_delayed(node, delayed)
    with connect(node) as client:
        requests, writes = cost(node)
        for n in range(10):
            Queue(client, "jobs", ttl=HOUR).put(n)
            assert take(Queue(client, "jobs", ttl=UNRENEWED_TTL)) == n
        assert cost(node) == (requests + 30, writes + 30)
    assert len(node._calls().request("GET", "/api/leases", "")["leases"]) == delayed


@pytest.mark.full
def test_producers_that_alternate_keep_their_order(node: RaftNode) -> None:
    choose = random.Random(seed())
    with RaftClient([node.address], timeout=30) as client:
        values = [str(n) * choose.choice([1, 1, 20_000]) for n in range(40)]
        for value in values:
            Queue(choose.choice([node, node, client]), 'j"ö\\').put(value)
        assert [take(Queue(client, 'j"ö\\')) for _ in values] == values


def test_the_idle_consumers_of_a_client_share_a_wait_and_write_nothing(node: RaftNode) -> None:
    with ThreadPoolExecutor() as pool, connect(node) as client:
        _, before = cost(node)
        waiting = [pool.submit(take, Queue(client, "jobs"), TIMEOUT) for _ in range(3)]
        with pytest.raises(QueueEmptyError):
            take(Queue(client, "jobs"), 0.5)
        wait_for_waiters(node, 1)
        _, after = cost(node)
        for n in range(3):
            Queue(node, "jobs").put(n)
        assert (sorted(one.result() for one in waiting), after) == ([0, 1, 2], before)


@pytest.mark.parametrize("method", ["claim", "get"])
@pytest.mark.full
def test_a_job_wakes_few_of_the_idle_consumers(node: RaftNode, method: str) -> None:
    received: SimpleQueue[int] = SimpleQueue()

    def consume(queue: Queue) -> None:
        received.put(take(queue, 100) if method == "claim" else queue.get(100))

    with ThreadPoolExecutor(20) as pool, contextlib.ExitStack() as stack:
        for _ in range(20):
            pool.submit(consume, Queue(stack.enter_context(connect(node)), "jobs", ttl=UNRENEWED_TTL))
        wait_for_waiters(node, 20)
        before = cost(node)
        for n in range(20):
            Queue(node, "jobs").put(n)
            assert received.get(timeout=60) == n
        assert max(now - then for now, then in zip(cost(node), before, strict=True)) <= 6 * 20
    assert node.keys() == ["jobs/last"]


@pytest.mark.full
def test_a_cancelled_or_timed_out_consumer_passes_its_turn_on(node: RaftNode) -> None:
    async def main() -> None:
        queue = AsyncQueue(node, "jobs")
        waiting = [asyncio.ensure_future(queue.claim(100)) for _ in range(3)]
        await asyncio.to_thread(wait_for_waiters, node, 1)
        with pytest.raises(QueueEmptyError):
            await queue.claim(0.3)
        waiting[1].cancel()
        waiting[0].cancel()
        await queue.put("job")
        assert await (await asyncio.wait_for(waiting[2], 60)).ack()
        assert await queue.counts() == QueueCounts(0, 0, 0, 0)

    asyncio.run(main())
    wait_for_waiters(node, 0)


@pytest.mark.parametrize("fault", ["blocked", "killed", "paused"])
@pytest.mark.full
def test_hung_waiters_hold_up_no_job(node: RaftNode, fault: str) -> None:
    program = f"""
        import asyncio
        async def main():
            signal.signal(signal.SIGUSR1, lambda *_: (print("blocked"), time.sleep({HOUR})))
            queues = [AsyncQueue(AsyncRaftClient(["{node.address}"]), "jobs", {HOUR}) for _ in range(6)]
            await asyncio.gather(*(queue.claim() for queue in queues))
        asyncio.run(main())
    """
    with running(program) as hung, ThreadPoolExecutor() as pool:
        wait_for_waiters(node, 6)
        waiting = pool.submit(Queue(node, "jobs").claim, TIMEOUT)
        wait_for_waiters(node, 7)
        hung.send_signal({"killed": signal.SIGKILL, "paused": signal.SIGSTOP}.get(fault, signal.SIGUSR1))
        assert fault != "blocked" or hung.stdout.readline()
        Queue(node, "jobs").put("job")
        with waiting.result() as job:
            assert (job.value, job.attempt) == ("job", 1)


def test_a_client_warns_of_an_item_whose_name_is_no_id(node: RaftNode) -> None:
    node["jobs/items/order-7"] = "ship"
    done = run(f"""
        queue = Queue(RaftClient(["{node.address}"], timeout={TIMEOUT}), "jobs")
        for _ in range(2):
            print(list(queue.jobs(timeout=0.2)))
    """)
    assert (done.stdout, done.stderr.count("jobs/items/order-7 is never delivered")) == ("[]\n[]\n", 1)
    assert node["jobs/items/order-7"] == "ship"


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


@pytest.mark.parametrize("version", [9, 10])
@pytest.mark.full
def test_the_oldest_free_job_is_found_among_delayed_and_deleted_ones(version: int) -> None:
    choose = random.Random(seed())
    delayed: set[str] = set()
    free: set[str] = set()
    with solo(max_cluster_version=version) as node:
        queue = Queue(node, "jobs")
        for _ in range(150):
            step = choose.random()
            if step < 0.1:
                delayed.update(put_delayed(node, choose.choice([1, 40, 150])))
            elif step < 0.25:
                free.add(queue.put(None))
            elif step < 0.5 and delayed:
                delayed.remove(due := choose.choice(sorted(delayed)))
                free.add(due)
                node.delete(f"jobs/claims/{due}")
            elif free:
                free.remove(oldest := min(free))
                node[f"jobs/items/{oldest}"] = oldest
                assert (take(queue) if step < 0.8 else queue.get(0)) == oldest
            else:
                with pytest.raises(QueueEmptyError):
                    queue.claim(0)
        assert queue.counts() == QueueCounts(len(free), 0, len(delayed), 0)


@pytest.mark.parametrize("version", [9, 10])
@pytest.mark.parametrize(("count", "deleted"), [(400, 1), (400, 150), (3000, 1)])
@pytest.mark.full
def test_the_claim_of_a_deleted_item_hides_no_job(version: int, count: int, deleted: int) -> None:
    with solo(max_cluster_version=version) as node:
        queue = Queue(node, "jobs")
        ids = put_delayed(node, count)
        node.txn([], [Key(f"jobs/items/{it}").delete() for it in ids[200 : 200 + deleted]])
        with pytest.raises(QueueEmptyError):
            queue.claim(0)
        node.delete(f"jobs/claims/{ids[199]}")
        with queue.claim(0) as job:
            assert job.id == ids[199]
        assert queue.counts() == QueueCounts(0, 0, count - 1 - deleted, 0)


@pytest.mark.parametrize("version", [9, 10])
@pytest.mark.parametrize("limit", [{"max_keys": 30}, {"max_store_mib": 1}])
@pytest.mark.full
def test_a_queue_drains_a_store_that_it_has_filled(limit: dict[str, int], version: int) -> None:
    with solo(max_cluster_version=version, **limit) as node, ThreadPoolExecutor() as pool:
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
    with solo(max_cluster_version=9, max_keys=2) as node, ThreadPoolExecutor() as pool:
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
def test_a_token_for_the_prefix_can_wait_claim_and_renew(tmp_path: Path) -> None:
    (file := tmp_path / "token").write_text(ROOT_TOKEN)
    with solo(token_file=file) as node, RaftClient([node.address], timeout=30, token=ROOT_TOKEN) as admin:
        token = admin.add_token("app", role="write", prefixes=["jobs/"])
        with RaftClient([node.address], timeout=30, token=token) as client, ThreadPoolExecutor() as pool:
            queue = Queue(client, "jobs", ttl=8)
            waiting = pool.submit(queue.claim, 60)
            wait_for_waiters(node, 1)
            queue.put("job", delay=0.01)
            claim = (job := waiting.result(60))._claim
            expiry = time.monotonic() + claim.left()
            eventually(lambda: time.monotonic() + claim.left() > expiry + 0.01, "it is renewed")
            job.release()
            assert queue.counts() == QueueCounts(1, 0, 0, 0)


@pytest.mark.full
def test_a_cancelled_get_puts_its_job_back_once_a_full_store_has_space() -> None:
    @dataclass
    class Cancels:
        def __post_init__(self) -> None:
            task = asyncio.current_task()
            assert task is not None
            task.cancel()

    with solo(max_keys=3) as node:
        queue = Queue(node, "jobs")
        queue.put_many(["running", {}])
        with queue.claim(), pytest.raises(asyncio.CancelledError):
            asyncio.run(AsyncQueue(node, "jobs").get(model=Cancels))
        assert queue.get(TIMEOUT) == {}

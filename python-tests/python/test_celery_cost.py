"""The requests and log entries that Celery's tasks take, and the order and fairness that must remain."""

import contextlib
import itertools
import math
import signal
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import kombu
import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.celery_site import Site
from raft_harness.kombu_clients import connect, consuming, publish, record_waits
from raft_harness.proxy import LatencyProxy, ResponseLossProxy
from raft_harness.python_binding import solo_at_version
from raft_harness.releases import previous_package
from raft_harness.tiers import full
from raft_py import Key, Queue, RaftClient, RaftNode, TooLargeError
from raft_py._adapters.celery.prefetch import MAX_BATCH, BatchCredit
from raft_py._recipes.queue_calls import QueueCalls

QUEUE = "celery/queues/jobs"


@pytest.fixture
def claims(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many messages each write that claims from the queue has got."""
    try_claim = QueueCalls.try_claim
    sizes = []

    async def record(queue: QueueCalls, *arguments: Any) -> Any:
        claimed = await try_claim(queue, *arguments)
        if queue.name == QUEUE:
            sizes.append(len(claimed))
        return claimed

    monkeypatch.setattr(QueueCalls, "try_claim", record)
    return sizes


@pytest.fixture
def fast_consumers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Consumers claim batches as if they had just acknowledged many tasks."""
    monkeypatch.setattr(BatchCredit, "available", lambda _self, _queue: MAX_BATCH)


def fetch(channel: Any) -> list[Any]:
    """Does one step of a consumer, without its thread."""
    receiver = channel._receiver
    queue = channel._queue("jobs")
    waiting = receiver.wait(queue, lambda: True)
    places = receiver.prefetch.acquire(receiver.batch_size(queue, waiting), 0)
    deliveries = []
    receiver.receive(queue, places, deliveries.append)
    return [channel._accept(it, False) for it in deliveries]


def first_deliveries(messages: list[Any]) -> list[Any]:
    assert not [it.payload for it in messages if it.delivery_info["redelivered"]]
    return [it.payload for it in messages]


def test_a_task_takes_one_write_with_four_producers(node: RaftNode) -> None:
    def produce(producer: int) -> None:
        publish(node, ([producer, n, "x" * 20_000 * (n % 10 == 5)] for n in range(25)))

    with node.watch(f"{QUEUE}/") as watch, ThreadPoolExecutor(4) as pool:
        list(pool.map(produce, range(4)))
        node[f"{QUEUE}/end"] = None
        changes = itertools.takewhile(lambda change: change.key != f"{QUEUE}/end", watch)
        assert len({change.revision for change in changes}) == 100
    with consuming(node.port, 100) as receive:
        stored = first_deliveries(receive(100))
    assert [[n for who, n, _ in stored if who == producer] for producer in range(4)] == [list(range(25))] * 4


def test_a_backlog_takes_far_fewer_claims_than_it_has_tasks(node: RaftNode, claims: list[int]) -> None:
    publish(node, range(64))
    with consuming(node.port, 64) as receive:
        assert first_deliveries(receive(64)) == list(range(64))
        assert len(claims) < 20


@pytest.mark.full
def test_workers_with_short_tasks_claim_batches_beside_each_other(node: RaftNode, claims: list[int]) -> None:
    publish(node, range(64))
    with connect(node.port) as connection:
        channels = itertools.cycle([connection.channel(), connection.channel()])
        messages = []
        while len(messages) < 64:
            batch = fetch(next(channels))
            messages += batch
            for message in batch:
                message.ack()
        assert first_deliveries(messages) == list(range(64))
        assert len(claims) < 25


@pytest.mark.full
@pytest.mark.parametrize("prefetch", [1, 2, 16])
@pytest.mark.usefixtures("fast_consumers")
def test_one_claim_fills_the_prefetch_limit(node: RaftNode, claims: list[int], prefetch: int) -> None:
    publish(node, range(70))
    with connect(node.port) as connection:
        (channel := connection.channel()).basic_qos(prefetch_count=prefetch)
        assert first_deliveries(fetch(channel)) == list(range(prefetch))
        assert (claims, len(node.keys(f"{QUEUE}/claims/"))) == ([prefetch], prefetch)


@pytest.mark.full
def test_an_idle_consumer_writes_only_its_claim(
    node: RaftNode, claims: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    with connect(node.port) as connection:
        connection.default_channel.basic_get("jobs")  # The client may expect the tasks of an earlier test.
        claims.clear()
        assert connection.default_channel.basic_get("jobs") is None
    waits = record_waits(monkeypatch)
    with consuming(node.port, 2) as receive:
        eventually(lambda: waits, "it waits")
        publish(node, ["new"])
        receive(1)
        eventually(lambda: len(waits) > 1, "it waits again")
        assert claims == [1]


@pytest.mark.parametrize(("workers", "tasks", "prefetch"), [(3, 12, 16), full(3, 48, 32), full(16, 64, 0)])
def test_idle_workers_share_long_tasks_evenly(
    node: RaftNode, workers: int, tasks: int, prefetch: int
) -> None:
    publish(node, range(tasks))
    with connect(node.port) as connection:
        channels, counts = [connection.channel() for _ in range(workers)], Counter()
        for turn in range(tasks):
            if counts.total() < tasks:
                channels[turn % workers].basic_qos(prefetch_count=prefetch)
                counts[turn % workers] += len(fetch(channels[turn % workers]))
    assert list(counts.values()) == [tasks // workers] * workers


@pytest.mark.full
def test_tasks_from_before_an_idle_time_do_not_allow_a_batch(
    node: RaftNode, claims: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(node, range(10))
    publish(node, range(10, 50), "staged")
    waits = record_waits(monkeypatch)
    with consuming(node.port, 64) as receive:
        messages = receive(10)
        eventually(lambda: len(waits) > len(claims), "it waits")
        for message in messages:
            message.ack()
        claims.clear()
        Queue(node, QUEUE).put_many(it.value for it in node.items("celery/queues/staged/items/"))
        assert first_deliveries(receive(50)) == list(range(50))
        assert claims[0] == 1


@pytest.mark.full
@pytest.mark.parametrize(("prefetch", "concurrency"), [(1, math.inf), (4, math.inf), (4, 0)])
def test_a_backlog_does_not_hold_up_another_queue(node: RaftNode, prefetch: int, concurrency: float) -> None:
    publish(node, range(50 + prefetch))
    with (
        LatencyProxy(node.port, 0.015) as link,
        consuming(link.port, prefetch, "jobs", "other", concurrency=concurrency) as receive,
    ):
        messages = receive(prefetch)
        publish(node, ["other"], "other")
        while messages[-1].payload != "other":
            messages[-prefetch].ack()
            receive(len(messages) + 1)
        assert len(messages) - prefetch < 25  # Either queue may win a free place.


@pytest.mark.long
def test_six_workers_without_prefetching_claim_about_once_for_each_task(
    node: RaftNode, claims: list[int]
) -> None:
    def work() -> None:
        with connect(link.port) as connection:
            queues = [kombu.Queue("jobs")]
            with connection.Consumer(queues, on_message=finish, prefetch_count=1):
                while len(done) < count:
                    with contextlib.suppress(TimeoutError):
                        connection.drain_events(timeout=0.1)

    def finish(message: Any) -> None:
        message.ack()
        done.append(message)

    count, done = 120, []
    publish(node, range(count))
    with LatencyProxy(node.port, 0.015) as link, ThreadPoolExecutor(6) as pool:
        for worker in [pool.submit(work) for _ in range(6)]:
            worker.result()
    assert sorted(first_deliveries(done)) == list(range(count))
    assert count <= len(claims) <= count + 6


@pytest.mark.usefixtures("fast_consumers")
def test_a_batch_whose_response_is_lost_is_delivered_once_and_in_order(node: RaftNode) -> None:
    publish(node, range(20))
    with ResponseLossProxy(node.port, b"delivery_tag") as link, consuming(link.port, 20) as receive:
        assert first_deliveries(receive(20)) == list(range(20))
        assert link.has_lost_response
        assert [it.value for it in node.items(f"{QUEUE}/attempts/")] == [1] * 20


@pytest.mark.full
@pytest.mark.usefixtures("fast_consumers")
@pytest.mark.parametrize("version", [9, 10])
def test_large_tasks_that_do_not_fit_into_a_response_keep_their_order(version: int) -> None:
    with solo_at_version(version) as node:
        publish(node, ([n, "x" * 1_000_000 * (1 <= n <= 9)] for n in range(64)))
        with consuming(node.port, 64) as receive:
            assert [n for n, _ in first_deliveries(receive(64))] == list(range(64))


@pytest.mark.full
@pytest.mark.parametrize(("version", "reserve"), [(10, 0), (9, 1024), (9, 6)])
@pytest.mark.usefixtures("fast_consumers")
def test_batches_drain_a_full_store(version: int, reserve: int) -> None:
    with solo_at_version(version, max_keys=40) as node:
        with pytest.raises(TooLargeError):
            publish(node, range(40))
        count = len(node.keys(f"{QUEUE}/items/"))
        # This has the form of a claim below version 10, so the store accepts it above its quota.
        node.txn(
            [Key(f"{QUEUE}/last").exists], [Key(f"other/{n}").increment() for n in range(1024 - reserve)]
        )
        with connect(node.port) as connection:
            channel, batches = connection.channel(), []
            while sum(map(len, batches)) < count:
                batches.append(fetch(channel))
                for message in batches[-1]:
                    message.ack()
        assert first_deliveries([it for batch in batches for it in batch]) == list(range(count))
        assert len(batches) < count


@pytest.mark.full
@pytest.mark.usefixtures("fast_consumers")
def test_a_batch_skips_delayed_and_malformed_tasks(node: RaftNode) -> None:
    tomorrow = {"eta": (datetime.now(UTC) + timedelta(1)).isoformat(), "id": "id"}
    publish(node, [0])
    publish(node, ["hidden", "to hide again"], headers=tomorrow)
    node.delete(node.keys(f"{QUEUE}/claims/")[-1])
    Queue(node, QUEUE).put("malformed")
    publish(node, range(1, 30))
    with consuming(node.port, 30) as receive:
        assert first_deliveries(receive(30)) == list(range(30))
    assert [it.value for it in node.items(f"{QUEUE}/claims/")] == ["delayed"] * 2
    assert [it.value for it in Queue(node, QUEUE).failed()] == ["malformed"]


@pytest.mark.full
@pytest.mark.parametrize("ending", ["cancel", "close"])
@pytest.mark.usefixtures("fast_consumers")
def test_a_consumer_that_ends_during_a_batch_returns_it(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    async def end_meanwhile(queue: QueueCalls, *arguments: Any) -> Any:
        claimed = await try_claim(queue, *arguments)
        if not ended:
            eventually(lambda: consumer._active_tags, "it has started")
            consumer.cancel() if ending == "cancel" else consumer.channel.close()
            ended.append(len(claimed))
        return claimed

    try_claim = QueueCalls.try_claim
    ended = []
    publish(node, range(20))
    monkeypatch.setattr(QueueCalls, "try_claim", end_meanwhile)
    with connect(node.port) as connection:
        consumer = connection.Consumer([kombu.Queue("jobs")], on_message=print)
        consumer.consume()
        eventually(lambda: ended and not node.keys(f"{QUEUE}/claims/"), "the claims are undone")
    assert ended[0] > 1
    with consuming(node.port, 20) as receive:
        assert first_deliveries(receive(20)) == list(range(20))


@pytest.mark.full
def test_fair_workers_take_only_what_they_can_start(node: RaftNode, tmp_path: Path) -> None:
    settings, names = "task_acks_late=True, worker_prefetch_multiplier=1", [str(n) for n in range(30)]
    with Site(tmp_path, f"raft://{node.address}", settings) as site:
        for name in names:
            site.send(name, "finish")
        for count, name in enumerate("ab", 1):
            site.worker(name, "-O", "fair", "-c", "3")
            eventually(lambda count=count: site.counts().total() == 3 * count, "its processes are busy", 120)
        assert (site.counts("task_received"), sorted(site.counts())) == ({"a": 3, "b": 3}, names[:6])
        assert len(node.keys("celery/queues/celery/claims/")) == 6
        (tmp_path / "finish").touch()
        eventually(lambda: not node.keys("celery/queues/celery/items/"), "all tasks are acknowledged")
        assert site.counts() == Counter(names)


PRODUCER = """
import itertools, pathlib, sys, time, tasks
for n in itertools.takewhile(lambda n: n < 2000 and not (tasks.HERE / "stop").exists(), itertools.count()):
    options = {"countdown": 0.5 if n % 10 == 0 else None, "priority": n % 10}
    tasks.run.apply_async([name := f"{sys.argv[1]} {n}"], **options)
    tasks.record("sent", name)
    time.sleep(0.15)
"""


@pytest.mark.long
@pytest.mark.deadline(600)
@pytest.mark.parametrize("acks_late", [False, True])
def test_a_rolling_deployment_runs_each_task_once(cluster: Cluster, tmp_path: Path, acks_late: bool) -> None:
    def wait_for_tasks(*workers: str) -> None:
        before = site.counts("task_received")
        for worker in workers:
            site.wait("task_received", worker, before[worker] + 10)

    def stop(process: Any) -> None:
        process.send(signal.SIGTERM)
        assert process.wait() == 0

    old = {"PYTHONPATH": str(previous_package())}
    settings = f"task_acks_late={acks_late}, broker_transport_options={{'claim_ttl': 30}}"
    with Site(tmp_path, f"raft://{cluster.endpoints}", settings) as site:
        producers = [site.run_script(PRODUCER, "old", **old)]
        site.wait("sent", "old 20")
        producers.append(site.run_script(PRODUCER, "new"))
        workers = [site.worker("old", **old), site.worker("new")]
        wait_for_tasks("old", "new")
        cluster[0].kill()
        wait_for_tasks("old", "new")
        for worker in workers:
            stop(worker)
        backlog = site.counts("sent").total() + 40
        eventually(lambda: site.counts("sent").total() >= backlog, "a backlog builds up", 120)
        site.worker("newer")
        site.worker("rolled back", **old)
        wait_for_tasks("newer", "rolled back")
        (tmp_path / "stop").touch()
        assert [it.wait() for it in producers] == [0, 0]
        with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client:
            eventually(lambda: not client.keys("celery/queues/celery/items/"), "the queue is empty", 120)
        eventually(lambda: site.counts().keys() == site.counts("sent").keys(), "all tasks have run")
        assert site.counts() == site.counts("sent")

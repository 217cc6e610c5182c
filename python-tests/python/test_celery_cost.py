"""The requests and log entries that Celery's tasks take, and the order and fairness that must remain."""

import contextlib
import itertools
import random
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
from raft_harness.kombu_clients import HOUR, connect, consuming, publish
from raft_harness.proxy import LatencyProxy
from raft_harness.python_binding import solo
from raft_harness.releases import previous_package
from raft_harness.tiers import full
from raft_py import Key, OutcomeUnknownError, Queue, RaftClient, RaftNode, TooLargeError
from raft_py._adapters.celery.consumers import BatchCredit
from raft_py._coroutines import run_blocking
from raft_py._kv.recipe_io import BlockingIo, Deadline
from raft_py._recipes import queue_algorithms, queue_search
from raft_py._recipes.queue_requests import PRIORITY_UNIT, IdempotencyKey, job_id

QUEUE, NOW = "celery/queues/jobs", 1_800_000_000_000
CENTURY = 100 * 365 * 86_400_000


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The bodies of the requests for the queue, other than watches."""
    send, bodies = BlockingIo.send, []

    async def record(io: BlockingIo, request: Any, *limit: float) -> Any:
        if QUEUE in request.body + request.path.replace("%2F", "/"):
            bodies.append(request.body)
        return await send(io, request, *limit)

    monkeypatch.setattr(BlockingIo, "send", record)
    monkeypatch.setattr(queue_search, "_LISTING_INTERVAL", HOUR)
    queue_search._hints.cache_clear()
    return bodies


@pytest.fixture
def waits(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The changes for which consumers have begun to wait. These waits do not time out."""
    changes, begun = BlockingIo.changes, []
    monkeypatch.setattr(
        BlockingIo, "changes", lambda io, what, _, poll: begun.append(what) or changes(io, what, HOUR, poll)
    )
    return begun


@pytest.fixture
def fast_consumers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Consumers claim batches as if they had just acknowledged many tasks."""
    monkeypatch.setattr(BatchCredit, "use", lambda _self, _queue, _claimed, _later, wanted: wanted)


def is_batch(body: str) -> bool:
    return body.startswith('{"if":[],"then":[{"txn"') and body.count('"value":"claimed ') > 1


def log_entries(bodies: list[str]) -> int:
    """Each request with a write takes one. The log itself also has the leader's entries for lease expiry."""
    return sum(any(f'{{"{it}":' in body for it in ("set", "delete", "increment")) for body in bodies)


def fetch(channel: Any) -> list[Any]:
    """Does one step of a consumer, without its thread."""
    receiver, queue = channel._receiver, channel._settings("jobs")
    deliveries = [receiver.receive(receiver.keys.io, queue, Deadline(0))]
    receiver.receive_batch(receiver.keys.io, queue, deliveries[0].batch, deliveries.append)
    return [channel._accept(it, False) for it in deliveries]


def first_deliveries(messages: list[Any]) -> list[Any]:
    assert not [it.payload for it in messages if it.delivery_info["redelivered"]]
    return [it.payload for it in messages]


@pytest.mark.parametrize(
    ("skews", "first", "most"),
    [
        ((0, 0, 0, 0), 0, 1.05),
        full((2000, 0, 0, 0), 0, 1.35),
        full((-NOW, 0, 0, 0), 0, 1.35),
        full((0, 0, 0, 0), CENTURY, 1.27),
    ],
    ids=["correct clocks", "one is ahead", "one is at 1970", "after a task from the next century"],
)
def test_a_task_takes_one_write_with_four_producers(
    node: RaftNode, sent: list[str], monkeypatch: pytest.MonkeyPatch, skews: Any, first: int, most: float
) -> None:
    def put(producer: int, skew: int, value: int) -> None:
        clock[0] = NOW + 10 * value + skew
        once = IdempotencyKey(str(producer), str(value))
        run_blocking(queue_algorithms.put_once(BlockingIo(clients[producer]), QUEUE, value, 0, once))

    clock, choose, count = [0], random.Random(0), 100
    monkeypatch.setattr(queue_algorithms, "_clock", lambda: clock[0])
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RaftClient([node.address], timeout=TIMEOUT)) for _ in range(5)]
        node[f"{QUEUE}/last"] = 0
        put(4, first, -1)
        sent.clear()
        for value in range(count):
            put(producer := choose.randrange(4), skews[producer], value)
        assert count <= log_entries(sent) == len(sent) <= most * count
    assert [it.value for it in node.items(f"{QUEUE}/items/")] == list(range(-1, count))
    assert first or node[f"{QUEUE}/last"] <= NOW + 10 * count + max(skews) + 1


@pytest.mark.full
def test_concurrent_producers_keep_their_order_beside_those_with_consecutive_numbers(node: RaftNode) -> None:
    def produce(producer: int) -> None:
        with RaftClient([node.address], timeout=TIMEOUT) as client:
            for n in range(30):
                value, once = (
                    [producer, n, "x" * 20_000 * (n % 10 == 5)],
                    IdempotencyKey(str(producer), str(n)),
                )
                if producer < 2:
                    Queue(client, QUEUE).put(value)
                else:
                    run_blocking(queue_algorithms.put_once(BlockingIo(client), QUEUE, value, 0, once))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(produce, range(8)))
    stored = [it.value for it in node.items(f"{QUEUE}/items/")]
    assert [[n for who, n, _ in stored if who == producer] for producer in range(8)] == [list(range(30))] * 8


@pytest.mark.full
def test_a_queue_has_consecutive_numbers_even_after_it_was_deleted(node: RaftNode) -> None:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        for producers in ([node] * 5, [client, node, node, client]):
            node.delete(prefix="jobs/")
            for producer in producers:
                Queue(producer, "jobs").put(None)
            assert node.keys("jobs/items/") == [f"jobs/items/{job_id(n + 1)}" for n in range(len(producers))]


@pytest.mark.full
@pytest.mark.parametrize(
    ("consecutive", "priorities", "most"), [(2000, 1, 4), (0, 1, 5), (1000, 1, 6), (0, 10, 6)]
)
def test_a_due_task_is_found_among_2000_delayed_ones(
    node: RaftNode, sent: list[str], consecutive: int, priorities: int, most: int
) -> None:
    numbers = [n if n < consecutive else n % priorities * PRIORITY_UNIT + NOW + 1000 * n for n in range(2000)]
    for first in range(0, len(numbers), 500):
        part = numbers[first : first + 500]
        timers = [Key(f"{QUEUE}/claims/{job_id(n)}").set("delayed", ttl=HOUR) for n in part]
        node.txn([], [*timers, *(Key(f"{QUEUE}/items/{job_id(n)}").set(n) for n in part)])
    node[f"{QUEUE}/last"], costs = numbers[-1] % PRIORITY_UNIT, []
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        for due in (numbers[n * 997 % 2000] for n in range(1, 12)):
            node.delete(f"{QUEUE}/claims/{job_id(due)}")
            sent.clear()
            found, _ = run_blocking(queue_search.find_free(BlockingIo(client), QUEUE, Deadline(TIMEOUT)))
            costs.append(len(sent))
            assert found == [job_id(due)]
            node.delete(f"{QUEUE}/items/{job_id(due)}")
    assert max(costs[1:]) <= most


def test_a_backlog_takes_fewer_requests_than_it_has_tasks(node: RaftNode, sent: list[str]) -> None:
    publish(node, range(64))
    sent.clear()
    with consuming(node.port, 64) as receive:
        assert first_deliveries(receive(64)) == list(range(64))
        assert len(sent) < 50


@pytest.mark.full
def test_workers_with_short_tasks_claim_batches_beside_each_other(node: RaftNode, sent: list[str]) -> None:
    publish(node, range(64))
    with connect(node.port) as connection:
        channels, messages, requests = itertools.cycle([connection.channel(), connection.channel()]), [], 0
        while len(messages) < 64:
            sent.clear()
            batch = fetch(next(channels))
            messages, requests = messages + batch, requests + len(sent)
            for message in batch:
                message.ack()
        assert first_deliveries(messages) == list(range(64))
        assert requests < 64


@pytest.mark.full
@pytest.mark.parametrize(("prefetch", "requests"), [(1, 2), (2, 3), (16, 3)])
@pytest.mark.usefixtures("fast_consumers")
def test_three_requests_fill_the_prefetch_limit(
    node: RaftNode, sent: list[str], prefetch: int, requests: int
) -> None:
    publish(node, range(70))
    with connect(node.port) as connection:
        (channel := connection.channel()).basic_qos(prefetch_count=prefetch)
        sent.clear()
        assert first_deliveries(fetch(channel)) == list(range(prefetch))
        assert (len(sent), len(node.keys(f"{QUEUE}/claims/"))) == (requests, prefetch)


@pytest.mark.full
def test_an_idle_consumer_claims_a_new_task_without_a_search(
    node: RaftNode, sent: list[str], waits: list[Any]
) -> None:
    with consuming(node.port, 1) as receive:
        eventually(lambda: waits, "it waits")
        sent.clear()
        publish(node, ["new"])
        receive(1)
        assert not [body for body in sent if '"limit"' in body]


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
    node: RaftNode, sent: list[str], waits: list[Any]
) -> None:
    publish(node, range(10))
    publish(node, range(10, 50), "staged")
    with consuming(node.port, 64) as receive:
        messages = receive(10)
        eventually(lambda: waits, "it waits")
        for message in messages:
            message.ack()
        sent.clear()
        staged = node.items("celery/queues/staged/items/")
        node.txn([], [Key(it.key.replace("staged", "jobs")).set(it.value) for it in staged])
        assert first_deliveries(receive(50)) == list(range(50))
        assert not is_batch(sent[1])


@pytest.mark.full
@pytest.mark.parametrize("prefetch", [1, 4])
def test_a_backlog_does_not_hold_up_another_queue(node: RaftNode, sent: list[str], prefetch: int) -> None:
    publish(node, range(50 + prefetch))
    with (
        LatencyProxy(node.port, 0.015) as link,
        consuming(link.port, prefetch, "jobs", "other") as receive,
    ):
        messages = receive(prefetch)
        publish(node, ["other"], "other")
        sent.clear()
        while messages[-1].payload != "other":
            messages[-prefetch].ack()
            receive(len(messages) + 1)
        assert len(messages) - prefetch < 25  # Both queues search for each free place, and either may win.
        assert not any(map(is_batch, sent))


@pytest.mark.full
@pytest.mark.usefixtures("fast_consumers")
def test_a_batch_takes_no_place_that_became_free_after_its_search(node: RaftNode) -> None:
    publish(node, range(70))
    with connect(node.port) as connection:
        (channel := connection.channel()).basic_qos(prefetch_count=17)
        fetch(channel)
        delivery = channel._receiver.receive(BlockingIo(node), channel._settings("jobs"), Deadline(0))
        channel._accept(delivery, False)
        assert (delivery.message.payload, delivery.batch) == (16, ())


@pytest.mark.long
def test_six_workers_without_prefetching_rarely_claim_the_same_task(node: RaftNode, sent: list[str]) -> None:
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
    sent.clear()
    with LatencyProxy(node.port, 0.015) as link, ThreadPoolExecutor(6) as pool:
        for worker in [pool.submit(work) for _ in range(6)]:
            worker.result()
    assert sorted(first_deliveries(done)) == list(range(count))
    assert count < log_entries(sent) <= 3 * count


@pytest.mark.parametrize(
    "fault", ["lost response", full("lost request"), full("late request"), full("outage")]
)
@pytest.mark.usefixtures("fast_consumers")
def test_a_batch_with_an_unknown_outcome_is_delivered_once_and_in_order(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    async def lose(io: BlockingIo, request: Any, *limit: float) -> Any:
        if not is_batch(request.body) or (lost and fault != "outage"):
            return await send(io, request, *limit)
        lost.append(request)
        if fault in ("lost response", "outage"):
            await send(io, request, *limit)
        raise OutcomeUnknownError("the response is lost", maybe_happened=True)

    send, lost = BlockingIo.send, []
    publish(node, range(20))
    monkeypatch.setattr(BlockingIo, "send", lose)
    if fault == "outage":  # It outlasts the retries.
        monkeypatch.setattr(queue_algorithms, "Deadline", lambda _: Deadline(0))
    with consuming(node.port, 20) as receive:
        assert first_deliveries(receive(20)) == list(range(20))
        if fault == "late request":
            node._send(lost[0], TIMEOUT)
        assert lost
        assert [it.value for it in node.items(f"{QUEUE}/attempts/")] == [1] * 20


@pytest.mark.full
@pytest.mark.usefixtures("fast_consumers")
def test_large_tasks_that_do_not_fit_into_a_response_keep_their_order(
    node: RaftNode, sent: list[str]
) -> None:
    publish(node, ([n, "x" * 1_000_000 * (1 <= n <= 9)] for n in range(64)))
    with consuming(node.port, 64) as receive:
        assert [n for n, _ in first_deliveries(receive(64))] == list(range(64))
    assert any('"by":-1' in body for body in sent)


@pytest.mark.full
@pytest.mark.parametrize("reserve", [1024, 6])
@pytest.mark.usefixtures("fast_consumers")
def test_batches_drain_a_full_store(reserve: int) -> None:
    with solo(max_keys=40) as node:
        with pytest.raises(TooLargeError):
            publish(node, range(40))
        count = len(node.keys(f"{QUEUE}/items/"))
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
        assert (len(batches[0]) > 1) == (reserve > 6)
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
    async def end_meanwhile(io: BlockingIo, request: Any, *limit: float) -> Any:
        result = await send(io, request, *limit)
        if is_batch(request.body) and not ended:
            eventually(lambda: consumer._active_tags, "it has started")
            consumer.cancel() if ending == "cancel" else consumer.channel.close()
            ended.append(True)
        return result

    send, ended = BlockingIo.send, []
    publish(node, range(20))
    monkeypatch.setattr(BlockingIo, "send", end_meanwhile)
    with connect(node.port) as connection:
        consumer = connection.Consumer([kombu.Queue("jobs")], on_message=print)
        consumer.consume()
        eventually(lambda: ended and not node.keys(f"{QUEUE}/claims/"), "the claims are undone")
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

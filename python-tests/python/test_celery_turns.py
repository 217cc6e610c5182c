"""Which worker gets a task, and in which order a queue delivers its tasks."""

import contextlib
import math
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from signal import SIGTERM
from typing import Any

import kombu
import pytest
from raft_harness import eventually
from raft_harness.celery_site import Site
from raft_harness.kombu_clients import HOUR, connect, consuming, publish
from raft_harness.proxy import LatencyProxy
from raft_harness.python_binding import solo
from raft_harness.tiers import full
from raft_py import Key, RaftNode, TooLargeError
from raft_py._recipes import queue_waiting

QUEUE = "celery/queues/jobs"
WITHOUT_POLLS = "from raft_py._recipes import queue_waiting; queue_waiting._POLL_INTERVAL = 3600\n"


class Workers(contextlib.ExitStack):
    """Consumers of one queue, which record who gets each message."""

    def __init__(self, node: RaftNode) -> None:
        super().__init__()
        self._node, self._connections = node, list[Any]()
        self.receivers: list[int] = []

    def add(self, *, is_busy: bool = False, port: int | None = None) -> None:
        connection, index = self.enter_context(connect(port or self._node.port)), len(self._connections)
        connection.transport.concurrency = 0 if is_busy else math.inf
        consumer = connection.Consumer(
            [kombu.Queue("jobs")], on_message=lambda _: self.receivers.append(index), prefetch_count=100
        )
        self.enter_context(consumer)
        self._connections.append(connection)

    def wait_until_all_wait(self) -> None:
        count = len(self._connections)
        eventually(lambda: len(self._node.keys(f"{QUEUE}/waiters/")) == count, "all workers wait")

    def receive(self, total: int) -> list[int]:
        def has_all() -> bool:
            for connection in self._connections:
                with contextlib.suppress(TimeoutError):
                    connection.drain_events(timeout=0)
            return len(self.receivers) >= total

        eventually(has_all, f"{total} messages are received")
        return self.receivers

    def send_one_by_one(self, count: int) -> list[int]:
        for total in range(1, count + 1):
            publish(self._node, [total])
            self.receive(total)
            self.wait_until_all_wait()
        return self.receivers


@pytest.fixture
def workers(node: RaftNode, monkeypatch: pytest.MonkeyPatch) -> Iterator[Workers]:
    """They do not poll, because on a busy host a poll could take a task out of turn."""
    monkeypatch.setattr(queue_waiting, "_POLL_INTERVAL", HOUR)
    with Workers(node) as group:
        yield group


def test_idle_workers_take_turns_however_far_they_are(node: RaftNode, workers: Workers) -> None:
    for port in (node.port, workers.enter_context(LatencyProxy(node.port, 0.005)).port):
        workers.add(port=port)
        workers.wait_until_all_wait()
    assert workers.send_one_by_one(4) == [0, 1, 0, 1]


@pytest.mark.parametrize(
    ("busy", "receivers"),
    [([True, False], [1, 0, 1]), full([True, True, False], [2]), full([True], [0, 0])],
    ids=["only once", "two pass", "nobody else waits"],
)
def test_a_busy_worker_passes_its_turn(workers: Workers, busy: list[bool], receivers: list[int]) -> None:
    for is_busy in busy:
        workers.add(is_busy=is_busy)
        workers.wait_until_all_wait()
    assert workers.send_one_by_one(len(receivers)) == receivers


@pytest.mark.full
def test_a_busy_worker_prefetches_from_a_backlog(node: RaftNode, workers: Workers) -> None:
    publish(node, range(20))
    node[f"{QUEUE}/waiters/0"] = None
    workers.add(is_busy=True)
    workers.receive(16)
    eventually(lambda: len(node.keys(f"{QUEUE}/waiters/")) == 2, "it leaves the rest to the other waiter")
    assert len(node.keys(f"{QUEUE}/claims/")) == 16


@pytest.mark.full
def test_twelve_busy_workers_pass_about_once_for_each_task(node: RaftNode, workers: Workers) -> None:
    for _ in range(12):
        workers.add(is_busy=True)
    workers.wait_until_all_wait()
    with node.watch(f"{QUEUE}/") as watch:
        workers.send_one_by_one(24)
        entries = {change.revision for change in iter(lambda: watch.next(0.5), None)}
    # The put, the claim, joining again, and two entries for a pass. At first, all twelve pass.
    assert 3 * 24 < len(entries) <= 5 * 24 + 2 * 12 + 2


@pytest.mark.full
def test_a_busy_worker_that_cannot_rejoin_in_a_full_store_takes_the_task(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(queue_waiting, "_POLL_INTERVAL", HOUR)
    with solo(max_keys=20) as node, Workers(node) as workers:
        for _ in range(3):
            workers.add(is_busy=True)
        workers.wait_until_all_wait()
        publish(node, range(3), headers={"eta": (datetime.now(UTC) + timedelta(1)).isoformat()})
        delays = node.keys(f"{QUEUE}/claims/")
        for key in node.keys(f"{QUEUE}/items/"):
            node[key] = node[key].replace('"eta"', '"was"')
        # This has the form of a claim, so the store accepts it above its quota.
        node.txn([Key(f"{QUEUE}/last").exists], [Key(f"other/{n}").increment() for n in range(30)])
        with pytest.raises(TooLargeError):
            node["one more"] = None
        for total, delay in enumerate(delays, 1):
            node.delete(delay)
            workers.receive(total)
        assert [it.value for it in node.items(f"{QUEUE}/attempts/")] == [1, 1, 1]


@pytest.mark.full
@pytest.mark.parametrize("is_busy", [False, True])
def test_stopped_waiters_hold_up_only_one_task(node: RaftNode, is_busy: bool) -> None:
    stopped = [f"{QUEUE}/waiters/0{n}" for n in range(2)]
    node.txn([], [Key(key).set(None) for key in stopped])
    with Workers(node) as workers:
        workers.add(is_busy=is_busy)
        eventually(lambda: len(node.keys(f"{QUEUE}/waiters/")) == 3, "it waits behind them")
        publish(node, ["task"])
        workers.receive(1)
        assert not [key for key in stopped if key in node]


@pytest.mark.full
@pytest.mark.parametrize(
    ("options", "size"),
    [
        ("--pool threads -c 3", 3),
        ("--pool prefork -c 2", 2),
        ("--pool gevent -c 2", 2),
        ("--pool solo -c 4", 1),
        ("--autoscale 2,1", 2),
    ],
)
def test_workers_with_several_queues_share_long_tasks(
    node: RaftNode, tmp_path: Path, options: str, size: int
) -> None:
    def wait_for_waiters(count: int) -> None:
        eventually(
            lambda: sum("/waiters/" in key for key in node.keys("celery/")) == count, "the consumers wait"
        )

    queues = [f"q{n}" for n in range(2 * size)]
    with Site(tmp_path, f"raft://{node.address}", "task_acks_late=True") as site:
        (tmp_path / "tasks.py").write_text(WITHOUT_POLLS + (tmp_path / "tasks.py").read_text())
        processes = []
        for count, name in enumerate("ab", 1):  # So the first worker is next in every queue.
            processes.append(site.worker(name, *options.split(), "-Q", ",".join(queues), "--without-mingle"))
            wait_for_waiters(count * len(queues))
        for queue in queues:
            site.send(queue, "finish", queue=queue)
            site.wait("run", queue)
        assert site.counts("task_received") == {"a": size, "b": size}
        (tmp_path / "finish").touch()
        for process in processes:
            process.send(SIGTERM)
        assert [process.wait() for process in processes] == [0, 0]
        assert not [key for key in node.keys("celery/") if "/waiters/" in key]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        (None, [None, -1, 2, 0, 3, 7, 9, 255]),
        full(range(10), [None, -1, 0, 2, 3, 7, 9, 255]),
        full([0], [9, 255, None, -1, 7, 2, 3, 0]),
    ],
    ids=["default", "ten steps", "one step"],
)
def test_priorities_order_a_queue(node: RaftNode, steps: Any, expected: list[int | None]) -> None:
    with connect(node.port, **{"priority_steps": steps} if steps else {}) as connection:
        for priority in (9, 255, None, -1, 7, 2, 3, 0):
            connection.Producer().publish([priority], routing_key="jobs", priority=priority)
        monitor = connection.default_channel.client
        assert (monitor.llen("jobs"), monitor.lindex("jobs", -1)) == (8, monitor.lrange("jobs", 0, -1)[-1])
    with consuming(node.port, 8) as receive:
        assert [message.payload[0] for message in receive(8)] == expected


@pytest.mark.full
def test_a_rejected_task_keeps_its_priority(node: RaftNode) -> None:
    for name, priority in (("rejected", 3), ("same", 3), ("less urgent", 6)):
        publish(node, [name], priority=priority)
    with connect(node.port) as connection:
        channel = connection.default_channel
        channel.basic_get("jobs").requeue()
        publish(node, ["urgent"])
        order = [channel.basic_get("jobs").payload for _ in range(4)]
    assert order == ["urgent", "same", "rejected", "less urgent"]


@pytest.mark.full
def test_priorities_hold_behind_many_delayed_tasks_and_do_not_hold_those_up(node: RaftNode) -> None:
    publish(node, range(200), priority=9, headers={"eta": (datetime.now(UTC) + timedelta(1)).isoformat()})
    with consuming(node.port, 1) as receive:
        publish(node, ["first"], priority=6)
        receive(1)
        for priority in (9, 3, 0, 6):
            publish(node, [f"priority {priority}"], priority=priority)
        due = node.keys(f"{QUEUE}/items/")[100]
        node[due] = node[due].replace('"eta"', '"was"')
        node.delete(due.replace("/items/", "/claims/"))
        for count in range(1, 6):
            receive(count)[-1].ack()
        order = [message.payload for message in receive(6)]
    assert order == ["first", 100, *(f"priority {n}" for n in (0, 3, 6, 9))]

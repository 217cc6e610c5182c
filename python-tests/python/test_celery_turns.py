"""Which worker gets a task, and in which order a queue delivers its tasks."""

import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from signal import SIGTERM
from typing import Any

import pytest
from raft_harness import eventually
from raft_harness.celery_site import Site
from raft_harness.kombu_clients import connect, consuming, publish, record_waits
from raft_harness.python_binding import solo_at_version
from raft_harness.tiers import full
from raft_py import RaftNode
from raft_py._recipes.queue_calls import QueueCalls

QUEUE = "celery/queues/jobs"
POOLS = [
    ("--pool threads -c 3", 3),
    ("--pool prefork -c 2", 2),
    ("--pool gevent -c 2", 2),
    ("--pool solo -c 4", 1),
    ("--autoscale 2,1", 2),
]


def test_a_worker_waits_as_a_busy_one_until_it_is_idle(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits = record_waits(monkeypatch)
    with consuming(node.port, 4, concurrency=1) as receive:
        publish(node, ["task"])
        eventually(lambda: waits[-1:] == [True], "the task that it has claimed makes it busy")
        receive(1)
        eventually(lambda: waits[-1:] == [False], "it is idle again")
    assert waits[0] is False


def test_a_worker_that_has_become_busy_during_its_wait_does_not_claim(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def become_busy(*_: Any, **_named: Any) -> int:
        channel.workload.concurrency = 0
        return 1

    monkeypatch.setattr(QueueCalls, "wait", become_busy)
    with connect(node.port) as connection:
        channel = connection.channel()
        assert [channel._receiver.wait(channel._queue("jobs"), lambda: True) for _ in range(2)] == [0, 1]


@pytest.mark.parametrize("count", [1, full(20)])
def test_a_busy_worker_prefetches_what_no_other_one_takes(node: RaftNode, count: int) -> None:
    with consuming(node.port, 100, concurrency=0) as receive:
        publish(node, range(count))
        assert [message.payload for message in receive(count)] == list(range(count))


@pytest.mark.full
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent", "eventlet"])
def test_the_end_of_a_task_wakes_the_consumer(node: RaftNode, tmp_path: Path, pool: str) -> None:
    with Site(tmp_path, f"raft://{node.address}") as site:
        with (tmp_path / "tasks.py").open("a") as module:  # Nothing else then wakes it.
            module.write("from raft_py._adapters.celery import prefetch; prefetch._SHORT_TASK = 3600\n")
        site.worker("w", "--pool", pool, "--without-mingle")
        site.send("first", "finish")
        site.wait("run", "first")
        site.send("an argument", "too", "many")
        site.send("last")
        (tmp_path / "finish").touch()
        site.wait("run", "last")


@pytest.mark.long
@pytest.mark.parametrize(("options", "size"), POOLS)
def test_workers_with_several_queues_share_long_tasks(
    node: RaftNode, tmp_path: Path, options: str, size: int
) -> None:
    queues = [f"q{n}" for n in range(2 * size)]
    with Site(tmp_path, f"raft://{node.address}", "task_acks_late=True") as site:
        arguments = *options.split(), "-Q", ",".join(queues), "--without-mingle"
        processes = [site.worker(name, *arguments) for name in "ab"]
        for queue in queues:
            time.sleep(0.5)  # A worker that has become busy tells the node within this time.
            site.send(queue, "finish", queue=queue)
            site.wait("run", queue)
        assert site.counts("task_received") == {"a": size, "b": size}
        (tmp_path / "finish").touch()
        for process in processes:
            process.send(SIGTERM)
        assert [process.wait() for process in processes] == [0, 0]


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


@pytest.mark.parametrize(("version", "counter"), [(10, 18 * 10**14), full(10, 0), full(9, 0)])
def test_a_rejected_task_keeps_its_priority(version: int, counter: int) -> None:
    """After a restore, job numbers can exceed the unit of a priority."""
    with solo_at_version(version) as node, connect(node.port) as connection:
        node[f"{QUEUE}/last"] = counter
        for name, priority in (("rejected", 3), ("same", 3), ("less urgent", 6)):
            publish(node, [name], priority=priority)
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


@pytest.mark.full
@pytest.mark.parametrize("pool", ["prefork", "gevent", "eventlet"])
def test_a_worker_respects_priorities_and_etas_and_acknowledges_late(
    node: RaftNode, tmp_path: Path, pool: str
) -> None:
    settings = "task_acks_late=True, worker_prefetch_multiplier=1"
    items = "celery/queues/celery/items/"
    with Site(tmp_path, f"raft://{node.address}", settings) as site:
        site.send("tomorrow", countdown=86_400)
        for priority in (9, 0, 6, 3):
            site.send(f"priority {priority}", "finish", priority=priority)
        site.worker("w", "--pool", pool, "--without-mingle")
        site.wait("run", "priority 0")
        assert len(node.keys(items)) == 5
        (tmp_path / "finish").touch()
        site.wait("run", "priority 9")
        eta = datetime.now(UTC) + timedelta(seconds=1)
        site.send("soon", eta=eta)
        eventually(lambda: len(node.keys(items)) == 1, "all other tasks are acknowledged")
        started = dict(site.records("run"))
    assert list(started) == [*(f"priority {n}" for n in (0, 3, 6, 9)), "soon"]
    assert started["soon"] >= eta.timestamp()

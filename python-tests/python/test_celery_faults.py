"""Celery with lost claims, outages, malformed messages and distant ETAs."""

import contextlib
import json
import math
import os
import signal
import time
from functools import partial
from pathlib import Path
from typing import Any

import kombu
import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.celery_site import Site
from raft_harness.kombu_clients import publish
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import solo, solo_at_version
from raft_harness.tiers import full
from raft_py import Key, OutcomeUnknownError, Queue, RaftNode, TooLargeError
from raft_py._coroutines import run_blocking
from raft_py._recipes.queue_calls import QueueCalls

QUEUE, DAY = "celery/queues/celery", 86_400
SHORT_CLAIMS = "broker_transport_options={'claim_ttl': 3}, worker_prefetch_multiplier=1000"


def wait_until_empty(node: RaftNode) -> None:
    eventually(lambda: not node.keys(f"{QUEUE}/items/"), "all tasks are acknowledged")


@pytest.mark.parametrize(("pool", "count"), [full("prefork", 400), full("threads", 3), full("gevent", 1)])
def test_a_worker_drops_tasks_whose_claims_expired(
    node: RaftNode, tmp_path: Path, pool: str, count: int
) -> None:
    with Site(tmp_path, f"raft://{node.address}", SHORT_CLAIMS) as site:
        worker = site.worker("w", "--pool", pool)
        site.send("running", "finish")
        site.wait("run", "running")
        wait_until_empty(node)
        for _ in range(count):
            site.send("waiting")
        site.wait("task_received", "w", 1 + count)
        os.killpg(worker.pid, signal.SIGSTOP)
        eventually(lambda: not node.keys(f"{QUEUE}/claims/"), "the claims expire")
        node.delete(prefix=f"{QUEUE}/items/")  # Another worker has run them.
        os.killpg(worker.pid, signal.SIGCONT)
        (tmp_path / "finish").touch()
        site.send("next")
        site.wait("run", "next")
        assert site.counts() == {"running": 1, "next": 1}


@pytest.mark.long
def test_a_partitioned_worker_stops_starting_tasks_that_it_cannot_acknowledge(
    node: RaftNode, tmp_path: Path
) -> None:
    with ThrottlingProxy(node.port, math.inf) as proxy, Site(tmp_path, f"raft://{node.address}") as site:
        site.worker("w", CELERY_BROKER_URL=f"raft://127.0.0.1:{proxy.port}")
        for n in range(3):
            site.send(str(n), countdown=3 + n)
        site.wait("task_received", "w", 3)
        with proxy.paused():
            eventually(lambda: not node.keys(f"{QUEUE}/claims/"), "the claims expire")
            assert site.counts() == {"0": 1}
        site.wait("run", "2")
        assert site.counts()["1"] == 1


@pytest.mark.parametrize(
    "pool", [full("prefork"), *(pytest.param(it, marks=pytest.mark.long) for it in ("gevent", "eventlet"))]
)
def test_a_worker_exits_at_sigterm_in_an_outage(tmp_path: Path, pool: str) -> None:
    with solo() as node, Site(tmp_path, f"raft://{node.address}") as site:
        worker = site.worker("w", "--pool", pool)
        node.stop()
        eventually(lambda: "still waiting for the cluster" in worker.output(), "it notices the outage")
        worker.send(signal.SIGTERM)
        assert worker.wait(2 * TIMEOUT) == 0  # Its last requests time out one after the other.


@pytest.mark.full
@pytest.mark.parametrize("options", [(), ("--task-events", "--queues", "new,celery")])
def test_a_second_worker_drains_a_full_store(tmp_path: Path, options: tuple[str, ...]) -> None:
    settings = "task_acks_late=True, worker_prefetch_multiplier=1"
    with solo(max_keys=30) as node, Site(tmp_path, f"raft://{node.address}", settings) as site:
        site.worker("first")
        site.send("busy", "never")
        site.wait("run", "busy")
        site.send("waiting")
        with contextlib.suppress(TooLargeError):
            for n in range(30):
                node[f"other/{n}"] = None
        with site.app.connection() as connection, pytest.raises(TooLargeError):
            kombu.Queue("refused", kombu.Exchange("refused")).declare(channel=connection.default_channel)
        second = site.start("second", "worker", "-c", "1", "-n", "second", *options)
        eventually(lambda: site.counts()["waiting"] or not second.running, "it runs the task", 120)
        assert site.counts() == {"busy": 1, "waiting": 1}
        if options:
            node.delete(prefix="other/")
            site.send("new", queue="new", declare=[])
            eventually(lambda: node.keys("celery/bindings/new/"), "the new queue is bound", 120)


def test_a_revocation_lasts_until_the_task_reappears(node: RaftNode, tmp_path: Path) -> None:
    with Site(tmp_path, f"raft://{node.address}") as site:
        first = site.worker("first", "--pool", "solo")
        site.app.control.revoke("reused", reply=True, limit=1, timeout=TIMEOUT)
        site.send("revoked before it was sent", task_id="reused", countdown=DAY)
        site.wait("task_revoked", "first")
        wait_until_empty(node)
        site.app.control.revoke(site.send("revoked", countdown=DAY).id, reply=True, limit=1, timeout=TIMEOUT)
        first.kill()
        node.delete(prefix=f"{QUEUE}/claims/")  # The delay ends.
        site.worker("second", "--pool", "solo")
        site.wait("task_revoked", "second")
        site.send("another task", task_id="reused", countdown=0.1)
        site.wait("run", "another task")
        wait_until_empty(node)
        assert site.counts() == {"another task": 1}


@pytest.mark.full
def test_a_revocation_survives_an_import(node: RaftNode, tmp_path: Path) -> None:
    with Site(tmp_path, f"raft://{node.address}") as site:
        task = site.send("revoked", countdown=0.1)
        (item,) = node.items(f"{QUEUE}/items/")
        node.delete(item.key)
        # An import writes the task and its revocation at one revision.
        node.txn([], [Key(item.key).set(item.value), Key(f"celery/revoked/{task.id}").set(None, ttl=DAY)])
        site.send("next", countdown=0.1)
        site.worker("w", "--pool", "solo")
        site.wait("run", "next")
        wait_until_empty(node)
        assert site.counts() == {"next": 1}


@pytest.mark.parametrize("version", [9, 10])
def test_new_tasks_leave_the_ids_of_deleted_ones_free_for_an_undo(version: int) -> None:
    with solo_at_version(version) as node:
        publish(node, range(3), "celery")
        deleted = node.keys(f"{QUEUE}/items/")
        node.delete(prefix=f"{QUEUE}/")
        time.sleep(0.01)
        publish(node, range(3), "celery")
        assert len(deleted) == 3
        assert min(node.keys(f"{QUEUE}/items/")) > max(deleted)


@pytest.mark.full
def test_malformed_messages_are_set_aside(node: RaftNode, tmp_path: Path) -> None:
    with Site(tmp_path, f"raft://{node.address}") as site:
        site.send("valid")
        valid = json.loads((queue := Queue(node, QUEUE)).get())
        parts = [{"headers": [1]}, {"headers": {"task": "run"}}, {"body": "x"}, {"body": "NQ=="}]
        malformed = [{"a": 1}, "text", "[]", "{}", *(json.dumps(valid | part) for part in parts)]
        for value in (*malformed, json.dumps(valid)):
            queue.put(value)
        worker = site.worker("w")
        site.wait("run", "valid")
        wait_until_empty(node)
        assert [job.value for job in queue.failed()] == malformed
        assert all(job.key in worker.output() for job in queue.failed())
        (binding,) = node.items("celery/bindings/celery.pidbox/")
        node.set(binding.value[-1], "text")
        assert site.app.control.ping(limit=1, timeout=TIMEOUT)


@pytest.mark.parametrize("arrives", ["in time", full("after the next task")])
def test_a_retried_publish_stores_one_task(
    node: RaftNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arrives: str
) -> None:
    put_if = QueueCalls.put_if
    queue = Queue(node, QUEUE)
    unanswered = []
    received = []

    async def lose_first_response(*arguments: Any, **options: Any) -> Any:
        write = partial(put_if, *arguments, **options)
        if unanswered:
            return await write()
        unanswered.append(write)
        if arrives == "in time":
            await write()
            received.append(queue.get(TIMEOUT))
        raise OutcomeUnknownError("the response is lost")

    monkeypatch.setattr(QueueCalls, "put_if", lose_first_response)
    with Site(tmp_path, f"raft://{node.address}") as site:
        site.send(task="retried")
        site.send(task="next")
    if arrives != "in time":
        run_blocking(unanswered[0]())
    received += [item.value for item in node.items(f"{QUEUE}/items/")]
    assert [json.loads(it)["headers"]["task"] for it in received] == ["retried", "next"]


@pytest.mark.full
def test_a_task_for_tomorrow_is_claimed_three_times(
    node: RaftNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def delayed() -> list[str]:
        return [it.key for it in node.items(f"{QUEUE}/claims/") if it.value == "delayed"]

    clock, skipped = time.time, []
    monkeypatch.setattr(time, "time", lambda: clock() + sum(skipped))
    with Site(tmp_path, f"raft://{node.address}") as site, site.app.connection() as connection:
        site.send("tomorrow", countdown=DAY)
        while connection.default_channel.basic_get("celery") is None:
            (key,) = eventually(delayed, "the task is hidden")
            skipped.append(node.ttl(key))
            node.delete(key)
    assert len(skipped) == 3
    assert DAY - 300 < sum(skipped) < DAY

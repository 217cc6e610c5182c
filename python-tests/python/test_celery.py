"""The broker and the result backend for Celery. `test_three_hosts.py` tests them through failures."""

import contextlib
import json
import os
import queue
import re
import runpy
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import kombu
import pytest
import raft_py.celery
from celery import Celery, chord
from celery.exceptions import ChordError, TaskRevokedError
from celery.worker.consumer import Connection as ConnectionStep
from raft_harness import TIMEOUT, eventually
from raft_harness.celery_site import celery
from raft_harness.python_binding import run, solo, solo_at_version
from raft_harness.tiers import full
from raft_py import BadRequestError, ConfigError, RaftClient, RaftNode, TooLargeError
from raft_py._adapters.celery import delays, routing
from raft_py._adapters.connection import Connection
from raft_py._kv import watch

APPLICATION = """
import os, time
import raft_py.celery
from celery import Celery
from raft_py import RaftClient

client = RaftClient([{address!r}], timeout={timeout})
app = Celery("tasks", broker={url!r}, backend={url!r}, set_as_current=False)
app.conf.update(task_acks_late=True, broker_transport_options={{"claim_ttl": {ttl}}})

@app.task(name="add", shared=False)
def add(a, b):
    return a + b

@app.task(name="total", shared=False)
def total(numbers):
    return sum(numbers)

@app.task(name="flaky", bind=True, shared=False)
def flaky(self):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
    return self.request.retries

@app.task(name="large", shared=False)
def large():
    return "x" * 2_000_000

@app.task(name="blocked", shared=False)
def blocked():
    client.increment("starts")
    while "finish" not in client:
        time.sleep(0.1)

@app.task(name="tick", shared=False)
def tick():
    client.increment("ticks")

app.conf.beat_schedule = {{"tick": {{"task": "tick", "schedule": 0.2}}}}
"""


@contextlib.contextmanager
def worker(node: RaftNode, directory: Path, *options: str, ttl: float = TIMEOUT) -> Iterator[Any]:
    """Yields the names of the application's module, and the worker's `process`."""
    settings = {"address": node.address, "url": f"raft://{node.address}", "timeout": TIMEOUT, "ttl": ttl}
    (directory / "tasks.py").write_text(APPLICATION.format(**settings))
    with celery(directory, "worker", "--concurrency", "2", *options) as process:
        tasks = SimpleNamespace(**runpy.run_path(str(directory / "tasks.py")), process=process)
        with tasks.app, tasks.client:
            yield tasks


@pytest.mark.parametrize("pool", ["prefork", *map(full, ("threads", "solo", "gevent", "eventlet"))])
def test_a_worker_runs_workflows_and_leaves_only_results(node: RaftNode, tmp_path: Path, pool: str) -> None:
    with worker(node, tmp_path, "--pool", pool, "--hostname", "w@h") as tasks:
        add = tasks.add
        assert (add.s(1, 2) | add.s(3)).delay().get(TIMEOUT) == 6
        assert chord([add.s(n, n) for n in range(4)], tasks.total.s()).delay().get(TIMEOUT) == 12
        assert tasks.flaky.delay().get(TIMEOUT) == 1
        failed = chord([add.s(1, 1), add.s(1, "")], tasks.total.s()).delay()
        assert isinstance(tasks.app.AsyncResult(failed.id).get(TIMEOUT, propagate=False), ChordError)
        with pytest.raises(TypeError):
            failed.get(TIMEOUT)
        with pytest.raises(TaskRevokedError):
            add.apply_async((1, 1), expires=-1).get(TIMEOUT)
        with pytest.raises(TooLargeError, match="cannot store the task add"):
            add.delay("x" * 2_000_000, "")
        with pytest.raises(TooLargeError, match="cannot store the result"):
            tasks.large.delay().get(TIMEOUT)
        assert eventually(lambda: tasks.app.control.ping(["w@h"]), "it responds") == [{"w@h": {"ok": "pong"}}]
        tasks.process.send(signal.SIGTERM)
        assert tasks.process.wait() == 0
    lasting = [it.key for it in node.items() if not (it.lease and re.search("/(results|producers)/", it.key))]
    assert lasting == ["celery/bindings/celery/celery/celery/", "celery/queues/celery/last"]


@pytest.mark.long
def test_a_task_outlasts_its_claims_ttl_but_not_its_worker(node: RaftNode, tmp_path: Path) -> None:
    with worker(node, tmp_path, ttl=2) as tasks:
        task_id = tasks.blocked.delay().id
        eventually(lambda: node.get("starts"), "the task starts")
        time.sleep(6)
        assert node["starts"] == 1
        os.killpg(tasks.process.pid, signal.SIGKILL)
    node["finish"] = True
    with worker(node, tmp_path) as tasks:
        tasks.app.AsyncResult(task_id).get(TIMEOUT)
    assert node["starts"] == 2


@pytest.mark.full
def test_beat_sends_periodic_tasks_to_a_worker(node: RaftNode, tmp_path: Path) -> None:
    with worker(node, tmp_path, "--pool", "solo"), celery(tmp_path, "beat"):
        eventually(lambda: node.get("ticks", 0) >= 3, "the task runs repeatedly")


@pytest.mark.full
def test_events_and_revocations_reach_their_receivers(node: RaftNode, tmp_path: Path) -> None:
    events = []
    with worker(node, tmp_path, "--task-events") as tasks, tasks.app.connection() as connection:
        channel = connection.default_channel
        receiver = tasks.app.events.Receiver(channel, {"*": events.append}, routing_key="task.#")
        (consumer,) = receiver.get_consumers(connection.Consumer, channel)
        consumer.consume()
        revoked = tasks.add.apply_async((1, 1), countdown=100)
        eventually(lambda: tasks.app.control.inspect(limit=1).ping(), "the worker responds")
        revoked.revoke()
        with pytest.raises(TaskRevokedError):
            revoked.get(TIMEOUT)
        done = tasks.add.delay(1, 2)
        while ("task-succeeded", done.id) not in [(event["type"], event["uuid"]) for event in events]:
            connection.drain_events(timeout=TIMEOUT)


def connect(node: RaftNode, **options: Any) -> kombu.Connection:
    return kombu.Connection(f"raft://{node.address}", transport_options=options)


def drain(connection: kombu.Connection, count: int, messages: list[Any]) -> None:
    """Receives messages until there are so many, and then checks that no other follows."""
    while len(messages) < count:
        connection.drain_events(timeout=TIMEOUT)
    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=0.3)


def test_the_client_of_a_channel_shows_the_waiting_messages(node: RaftNode) -> None:
    with connect(node) as connection, connection.SimpleQueue("jobs") as jobs:
        client = connection.channel().client
        assert (client.llen("jobs"), client.lindex("jobs", -1)) == (0, None)
        for n in range(3):
            jobs.put(n, headers={"n": n})
        jobs.get_nowait()
        assert (client.llen("jobs"), json.loads(client.lindex("jobs", -1))["headers"]) == (2, {"n": 1})
        with pytest.raises(BadRequestError, match="only -1"):
            client.lindex("jobs", 0)
        for start, end, expected in [
            (0, -1, [2, 1, 0]),
            (0, 0, [2]),
            (-2, 9, [1, 0]),
            (1, -2, [1]),
            (2, 1, []),
        ]:
            assert [json.loads(it)["headers"]["n"] for it in client.lrange("jobs", start, end)] == expected


@pytest.mark.parametrize("version", [10, full(9)])
def test_a_queue_counts_its_tasks_after_a_purge(version: int) -> None:
    tomorrow = {"eta": (datetime.now(timezone.utc) + timedelta(1)).isoformat()}
    with solo_at_version(version) as node, connect(node) as connection:
        jobs = connection.SimpleQueue("jobs")
        jobs.put("running")
        running = jobs.get_nowait()
        for _ in range(3):
            jobs.put("delayed", headers=tomorrow)
        assert jobs.clear() == 4
        jobs.put("new")
        assert jobs.qsize() == 1
        running.ack()
        folders = {key.split("/")[3] for key in node.keys("celery/queues/jobs/")}
        assert folders == {"items", "last", "producers"}


@pytest.mark.full
def test_a_purge_keeps_the_delay_of_a_task_that_arrives_meanwhile(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def delete_and_put(*arguments: Any) -> int:
        count = await delete_all(*arguments)
        jobs.put("delayed", headers={"eta": (datetime.now(timezone.utc) + timedelta(1)).isoformat()})
        return count

    delete_all = Connection.delete_all
    monkeypatch.setattr(Connection, "delete_all", delete_and_put)
    with connect(node) as connection, connection.SimpleQueue("jobs") as jobs:
        jobs.clear()
    counts = [len(node.keys(f"celery/queues/jobs/{folder}/")) for folder in ("items", "claims", "due")]
    assert counts == [2, 2, 2]


@pytest.mark.full
def test_the_prefetch_limit_spans_queues_and_a_close_requeues(node: RaftNode) -> None:
    queues, messages = [kombu.Queue(name) for name in ("empty", "a", "a/items")], []
    with connect(node) as connection:
        for n in range(4):
            connection.Producer().publish(n, routing_key=queues[1 + n % 2].name)
        with connection.Consumer(queues, on_message=messages.append, prefetch_count=1):
            for count in (1, 2, 3):
                drain(connection, count, messages)
                if count < 3:
                    messages[-1].ack()
    with connect(node) as connection, connection.Consumer(queues, on_message=messages.append):
        drain(connection, 5, messages)
    assert {message.payload for message in messages} == {0, 1, 2, 3}
    assert [it.payload for it in messages if it.delivery_info["redelivered"]] == [messages[2].payload]


@pytest.mark.full
def test_the_store_hides_a_task_until_shortly_before_its_eta(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(delays, "_MAX_HOLD", 0.5)
    eta = datetime.now(timezone.utc) + timedelta(seconds=3)
    with connect(node) as connection, connection.SimpleQueue("jobs") as jobs:
        jobs.put("tomorrow", headers={"eta": (eta + timedelta(1)).isoformat()})
        jobs.put("soon", headers={"eta": eta.isoformat()})
        message = jobs.get(timeout=TIMEOUT)
        assert (eta - datetime.now(timezone.utc)).total_seconds() <= 0.5
        assert (message.payload, message.delivery_info["redelivered"]) == ("soon", False)
        message.ack()
        with pytest.raises(queue.Empty):
            jobs.get_nowait()
        assert (jobs.qsize(), jobs.clear()) == (0, 1)


@pytest.mark.full
def test_a_subscriber_whose_lease_has_expired_subscribes_again(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routing, "_SUBSCRIPTION_TTL", 2)
    news, messages = kombu.Queue("news", kombu.Exchange("all", "fanout")), []
    with connect(node) as connection, connection.Consumer([news], on_message=messages.append, no_ack=True):
        (binding,) = node.items("celery/bindings/")
        node._calls().request("DELETE", f"/api/leases/{binding.lease}", "")
        eventually(lambda: node.keys("celery/bindings/"), "it subscribes again")
        connection.Producer().publish("hello", exchange="all")
        drain(connection, 1, messages)
    assert node.keys("celery/bindings/") + node.keys("celery/inboxes/") == []


@pytest.mark.full
def test_a_chord_counts_a_redelivered_task_once(node: RaftNode) -> None:
    url = f"raft://{node.address}"
    with Celery(broker=url, backend=url, set_as_current=False) as app, app.connection() as connection:
        app.backend.set_chord_size("group", 2)
        for index in (1, 1, 0, 1):
            part = SimpleNamespace(
                id=f"t{index}", group="group", group_index=index, chord=app.signature("end")
            )
            app.backend.on_chord_part_return(part, "SUCCESS", index)
        channel = connection.default_channel
        assert channel.basic_get("celery", no_ack=True).payload[0] == [[0, 1]]
        assert channel.basic_get("celery") is None
    assert all(item.lease for item in node.items("celery/chords/"))


def test_a_large_result_needs_result_compression(node: RaftNode) -> None:
    url = f"raft://{node.address}"
    large = "row," * 800_000
    plain = Celery(backend=url, set_as_current=False)
    with pytest.raises(TooLargeError, match="set result_compression"):
        plain.backend.store_result("id", large, "SUCCESS")
    with Celery(broker=url, backend=url, set_as_current=False) as app, app.connection() as connection:
        app.conf.result_compression = "gzip"
        app.backend.store_result("id", large, "SUCCESS")
        assert plain.AsyncResult("id").get(TIMEOUT) == large
        app.backend.set_chord_size("group", 1)
        part = SimpleNamespace(id="part", group="group", group_index=0, chord=app.signature("end"))
        app.backend.on_chord_part_return(part, "SUCCESS", 7)
        assert connection.default_channel.basic_get("celery", no_ack=True).payload[0] == [[7]]


@pytest.mark.full
def test_a_callback_runs_in_a_greenlet_that_waits_for_its_result(node: RaftNode) -> None:
    done = run(f"""
        from gevent import monkey; monkey.patch_all()
        import gevent, raft_py.celery
        from celery import Celery
        app = Celery(backend="raft://{node.address}")
        result = app.AsyncResult("id")
        result.then(lambda ready: print(ready.result))
        waiting = gevent.spawn(result.get, propagate=False)
        gevent.sleep(0.1)
        app.backend.store_result("id", 4, "SUCCESS")
        waiting.join()
    """)
    assert done.stdout == "4\n", done.stderr


@pytest.mark.full
def test_a_caller_sees_progress_and_waits_through_a_restart(tmp_path: Path) -> None:
    states = []
    with solo(data_dir=tmp_path) as node, ThreadPoolExecutor() as pool:
        app = Celery(backend=f"raft://{node.address}", set_as_current=False)
        waiting = pool.submit(app.AsyncResult("id").get, TIMEOUT, on_message=states.append)
        app.backend.store_result("id", 50, "PROGRESS")
        eventually(lambda: states, "the caller sees the progress")
        node.stop()
        node.start()
        app.backend.store_result("id", 100, "SUCCESS")
        assert (waiting.result(), states[0]["result"]) == (100, 50)


@pytest.mark.full
def test_a_token_for_the_prefix_suffices_and_is_not_shown(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(root := "r" * 32)
    with solo(token_file=tmp_path / "token") as node:
        with RaftClient([node.address], token=root, timeout=TIMEOUT) as client:
            token = client.add_token("app", "write", ["app/"])
        url, options = f"raft://http://:{token}@{node.address}", {"global_keyprefix": "app/"}
        settings = {"broker_transport_options": options, "result_backend_transport_options": options}
        with Celery(broker=url, backend=url, set_as_current=False, **settings) as app:
            assert isinstance(app.backend, raft_py.celery.RaftBackend)
            app.backend.set_chord_size("group", 2)
            app.backend.add_to_chord("group", app.send_task("task"))
            assert app.control.ping(timeout=0.1) == []
            assert token not in app.connection().as_uri() + app.backend.as_uri()
            assert app.control.purge() == 1


@pytest.mark.parametrize("form", [":{0}", full("http://:{0},http://:{0}"), full(":{0};raft://:{0}")])
def test_reports_do_not_show_the_token_of_a_url(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, form: str
) -> None:
    (tmp_path / "token").write_text(token := "r" * 32)
    with solo(token_file=tmp_path / "token") as node:
        url = "raft://" + form.format(f"{token}@{node.address}")
        with Celery(broker=url, backend=url, set_as_current=False) as app, app.connection().clone() as clone:
            app.conf.update(CACHES={"default": {"LOCATION": url}})
            assert app.send_task("task").state == "PENDING"
            assert clone.default_channel.client.llen("celery") == 1
            stats = ConnectionStep.info(None, SimpleNamespace(connection=clone))
            assert token not in f"{stats} {app.bugreport()} {app.conf.table()} {clone} {caplog.text}"


@pytest.mark.parametrize("form", ["{0}", full("{0};raft://{0}")])
def test_a_token_as_the_user_name_is_refused(node: RaftNode, form: str) -> None:
    url = "raft://" + form.format(f"secret@{node.address}")
    with Celery(broker=url, backend=url, set_as_current=False) as app:
        for use in (app.connection().connect, lambda: app.backend.get_state("id")):
            with pytest.raises(ConfigError, match="set RAFT_TOKEN instead") as caught:
                use()
            assert "secret" not in str(caught.value)


def test_a_rejected_message_goes_to_the_end_of_its_queue(node: RaftNode) -> None:
    with connect(node) as connection, connection.SimpleQueue("jobs") as jobs:
        jobs.put("a")
        jobs.put("b")
        jobs.get(timeout=TIMEOUT).requeue()
        messages = [jobs.get(timeout=TIMEOUT) for _ in range(2)]
        assert [(it.payload, it.delivery_info["redelivered"]) for it in messages] == [
            ("b", False),
            ("a", True),
        ]
        assert [json.loads(it.value)["body"] for it in node.items("celery/queues/jobs/items/")] == [
            "Yg==",
            "YQ==",
        ]


def test_an_eta_without_a_time_zone_is_utc(node: RaftNode) -> None:
    program = f"""
        import datetime, kombu, raft_py.celery
        os.environ["TZ"] = "CST6"
        time.tzset()
        jobs = kombu.Connection("raft://{node.address}").SimpleQueue("jobs")
        jobs.put("now", headers={{"eta": datetime.datetime.now(datetime.UTC).isoformat()[:19]}})
        print(jobs.qsize())
    """
    assert run(program).stdout == "1\n"


@pytest.mark.full
def test_waiting_for_a_group_downloads_only_its_results(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def store_next() -> None:
        backend.store_result(f"foreign{len(unfinished)}", 0, "SUCCESS")
        if unfinished:
            backend.store_result(unfinished.pop(0), 1, "SUCCESS")

    parse, changes, unfinished = watch._change, [], ["a", "c", "b"]
    monkeypatch.setattr(watch, "_change", lambda *change: changes.append(change) or parse(*change))
    backend = Celery(backend=f"raft://{node.address}", set_as_current=False).backend
    assert [name for name, _ in backend.get_many("abc", TIMEOUT, on_interval=store_next)] == ["a", "c", "b"]
    assert changes
    assert "foreign" not in str(changes)


@pytest.mark.full
def test_a_worker_starts_in_a_full_store_and_drains_it(tmp_path: Path) -> None:
    with solo(max_keys=20) as node:
        app = Celery(broker=f"raft://{node.address}", set_as_current=False)
        with app, pytest.raises(TooLargeError):
            [app.send_task("add", (1, 1), ignore_result=True) for _ in range(100)]
        with worker(node, tmp_path) as tasks:
            eventually(lambda: not node.keys("celery/queues/celery/items/"), "the tasks are done")
            eventually(lambda: tasks.app.control.inspect(limit=1).ping(), "the worker responds")

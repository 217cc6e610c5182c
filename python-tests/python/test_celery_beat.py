"""The beat scheduler for several hosts."""

import itertools
import signal
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from celery import Celery
from celery.schedules import crontab, schedule
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.celery_site import Site
from raft_harness.ports import free_ports
from raft_harness.tiers import full
from raft_py import ConfigError, RaftNode
from raft_py.celery import RaftScheduler

SETTINGS = """beat_scheduler="raft_py.celery:RaftScheduler", beat_schedule={{
    "interval": {{"task": "run", "args": ["interval"], "schedule": {}}},
    "crontab": {{"task": "run", "args": ["crontab"], "schedule": crontab()}},
}}"""


@pytest.mark.parametrize("kind", ["crontab", full("interval")])
def test_a_successor_continues_the_schedule_and_fences_its_predecessor(node: RaftNode, kind: str) -> None:
    def now() -> datetime:
        return clock.astimezone(app.timezone)

    def tasks_after_ticks(scheduler: Any) -> int:
        for _ in range(3):
            scheduler.tick()
        return len(node.keys("celery/queues/celery/items/"))

    clock = datetime(2030, 3, 8, 15, 30, tzinfo=UTC)  # Daylight saving time begins two days later.
    app = Celery(broker=f"raft://{node.address}", set_as_current=False, timezone="America/Chicago")
    daily = crontab(0, 9, nowfun=now) if kind == "crontab" else schedule(86_400, nowfun=now)
    app.conf.beat_schedule = {"daily": {"task": "report", "schedule": daily}}
    app.conf.update(result_expires=None, broker_transport_options={"claim_ttl": TIMEOUT})
    node.set("celery/beat/entries/removed", {})
    with app, closing(RaftScheduler(app)) as first, closing(RaftScheduler(app)) as second:
        assert tasks_after_ticks(first) == 0
        clock += timedelta(1)
        assert tasks_after_ticks(first) == 1
        node.delete(prefix="celery/beat/lock/")
        assert tasks_after_ticks(second) == 1
        clock += timedelta(1)
        first.max_interval = 0.01
        assert tasks_after_ticks(first) == 1
        second.close()
        first.max_interval = TIMEOUT
        assert tasks_after_ticks(first) == 2
    assert [it.value["total_run_count"] for it in node.items("celery/beat/entries/")] == [2]


def test_a_second_schedule_waits_visibly_unless_it_has_a_name(
    node: RaftNode, caplog: pytest.LogCaptureFixture
) -> None:
    def scheduler(task: str, **options: str) -> Any:
        app = Celery(broker=f"raft://{node.address}", set_as_current=False)
        app.conf.result_expires = None
        app.conf.broker_transport_options = {"claim_ttl": TIMEOUT, **options}
        app.conf.beat_schedule = {task: {"task": task, "schedule": 3600}}
        return closing(RaftScheduler(app))

    with scheduler("a") as first, scheduler("b") as waiting, scheduler("c", beat_name="entries") as named:
        waiting.max_interval = 0.01
        eventually(named.tick, "the named beat has its lock")
        eventually(first.tick, "the first beat has its lock")
        for _ in range(2):
            eventually(lambda: waiting.tick() == 0, "the second beat has waited")
    assert caplog.text.count("another one holds the lock celery/beat/lock.") == 1
    assert node.keys() == ["celery/beat/entries/a", "celery/beat/schedules/entries/entries/c"]


@pytest.mark.full
def test_another_broker_is_refused() -> None:
    with pytest.raises(ConfigError, match="needs a raft:// URL"):
        RaftScheduler(Celery(broker="memory://", set_as_current=False))


@pytest.mark.full
def test_an_embedded_beat_uses_the_node_of_its_worker(tmp_path: Path) -> None:
    node = f"RaftNode('a', {free_ports(1)[0]}, single=True, data_dir='data', workers=True).start()"
    (tmp_path / "state.py").write_text(f"from raft_py import RaftNode\nnode = {node}")
    with Site(tmp_path, "raft://state.node", SETTINGS.format(0.2)) as site:
        worker = site.worker("w", "--beat", "--include", "state")
        site.wait("run", "interval", 3)
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0


@pytest.mark.long
@pytest.mark.deadline(400)
def test_three_beats_send_once_per_period_through_the_loss_of_each_host(
    cluster: Cluster, tmp_path: Path
) -> None:
    def start_beat(name: str) -> Any:
        return site.start(name, "beat", CELERY_BROKER_URL=f"raft://{hosts[name].address}")

    period, hosts, lost = 15, {f"beat{n}": node for n, node in enumerate(cluster)}, set()
    with Site(tmp_path, f"raft://{cluster.endpoints}", SETTINGS.format(period)) as site:
        site.worker("w")
        beats = {name: start_beat(name) for name in hosts}
        site.wait("run", "interval")
        for _ in hosts:
            # The crontab becomes due during the failover. No task is being sent, which could be skipped.
            eventually(
                lambda: (
                    54 < time.time() % 60 < 59 and 1 < time.time() - site.records("run")[-1][1] < period - 1
                ),
                "a minute ends",
                130,
            )
            lost.add(name := site.records("after_task_publish")[-1][0])
            beats[name].kill()
            hosts[name].kill()
            site.wait("run", "crontab", site.counts()["crontab"] + 1)
            hosts[name].start().wait_healthy()
            beats[name] = start_beat(name)
        for beat in (it for other, it in beats.items() if other != name):  # One of them waits for the lock.
            beat.send(signal.SIGTERM)
            assert beat.wait() == 0
        runs = site.records("run")
    minutes = [int(at // 60) for name, at in runs if name == "crontab"]
    gaps = [b - a for a, b in itertools.pairwise(at for name, at in runs if name == "interval")]
    print("gaps:", gaps, "crontab delays:", [at % 60 for name, at in runs if name == "crontab"])
    assert lost == set(hosts)
    assert minutes == list(range(minutes[0], minutes[-1] + 1))
    assert period - 3 < min(gaps) <= max(gaps) < 2 * period

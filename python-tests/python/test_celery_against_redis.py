"""Runs the same scenarios on Redis and on a cluster, and compares which tasks ran, how often and when."""

import contextlib
import math
import os
import shutil
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from raft_harness import Cluster, Process, eventually
from raft_harness.celery_site import Site
from raft_harness.ports import free_ports
from raft_harness.proxy import ThrottlingProxy
from raft_harness.skip_report import not_installed

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("redis-server"), reason=not_installed(["redis-server"])),
    pytest.mark.parametrize("acks_late", [False, True]),
]
TOLERANCE = 2.0
Runs = list[tuple[str, float]]
Compare = Callable[[Callable[[Site, str, int], float], str], list[Runs]]


@pytest.fixture
def on_both(cluster: Cluster, tmp_path: Path, acks_late: bool) -> Iterator[Compare]:
    """Returns the runs on Redis and on the cluster, with times relative to what the scenario returns."""

    def compare(scenario: Callable[[Site, str, int], float], settings: str) -> list[Runs]:
        def run(site: Site, scheme: str, port: int) -> Runs:
            with site:
                began = scenario(site, scheme, port)
                return [(name, at - began) for name, at in site.records("run")]

        settings += f", task_acks_late={acks_late}"
        sites = [Site(tmp_path / it, f"{it}://127.0.0.1:{port}", settings) for it, port in ports.items()]
        with ThreadPoolExecutor() as pool:
            return list(pool.map(run, sites, ports, ports.values()))

    ports = {"redis": free_ports(1)[0], "raft": cluster[0].port}
    options = ["--bind", "127.0.0.1", "--port", str(ports["redis"]), "--save", ""]
    server = Process(["redis-server", *options], tmp_path / "redis.log", tmp_path)
    try:
        eventually(lambda: "Ready to accept" in server.output(), "Redis starts")
        yield compare
    finally:
        server.kill()


@pytest.mark.parametrize("zone", ["UTC", "America/Chicago", "Asia/Tokyo"])
def test_etas_revocations_and_requeues(on_both: Compare, acks_late: bool, zone: str) -> None:
    def scenario(site: Site, _scheme: str, _port: int) -> float:
        for name in ("a", "b", "c"):
            site.send(name, task="reject_once")
        site.send("behind")
        site.worker("w", TZ=zone)
        now, second = datetime.now(UTC), timedelta(seconds=1)
        site.send("naive", eta=now.replace(tzinfo=None) + 4 * second)
        site.send("aware", eta=now.astimezone(ZoneInfo(zone)) + 5 * second)
        site.send("tomorrow", eta=now + timedelta(1))
        site.send("expired", countdown=5, expires=1)
        site.send("revoked", countdown=5).revoke()
        site.send("countdown", countdown=7)
        site.wait("run", "countdown")
        return now.timestamp()

    redis, raft = on_both(scenario, f"timezone={zone!r}, worker_prefetch_multiplier=1")
    expected = [*"abc", "behind", *"abc" * acks_late, "naive", "aware", "countdown"]
    assert [name for name, _ in raft] == [name for name, _ in redis] == expected
    assert dict(raft[-3:]) == pytest.approx(dict(redis[-3:]), abs=TOLERANCE)


@pytest.mark.parametrize("steps", [None, list(range(10)), [2, 5]], ids=str)
def test_priorities(on_both: Compare, steps: list[int] | None) -> None:
    priorities = [9, 255, None, -1, 7, 2, 5, 3, 0, 12, 1, 4]

    def scenario(site: Site, _scheme: str, _port: int) -> float:
        for priority in priorities:
            site.send(str(priority), priority=priority)
        site.worker("w")
        eventually(lambda: site.counts().total() == len(priorities), "all tasks have run")
        return 0

    redis, raft = on_both(
        scenario, f"broker_transport_options={ {'priority_steps': steps} if steps else {} }"
    )
    assert [name for name, _ in raft] == [name for name, _ in redis] != list(map(str, priorities))


@contextlib.contextmanager
def paused(worker: Process) -> Iterator[None]:
    os.killpg(worker.pid, signal.SIGSTOP)
    yield
    os.killpg(worker.pid, signal.SIGCONT)


@pytest.mark.parametrize("fault", ["partition", "pause"])
def test_a_worker_returns_after_its_tasks_were_due(on_both: Compare, fault: str) -> None:
    names, countdown = [str(n) for n in range(20)], 10

    def scenario(site: Site, scheme: str, port: int) -> float:
        proxy = site.enter_context(ThrottlingProxy(port, math.inf))
        first = site.worker("first", CELERY_BROKER_URL=f"{scheme}://127.0.0.1:{proxy.port}")
        began = time.time()
        for name in names:
            site.send(name, countdown=countdown)
        site.wait("task_received", "first", len(names))
        with proxy.paused() if fault == "partition" else paused(first):
            second = site.worker("second")
            site.send("meanwhile", countdown=began + countdown + 5 - time.time())
            site.wait("run", "meanwhile")
            second.send(signal.SIGTERM)
            assert second.wait() == 0
        site.send("afterwards", countdown=4)
        site.wait("run", "afterwards")
        return began

    redis, raft = on_both(scenario, "broker_transport_options={'claim_ttl': 4}")
    expected = Counter([*names, "meanwhile", "afterwards"])
    assert Counter(name for name, _ in raft) == Counter(name for name, _ in redis) == expected
    # Redis leaves the tasks with the first worker.
    assert all(countdown <= dict(raft)[name] <= dict(redis)[name] + TOLERANCE for name in names)

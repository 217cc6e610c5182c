"""`RaftCache` beside Django's Redis and database backends."""

import statistics
import time
from functools import partial
from typing import Any

from raft_harness import Cluster
from redis_servers import NEEDS_REDIS, REDIS, redis_server
from suite_model import OURS, Row, Run, Workload

SQLITE = "SQLite"
NODES = (1, 3)
KEYS = 100
VALUE = {"user": 1, "data": "x" * 256}


def latencies(cache: Any) -> dict[str, list[float]]:
    """Sets and gets each key once. Returns the times in microseconds."""
    times: dict[str, list[float]] = {"set": [], "get": []}
    for name, arguments, expected in (("set", (VALUE, 300), None), ("get", (), VALUE)):
        for key in map(str, range(KEYS)):
            began = time.perf_counter()
            result = getattr(cache, name)(key, *arguments)
            times[name].append(1e6 * (time.perf_counter() - began))
            assert result == expected
    return times


def compare(run: Run, system: str, baseline: Any) -> None:
    """Alternates between the two caches, so that other load affects them equally."""
    from raft_py.django import RaftCache

    for size in NODES:
        with Cluster(run.directory / f"{OURS}-{size}", size) as cluster:
            caches = {OURS: RaftCache(cluster.start().endpoints, {}), system: baseline}
            rounds = [{name: latencies(it) for name, it in caches.items()} for _ in range(run.scaled(20))]
        for name in caches:
            for call in ("get", "set"):
                run.record(f"{call} {size}", [statistics.median(one[name][call]) for one in rounds], name)


def measure_redis(run: Run) -> None:
    from django.core.cache.backends.redis import RedisCache

    with redis_server(run.directory) as (port, _):
        compare(run, REDIS, RedisCache(f"redis://127.0.0.1:{port}", {}))


def measure_database(run: Run) -> None:
    import django
    from django.conf import settings
    from django.core.cache.backends.db import DatabaseCache
    from django.core.management import call_command

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": run.directory / "cache.sqlite3"}
    settings.configure(DATABASES={"default": database})
    django.setup()
    call_command("createcachetable", "cache")
    compare(run, SQLITE, DatabaseCache("cache", {}))


ROWS = [
    Row("get 1", "Median latency of Django's `cache.get`, one node", "µs"),
    Row("get 3", "… three nodes", "µs"),
    Row("set 1", "Median latency of Django's `cache.set`, one node", "µs"),
    Row("set 3", "… three nodes", "µs"),
]
NEEDS = ("raft_py", "raft-server", "Django")
_workload = partial(Workload, rows=ROWS, seconds=20, paired=True)
WORKLOADS = [
    _workload("cache-redis", measure_redis, baseline=REDIS, needs=(*NEEDS, *NEEDS_REDIS)),
    _workload("cache-database", measure_database, baseline=SQLITE, needs=NEEDS),
]

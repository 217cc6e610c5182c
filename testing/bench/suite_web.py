"""What a web application pays for distant hosts, for a takeover of its node, and for TTLs."""

import os
import random
import socket
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from raft_harness import TIMEOUT, Cluster
from raft_harness.high_latency import ProxiedCluster
from raft_harness.ports import free_ports
from raft_harness.proxy import LatencyProxy
from redis_servers import NEEDS_REDIS, REDIS, redis_server
from suite_cache import NEEDS, VALUE
from suite_model import OURS, Row, Run, Workload
from suite_python import BASELINE

ROUND_TRIP = 0.03
REQUEST_KEYS = ("django.contrib.sessions.cache1", "a", "b", "c")
BULK = {str(n): VALUE for n in range(100)}
TTL = 5


class HostProxy(LatencyProxy):
    """The link to a host. While `has_worker`, clients are on that host, so only peers are delayed."""

    has_worker = False

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._route, caller, called)

    def _route(self, caller: socket.socket, called: socket.socket) -> None:
        with suppress(OSError):
            if self.has_worker and b" /raft/stream" not in caller.recv(64, socket.MSG_PEEK):
                self._start(self._forward, caller, called, False)
                self._forward(called, caller, False)
            else:
                super()._relay(caller, called)


class ThreeHosts(ProxiedCluster):
    def _make_proxy(self, port: int) -> HostProxy:
        return HostProxy(port, ROUND_TRIP / 2)


def mean_milliseconds(call: Callable[[], object], count: int) -> float:
    call()  # This opens the connections.
    began = time.perf_counter()
    for _ in range(count):
        call()
    return 1000 * (time.perf_counter() - began) / count


def latencies(run: Run, cache: Any, local_cache: Any) -> dict[str, float]:
    def request(source: Any) -> None:
        assert all(source.get(key) == VALUE for key in REQUEST_KEYS)

    cache.set_many(dict.fromkeys(REQUEST_KEYS, VALUE))
    return {
        "linearizable": mean_milliseconds(partial(request, cache), run.scaled(4)),
        "local": mean_milliseconds(partial(request, local_cache), run.scaled(10)),
        "set_many": mean_milliseconds(partial(cache.set_many, BULK), run.scaled(4)),
    }


def latencies_beside(run: Run, node: Any) -> dict[str, float]:
    from raft_py import RaftNode
    from raft_py.django import RaftCache

    peers, node.proxy.has_worker = {one.node_id: one.address for one in node.cluster}, True
    with RaftNode(node.node_id, node.port, peers=peers, advertise=node.address, client_only=True) as worker:
        options = ({"MAX_BYTES": 64 << 20, "LOCAL_READS": is_local} for is_local in (False, True))
        found = latencies(run, *(RaftCache(worker, {"OPTIONS": it}) for it in options))
    node.proxy.has_worker = False
    return found


def measure_hosts(run: Run) -> None:
    from django.core.cache.backends.redis import RedisCache

    rounds: dict[tuple[str, str], list[float]] = defaultdict(list)
    with ExitStack() as stack:
        cluster = stack.enter_context(ThreeHosts(run.directory / OURS)).start()
        near, _ = stack.enter_context(redis_server(run.directory))
        far = stack.enter_context(LatencyProxy(near, ROUND_TRIP / 2)).port
        caches = [RedisCache(f"redis://127.0.0.1:{port}", {}) for port in (near, far, far)]
        for _ in range(run.scaled(5)):
            ours = [latencies_beside(run, node) for node in cluster]
            for system, hosts in ((OURS, ours), (REDIS, [latencies(run, it, it) for it in caches])):
                for metric in hosts[0]:
                    rounds[system, metric].append(statistics.mean(host[metric] for host in hosts))
    for (system, metric), values in rounds.items():
        run.record(metric, values, system)


def take_over(data: Path, port: int, mib: int | None, overwrites: int = 0) -> float:
    """Returns the milliseconds from a node's start to its first read. Then overwrites 1,000 keys."""
    from raft_py import Key, RaftNode

    writes = [Key(f"cache/{n}").set(os.urandom(200).hex(), ttl=3600) for n in range(1000)]
    options: dict[str, Any] = {"request_timeout": TIMEOUT, "history_mib": mib, "snapshot_mib": mib}
    began = time.perf_counter()
    with RaftNode("a", port, single=True, data_dir=data, workers=True, **options) as node:
        assert node.get("cache/0") or overwrites
        took = time.perf_counter() - began
        for _ in range(overwrites):
            node.txn([], writes)
    return 1000 * took


def measure_takeover(run: Run) -> None:
    overwrites, (port,) = {OURS: 320, BASELINE: 20}, free_ports(1)
    for metric, mib in (("default", None), ("tutorial", 4)):
        starts = {it: partial(take_over, run.directory / f"{metric}-{it}", port, mib) for it in overwrites}
        for system, count in overwrites.items():
            starts[system](run.scaled(count))
        rounds = [{system: start() for system, start in starts.items()} for _ in range(run.scaled(5))]
        for system in overwrites:
            run.record(metric, [one[system] for one in rounds], system)


def measure_syncs(run: Run) -> None:
    from raft_py.django import RaftCache

    def syncs_per_set(count: int, ttl: float | None) -> float:
        before, due = cluster[0].metrics(), time.monotonic()
        for _ in range(count):
            due += random.expovariate(100)  # At fixed intervals, each expiry would coincide with a write.
            time.sleep(max(0, due - time.monotonic()))
            cache.set(os.urandom(8).hex(), VALUE, ttl)
        name = "raft_fsync_duration_seconds_count"
        return (cluster[0].metrics()[name] - before[name]) / count

    with Cluster(run.directory / OURS, 1) as cluster:
        cache = RaftCache(cluster.start().endpoints, {})
        for system, ttl in ((BASELINE, None), (OURS, TTL)):
            syncs_per_set(100 * TTL, ttl)  # From now on, entries expire as fast as they are set.
            run.record("syncs", [100 * syncs_per_set(run.scaled(400), ttl) for _ in range(3)], system)


HOST_ROWS = [
    Row("local", "Reading a session and three cache keys on hosts 30 ms apart, with local reads", "ms"),
    Row("linearizable", "… without local reads", "ms"),
    Row("set_many", "`set_many` of 100 keys with `MAX_BYTES` on those hosts", "ms"),
]
TAKEOVER_ROWS = [
    Row("default", "Takeover of 1,000 keys after 320,000 writes, against one after 20,000", "ms"),
    Row("tutorial", "… with `history_mib=4, snapshot_mib=4`, as in the tutorial", "ms"),
]
SYNCS_ROW = Row("syncs", "100 calls of `cache.set` in a second with a TTL, against without one", "syncs")

_workload = partial(Workload, paired=True, baseline=BASELINE, needs=NEEDS)
WORKLOADS = [
    _workload("cache-hosts", measure_hosts, HOST_ROWS, 75, baseline=REDIS, needs=(*NEEDS, *NEEDS_REDIS)),
    _workload("takeover", measure_takeover, TAKEOVER_ROWS, 40, needs=("raft_py",)),
    _workload("ttl-syncs", measure_syncs, [SYNCS_ROW], 35),
]

"""Workloads that count elections and failed requests under a light load, on slow links or a busy host."""

import base64
import os
import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial

from raft_harness import Process, Unreachable
from raft_harness.etcd_api import b64
from suite_cluster import Deployment, Link, deploy
from suite_model import SYSTEMS, Row, Run, Workload

SMALL_INTERVAL = 0.25
LARGE_INTERVAL = 5


@dataclass(frozen=True)
class Request:
    """The outcome of one request."""

    node: int
    is_read: bool
    seconds: float
    succeeded: bool


def client(cluster: Deployment, node: int, seconds: float, large: bool = False) -> list[Request]:
    """Alternates small puts and linearizable gets at one node, or sends puts of 1 MB to each node in turn."""
    requests: list[Request] = []
    connections = [cluster.connect(n) for n in range(len(cluster.ports))]
    end = time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        is_read = not large and len(requests) % 2 == 1
        body = {"key": b64("large" if large else f"small/{node}")}
        if not is_read:
            body["value"] = base64.b64encode(os.urandom(1_000_000 if large else 256)).decode()
        try:
            response = connections[node].post("/v3/kv/range" if is_read else "/v3/kv/put", body)
            error = None if response.status == 200 else repr(response.body[:200])
        except Unreachable as unreachable:
            error = str(unreachable)
        if error:
            print(f"{time.strftime('%T')} node {node}, read: {is_read}, large: {large}: {error}")
        requests.append(Request(node, is_read, time.monotonic() - began, error is None))
        node = (node + large) % len(connections)
        interval = LARGE_INTERVAL if large else SMALL_INTERVAL * random.uniform(0.5, 1.5)
        time.sleep(max(0, min(end, began + interval) - time.monotonic()))
    return requests


def mixed_load(cluster: Deployment, seconds: float, large_writers: int = 0) -> list[Request]:
    with ThreadPoolExecutor(len(cluster.ports) + large_writers) as pool:
        clients = [pool.submit(client, cluster, n, seconds) for n in range(len(cluster.ports))]
        clients += [pool.submit(client, cluster, n, seconds, large=True) for n in range(large_writers)]
    return [request for one in clients for request in one.result()]


def measure_link(link: Link, large_writers: int, run: Run) -> None:
    with deploy(run, link=link) as cluster:
        # The other clusters of the group are starting meanwhile.
        time.sleep(10 * run.scale)
        leader, term = cluster.leader(), cluster.term()
        requests = mixed_load(cluster, 120 * run.scale, large_writers)
        run.record("failed", sum(not one.succeeded for one in requests))
        run.record("elections", cluster.term() - term)
    reads = [one.seconds for one in requests if one.is_read and one.succeeded and one.node != leader]
    run.record("follower read", 1000 * statistics.median(reads) if reads else "all failed")


def measure_busy_host(run: Run) -> None:
    def measure(system: str, cluster: Deployment) -> None:
        mixed_load(cluster, 60 * run.scale)
        term = cluster.term()
        requests = mixed_load(cluster, 240 * run.scale)
        run.record("failed", sum(not one.succeeded for one in requests), system)
        run.record("elections", cluster.term() - term, system)

    with ExitStack() as stack:
        clusters = [stack.enter_context(deploy(replace(run, system=system))) for system in SYSTEMS]
        for _ in range(run.scaled(16)):
            stack.callback(Process(["sh", "-c", "while :; do :; done"], run.directory / "loops.log").kill)
        with ThreadPoolExecutor() as pool:
            list(pool.map(measure, SYSTEMS, clusters))


def link_workload(name: str, label: str, link: Link, large_writers: int = 0, *more: Row) -> Workload:
    rows = [
        Row("elections", f"{label}: elections"),
        Row("failed", "… failed requests"),
    ]
    measure = partial(measure_link, link, large_writers)
    return Workload(f"link-{name}", measure, [*rows, *more], seconds=140, group="links")


FOLLOWER_READ = Row("follower read", "… linearizable read at a follower, median", "ms")
BUSY_ROWS = [
    Row("elections", "16 busy loops: elections in minutes 2 to 5"),
    Row("failed", "… failed requests"),
]

WORKLOADS = [
    link_workload("1ms", "1 ms round trip", Link(1)),
    link_workload("40ms", "40 ms round trip", Link(40)),
    link_workload("100ms", "100 ms round trip", Link(100), 0, FOLLOWER_READ),
    link_workload("200ms", "200 ms round trip", Link(200)),
    link_workload("10mbit", "10 Mbit/s, 1 MB puts", Link(40, megabits=10), 1),
    link_workload("20mbit", "20 Mbit/s, three 1 MB puts at once", Link(40, megabits=20), 3),
    Workload("busy-host", measure_busy_host, BUSY_ROWS, seconds=305, paired=True),
]

"""A workload that sends expensive requests to a store of a million keys, and times small writes meanwhile."""

import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from bench_tools import anonymous_memory, bytes_written, memory, quantile, run_load
from raft_harness import Unreachable, WaitTimeout, eventually
from raft_harness.etcd_api import encode, get, put
from suite_client import ALL_KEYS, Client, key, put_keys, send_all
from suite_cluster import Deployment, deploy
from suite_model import MIB, OURS, Row, Run, Workload

KEYS = 1_000_000
DELETED_KEYS = 100_000
SHARED_LEASE = 1 << 30
DAY = 86_400
PROBE_INTERVAL = 0.01
# A virtual machine returns freed memory to its host seconds later, which can stall the disk. That must not
# count for the next request.
SETTLE_SECONDS = 3


@dataclass(frozen=True)
class Store:
    """The cluster, its leader, and the revision before the last 100,000 writes."""

    run: Run
    cluster: Deployment
    leader: int
    old_revision: int

    def grpc(self, method: str, message: bytes = b"") -> bool:
        with closing(Client(self.cluster, self.leader)) as client:
            return client.succeeded(client.request(method, message))

    def range(self, fields: dict[int, int]) -> bool:
        return self.grpc("KV/Range", encode({**ALL_KEYS, **fields}))

    def http(self, path: str, body: object = None, may_refuse: bool = False) -> bool:
        with closing(self.cluster.connect(self.leader, timeout=120)) as http:
            response = http.request("GET" if body is None else "POST", path, body)
        if response.status != 200:
            print(f"{path}: {response.status} {response.body[:200]!r}")
        return response.status == 200 or (may_refuse and response.status == 413)

    def keys_to_delete(self, part: int) -> tuple[bytes, bytes]:
        """Returns one of the ranges at the end of the store. Part 0 has the shared lease."""
        end = self.run.scaled(KEYS) - part * self.run.scaled(DELETED_KEYS)
        return key(end - self.run.scaled(DELETED_KEYS)), key(end)


@dataclass(frozen=True)
class Request:
    """An expensive request. One of our own API names its `counterpart` in etcd's API."""

    label: str
    send: Callable[[Store], bool]
    counterpart: str | None = None
    rounds: int = 5


def delete_over_grpc(store: Store) -> bool:
    start, end = store.keys_to_delete(1)
    return store.grpc("KV/DeleteRange", encode({1: start, 2: end}))


def delete_over_http(store: Store) -> bool:
    start, end = store.keys_to_delete(2)
    return store.http("/api/txn", {"then": [{"delete": {"from": start.decode(), "to": end.decode()}}]})


def backup(store: Store) -> bool:
    return store.http("/api/backup") if store.run.system == OURS else store.grpc("Maintenance/Snapshot")


def compact(store: Store) -> bool:
    revision = get(store.cluster.connect(store.leader), "probe")["header"]["revision"]
    return store.grpc("KV/Compact", encode({1: int(revision)}))


OLD_PAGE = "a page of 500 keys, 100,000 revisions back"
COUNTS = "a transaction of 4 counts"
FULL_RANGE = "a range of all keys"
LEASES = "a list of all leases"
DELETE = "a delete of 100,000 keys"
COUNT_OPERATION = encode({2: encode({1: encode({**ALL_KEYS, 9: 1})})})
PUT_AND_RANGE = encode({2: encode({2: encode({1: b"written"})})}) + encode({2: encode({1: encode(ALL_KEYS)})})
MANY_COUNTS = {"then": [{"get": {"prefix": "key", "count": True}}] * 2000}

# The fields of a RangeRequest: 3 limit, 4 revision, 5 sort_order, 6 sort_target, 8 keys_only, 9 count_only.
REQUESTS = [
    Request(OLD_PAGE, lambda store: store.range({3: 500, 4: store.old_revision})),
    Request(
        "the same from `/api/keys`",
        lambda store: store.http(f"/api/keys?prefix=key&limit=500&revision={store.old_revision}"),
        OLD_PAGE,
    ),
    Request(COUNTS, lambda store: store.grpc("KV/Txn", COUNT_OPERATION * 4)),
    Request("2,000 counts in `/api/txn`", lambda store: store.http("/api/txn", MANY_COUNTS, True), COUNTS),
    Request("the 10 last modified keys", lambda store: store.range({3: 10, 5: 2, 6: 3})),
    Request("a range of all keys without values", lambda store: store.range({8: 1})),
    Request(FULL_RANGE, lambda store: store.range({})),
    Request("a transaction of a put and that range", lambda store: store.grpc("KV/Txn", PUT_AND_RANGE)),
    Request("10,000 keys from `/api/keys`", lambda store: store.http("/api/keys?limit=10000"), FULL_RANGE),
    Request(LEASES, lambda store: store.grpc("Lease/LeaseLeases")),
    Request("`/api/leases`", lambda store: store.http("/api/leases"), LEASES),
    Request("HashKV", lambda store: store.grpc("Maintenance/HashKV")),
    Request("a backup", backup),
    # A second round of these would find nothing to remove.
    Request(DELETE, delete_over_grpc, rounds=1),
    Request("the same in `/api/txn`", delete_over_http, DELETE, rounds=1),
    Request(
        "revoking a lease with 100,000 keys",
        lambda store: store.grpc("Lease/LeaseRevoke", encode({1: SHARED_LEASE})),
        rounds=1,
    ),
    Request("a compaction", compact, rounds=1),
]


def put_leased_keys(run: Run, cluster: Deployment, numbers: range) -> None:
    """Gives each key a lease of its own. Only our API can grant leases in batches."""

    def commit(sets: object) -> object:
        return cluster.clients[cluster.leader()].post("/api/txn", {"then": sets}).ok()

    if run.system == OURS:
        for at in range(0, len(numbers), 1000):
            sets = [
                {"set": {"key": key(n).decode(), "value": os.urandom(127).hex(), "ttl_ms": 1000 * DAY}}
                for n in numbers[at : at + 1000]
            ]
            eventually(partial(commit, sets), "a transaction succeeds")
    else:
        send_all(cluster, "Lease/LeaseGrant", (encode({1: DAY, 2: n + 1}) for n in numbers), in_flight=500)
        put_keys(cluster, numbers, own_leases=True)


def measure_puts_beside_leases(run: Run, cluster: Deployment) -> None:
    cluster.wait_ready()
    time.sleep(5 * run.scale)  # Lets snapshots of the earlier writes finish.
    term, before = cluster.term(), [bytes_written(process) for process in cluster.processes]
    puts = (encode({1: b"report", 2: os.urandom(20_000)}) for _ in range(run.scaled(1500)))
    send_all(cluster, "KV/Put", puts, in_flight=4)
    time.sleep(1)
    written = [bytes_written(process) - was for process, was in zip(cluster.processes, before, strict=True)]
    run.record("leases written", max(written) / MIB)
    run.record("leases elections", cluster.term() - term)


def fill(run: Run, cluster: Deployment) -> int:
    """Returns the revision that is 100,000 writes old."""
    ends = [run.scaled(count) for count in (300_000, 500_000, KEYS - DELETED_KEYS, KEYS)]
    put_leased_keys(run, cluster, range(ends[0]))
    measure_puts_beside_leases(run, cluster)
    put_leased_keys(run, cluster, range(ends[0], ends[1]))
    put_keys(cluster, range(ends[1], ends[2]))
    send_all(cluster, "Lease/LeaseGrant", [encode({1: DAY, 2: SHARED_LEASE})], in_flight=1)
    put_keys(cluster, range(ends[2], ends[3]), lease=SHARED_LEASE)
    revision = int(get(cluster.connect(cluster.leader()), "probe")["header"]["revision"])
    writes = {"max_ops": run.scaled(100_000), "keys": KEYS, "value_bytes": 8, "warmup": 0, "seconds": 120}
    run_load("put", "etcd", cluster.endpoints, "raft-bench-grpc", route="leader", in_flight=256, **writes)
    cluster.wait_ready()
    return revision


def probe_writes(store: Store, done: threading.Event) -> list[float]:
    """Returns the latencies of writes that are due every 10 ms, counted from those times.

    One write is in flight at a time. It stands for all that were due when it was sent, so a stall counts in
    proportion to its length. A failed write is retried.
    """
    latencies = []
    due = time.monotonic()
    with closing(store.cluster.connect(store.leader)) as http:
        while True:
            is_last = done.wait(max(0, due - time.monotonic()))
            sent = time.monotonic()
            eventually(lambda: put(http, "probe"), "a small write succeeds", 60, PROBE_INTERVAL)
            acknowledged = time.monotonic()
            while due <= sent:
                latencies.append(acknowledged - due)
                due += PROBE_INTERVAL
            if is_last:
                return latencies


def measure_request(store: Store, request: Request) -> float | str:
    """Returns the p99 of small writes during the request and the second after it."""
    done = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        probe = pool.submit(probe_writes, store, done)
        began = time.monotonic()
        try:
            succeeded = request.send(store)
            print(f"{request.label}: {time.monotonic() - began:.2f} s")
            time.sleep(max(0.1, store.run.scale))
        finally:
            done.set()
    try:
        p99: float | str = 1000 * quantile(sorted(probe.result()), 0.99)
    except (Unreachable, WaitTimeout):
        p99 = "timed out"
    return p99 if succeeded else "request failed"


def measure(run: Run) -> None:
    with deploy(run) as cluster:
        old_revision = fill(run, cluster)
        largest = max(cluster.processes, key=memory)
        run.record("memory", memory(largest)[0] / MIB)
        run.record("anonymous", anonymous_memory(largest) / MIB)
        first_term = cluster.term()
        for request in REQUESTS:
            if run.system == OURS or request.counterpart is None:
                term, p99s = cluster.term(), []
                for _ in range(request.rounds):
                    p99s.append(measure_request(Store(run, cluster, cluster.leader(), old_revision), request))
                    time.sleep(SETTLE_SECONDS * run.scale)
                    cluster.wait_ready()
                run.record(request.label, next((it for it in p99s if isinstance(it, str)), p99s))
                print(f"{request.label}: {cluster.term() - term} elections")
        run.record("elections", cluster.term() - first_term)


ROWS = [
    Row("leases written", "300,000 leases, 30 MB of puts: written by a node", "MiB"),
    Row("leases elections", "… elections"),
    Row("memory", "1,000,000 keys, 500,000 leases: memory of a node", "MiB"),
    Row("anonymous", "… of that anonymous", "MiB"),
    Row("elections", "… elections during all requests below"),
    *(Row(one.label, f"… write p99 beside {one.label}", "ms", one.counterpart) for one in REQUESTS),
]

WORKLOADS = [Workload("large-store", measure, ROWS, seconds=1400)]

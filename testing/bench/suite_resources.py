"""Workloads that measure a node's memory and disk writes, and the delivery of large responses."""

import base64
import json
import os
import random
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

from bench_tools import anonymous_memory, bytes_written, memory, reset_peak_memory
from raft_harness import Process, Unreachable
from raft_harness.etcd_api import b64, encode, put
from suite_client import ALL_KEYS, Client, key, put_keys, put_values, send_all
from suite_cluster import Deployment, deploy
from suite_model import MIB, OURS, Row, Run, Workload

MEMORY_CAP = 2048 * MIB
LARGE_RANGE_MB = 280
WATCHED = "watched"
# WatchRequest.create_request, with prev_kv.
WATCH = encode({1: encode({1: WATCHED.encode(), 6: 1})})

Load = Callable[[Run, Deployment], None]


def put_megabyte(cluster: Deployment) -> None:
    body = {"key": b64(WATCHED), "value": base64.b64encode(os.urandom(1_000_000)).decode()}
    with closing(cluster.connect(0)) as http:
        http.post("/v3/kv/put", body).ok()


def open_watches(client: Client, count: int) -> list[int]:
    streams = [client.request("Watch/Watch", WATCH, is_last=False) for _ in range(count)]
    client.until(lambda: all(client.streams[stream].headers for stream in streams))
    return streams


def list_concurrently(run: Run, cluster: Deployment) -> int:
    """Returns how many listings failed."""
    with closing(Client(cluster, 0)) as client:
        streams = [client.request("KV/Range", encode(ALL_KEYS)) for _ in range(run.scaled(150))]
        return sum(not client.succeeded(stream) for stream in streams)


def listings(run: Run, cluster: Deployment) -> None:
    run.record("listings failed", list_concurrently(run, cluster))


def transactions(run: Run, cluster: Deployment) -> None:
    """Sends transactions with far more than 128 operations, which both systems refuse after decoding."""
    body = b'{"compare":[' + b",".join([b"{}"] * run.scaled(660_000)) + b"]}"

    def send(_: int) -> None:
        with closing(cluster.connect(0, timeout=60)) as http, suppress(Unreachable):
            print("transaction:", http.post("/v3/kv/txn", body).status)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(send, range(8)))


def overwrite_watched_key(run: Run, cluster: Deployment) -> None:
    for _ in range(1 + run.scaled(10)):
        put_megabyte(cluster)
    time.sleep(2 * run.scale)


def paused_grpc_watchers(run: Run, cluster: Deployment) -> None:
    with closing(Client(cluster, 0, window=65_535)) as client:
        open_watches(client, run.scaled(300))
        overwrite_watched_key(run, cluster)


def paused_http_watchers(run: Run, cluster: Deployment) -> None:
    body = json.dumps({"create_request": {"key": b64(WATCHED), "prev_kv": True}})
    request = f"POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n{body}"
    if run.system == OURS:
        request = f"GET /api/watch?key={WATCHED}&previous=true HTTP/1.1\r\nhost: localhost\r\n\r\n"
    with ExitStack() as stack:
        for _ in range(run.scaled(300)):
            watcher = stack.enter_context(cluster.connect(0).connect())
            watcher.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            watcher.sendall(request.encode())
            assert watcher.recv(4096).startswith(b"HTTP/1.1 200"), "the watch was refused"
        overwrite_watched_key(run, cluster)


def paused_gets(run: Run, cluster: Deployment) -> None:
    put_megabyte(cluster)
    with closing(Client(cluster, 0, window=65_535)) as client:
        for _ in range(run.scaled(1000)):
            client.request("KV/Range", encode({1: WATCHED.encode()}))
        time.sleep(3 * run.scale)


def all_at_once(run: Run, cluster: Deployment) -> None:
    loads = (list_concurrently, transactions, paused_grpc_watchers, paused_http_watchers, paused_gets)
    with ThreadPoolExecutor(len(loads)) as pool:
        list(pool.map(lambda load: load(run, cluster), loads))


def enforce_cap(process: Process, done: threading.Event) -> bool:
    """Kills the process if it exceeds the cap, as a cgroup would. Returns whether it did."""
    while not done.wait(0.02) and process.running:
        if memory(process)[0] > MEMORY_CAP:
            process.kill()
            return True
    return False


def memory_growth(run: Run, cluster: Deployment, load: Load) -> float | str:
    """Returns by how many MiB the load raises the node's memory at its peak."""
    (process,) = cluster.processes
    reset_peak_memory(process)
    before, done = memory(process)[0], threading.Event()
    with ThreadPoolExecutor(1) as pool:
        was_killed = pool.submit(enforce_cap, process, done)
        failure = None
        try:
            load(run, cluster)
        except (OSError, Unreachable, AssertionError) as error:
            failure = error
        finally:
            done.set()
    if was_killed.result():
        return "over 2 GiB"
    if failure:
        print(f"{load.__name__}: {failure!r}")
        return "request failed"
    return (memory(process)[1] - before) / MIB


MEMORY_LOADS: dict[str, Load] = {
    "150 concurrent listings of 20 MB": listings,
    "8 concurrent transactions of 2 MB": transactions,
    "300 paused gRPC watchers of a 1 MB key": paused_grpc_watchers,
    "300 paused HTTP watchers of a 1 MB key": paused_http_watchers,
    "1,000 paused gRPC reads of a 1 MB key": paused_gets,
    "all five at once": all_at_once,
}


def measure_memory(run: Run) -> None:
    for label, load in MEMORY_LOADS.items():
        with deploy(run, size=1, name=load.__name__) as cluster:
            if load in (listings, all_at_once):
                put_keys(cluster, range(run.scaled(20_000)), value_bytes=1000)
            run.record(label, memory_growth(run, cluster, load))


def measure_large_range(run: Run) -> None:
    def read(run: Run, cluster: Deployment) -> None:
        with closing(Client(cluster, 0)) as client:
            began = time.monotonic()
            succeeded = client.succeeded(client.request("KV/Range", encode(ALL_KEYS)))
            run.record("time", 1000 * (time.monotonic() - began) if succeeded else "request failed")
            run.record("failed", int(not succeeded))

    with deploy(run, size=1) as cluster:
        put_values(cluster, run.scaled(LARGE_RANGE_MB), 1_000_000)
        run.record("growth", memory_growth(run, cluster, read))


def measure_large_event(run: Run) -> None:
    with deploy(run, size=1) as cluster, closing(Client(cluster, 0)) as client:
        streams = open_watches(client, run.scaled(100))
        put_megabyte(cluster)
        for n in streams:
            client.until(partial(lambda n: client.streams[n].has_ended or client.received(n) > 1_000_000, n))
        run.record("lost", sum(client.received(stream) < 1_000_000 for stream in streams))


def measure_restart(run: Run) -> None:
    def write_gigabyte(cluster: Deployment) -> None:
        sizes = random.Random(0)
        values = (os.urandom(sizes.randint(10_000, 60_000)) for _ in range(run.scaled(10**9 // 35_000)))
        send_all(cluster, "KV/Put", (encode({1: key(n), 2: v}) for n, v in enumerate(values)), in_flight=16)
        time.sleep(3 * run.scale)

    with deploy(run, size=1) as cluster:
        write_gigabyte(cluster)
        run.record("written", bytes_written(cluster.processes[0]) / MIB)
        write_gigabyte(cluster)
        running = memory(cluster.processes[0])[1]
        run.record("running", running / MIB)
        began = time.monotonic()
        cluster.restart(0)
        cluster.wait_ready()
        run.record("time", 1000 * (time.monotonic() - began))
        run.record("restarting", memory(cluster.processes[0])[1] / running)


def measure_idle(run: Run) -> None:
    with deploy(run) as cluster:
        put(cluster.clients[0], "probe")
        time.sleep(10 * run.scale)
        before = sum(map(bytes_written, cluster.processes))
        time.sleep(15 * run.scale)
        run.record("written", sum(map(bytes_written, cluster.processes)) - before)
        largest = max(cluster.processes, key=memory)
        run.record("memory", memory(largest)[0] / MIB)
        run.record("anonymous", anonymous_memory(largest) / MIB)


MEMORY_ROWS = [Row(name, f"Memory growth: {name}", "MiB") for name in MEMORY_LOADS]
MEMORY_ROWS.insert(1, Row("listings failed", "… failed listings"))
RANGE_ROWS = [
    Row("failed", f"One range of {LARGE_RANGE_MB} MB: failed requests"),
    Row("time", "… duration", "ms"),
    Row("growth", "… memory growth", "MiB"),
]
EVENT_ROWS = [Row("lost", "A 1 MB put, 100 watches on one connection: events lost")]
RESTART_ROWS = [
    Row("written", "Filling 1 GB: written", "MiB"),
    Row("running", "… peak memory after overwriting it", "MiB"),
    Row("restarting", "… peak memory of a restart, relative to that", "×"),
    Row("time", "… restart after SIGKILL", "ms"),
]
IDLE_ROWS = [
    Row("written", "Idle cluster: written in 15 s", "bytes"),
    Row("memory", "… memory of a node", "MiB"),
    Row("anonymous", "… of that anonymous", "MiB"),
]

WORKLOADS = [
    Workload("memory", measure_memory, MEMORY_ROWS, seconds=70),
    Workload("large-range", measure_large_range, RANGE_ROWS, seconds=15),
    Workload("large-event", measure_large_event, EVENT_ROWS, seconds=3),
    Workload("restart", measure_restart, RESTART_ROWS, seconds=80),
    Workload("idle", measure_idle, IDLE_ROWS, seconds=28, group="idle"),
]

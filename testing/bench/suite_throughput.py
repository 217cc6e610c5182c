"""Workloads that measure peak throughput on loopback, in the alternating rounds of `compare.py`."""

import argparse
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

from bench_targets import TARGETS, WARMUP, ExternalServer, Load, Metrics, Server
from bench_tools import run_load
from compare import in_turn
from suite_model import ETCD, OURS, SERVERS, SYSTEMS, Row, Run, Workload

HTTP = ("raft", "etcd")
GRPC = ("raft_grpc", "grpc")
OPERATIONS = {"put": "Writes", "get": "Linearizable reads"}


@dataclass(frozen=True)
class WatchWorkload:
    """The watchers, and the writes that they receive."""

    connections: int
    # How many watches of one key they have in all. Without these, each watches all keys.
    watches: int = 0
    value_bytes: int = 256

    def __str__(self) -> str:
        return f"{self.watches:,} watches of one key" if self.watches else f"{self.connections} watchers"


def count_events(server: Server, audience: WatchWorkload, options: argparse.Namespace) -> Metrics:
    assert isinstance(server, ExternalServer)
    server.prepare()
    keys = {"watches": audience.watches, "keys": 1} if audience.watches else {}
    # The writer begins before the watchers count, and ends after them.
    longer = argparse.Namespace(**{**vars(options), **keys, "seconds": options.seconds + 1})
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(server.ask, Load("put", 3, audience.value_bytes, 64), longer, shares=True)
        counted = {"connections": audience.connections, "seconds": options.seconds, "warmup": WARMUP, **keys}
        figures = run_load("watch", "etcd", server.endpoints, "raft-bench-grpc", **counted)
        writing.result()
    assert figures["ended_early"] == 0, figures
    return figures


AUDIENCES = [WatchWorkload(10), WatchWorkload(100), WatchWorkload(10, watches=1000, value_bytes=8)]


@contextmanager
def start(
    run: Run, targets: tuple[str, str], keys: int = 1000
) -> Iterator[tuple[dict[str, Server], argparse.Namespace]]:
    """Starts our cluster and the baseline's. Also returns the options of the measurements."""
    options = argparse.Namespace(
        seconds=max(0.2, 2 * run.scale), rounds=run.scaled(3), keys=keys, route="auto"
    )
    with ExitStack() as stack:
        yield {name: TARGETS[name].start(run.directory / name, 3, stack) for name in targets}, options


def measure_requests(
    targets: tuple[str, str], loads: list[Load], baseline: str, run: Run, keys: int = 1000
) -> None:
    errors = {OURS: 0, baseline: 0}
    with start(run, targets, keys) as (servers, options):
        for load in loads:
            for system, rounds in zip(errors, in_turn(load, servers, options).values(), strict=True):
                run.record(metric(load), [one["operations_per_second"] for one in rounds], system)
                run.record(f"{metric(load)} p99", [one["latency_us"]["p99"] / 1e3 for one in rounds], system)
                errors[system] += sum(sum(one["errors"].values()) for one in rounds)
    for system, count in errors.items():
        run.record("failed", count, system)


def measure_events(run: Run) -> None:
    with start(run, GRPC) as (servers, options):
        for audience in AUDIENCES:
            rounds = [
                [count_events(server, audience, options) for server in servers.values()]
                for _ in range(options.rounds)
            ]
            for n, system in enumerate(SYSTEMS):
                run.record(str(audience), [pair[n]["changes_per_second"] for pair in rounds], system)


def metric(load: Load) -> str:
    return f"{load.operation} {load.calls}"


def requests(
    name: str,
    targets: tuple[str, str],
    in_flight: Sequence[int],
    needs: Sequence[str],
    baseline: str = ETCD,
) -> Workload:
    loads = [Load(operation, 3, 256, calls) for operation in OPERATIONS for calls in in_flight]
    rows = []
    for load in loads:
        label = f"{OPERATIONS[load.operation]}, {load.calls} in flight"
        rows.append(Row(metric(load), label, "/s"))
        if load.calls == max(in_flight):
            rows.append(Row(f"{metric(load)} p99", "… p99", "ms"))
    rows.append(Row("failed", "Failed requests"))
    measure = partial(measure_requests, targets, loads, baseline)
    return Workload(name, measure, rows, 5 + 19 * len(loads), paired=True, baseline=baseline, needs=needs)


def large_writes() -> Workload:
    load = Load("put", 3, 1_000_000, 16)
    rows = [
        Row(metric(load), "Writes of 1 MB over gRPC, 16 in flight", "/s"),
        Row("failed", "Failed requests"),
    ]
    measure = partial(measure_requests, GRPC, [load], ETCD, keys=50)
    return Workload("large-writes", measure, rows, seconds=40, paired=True)


EVENT_ROWS = [Row(str(one), f"gRPC events to {one}", "/s") for one in AUDIENCES]

WORKLOADS = [
    requests("http", HTTP, [1, 256], (*SERVERS, "raft-bench")),
    requests("grpc", GRPC, [256], (*SERVERS, "raft-bench-grpc")),
    large_writes(),
    Workload("watch-events", measure_events, EVENT_ROWS, seconds=80, paired=True),
]

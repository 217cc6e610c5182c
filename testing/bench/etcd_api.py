#!/usr/bin/env python3
"""Compares raft-server with etcd through the same client of gRPC: puts, gets and the events of watches.

Both clusters run all the time, and are asked in turn. The output has the medians of the rounds. For the
events, 64 puts are in flight. Each watcher has a connection of its own and watches all keys. The last line
has the shape of etcd's own `benchmark watch`: 10 streams with 100 watches each, one key, values of 8 bytes.
"""

import argparse
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from bench_targets import TARGETS, WARMUP, ExternalServer, Load, Metrics, Server
from bench_tools import machine_notes, run_load, scratch_directory
from compare import in_turn, median, numbers, table

OURS = "raft_grpc"
THEIRS = "grpc"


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


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=3, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--in-flight", type=numbers, default=[64, 256])
    parser.add_argument("--watchers", type=numbers, default=[10, 100])
    parser.add_argument("--route", choices=["leader", "all"], default="leader", help="where puts and gets go")
    parser.set_defaults(keys=1000)
    options = parser.parse_args()
    notes = machine_notes()
    audiences = [*map(WatchWorkload, options.watchers), WatchWorkload(10, watches=1000, value_bytes=8)]
    events: dict[WatchWorkload, dict[str, list[Metrics]]] = {one: {OURS: [], THEIRS: []} for one in audiences}
    with scratch_directory() as directory, ExitStack() as stack:
        servers = {name: TARGETS[name].start(directory / name, 3, stack) for name in (OURS, THEIRS)}
        loads = [Load(kind, 3, 256, calls) for kind in ("put", "get") for calls in options.in_flight]
        results = {load: in_turn(load, servers, options) for load in loads}
        for audience, name in itertools.product(audiences, [*servers] * options.rounds):
            events[audience][name].append(count_events(servers[name], audience, options))
    print("", *notes, *(server.note for server in servers.values()), "", *table(results), "", sep="\n")
    for audience, found in events.items():
        ours, theirs = (median(rounds, "changes_per_second") for rounds in found.values())
        ratio = ours / max(1, theirs)
        print(f"events a second to {audience}: {ours:,.0f}, with etcd {theirs:,.0f}: {ratio:.1f}×")


if __name__ == "__main__":
    main()

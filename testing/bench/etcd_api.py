#!/usr/bin/env python3
"""Compares raft-server with etcd through the same client of gRPC: puts, gets and the events of watches.

Both clusters run all the time, and are asked in turn. The output has the medians of the rounds. For the
events, each watcher has a connection of its own and watches all keys, while 64 puts are in flight.
"""

import argparse
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from bench_tools import machine_notes, run_load, scratch_directory
from compare import in_turn, median, numbers, table
from contestants import TARGETS, WARMUP, Figures, Load, Served, Server

OURS = "raft_grpc"
THEIRS = "grpc"


def count_events(server: Server, options: argparse.Namespace) -> Figures:
    assert isinstance(server, Served)
    server.prepare()
    # The writer begins before the watchers count, and ends after them.
    longer = argparse.Namespace(**{**vars(options), "seconds": options.seconds + 1})
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(server.ask, Load("put", 3, 256, 64), longer, shares=True)
        counted = {"connections": options.watchers, "seconds": options.seconds, "warmup": WARMUP}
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
    parser.add_argument("--watchers", type=int, default=10)
    parser.add_argument("--route", choices=["leader", "all"], default="leader", help="where puts and gets go")
    parser.set_defaults(keys=1000)
    options = parser.parse_args()
    notes = machine_notes()
    events: dict[str, list[Figures]] = {OURS: [], THEIRS: []}
    with scratch_directory() as directory, ExitStack() as stack:
        servers = {name: TARGETS[name].start(directory / name, 3, stack) for name in events}
        loads = [Load(kind, 3, 256, calls) for kind in ("put", "get") for calls in options.in_flight]
        results = {load: in_turn(load, servers, options) for load in loads}
        for name in [*servers] * options.rounds:
            events[name].append(count_events(servers[name], options))
    print("", *notes, *(server.note for server in servers.values()), "", *table(results), "", sep="\n")
    ours, theirs = (median(found, "changes_per_second") for found in events.values())
    print(
        f"events a second to {options.watchers} watchers: {ours:,.0f}, with etcd {theirs:,.0f}:"
        f" {ours / max(1, theirs):.1f}×"
    )


if __name__ == "__main__":
    main()

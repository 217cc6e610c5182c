#!/usr/bin/env python3
"""Measures what open dashboards cost the writers, and how many bytes a page gets.

One cluster takes the same load with and without pages, in turn (A B, B A …). Each round results in a ratio.
A page is played by a connection that reads the stream of events and lists the first keys as often as the
real page does. A browser would take the machine's processors from the nodes. The pages are spread over the
nodes, so that each node asks all members. The chronicle is always on, so it is part of both runs. Its
cost shows in a profile of a node, in the functions of `raft_core::event_history`.
"""

import argparse
import selectors
import socket
import statistics
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext

from bench_tools import cpu_time, machine_notes, processes_of, run_load, scratch_directory
from raft_harness import Cluster

EVENTS = b"GET /api/dashboard/events?changes HTTP/1.1\r\nHost: localhost\r\n\r\n"
CONTENTS = b"GET /api/dashboard/contents?limit=20 HTTP/1.1\r\nHost: localhost\r\n\r\n"
# While the store changes, a page lists it this often.
LIST_EVERY = 0.7


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--pages", type=int, default=20)
    parser.add_argument("--seconds", type=float, default=2, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=10, help="measurements with and without pages")
    parser.add_argument("--connections", type=int, default=64)
    return parser.parse_args()


@contextmanager
def open_pages(cluster: Cluster, count: int, listing: bool) -> Iterator[list[int]]:
    """Keeps pages open. The list's only number counts the bytes that they get after their first event."""
    received = [0]
    over = threading.Event()
    with ExitStack() as stack, selectors.DefaultSelector() as selector:

        def connect(number: int) -> socket.socket:
            node = cluster[number % len(cluster)]
            connection = stack.enter_context(socket.create_connection((node.host, node.port)))
            selector.register(connection, selectors.EVENT_READ, connection)
            return connection

        for number in range(count):
            connect(number).sendall(EVENTS)
        lists = [connect(number) for number in range(count if listing else 0)]

        def read() -> None:
            listed = 0.0
            # Infrequent reads leave the CPUs to the nodes.
            while not over.wait(0.1):
                received[0] += sum(len(key.data.recv(1 << 20)) for key, _ in selector.select(0))
                if time.monotonic() > listed + LIST_EVERY:
                    listed = time.monotonic()
                    for connection in lists:
                        connection.sendall(CONTENTS)

        reader = threading.Thread(target=read)
        reader.start()
        try:
            time.sleep(0.7)
            received[0] = 0
            yield received
        finally:
            over.set()
            reader.join()


def measure(options: argparse.Namespace, cluster: Cluster, with_pages: bool) -> tuple[float, float]:
    """Returns the writes per second, and the nodes' CPU time per write in microseconds."""
    # The nodes stop polling each other soon after the last page has closed.
    time.sleep(0 if with_pages else 0.7)
    with open_pages(cluster, options.pages, listing=True) if with_pages else nullcontext():
        before = cpu_time(processes_of(cluster))
        figures = run_load(
            "put", "raft", cluster.endpoints, connections=options.connections, seconds=options.seconds
        )
        used = cpu_time(processes_of(cluster)) - before
    rate = float(figures["operations_per_second"])
    return rate, used * 1e6 / (rate * options.seconds)


def main() -> None:
    options = arguments()
    print("\n".join(machine_notes()))
    rates, costs = [], []
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start().wait_settled()
        with open_pages(cluster, 1, listing=False) as received:
            time.sleep(3)
            idle = received[0] / 3
        for number in range(options.rounds):
            order = (True, False) if number % 2 == 0 else (False, True)
            runs = {with_pages: measure(options, cluster, with_pages) for with_pages in order}
            rates.append(runs[True][0] / runs[False][0])
            costs.append(runs[True][1] / runs[False][1])
            print(f"  #{number + 1} {runs[True][0]:>9,.0f}/s with pages, {runs[False][0]:>9,.0f}/s without")
    print(f"an idle page gets {idle:,.0f} bytes a second")
    print(
        f"writes a second with {options.pages} pages : without = {statistics.median(rates):.3f}"
        f" (rounds {min(rates):.3f} to {max(rates):.3f});"
        f" the nodes' CPU time for a write: {statistics.median(costs):.3f}"
    )


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures what 1,000 watchers cost writers, and how much memory each of them takes.

Rounds take turns: without watchers, with watchers of keys that nobody writes, and with watchers each of which
gets its share of all writes. It prints the writes per second and the CPU time of all nodes for each
write.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from bench_tools import machine_notes, run_load, scratch_directory
from raft_harness import Cluster, Node

# Reads the events of many watchers in a separate process, as clients would.
READER = """
import selectors, socket, sys
host, port, prefix, count = sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4])
selector, events = selectors.DefaultSelector(), 0
for n in range(count):
    sock = socket.create_connection((host, port))
    target = f"/api/watch?prefix={prefix}{n:08}"
    sock.sendall(f"GET {target} HTTP/1.1\\r\\nhost: localhost\\r\\n\\r\\n".encode())
    data = b""
    while b"event: progress" not in data:
        data += sock.recv(4096)
    selector.register(sock, selectors.EVENT_READ)
print("ready", flush=True)
while True:
    for key, _ in selector.select():
        if not key.fileobj.recv(1 << 16):
            selector.unregister(key.fileobj)
"""


def ticks(node: Node) -> int:
    """The CPU time that a node has used."""
    assert node.process is not None
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])


def memory(node: Node) -> int:
    assert node.process is not None
    fields = Path(f"/proc/{node.process.pid}/statm").read_text().split()
    return int(fields[1]) * os.sysconf("SC_PAGE_SIZE")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--watchers", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    notes = machine_notes()
    kinds = {"none": "", "idle": "idle-", "busy": "key-"}
    rates: dict[str, list[float]] = {kind: [] for kind in kinds}
    costs: dict[str, list[float]] = {kind: [] for kind in kinds}
    grown: list[float] = []
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        leader = cluster.wait_for_leader()
        for kind in [*kinds] * options.rounds:
            reader = None
            if kind != "none":
                before = memory(leader)
                command = [sys.executable, "-c", READER, leader.host, str(leader.port), kinds[kind]]
                reader = subprocess.Popen(
                    [*command, str(options.watchers)], stdout=subprocess.PIPE, text=True
                )
                assert reader.stdout is not None
                assert reader.stdout.readline() == "ready\n"
                grown.append((memory(leader) - before) / options.watchers / 1024)
            began = sum(map(ticks, cluster))
            figures = run_load("put", "raft", cluster.endpoints, connections=256, seconds=options.seconds)
            spent = (sum(map(ticks, cluster)) - began) / os.sysconf("SC_CLK_TCK")
            rates[kind].append(figures["operations_per_second"])
            # The warm-up of one second belongs to the time, too.
            costs[kind].append(spent / figures["operations"] * 1e6)
            if reader is not None:
                reader.kill()
                reader.wait()
            time.sleep(1)
    print("\n".join(notes))
    print(f"{options.watchers} watchers at the leader, {options.rounds} rounds of {options.seconds:.0f} s")
    for kind in kinds:
        rate, cost = statistics.median(rates[kind]), statistics.median(costs[kind])
        base_rate, base_cost = statistics.median(rates["none"]), statistics.median(costs["none"])
        print(
            f"{kind}: {rate:,.0f} writes/s ({rate / base_rate:.2f}), {cost:.1f} µs of the nodes' time"
            f" for each ({cost / base_cost:.2f})"
        )
    print(f"memory of the leader for each new watcher: {grown[0]:.1f} KiB")


if __name__ == "__main__":
    main()

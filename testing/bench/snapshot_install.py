#!/usr/bin/env python3
"""Adds an empty fourth node to three nodes with a large store, during writes.

Measures how long it takes to create and install the snapshot, how long event-loop iterations take, how
much memory is needed, and how long writers wait.

Each key is written once, then random keys are written. The size of the data is that of the stored keys and
values.
"""

import argparse
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from bench_tools import load_generator, machine_notes, memory, reset_peak_memory, run_load, scratch_directory
from raft_harness import Cluster, Http, JoiningNode, Node, Unreachable
from raft_harness.ports import free_ports

MIB = 1 << 20
# The load generator's keys have twelve bytes. JSON puts quotes around a value.
KEY, QUOTES = 12, 2
TARGET_PAUSE_MS = 10
TARGET_MEMORY = 2


class WriteProbe:
    """Writes a key repeatedly, and records the longest time between two acknowledgements."""

    def __init__(self, node: Node) -> None:
        self.http = Http(node.host, node.port)
        self.acked, self.longest, self._over = 0, 0.0, False
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._over = True
        self._thread.join()
        self.http.close()

    def _run(self) -> None:
        last = time.monotonic()
        while not self._over:
            try:
                is_acked = self.http.set_key("probe", self.acked).status == 200
            except Unreachable:
                is_acked = False
            if is_acked:
                now = time.monotonic()
                self.acked, self.longest, last = self.acked + 1, max(self.longest, now - last), now
            time.sleep(0.002)


class EventLoopPauses:
    """Measures the event-loop iterations of a node from now on, by the buckets of their histogram."""

    def __init__(self, node: Node) -> None:
        self.node, self.before = node, node.metrics()

    def text(self) -> str:
        """Returns the number of slow iterations measured, and the longest since the node started."""
        after = self.node.metrics()
        counts = {
            bound: after[name] - self.before.get(name, 0)
            for name in after
            if (bound := bound_of(name)) is not None
        }
        total = counts[float("inf")]
        longer = {bound: total - count for bound, count in sorted(counts.items()) if total > count}
        over = ", ".join(f"{n:.0f} over {bound * 1000:g} ms" for bound, n in longer.items() if bound >= 0.002)
        longest = after["raft_longest_turn_seconds"] * 1000
        return f"{total:.0f} turns, {over or 'none over 2 ms'}; the longest since its start {longest:.1f} ms"


def bound_of(name: str) -> float | None:
    head, _, rest = name.partition('raft_turn_seconds_bucket{le="')
    return None if head or not rest else float(rest.removesuffix('"}').replace("+Inf", "inf"))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=256)
    parser.add_argument("--connections", type=int, default=16, help="of the writers that go on")
    parser.add_argument("--snapshot-mib", type=int, default=64)
    parser.add_argument("--timeout", type=float, default=600, help="seconds for each step")
    return parser.parse_args()


def reached(condition: Callable[[], object]) -> object:
    try:
        return condition()
    except Unreachable:
        return None


def wait(condition: Callable[[], object], what: str, timeout: float) -> float:
    """Checks the condition a hundred times a second. Returns the time when it became true."""
    deadline = time.monotonic() + timeout
    while not reached(condition):
        if time.monotonic() > deadline:
            raise SystemExit(f"after {timeout:.0f} s still not: {what}")
        time.sleep(0.01)
    return time.monotonic()


@contextmanager
def writers(options: argparse.Namespace, cluster: Cluster) -> Iterator[subprocess.Popen[str]]:
    """Runs the load generator until the end of the block."""
    command: list[str | Path] = [load_generator(), "put", "--endpoints", cluster.endpoints]
    command += ["--warmup", "0", "--values", "drawn"]
    for name in ("connections", "keys", "value_bytes"):
        command += [f"--{name.replace('_', '-')}", str(getattr(options, name))]
    seconds = str(int(3 * options.timeout))
    load = subprocess.Popen([*command, "--seconds", seconds], stdout=subprocess.PIPE, text=True)
    try:
        yield load
    finally:
        load.kill()
        load.wait()


def fill(options: argparse.Namespace, cluster: Cluster) -> None:
    began = time.monotonic()
    size = {"keys": options.keys, "value_bytes": options.value_bytes, "values": "drawn"}
    # Reads need all keys, so the load generator writes them first.
    run_load("get", "raft", cluster.endpoints, connections=256, seconds=1, warmup=0, max_ops=1, **size)
    print(f"{options.keys:,} keys written in {time.monotonic() - began:.1f} s", flush=True)


def make(options: argparse.Namespace, leader: Node) -> None:
    """Makes all nodes take a snapshot."""
    pauses = EventLoopPauses(leader)
    timeout = int(options.timeout * 1000)
    path = f"/api/snapshot?timeout_ms={timeout}"
    made = leader.http.post(path, {}, timeout=options.timeout).ok()
    print(f"snapshot made in {made['took_ms'] / 1000:.2f} s: {made['bytes'] / MIB:.1f} MiB")
    print(f"  leader meanwhile: {pauses.text()}", flush=True)


def transfer_count(cluster: Cluster) -> int:
    """Returns how often a transfer of a snapshot was started or resumed."""
    logs = (node.log.read_text(errors="replace") for node in cluster)
    return sum(log.count("sends a snapshot, from this byte on") for log in logs)


def install(options: argparse.Namespace, cluster: Cluster, leader: Node) -> Node:
    """Starts a fourth node, which joins the cluster and receives the snapshot."""
    node = JoiningNode(cluster, "node_3", free_ports(1)[0])
    before = transfer_count(cluster)
    pauses, began = EventLoopPauses(leader), time.monotonic()
    node.start().wait_responding()
    done = lambda: node.status()["snapshot_index"] > 0  # noqa: E731
    installed = wait(done, "the snapshot to be installed", options.timeout)
    print(f"installed on an empty node {installed - began:.2f} s after its start")

    def votes() -> bool:
        roles = {member["node_id"]: member["role"] for member in leader.status()["members"]}
        return roles.get("node_3") == "voter"

    caught_up = wait(votes, "the new node to catch up and vote", options.timeout)
    sent = transfer_count(cluster) - before
    print(f"caught up by log, and a voter, {caught_up - installed:.2f} s later; sent {sent} time(s)")
    print(f"  leader meanwhile: {pauses.text()}")
    first = dict.fromkeys(node.metrics(), 0.0)
    pauses = EventLoopPauses(node)
    pauses.before = first
    print(f"  new node: {pauses.text()}", flush=True)
    return node


def report_memory(options: argparse.Namespace, nodes: list[Node], when: str) -> None:
    data = options.keys * (KEY + QUOTES + options.value_bytes)
    print(f"memory {when}; the data: {data / MIB:.1f} MiB of keys and values")
    for node in nodes:
        now, peak = memory(node)
        print(
            f"  {node.node_id}: {now / MIB:.1f} MiB now, {peak / MIB:.1f} at most: {peak / data:.2f} x data"
        )


def main() -> None:
    options = arguments()
    for note in machine_notes():
        print(note)
    with scratch_directory() as directory:
        settings = ["--snapshot-mib", str(options.snapshot_mib)]
        with Cluster(directory, arguments=settings) as cluster:
            cluster.start()
            fill(options, cluster)
            report_memory(options, cluster.nodes, "with all keys written")
            for node in cluster:
                reset_peak_memory(node)
            leader = cluster.wait_for_leader(60)
            # Close the connection, because the node may have closed it after the long pause.
            leader.http.close()
            before = leader.metrics()["raft_last_applied"]
            with writers(options, cluster), WriteProbe(leader) as probe:
                began = time.monotonic()
                make(options, leader)
                cluster.nodes.append(install(options, cluster, leader))
                took = time.monotonic() - began
                written = leader.metrics()["raft_last_applied"] - before
            print(f"meanwhile {written:,.0f} writes in {took:.1f} s; {probe.acked:,} of one probing writer,")
            print(f"  whose acknowledgements were {probe.longest * 1000:.1f} ms apart at most")
            now: Any = cluster.wait_for_leader(30).node_id
            print(f"leader: {leader.node_id} at first, {now} at last")
            report_memory(options, cluster.nodes, "since then")
    print(f"targets: no turn over {TARGET_PAUSE_MS} ms, memory at most {TARGET_MEMORY} x data")


if __name__ == "__main__":
    main()

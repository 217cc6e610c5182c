#!/usr/bin/env python3
"""Checks that memory, file descriptors and disk use of the nodes stay flat under full load with faults.

Each of three nodes has a network namespace of its own, so this needs root, iproute2 and iptables. Writes and
reads go through all nodes. Meanwhile nodes are killed with `kill -9`, paused and partitioned, at
random. node_0 is never killed, so that a slow leak can show.

The first third of the time is ignored, because the buffers of a node fill then. After that, the peaks of
the last third may be at most a tenth above those of the second. It exits with 1 if they are higher, or if a
node failed.
"""

import argparse
import json
import random
import sys
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench_tools import load_generator, machine_notes, scratch_directory
from raft_harness import Node, Process, Unreachable
from raft_harness.chaos_faults import FaultInjector, isolate
from raft_harness.namespaces import NamespaceCluster, NamespaceHttp, NamespaceNode, unavailable_reason

Fault = Callable[[FaultInjector, Node], None]
STRIKES: dict[str, Fault] = {
    "kill -9": lambda arena, node: arena.kill([node]),
    "pause": lambda arena, node: arena.pause([node]),
    "cut off": lambda arena, node: isolate(arena, [node]),
}
INTERVAL = 2.0
"""Seconds between two samples."""


@dataclass(frozen=True)
class Sample:
    """A node's resource usage at one moment."""

    at: float
    """Seconds since the start."""
    memory: int
    """Resident memory that no file backs, in KiB."""
    descriptors: int
    disk: int
    """What the files of the data directory take, in KiB."""
    applied: int
    """The last log index that the node had applied; 0 if it did not answer."""


MEASURES: dict[str, tuple[Callable[[Sample], float], float]] = {
    "memory, MiB": (lambda sample: sample.memory / 1024, 8),
    "descriptors": (lambda sample: sample.descriptors, 4),
    "disk, MiB": (lambda sample: sample.disk / 1024, 16),
}
"""The checked resources and their tolerances: one buffer, a few reconnections, one log segment."""


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=1200)
    parser.add_argument(
        "--connections", type=int, default=64, help="of the writers, and as many of the readers"
    )
    parser.add_argument("--keys", type=int, default=20_000)
    parser.add_argument("--value-bytes", type=int, default=256)
    parser.add_argument("--seed", type=int, default=random.randrange(1, 1 << 30), help="repeats the faults")
    parser.add_argument("--print-every", type=float, default=30, help="seconds between two lines")
    return parser.parse_args()


def disk_use(directory: Path) -> int:
    """Returns the KiB that the files take."""
    total = 0
    for path in directory.rglob("*"):
        try:
            total += path.stat().st_blocks // 2
        except FileNotFoundError:
            continue
    return total


class Sampler(threading.Thread):
    """Takes samples of all nodes until it is told to stop."""

    def __init__(self, cluster: NamespaceCluster, print_every: float) -> None:
        super().__init__(daemon=True)
        self.samples: dict[str, list[Sample]] = {node.node_id: [] for node in cluster}
        self.failed: set[str] = set()
        self.over = threading.Event()
        self._hosts = [node for node in cluster if isinstance(node, NamespaceNode)]
        self._doors = {
            node.node_id: NamespaceHttp(cluster.hub, node.host, node.port, 1) for node in self._hosts
        }
        self._print_every, self._began = print_every, time.monotonic()

    def run(self) -> None:
        shown = 0.0
        while not self.over.wait(INTERVAL):
            for node in self._hosts:
                if sample := self._sample(node):
                    self.samples[node.node_id].append(sample)
            if (at := time.monotonic() - self._began) >= shown + self._print_every:
                print(self._line(shown, at), flush=True)
                shown = at

    def _sample(self, node: NamespaceNode) -> Sample | None:
        process = node.process
        if process is None:
            return None
        place = Path("/proc") / str(process.pid)
        try:
            status = dict(line.split(":", 1) for line in (place / "status").read_text().splitlines())
            memory, descriptors = int(status["RssAnon"].split()[0]), len(list((place / "fd").iterdir()))
        except (OSError, KeyError):
            return None  # it was killed
        at, disk = time.monotonic() - self._began, disk_use(node.data)
        return Sample(at, memory, descriptors, disk, 0 if node.paused else self._applied(node))

    def _applied(self, node: NamespaceNode) -> int:
        try:
            status = self._doors[node.node_id].get("/api/status").ok()
        except (Unreachable, AssertionError):
            return 0
        if status.get("failed"):
            self.failed.add(node.node_id)
        return int(status["last_applied"])

    def _line(self, since: float, at: float) -> str:
        """Describes the peaks since the last line."""
        parts, applied = [], []
        for node_id, samples in self.samples.items():
            recent = [sample for sample in samples if sample.at >= since]
            peaks = [f"{max(map(measure, recent), default=0):.0f}" for measure, _ in MEASURES.values()]
            parts.append(f"{node_id} {' / '.join(peaks)}")
            applied += [sample.applied for sample in recent if sample.applied]
        writes = (max(applied) - min(applied)) / (at - since) if applied else 0
        return f"{at:5.0f} s: {'; '.join(parts)}; {writes:,.0f} writes/s"


def start_load(cluster: NamespaceCluster, operation: str, options: argparse.Namespace) -> Process:
    command: list[str | Path] = ["ip", "netns", "exec", cluster.hub, load_generator(), operation]
    settings = {
        "endpoints": cluster.endpoints,
        "connections": options.connections,
        "keys": options.keys,
        "value-bytes": options.value_bytes,
        "values": "drawn",
        "seconds": options.seconds,
        "warmup": 0,
        "timeout": 2,
    }
    for name, value in settings.items():
        command += [f"--{name}", str(value)]
    return Process(command, cluster.directory / f"{operation}.json")


def inject_faults(arena: FaultInjector, chance: random.Random, until: float) -> dict[str, int]:
    """Injects faults into one node at a time, and returns how often each fault occurred."""
    counts = dict.fromkeys(STRIKES, 0)
    while time.monotonic() < until:
        kind = chance.choice(list(STRIKES))
        nodes: Sequence[Node] = arena.cluster.nodes
        STRIKES[kind](arena, chance.choice(nodes[1:] if kind == "kill -9" else nodes))
        counts[kind] += 1
        time.sleep(chance.uniform(0.2, 2))  # the fault's duration
        arena.heal()
        time.sleep(chance.uniform(1, 8))  # a period without faults
    return counts


def check_growth(samples: Sequence[Sample], seconds: float) -> tuple[list[str], bool]:
    """Compares the peaks of the last two thirds. Returns them as text, and whether they are flat."""
    texts, is_flat = [], True
    for measure, slack in MEASURES.values():
        second, last = (
            max(measure(sample) for sample in samples if third <= 3 * sample.at / seconds < third + 1)
            for third in (1, 2)
        )
        flat = last <= max(second * 1.1, second + slack)
        is_flat &= flat
        texts.append(f"{second:.0f} → {last:.0f}{'' if flat else ' GROWS'}")
    return texts, is_flat


def main() -> None:
    if reason := unavailable_reason():
        sys.exit(reason)
    options = arguments()
    print("\n".join(machine_notes()))
    print(
        f"seed {options.seed}; each node's {', '.join(MEASURES)}: the peaks since the last line", flush=True
    )
    with scratch_directory() as directory, NamespaceCluster(directory) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        sampler = Sampler(cluster, options.print_every)
        sampler.start()
        loads = {operation: start_load(cluster, operation, options) for operation in ("put", "get")}
        until = time.monotonic() + options.seconds
        counts = inject_faults(FaultInjector(cluster), random.Random(options.seed), until)
        for operation, load in loads.items():
            load.wait(120)
            said = load.output()
            if not said.startswith("{"):
                sys.exit(f"the load generator for {operation} gave no figures: {said!r}")
            figures = json.loads(said)
            print(f"{operation}: {figures['operations']:,} done, others by cause: {figures['errors']}")
        sampler.over.set()
        sampler.join(30)
        cluster.wait_healthy()
        cluster.assert_stores_equal(60)
    print(f"faults: {counts}")
    print(f"peaks of the second and the last third: {', '.join(MEASURES)}")
    all_flat = True
    for node_id, samples in sampler.samples.items():
        texts, is_flat = check_growth(samples, options.seconds)
        all_flat &= is_flat
        print(f"{node_id}: {', '.join(texts)}")
    if sampler.failed or not all_flat:
        sys.exit(f"not as it should be: see above; failed nodes: {sorted(sampler.failed)}")


if __name__ == "__main__":
    main()

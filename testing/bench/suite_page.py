"""Selects the rows of `suite.py` that README.md publishes, and writes them there."""

from collections.abc import Sequence
from pathlib import Path

from suite_model import Result, Workload
from suite_table import lines, markdown

SECTIONS = {
    "python": ("pysyncobj", "waitaof"),
    "large-objects": ("python-large", "python-snapshot", "python-pages"),
    "timers": ("python-timers",),
    "web": ("queue", "celery", "cache-redis", "cache-hosts", "takeover", "ttl-syncs"),
    "task-sharing": ("celery-hosts", "celery-waits"),
    "greenlets": ("celery-gevent",),
    "channels": ("channels",),
    "server": (
        "http",
        "grpc",
        "watch-events",
        "failover-kill",
        "failover-pause",
        "failover-pause-equal",
        "single-write",
        "lock",
    ),
    "large-writes": ("large-writes",),
    "resources": ("idle", "large-range", "restart"),
    "footprint": ("counter-memory", "key-memory"),
    "large-store": ("large-store",),
    "openraft": ("openraft", "openraft-recorded"),
    "multiplexing": ("multiplexing",),
    "breadth": ("breadth",),
}
"""The workloads of each part of the page. A part has the results of one run."""

# The published metrics and their labels. A workload that is not listed publishes all its rows.
LABELS = {
    "http": {
        "put 1": "Writes over HTTP, one at a time",
        "put 256": "Writes over HTTP, 256 in flight",
        "get 256": "Linearizable reads over HTTP, 256 in flight",
    },
    "grpc": {
        "put 256": "Writes over gRPC, 256 in flight",
        "put 256 p99": "… their p99 latency",
        "get 256": "Linearizable reads over gRPC, 256 in flight",
    },
    "large-writes": {"put 16": "Writes of 1 MB over gRPC, 16 in flight on 50 keys"},
    "watch-events": {"100 watchers": "Watch events to 100 watchers"},
    "failover-kill": {"median": "Failover after `kill -9` of the leader"},
    "failover-pause": {"median": "Failover after the leader hangs, default timeouts"},
    "failover-pause-equal": {"median": "… with equal election timeouts"},
    "idle": {"memory": "Memory of an idle node", "anonymous": "… of that anonymous"},
    "large-store": {
        "memory": "Memory with 1,000,000 keys and 500,000 leases",
        "anonymous": "… of that anonymous",
        "a range of all keys": "… write p99 during a read of all keys",
        "a list of all leases": "… write p99 during a list of all leases",
        "a backup": "… write p99 during a backup",
    },
    "large-range": {"time": "One read of 280 MB"},
    "restart": {"written": "Disk writes to store 1 GB", "time": "Restart with 1 GB after `kill -9`"},
    "openraft": {
        "put 64": "Writes of embedded nodes without disks, 64 in flight",
        "get 64": "Linearizable reads, 64 in flight",
    },
    "openraft-recorded": {
        "put 64": "With the recorder, which is the default: writes",
        "get 64": "… reads",
    },
    "single-write": {"median": "Median latency of one durable write"},
    "lock": {"median": "Uncontended lock and release in Python"},
}


def write(page: Path, section: str, environment: str, results: Sequence[tuple[Workload, Result]]) -> None:
    """Rewrites a section, with one table for each baseline."""
    bodies: dict[str, list[list[str]]] = {}
    tables = []
    for workload, result in results:
        if workload.report:
            tables.append(workload.report(result, True))
        else:
            body = bodies.setdefault(workload.baseline, [])
            body.extend(lines(workload, result, LABELS.get(workload.name)))
    tables += [markdown("Measurement", baseline, body) for baseline, body in bodies.items()]
    begin, end = f"<!-- begin {section} -->", f"<!-- end {section} -->"
    before, _, rest = page.read_text().partition(begin)
    assert end in rest, f"{page} needs the lines {begin} and {end}"
    parts = [before + begin, f"Measured on {environment}.", *tables, end + rest.partition(end)[2]]
    page.write_text("\n\n".join(parts))

"""Selects the rows of `suite.py` that README.md publishes, and writes them there."""

from pathlib import Path

import suite_cache
import suite_celery
import suite_python
import suite_queue
from suite_model import Workload
from suite_table import Result, figures, markdown

# The label of each published metric, by workload.
_SERVER = {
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
    "watch-events": {"100 watchers": "Watch events to 100 watchers"},
    "failover-kill": {"median": "Failover after `kill -9` of the leader"},
    "failover-pause": {"median": "Failover after the leader hangs, default timeouts"},
    "failover-pause-equal": {"median": "… with equal election timeouts"},
    "idle": {"memory": "Memory of an idle node"},
    "large-store": {
        "memory": "Memory with 1,000,000 keys and 500,000 leases",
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
    "single-write": {"median": "Median latency of one durable write"},
    "lock": {"median": "Uncontended lock and release in Python"},
}
_PYTHON, _REDIS = (
    {one.name: {row.metric: row.label for row in one.rows} for one in workloads}
    for workloads in (
        suite_python.WORKLOADS,
        suite_queue.WORKLOADS + suite_celery.WORKLOADS + suite_cache.WORKLOADS,
    )
)
SECTIONS = {"results": _SERVER, "Python results": _PYTHON, "Redis results": _REDIS}
"""The parts of the page. Each has the results of one run."""
PUBLISHED = {**_SERVER, **_PYTHON, **_REDIS}


def render(section: str, workloads: dict[str, Workload], results: dict[str, Result]) -> str:
    """Returns one table for each baseline. All results must be from the same run."""
    (environment,) = {results[name]["environment"] for name in SECTIONS[section]}
    tables: dict[str, list[list[str]]] = {}
    for name, labels in SECTIONS[section].items():
        baseline, rows = workloads[name].baseline, {row.metric: row for row in workloads[name].rows}
        table = tables.setdefault(baseline, [["Measurement", "This project", baseline, "Ratio"]])
        table += [[label, *figures(rows[key], results[name], baseline)] for key, label in labels.items()]
    return "\n\n".join([f"Measured on {environment}.", *map(markdown, tables.values())])


def write(page: Path, workloads: dict[str, Workload], results: dict[str, Result]) -> None:
    """Rewrites each section for which there are all results."""
    for section in (section for section, names in SECTIONS.items() if names.keys() <= results.keys()):
        begin, end = f"<!-- begin {section} -->", f"<!-- end {section} -->"
        before, _, rest = page.read_text().partition(begin)
        assert end in rest, f"{page} needs the lines {begin} and {end}"
        text = render(section, workloads, results)
        page.write_text(f"{before}{begin}\n\n{text}\n\n{end}{rest.partition(end)[2]}")

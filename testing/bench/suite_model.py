"""The types of `suite.py`: a workload, and its rows in the table."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

OURS, ETCD = SYSTEMS = ("raft", "etcd")
PEER = "Peer"
"""The baseline of a workload in which each row has its own."""
SERVERS = ("raft-server", "etcd")
MIB = 1 << 20
SAMPLES = "samples.jsonl"

Value = float | Sequence[float] | str
"""A single result, the result of each round, or the reason why there is none."""
Result = dict[str, dict[str, Value]]
"""Each system's metrics in a run of a workload."""


@dataclass(frozen=True)
class Run:
    """One execution of a workload."""

    system: str
    scale: float
    directory: Path
    rows: str = ""
    """A regular expression that selects rows of `breadth`."""

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def record(self, metric: str, value: Value, system: str | None = None) -> None:
        """Saves a result, which survives a later failure."""
        line = json.dumps([system or self.system, metric, value])
        print(line, flush=True)
        with (self.directory / SAMPLES).open("a") as samples:
            samples.write(line + "\n")


@dataclass(frozen=True)
class Row:
    """A row of the table. `etcd_metric` names etcd's counterpart of a request that only we have."""

    metric: str
    label: str
    unit: str = ""
    etcd_metric: str | None = None


@dataclass(frozen=True)
class Workload:
    """A measurement that can be selected by name."""

    name: str
    measure: Callable[[Run], None]
    rows: Sequence[Row]
    seconds: int
    """The estimated duration for both systems on two cores. The time limit is derived from it."""
    paired: bool = False
    """Whether one call of `measure` runs both systems. Otherwise, there is one call for each."""
    group: str | None = None
    """All workloads of a group run at the same time, for both systems."""
    baseline: str = ETCD
    """What we are compared with. Only a paired workload can have another baseline than etcd."""
    needs: Sequence[str] = (*SERVERS, "raft-bench-grpc")
    """Its programs and Python packages, by their names in `suite_versions.py`."""
    report: Callable[[Result, bool], str] | None = None
    """Formats the results in place of `rows`. Its second argument says whether they are for the page."""

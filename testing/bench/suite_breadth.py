"""The CPU time of every feature through each interface, at two sizes and beside a peer.

The rows are in `breadth/rows_*.py`. They import raft_py and redis-py, which other workloads may not need, so
this module imports them late.
"""

import re
from importlib import import_module
from typing import TYPE_CHECKING

from redis_servers import NEEDS_REDIS
from suite_model import OURS, PEER, SERVERS, Result, Run, Workload

if TYPE_CHECKING:
    from breadth.model import Case

TOPICS = ("store", "recipes", "etcd", "cli", "frameworks", "objects", "services", "programs", "jobs")


def cases() -> list["Case"]:
    return [case for topic in TOPICS for case in import_module(f"breadth.rows_{topic}").ROWS]


def measure_case(run: Run, case: "Case") -> bool:
    """Records the row's results. Returns False if it has failed."""
    from breadth import meter
    from breadth.report import AT_USUAL_SIZE, MEMORY, SIZE

    table = case.table
    size = run.scaled(case.size.usual)
    directory = run.directory / "trial"
    usual = meter.measure(case, table.ours, case.ours, size, directory)
    large = (
        usual if isinstance(usual, str) else meter.measure(case, table.ours, case.ours, 10 * size, directory)
    )
    costs = {(case.name + AT_USUAL_SIZE, OURS): usual, (case.name, OURS): large}
    if case.theirs and table.theirs:
        costs[case.name, PEER] = meter.measure(case, table.theirs, case.theirs, 10 * size, directory)
    run.record(case.name + SIZE, 10 * size)
    for (metric, system), cost in costs.items():
        run.record(metric, cost if isinstance(cost, str) else cost.cpu_ms, system)
    if not isinstance(large, str):
        run.record(case.name + MEMORY, round(large.memory_mib))
    return not any(isinstance(cost, str) and cost.startswith(meter.FAILED) for cost in costs.values())


def measure(run: Run) -> None:
    chosen = [case for case in cases() if re.search(run.rows, case.name)]
    assert chosen, f"no row matches {run.rows!r}: give a regular expression, such as '^Django: '"
    failed = [case.name for case in chosen if not measure_case(run, case)]
    assert not failed, f"these rows have failed: {'; '.join(failed)}"


def report(result: Result, is_for_page: bool) -> str:
    from breadth.report import report

    return report(cases(), result, is_for_page)


FRAMEWORKS = (
    "Django",
    "django-redis",
    "Flask-Caching",
    "Flask-Session",
    "Celery",
    "limits",
    "channels-redis",
)
NEEDS = ("raft_py", *SERVERS, *NEEDS_REDIS, *FRAMEWORKS, "gevent")
WORKLOADS = [Workload("breadth", measure, [], 950, paired=True, baseline=PEER, needs=NEEDS, report=report)]

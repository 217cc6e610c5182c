"""Stores the results of `suite.py`, and renders them as the table in README.md."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

from suite_model import ETCD, OURS, Row, Target, Workload

BEGIN, END = "<!-- begin results -->", "<!-- end results -->"
COLUMNS = ("Workload", "Measurement", "This project", "etcd", "Ratio", "Target", "Met")
NO_RESULT = "no result"

Value = float | str


class Result(TypedDict):
    """The last run of a workload: its date, versions and hardware, and each system's metrics."""

    environment: str
    metrics: dict[str, dict[str, Value]]


def load(path: Path) -> dict[str, Result]:
    results: dict[str, Result] = json.loads(path.read_text()) if path.exists() else {}
    return results


def save(path: Path, name: str, result: Result) -> None:
    """Replaces one workload's result."""
    path.write_text(json.dumps(load(path) | {name: result}, indent=1, ensure_ascii=False) + "\n")


def format_value(value: Value, unit: str) -> str:
    if isinstance(value, str):
        return value
    digits = 0 if value == int(value) or value >= 100 else 2 if unit == "×" or value < 1 else 1
    return f"{value:,.{digits}f}{unit if unit in ('', '×', '/s') else f' {unit}'}"


def format_target(target: Target, unit: str) -> str:
    sign = "≥" if target.is_minimum else "≤"
    if target.relative:
        return f"{sign} etcd" if target.bound == 1 else f"{sign} {target.bound:g}× etcd"
    return f"{sign} {format_value(target.bound, unit)}" if target.bound else "0"


def verdict(target: Target, ours: Value, etcd: Value) -> str:
    if isinstance(ours, str):
        return "**no**"
    bound = target.bound
    if target.relative:
        if isinstance(etcd, str):
            return "unknown"
        bound *= etcd
    return "yes" if (ours >= bound if target.is_minimum else ours <= bound) else "**no**"


def cells(row: Row, result: Result | None) -> list[str]:
    target = format_target(row.target, row.unit)
    if result is None:
        return [row.label, "", "", "", target, "not run"]
    ours = result["metrics"][OURS].get(row.metric, NO_RESULT)
    etcd = result["metrics"][ETCD].get(row.etcd_metric or row.metric, NO_RESULT)
    ratio = ""
    if not isinstance(ours, str) and not isinstance(etcd, str) and etcd and row.unit not in ("", "×"):
        ratio = f"{ours / etcd:.{1 if ours >= etcd else 2}f}×"
    values = [format_value(value, row.unit) for value in (ours, etcd)]
    return [row.label, *values, ratio, target, verdict(row.target, ours, etcd)]


def render(workloads: Sequence[Workload], results: dict[str, Result]) -> str:
    lines = [list(COLUMNS), ["---"] * len(COLUMNS)]
    environments: dict[str, list[str]] = {}
    for workload in workloads:
        result = results.get(workload.name)
        if result:
            environments.setdefault(result["environment"], []).append(f"`{workload.name}`")
        for n, row in enumerate(workload.rows):
            lines.append(["" if n else f"`{workload.name}`", *cells(row, result)])
    notes = [
        f"{'Measured' if len(environments) == 1 else ', '.join(names) + ': measured'} on {environment}.\n\n"
        for environment, names in environments.items()
    ]
    return "".join(notes) + "\n".join(f"| {' | '.join(line)} |" for line in lines)


def write_page(page: Path, table: str) -> None:
    before, _, rest = page.read_text().partition(BEGIN)
    assert END in rest, f"{page} needs the lines {BEGIN} and {END}"
    page.write_text(f"{before}{BEGIN}\n\n{table}\n\n{END}{rest.partition(END)[2]}")

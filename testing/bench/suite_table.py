"""Formats the results of `suite.py`, and compares them with their targets."""

from collections.abc import Sequence
from typing import TypedDict

from suite_model import OURS, Row, Target, Workload

NO_RESULT = "no result"

Value = float | str


class Result(TypedDict):
    """A run of a workload: its date, versions and hardware, and each system's metrics."""

    environment: str
    metrics: dict[str, dict[str, Value]]


def format_value(value: Value, unit: str) -> str:
    if isinstance(value, str):
        return value
    digits = 0 if value == int(value) or value >= 100 else 2 if unit == "×" or value < 1 else 1
    return f"{value:,.{digits}f}{unit if unit in ('', '×', '/s') else f' {unit}'}"


def format_target(target: Target, unit: str) -> str:
    sign = "≥" if target.is_minimum else "≤"
    if target.relative:
        return f"{sign} {target.bound:g}×"
    return f"{sign} {format_value(target.bound, unit)}" if target.bound else "0"


def verdict(target: Target, ours: Value, theirs: Value) -> str:
    if isinstance(ours, str):
        return "**no**"
    bound = target.bound
    if target.relative:
        if isinstance(theirs, str):
            return "unknown"
        bound *= theirs
    return "yes" if (ours >= bound if target.is_minimum else ours <= bound) else "**no**"


def values(row: Row, result: Result, baseline: str) -> tuple[Value, Value]:
    ours, theirs = result["metrics"][OURS], result["metrics"][baseline]
    return ours.get(row.metric, NO_RESULT), theirs.get(row.etcd_metric or row.metric, NO_RESULT)


def figures(row: Row, result: Result, baseline: str) -> list[str]:
    """Returns our result, the baseline's, and their ratio."""
    ours, theirs = values(row, result, baseline)
    ratio = ""
    if not isinstance(ours, str) and not isinstance(theirs, str) and theirs and row.unit not in ("", "×"):
        ratio = f"{ours / theirs:.1f}×" if ours >= theirs else f"{ours / theirs:#.2g}×"
    return [format_value(ours, row.unit), format_value(theirs, row.unit), ratio]


def markdown(lines: Sequence[Sequence[str]]) -> str:
    head, *rows = lines
    return "\n".join(f"| {' | '.join(line)} |" for line in (head, ["---"] * len(head), *rows))


def render(workload: Workload, result: Result) -> str:
    baseline = workload.baseline
    lines = [[workload.name, "This project", baseline, "Ratio", "Target", "Met"]]
    for row in workload.rows:
        target = met = ""
        if row.target is not None:
            target = format_target(row.target, row.unit)
            met = verdict(row.target, *values(row, result, baseline))
        lines.append([row.label, *figures(row, result, baseline), target, met])
    return markdown(lines)

"""Formats the results of `suite.py`."""

import statistics
from collections.abc import Callable, Mapping, Sequence

from suite_model import OURS, Result, Row, Value, Workload

NO_RESULT = "no result"


def median(value: float | Sequence[float]) -> float:
    return statistics.median(value) if isinstance(value, Sequence) else value


def format_number(value: float) -> str:
    digits = 0 if value == int(value) or value >= 100 else 1 if value >= 1 else 2
    return f"{value:,.{digits}f}"


def format_ratio(ratio: float) -> str:
    return f"{ratio:.1f}" if ratio >= 2 else f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:#.2g}"


def format_range(rounds: Sequence[float], format_bound: Callable[[float], str]) -> str:
    return f" ({format_bound(min(rounds))} to {format_bound(max(rounds))})" if len(rounds) > 1 else ""


def format_value(value: Value, unit: str) -> str:
    """Of several rounds, gives the median and the range."""
    if isinstance(value, str):
        return value
    number = format_ratio if unit == "×" else format_number
    spread = format_range(value, number) if isinstance(value, Sequence) else ""
    return f"{number(median(value))}{unit if unit in ('', '×', '/s') else f' {unit}'}{spread}"


def ratio(ours: Value, theirs: Value, paired: bool) -> str:
    """Returns the ratio of the medians. If the rounds have alternated, adds the range of their ratios."""
    if isinstance(ours, str) or isinstance(theirs, str) or not median(theirs):
        return ""
    rounds = []
    if paired and isinstance(ours, Sequence) and isinstance(theirs, Sequence):
        rounds = [our / their for our, their in zip(ours, theirs, strict=True) if their]
    return f"{format_ratio(median(ours) / median(theirs))}×{format_range(rounds, format_ratio)}"


def cells(workload: Workload, row: Row, result: Result) -> list[str]:
    """Returns our result, the baseline's, and their ratio."""
    ours = result[OURS].get(row.metric, NO_RESULT)
    theirs = result[workload.baseline].get(row.etcd_metric or row.metric, NO_RESULT)
    return [
        format_value(ours, row.unit),
        format_value(theirs, row.unit),
        "" if row.unit in ("", "×") else ratio(ours, theirs, workload.paired),
    ]


def lines(workload: Workload, result: Result, labels: Mapping[str, str] | None = None) -> list[list[str]]:
    """Returns a line for each row, or for each metric in `labels`."""
    rows = {row.metric: row for row in workload.rows}
    labels = labels or {row.metric: row.label for row in workload.rows}
    return [[label, *cells(workload, rows[metric], result)] for metric, label in labels.items()]


def markdown(title: str, baseline: str, body: Sequence[Sequence[str]]) -> str:
    return markdown_table([title, "This project", baseline, "Ratio"], body)


def markdown_table(head: Sequence[str], body: Sequence[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(line)} |" for line in (head, ["---"] * len(head), *body))

"""Formats the results of the broad benchmark."""

from collections.abc import Sequence
from typing import NamedTuple

from suite_model import OURS, PEER, Result, Value
from suite_table import format_number, format_ratio, format_value, markdown_table

from breadth.model import Case

# The suffixes of a row's further metrics.
AT_USUAL_SIZE, MEMORY, SIZE = " (usual size)", " (memory)", " (size)"
WORST = 15
HEAD = ["Measurement", "Size", "This project", "Peer", "Ratio", "Growth"]


class Line(NamedTuple):
    cells: list[str]
    memory: str
    ratio: float | None
    growth: float | None


def quotient(ours: Value | None, other: Value | None) -> float | None:
    return ours / other if isinstance(ours, float) and isinstance(other, float) and other else None


def milliseconds(value: Value) -> str:
    return format_value(value, "ms")


def line(case: Case, result: Result) -> Line:
    ours = result[OURS][case.name]
    theirs = result[PEER].get(case.name)
    ratio = quotient(ours, theirs)
    growth = quotient(ours, result[OURS][case.name + AT_USUAL_SIZE])
    cells = [
        case.name,
        format_value(result[OURS][case.name + SIZE], case.size.unit),
        milliseconds(ours),
        "" if theirs is None else f"{milliseconds(theirs)} ({case.table.peer})",
        "" if ratio is None else f"{format_ratio(ratio)}×",
        "" if growth is None else format_number(growth),
    ]
    return Line(cells, format_value(result[OURS].get(case.name + MEMORY, ""), "MiB"), ratio, growth)


def summary(lines: Sequence[Line]) -> str:
    ratios = [it.ratio for it in lines if it.ratio is not None]
    ahead = sum(it < 1 for it in ratios)
    text = f"Of {len(lines)} rows, {len(ratios)} have a peer, and {ahead} are ahead of it."
    if measured := [it for it in lines if it.growth is not None]:
        steepest = max(measured, key=lambda it: it.growth or 0)
        text += f" The highest growth is {steepest.cells[-1]} ({steepest.cells[0]})."
    if missing := [it.cells[0] for it in lines if it.growth is None]:
        text += f" No result: {'; '.join(missing)}."
    return text


def report(cases: Sequence[Case], result: Result, is_for_page: bool) -> str:
    """Returns a summary, and all rows that have run. The page gets only those with the highest ratios."""
    lines = [line(case, result) for case in cases if case.name in result[OURS]]
    if is_for_page:
        worst = sorted((it for it in lines if it.ratio), key=lambda it: -(it.ratio or 0))[:WORST]
        table = markdown_table(HEAD, [it.cells for it in worst])
    else:
        table = markdown_table([*HEAD, "Client's memory"], [[*it.cells, it.memory] for it in lines])
    return f"{summary(lines)}\n\n{table}"

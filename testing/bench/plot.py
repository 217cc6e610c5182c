#!/usr/bin/env python3
"""Plots the results of `compare.py --json FILE`: `plot.py FILE DIR`. Needs matplotlib.

Each list of parameter values gives one chart. Points are medians of the rounds.
"""

import argparse
import importlib
import json
import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Any

Run = dict[str, Any]

STYLES = {
    "client": ("raft-server, one client", "#1f5fa8", "-"),
    "raft": ("raft-server, a connection for each call", "#1f5fa8", "--"),
    "tls": ("raft-server with TLS", "#6fa8dc", "--"),
    "grpc": ("etcd gRPC, one client", "#d1570a", "-"),
    "etcd": ("etcd HTTP, a connection for each call", "#d1570a", "--"),
    "python": ("state machine in Python", "#3d8b40", "--"),
    "raft_py": ("raft_py", "#1f5fa8", "-"),
    "pysyncobj": ("PySyncObj", "#d1570a", "-"),
}
"""The name, colour and line of each target. Products differ in colour, their APIs in line style."""

SERIES = {
    "in_flight": ("connections", "calls at the same time"),
    "value_bytes": ("values", "bytes in each value"),
    "nodes": ("nodes", "nodes in the cluster"),
    "rate": ("rates", "calls due each second"),
}
"""What can vary, with the name of its chart and of its axis."""

OPERATIONS = {"put": "Writes", "get": "Linearizable reads", "txn": "Transactions"}


def library() -> Any:
    """Returns matplotlib's `pyplot`."""
    try:
        importlib.import_module("matplotlib").use("svg")
    except ImportError as error:
        raise SystemExit(f"pictures need matplotlib ({error}): pip install matplotlib") from None
    pyplot = importlib.import_module("matplotlib.pyplot")
    style = {"axes.spines.top": False, "axes.spines.right": False, "axes.grid": True, "grid.alpha": 0.3}
    pyplot.rcParams.update(style | {"svg.hashsalt": "raft", "font.size": 10, "axes.titleweight": "bold"})
    return pyplot


def series(runs: Sequence[Run], what: str) -> list[Run]:
    """Returns the runs that differ most in `what`, and in nothing else but target and operation."""
    groups: dict[tuple[Any, ...], list[Run]] = {}
    for run in runs:
        if run["operation"] in OPERATIONS and (run["rate"] is None) == (what != "rate"):
            groups.setdefault(tuple(run[name] for name in SERIES if name != what), []).append(run)
    return max(groups.values(), key=lambda found: len({run[what] for run in found}), default=[])


def points(runs: Sequence[Run], what: str, figure: str) -> tuple[list[float], list[float]]:
    """Returns the values of `what` in order, and the median of a figure for each."""
    at = sorted({run[what] for run in runs})
    values = [[run["latency_us"] | run for run in runs if run[what] == one] for one in at]
    return at, [statistics.median(run[figure] for run in found) for found in values]


def draw_series(pyplot: Any, runs: Sequence[Run], what: str) -> Any:
    """Draws throughput above latency, with a column for each operation."""
    operations = [name for name in OPERATIONS if any(run["operation"] == name for run in runs)]
    figure, rows = pyplot.subplots(
        2, len(operations), figsize=(1 + 4.5 * len(operations), 7), squeeze=False, sharex=True, sharey="row"
    )
    for column, operation in enumerate(operations):
        above, below = rows[0][column], rows[1][column]
        above.set_title(OPERATIONS[operation], loc="left")
        for target, (label, colour, line) in STYLES.items():
            own = [run for run in runs if (run["target"], run["operation"]) == (target, operation)]
            if own:
                look = {"color": colour, "linestyle": line, "marker": "o", "markersize": 4, "label": label}
                above.plot(*points(own, what, "operations_per_second"), **look)
                at, micros = points(own, what, "p99")
                below.plot(at, [one / 1000 for one in micros], **look)
        below.set_xlabel(SERIES[what][1])
        below.set_yscale("log")
        at = sorted({run[what] for run in runs})
        if what != "nodes":
            below.set_xscale("log")
        below.set_xticks(at, [f"{one:,.0f}" for one in at])
        below.minorticks_off()
        below.yaxis.set_major_locator(pyplot.LogLocator(subs=(1, 2, 5)))
        above.yaxis.set_major_formatter("{x:,.0f}")
        below.yaxis.set_major_formatter("{x:,g}")
    rows[0][0].set_ylim(bottom=0)  # Last, because it fixes the top, too.
    rows[0][0].set_ylabel("calls a second")
    rows[1][0].set_ylabel("p99 latency, ms")
    handles = rows[0][0].get_legend_handles_labels()
    figure.legend(*handles, loc="lower center", bbox_to_anchor=(0.5, 1), ncols=len(operations), frameon=False)
    figure.tight_layout()
    return figure


def draw_calls(pyplot: Any, runs: Sequence[Run]) -> Any:
    """Draws a bar for each library with replicated objects."""
    targets = [name for name in STYLES if any(run["target"] == name for run in runs)]
    rates = [
        statistics.median(run["operations_per_second"] for run in runs if run["target"] == name)
        for name in targets
    ]
    figure, axes = pyplot.subplots(figsize=(7, 1 + 0.6 * len(targets)))
    bars = axes.barh([STYLES[name][0] for name in targets], rates, color=[STYLES[n][1] for n in targets])
    axes.bar_label(bars, [f" {rate:,.0f}" for rate in rates])
    axes.set_title("Calls a second of a replicated Python object, from one thread", loc="left", fontsize=10)
    axes.grid(visible=False)
    axes.invert_yaxis()
    axes.set_xticks([])
    axes.spines["bottom"].set_visible(False)
    figure.tight_layout()
    return figure


def draw(runs: Sequence[Run], directory: Path) -> list[Path]:
    """Draws all charts for which there are measurements, and returns their files."""
    pyplot = library()
    figures = {}
    for what, (name, _) in SERIES.items():
        found = series(runs, what)
        if len({run[what] for run in found}) > 1:
            figures[name] = draw_series(pyplot, found, what)
    if calls := [run for run in runs if run["operation"] == "call"]:
        figures["objects"] = draw_calls(pyplot, calls)
    directory.mkdir(parents=True, exist_ok=True)
    for name, figure in figures.items():
        figure.savefig(directory / f"{name}.svg", metadata={"Date": None}, bbox_inches="tight")
        pyplot.close(figure)
    return [directory / f"{name}.svg" for name in figures]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("file", type=Path)
    parser.add_argument("directory", type=Path)
    options = parser.parse_args()
    for path in draw(json.loads(options.file.read_text()), options.directory):
        print(path)


if __name__ == "__main__":
    main()

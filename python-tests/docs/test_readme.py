"""README.md: its commands print the output that it shows. No test depends on its headings or their order.

test_fresh_machine.py runs its builds.
"""

import os
import re
from decimal import ROUND_HALF_UP, Context, Decimal
from pathlib import Path

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import Session, block_with, blocks, check, command_with, sessions
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

README = REPOSITORY / "README.md"
REASON = unavailable_reason()
needs_namespaces = pytest.mark.skipif(REASON is not None, reason=str(REASON))

# For each row of the README's figures, a pattern for the label of its row among the benchmarks.
BENCHMARK_ROWS = [
    "Writes over gRPC, 256 in flight",
    r"(?s:begin server.*?)Failover after `kill -9` of the leader",
    r"Celery tasks through a worker, one node .*\n\| … three nodes",
    "Only ours syncs: sequential calls",
]

OTHERS_KEEP_SELLING = """
for terminal in ../terminal1 ../terminal2; do
  lines=$(($(wc -l <$terminal) + 2))
  eventually sh -c "tail -n +$lines $terminal | grep -q sold"
done
test -z "$(grep -h sold ../terminal? | sort | uniq -d)"
"""


def session_with(text: str) -> Session:
    """The commands of the section that has this text in a block."""
    title = block_with(README, text).title
    (session,) = [session for session in sessions(README) if session.title == title]
    return session


@needs_namespaces
def test_the_run_command_starts_a_cluster_that_survives_its_leader(tmp_path: Path) -> None:
    require_tools("curl")
    session = session_with("$leader/lock")
    session.parts[session.parts.index(("!", " cluster \n"))] = ("", command_with(README, "cargo run"))
    session.parts.append(("!", "curl localhost:8080 | grep '<title>Raft cluster</title>'"))
    session.parts.append(("!", 'eventually grep -q "leads now" ../terminal0'))
    check(session, tmp_path)


@needs_namespaces
def test_a_server_c_and_python_form_one_cluster(tmp_path: Path) -> None:
    require_tools("curl", "cc")
    check(session_with("#include <raft.h>"), tmp_path)


@needs_namespaces
def test_two_of_three_replicas_continue(tmp_path: Path) -> None:
    require_tools("curl")
    session = session_with("class Tickets")
    session.parts.append(("!", OTHERS_KEEP_SELLING))
    check(session, tmp_path)


def test_the_first_screen_runs_a_cluster_and_the_tests() -> None:
    cluster, tests, *_ = blocks(README)
    assert cluster.lines == ["cargo run --release -- cluster"]
    assert tests.lines == ["./test"]
    assert tests.start < 20
    assert block_with(README, "pip install .").start < 35


def test_the_test_command_is_executable() -> None:
    assert os.access(REPOSITORY / "test", os.X_OK)


def test_its_rust_is_that_of_the_example() -> None:
    shown = block_with(README, "NodeBuilder").text
    example = (REPOSITORY / "raft-node/examples/embedded.rs").read_text()
    assert " ".join(shown.split()) in " ".join(example.split())


def figures(text: str) -> list[tuple[Decimal, str]]:
    """Each number that has the unit of a measurement, with that unit."""
    found = re.findall(r"(\d[\d,.]*)(×| ms| µs| bytes|/s)", text)
    return [(Decimal(number.replace(",", "")), unit) for number, unit in found]


def test_its_figures_are_those_of_the_benchmarks_to_two_digits() -> None:
    two_digits = Context(prec=2, rounding=ROUND_HALF_UP)
    benchmarks = (REPOSITORY / "testing/bench/README.md").read_text()
    readme = README.read_text()
    rows = [line for line in readme.splitlines() if line.startswith("|") and figures(line)]
    assert rows
    for row, label in zip(rows, BENCHMARK_ROWS, strict=True):
        (cells,) = re.findall(rf"{label} \|(.*)", benchmarks)
        ours, theirs, _ratio = figures(cells)
        expected = [(two_digits.plus(number), unit) for number, unit in (ours, theirs)]
        assert figures(row) == expected, row

    prose = "\n".join(line for line in readme.splitlines() if line not in rows)
    syncs = {round(int(micros) / 1000, 1) for micros in re.findall(r"disk sync (\d+) µs", benchmarks)}
    assert [(float(number), unit) for number, unit in figures(prose)] == [
        (sync, " ms") for sync in sorted({min(syncs), max(syncs)})
    ]
    assert len(figures(readme)) <= 10

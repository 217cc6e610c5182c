"""The plans and tables of testing/bench. testing/bench/tests/ runs the load generator."""

import sys
from argparse import Namespace
from pathlib import Path

import compare
import instructions
import pytest
import suite
import suite_table
from bench_targets import Load
from suite_model import Row, Workload
from suite_page import LABELS, SECTIONS

pytestmark = pytest.mark.full


def test_each_list_is_measured_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    given = "compare.py --operations put --connections 8,64 --nodes 1,3 --value-bytes 16 --rate 500"
    monkeypatch.setattr(sys, "argv", given.split())
    loads = [load for load in compare.plan(compare.arguments()) if load.operation == "put"]
    assert loads == [
        Load("put", 1, 16, 64),
        Load("put", 3, 16, 8),
        Load("put", 3, 16, 64),
        Load("put", 3, 16, 64, 500),
    ]


def test_a_path_that_needs_more_instructions_is_found() -> None:
    known = {"a": 1000, "b": 1000, "c": 1000}
    assert instructions.regressions(known, {"a": 1040, "b": 1060, "c": 900, "new": 5000}) == ["b"]


@pytest.mark.parametrize(
    ("paired", "ratio"), [(True, "0.75× (0.50 to 3.0)"), (False, "0.75×")], ids=["alternating", "separate"]
)
def test_rounds_give_a_median_and_a_range(paired: bool, ratio: str) -> None:
    row = Row("rate", "Calls", "/s")
    workload = Workload("calls", print, [row], 1, paired=paired)
    result = {"raft": {"rate": [1000, 6000, 1500]}, "etcd": {"rate": [2000, 2000, 2500]}}
    expected = ["1,500/s (1,000 to 6,000)", "2,000/s (2,000 to 2,500)", ratio]
    assert suite_table.cells(workload, row, result) == expected


def test_a_section_is_published_if_all_its_workloads_have_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_group(group, _options, results) -> bool:
        for one in group:
            for system, value in (("raft", 300), (one.baseline, 4)):
                results[one.name][system] = {row.metric: value for row in one.rows}
        return group[0].name != "celery"

    def section(text: str, name: str) -> str:
        return text.partition(f"<!-- begin {name} -->")[2].partition("<!-- end")[0]

    before = suite.PAGE.read_text()
    (page := tmp_path / "README.md").write_text(before)
    for name, value in {"PAGE": page, "LOGS": tmp_path, "run_group": run_group}.items():
        monkeypatch.setattr(suite, name, value)
    monkeypatch.setattr(suite, "versions", lambda _: "new programs")
    chosen = [one for name in SECTIONS for one in suite.select(name)]
    assert not suite.run_all(chosen, Namespace(scale=0.5))
    assert page.read_text() == before
    assert not suite.run_all(chosen, Namespace(scale=1))
    assert section(page.read_text(), "web") == section(before, "web")
    for name in SECTIONS.keys() - {"web"}:
        text = section(page.read_text(), name)
        assert "with new programs" in text
        assert text.count("| 75.0× |") == sum(len(LABELS.get(it.name, it.rows)) for it in suite.select(name))

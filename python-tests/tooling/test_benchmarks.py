"""The plan of testing/bench/compare.py. testing/bench/tests/ runs the load generator."""

import sys
from pathlib import Path

import compare
import instructions
import pytest
import suite
import suite_page
from bench_targets import Load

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


def test_the_page_has_the_published_rows_of_one_run(tmp_path: Path) -> None:
    results = {}
    for name, workload in suite.WORKLOADS.items():
        metrics = [row.metric for row in workload.rows]
        values = {"raft": dict.fromkeys(metrics, 3), workload.baseline: dict.fromkeys(metrics, 2)}
        results[name] = {"environment": "a host", "metrics": values}
    page = tmp_path / "README.md"
    page.write_text(suite.PAGE.read_text())
    python = suite_page.SECTIONS["Python results"]
    suite_page.write(page, suite.WORKLOADS, {name: results[name] for name in python})
    assert page.read_text().count("Measured on a host") == 1
    suite_page.write(page, suite.WORKLOADS, results)
    assert page.read_text().count("| 1.5× |") == sum(map(len, suite_page.PUBLISHED.values()))
    results["idle"]["environment"] = "another host"
    with pytest.raises(ValueError, match="too many"):
        suite_page.render("results", suite.WORKLOADS, results)

"""The plans and tables of testing/bench. testing/bench/tests/ runs the load generator."""

import json
import re
import sys
import time
from argparse import Namespace
from pathlib import Path

import compare
import instructions
import pytest
import suite
import suite_breadth
import suite_table
from bench_targets import Load
from breadth import meter, report
from breadth.model import Size, Table, nothing
from raft_py.batteries import ReplDict
from suite_model import OURS, PEER, SAMPLES, Row, Run, Workload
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


@pytest.mark.parametrize("host", ["the page's host", "a laptop"])
def test_a_section_is_published_if_all_its_workloads_have_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    def run_group(group, _options, results) -> bool:
        for one in group:
            for system, value in (("raft", 300), (one.baseline, 4)):
                results[one.name][system] = {row.metric: value for row in one.rows}
        return group[0].name != "celery"

    def section(text: str, name: str) -> str:
        return text.partition(f"<!-- begin {name} -->")[2].partition("<!-- end")[0]

    before, hosts = re.subn(r"(?m)^Host: .*", "Host: the page's host.", suite.PAGE.read_text())
    assert hosts == 1
    (page := tmp_path / "README.md").write_text(before)
    for name, value in {"PAGE": page, "LOGS": tmp_path, "run_group": run_group}.items():
        monkeypatch.setattr(suite, name, value)
    monkeypatch.setattr(suite, "versions", lambda _: "new programs")
    monkeypatch.setattr(suite, "hardware", lambda: host)
    chosen = [one for name in SECTIONS for one in suite.select(name)]
    assert not suite.run_all(chosen, Namespace(scale=0.5, rows=""))
    assert not suite.run_all(chosen, Namespace(scale=1, rows="Django"))
    assert page.read_text() == before
    assert not suite.run_all(chosen, Namespace(scale=1, rows=""))
    assert section(page.read_text(), "web") == section(before, "web")
    for name in SECTIONS.keys() - {"web"}:
        text = section(page.read_text(), name)
        assert "with new programs" in text
        assert (host in text) == (host == "a laptop")
        assert text.count("| 75.0× |") == sum(len(LABELS.get(it.name, it.rows)) for it in suite.select(name))


def test_the_broad_benchmark_measures_the_selected_rows(tmp_path: Path) -> None:
    names = ["embedded: keys", "Database: executemany", "CLI: export of JSON"]
    suite_breadth.measure(Run(OURS, 0.01, tmp_path, f"^({'|'.join(names)})$"))
    result = {OURS: {}, PEER: {}}
    for system, metric, value in map(json.loads, (tmp_path / SAMPLES).read_text().splitlines()):
        result[system][metric] = value
    assert all(result[OURS][name] > 0 for name in names)
    assert suite_breadth.report(result, True).startswith("Of 3 rows, 2 have a peer")


def test_the_rows_of_the_broad_benchmark_have_distinct_names() -> None:
    names = [case.name for case in suite_breadth.cases()]
    assert len(set(names)) == len(names)


@pytest.mark.parametrize(
    ("call", "outcome"),
    [
        (lambda _, size: range(size - 1), "failed: AssertionError('the result counts 4, not 5')"),
        (lambda *_: ReplDict().future_method(), meter.MISSING),
        (lambda *_: [].future_method(), meter.FAILED),
        (lambda *_: time.sleep(600), meter.TOO_SLOW),
    ],
    ids=["wrong result", "missing feature", "bug in the row", "time limit"],
)
def test_a_row_without_a_result_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call, outcome: str
) -> None:
    if outcome == meter.TOO_SLOW:
        monkeypatch.setattr(meter, "LIMIT_SECONDS", 0.1)
    case = Table("Python", nothing).row("call", Size(5, "items"), call)
    assert meter.measure(case, nothing, call, 5, tmp_path / "trial").startswith(outcome)


def test_the_page_shows_the_rows_that_are_furthest_behind() -> None:
    table = Table("Python", nothing, "Redis", nothing)
    cases = [table.both(f"row {n}", Size(10, "keys"), print) for n in range(20)]
    result = {OURS: {}, PEER: {case.name: 4.0 for case in cases}}
    for n, case in enumerate(cases):
        result[OURS][case.name] = n + 1.0 if n else meter.TOO_SLOW
        result[OURS][case.name + report.AT_USUAL_SIZE] = 2.0
        result[OURS][case.name + report.SIZE] = 100
    summary, _, _, _, *rows = report.report(cases, result, is_for_page=True).splitlines()
    assert summary == (
        "Of 20 rows, 19 have a peer, and 2 are ahead of it. The highest growth is 10 (Python: row 19)."
        " No result: Python: row 0."
    )
    assert rows[0] == "| Python: row 19 | 100 keys | 20 ms | 4 ms (Redis) | 5.0× | 10 |"
    assert len(rows) == 15

"""./suite runs each test that ./test leaves out, exactly once."""

import re

import pytest
import suites
from raft_harness.process import PYTHON_TESTS, REPOSITORY

SUITES = suites.load()


def is_selected(test, arguments):
    """Whether pytest runs the test, if it is given these paths and `--deselect` options."""
    if any(f"--deselect={test}".startswith(it) for it in arguments):
        return False
    return any(f"{test}::".startswith((f"{it}/", f"{it}::")) for it in arguments)


@pytest.mark.parametrize("marker", ["full", "long"])
def test_each_test_function_is_in_one_suite(marker):
    selections = {name: suites.selection(suite, marker, SUITES) for name, suite in SUITES.items()}
    tests = [
        f"{file.relative_to(REPOSITORY)}::{function}"
        for file in PYTHON_TESTS.rglob("test_*.py")
        for function in re.findall(r"^def (test_\w+)", file.read_text(), re.MULTILINE)
    ]
    for test in tests:
        names = [name for name, arguments in selections.items() if is_selected(test, arguments)]
        assert len(names) == 1, f"{test} is in {names}: edit testing/suites.toml"
    for suite in SUITES.values():
        for path in getattr(suite, marker):
            assert any(is_selected(test, [f"python-tests/{path}"]) for test in tests), f"{path} has no test"


def test_a_failed_command_fails_the_run_but_not_the_later_suites(monkeypatch, capsys):
    monkeypatch.setattr(suites.os, "environ", {"PATH": ""})
    monkeypatch.setattr(suites, "succeeds", lambda command: command != "false")
    chosen = [
        suites.Suite("bad", "change", "", commands=["false", "true"]),
        suites.Suite("good", "change", "", commands=["true"]),
    ]
    assert not suites.run(chosen, {}, [])
    summary = [line.split()[:2] for line in capsys.readouterr().out.splitlines()[-2:]]
    assert summary == [["FAILED", "bad"], ["passed", "good"]]


def test_a_group_runs_each_of_its_suites_once(monkeypatch):
    names = []
    monkeypatch.setattr(suites, "run", lambda chosen, *_: names.extend(suite.name for suite in chosen))
    suites.main(["platforms", "packaging", "manual"])
    assert names == ["platforms", "packages", "containers", "manual"]


def test_contributing_names_the_groups_and_their_suites():
    section = (REPOSITORY / "CONTRIBUTING.md").read_text().split("## Suites")[1].split("\n## ")[0]
    groups, folders, _markers = (
        [[re.findall(r"`([^`]+)`", cell) for cell in row.split("|")[1:3]] for row in table.splitlines()[2:]]
        for table in section.split("\n\n")
        if table.startswith("|")
    )
    listed = {name: group for (group,), names in groups for name in names}
    assert listed == {name: suite.group for name, suite in SUITES.items()}
    needed = {name for _, names in folders for name in names}
    assert needed == {name for name, group in listed.items() if group == "change"}

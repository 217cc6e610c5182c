"""plant.py: a hook replaces exactly its text, and the copy changes only where the sources do."""

import os
from pathlib import Path

import pytest
from plant import apply_hooks, read_hooks, update

pytestmark = pytest.mark.full

SOURCE = "fn commit() {\n    if is_stored\n        && is_current {\n        advance();\n    }\n}\n"


def _woven(hooks: str) -> str:
    return apply_hooks(SOURCE, read_hooks(f"# A comment.\n== commit.rs\n\n{hooks}"))


def test_a_hook_ignores_line_breaks_and_keeps_the_numbers_of_lines() -> None:
    lines = _woven("- is_stored && is_current\n+ is_stored\n+ || planted::is(Bug::Old)").splitlines()
    assert lines[1] == "    if is_stored || planted::is(planted::Bug::Old)"
    assert lines[3:] == SOURCE.splitlines()[3:]


@pytest.mark.parametrize(
    ("hooks", "error"),
    [
        ("- is_durable\n+ true", ":4: commit.rs has this text 0 times"),
        ("- is_\n+ true", ":4: commit.rs has this text 2 times"),
        ("- if is_stored\n+ if true\n\n- is_stored &&\n+ true &&", ":7: this hook overlaps"),
        ("+ true", ":4: expected"),
        ("-advance();", ":4: expected"),
    ],
)
def test_a_hook_that_does_not_fit_is_named(hooks: str, error: str) -> None:
    with pytest.raises(SystemExit, match=error):
        _woven(hooks)


def test_only_changed_files_are_written(tmp_path: Path) -> None:
    update(tmp_path, {"src/same.rs": b"1", "src/changed.rs": b"2", "src/gone.rs": b"3"})
    os.utime(tmp_path / "src/same.rs", (7, 7))
    update(tmp_path, {"src/same.rs": b"1", "src/changed.rs": b"4"})
    assert {path.name: path.read_bytes() for path in tmp_path.glob("src/*")} == {
        "same.rs": b"1",
        "changed.rs": b"4",
    }
    assert (tmp_path / "src/same.rs").stat().st_mtime == 7

"""./test, in a copy whose builds and test runners are stubs."""

import shutil
import sys

import pytest
from raft_harness.cli import run
from raft_harness.process import REPOSITORY

pytestmark = pytest.mark.full


def stub(path, script):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


@pytest.fixture
def copy(tmp_path):
    shutil.copytree(REPOSITORY / ".ci", tmp_path / ".ci")
    for name in ("test", "Cargo.toml"):
        shutil.copy(REPOSITORY / name, tmp_path)
    stub(tmp_path / ".ci/build", "echo building")
    stub(tmp_path / "bin/python3", f'exec "{sys.executable}" "$@"')
    return tmp_path


def run_script(copy):
    return run([copy / "test"], env={"PATH": f"{copy}/bin:/usr/bin:/bin"})


@pytest.mark.parametrize("python", [0, 1])
@pytest.mark.parametrize("rust", [0, 101])
def test_both_languages_run_and_the_summary_has_their_results(copy, python, rust):
    stub(copy / "bin/cc", "exit 0")
    stub(copy / "target/venv/bin/pytest", f"exit {python}")
    stub(copy / "bin/cargo", f'[ "$1" = --version ] && echo cargo 1.200.0 || exit {rust}')
    done = run_script(copy)
    assert [line.split()[:2] for line in done.out.splitlines()[-2:]] == [
        ["FAILED" if python else "passed", "Python"],
        ["FAILED" if rust else "passed", "Rust"],
    ]
    assert done.code == (1 if python or rust else 0)


def test_all_missing_prerequisites_are_named_before_the_build(copy):
    stub(copy / "bin/cargo", "echo cargo 1.63.0")
    stub(copy / "bin/cc", "exit 127")
    stub(copy / "bin/python3", "exit 127")
    done = run_script(copy)
    assert (done.code, done.out) == (2, "")
    rust, compiler, python = done.err.splitlines()
    assert "found 1.63" in rust
    assert "C compiler" in compiler
    assert "Python 3.11" in python

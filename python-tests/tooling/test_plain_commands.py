"""`cargo test` and `pytest` select what a contributor expects, without the project's scripts."""

import re
import shutil
import sys
import tomllib

import pytest
from raft_harness.cli import run
from raft_harness.process import REPOSITORY

MARKED_TESTS = """
import pytest
def test_quick(): pass
@pytest.mark.full
def test_full(): pass
@pytest.mark.long
def test_long(): pass
"""


def manifest(directory):
    return tomllib.loads((REPOSITORY / directory / "Cargo.toml").read_text())


def test_cargo_tests_all_libraries_and_runs_the_server():
    workspace = manifest(".")["workspace"]
    libraries = {member for member in workspace["members"] if member.startswith("raft-")} - {"raft-py"}
    assert set(workspace["default-members"]) == libraries
    programs = [manifest(member)["package"].get("default-run") for member in libraries]
    assert list(filter(None, programs)) == ["raft-server"], "or cargo run asks which program to run"


@pytest.fixture
def run_pytest(tmp_path):
    """Runs pytest on one test file, with the project's configuration, in a tree that has no build."""
    for name in ("pyproject.toml", "python-tests/conftest.py", "python-tests/requirements.txt"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(REPOSITORY / name, tmp_path / name)
    shutil.copytree(REPOSITORY / "python-tests/raft_harness", tmp_path / "python-tests/raft_harness")
    (tmp_path / "python-tests/topic").mkdir()

    def run_(source, *arguments, ci=""):
        (tmp_path / "python-tests/topic/test_x.py").write_text(source)
        return run([sys.executable, "-m", "pytest", "-rp", *arguments], tmp_path, {"CI": ci})

    return run_


@pytest.mark.full
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["-p", "no:xdist"], {"quick"}),
        (["python-tests"], {"quick"}),
        (["python-tests", "-k", "test_"], {"quick", "full"}),
        (["python-tests/topic"], {"quick", "full"}),
        (["python-tests/topic/test_x.py::test_full"], {"full"}),
        (["python-tests/topic", "-m", "not full and not long"], {"quick"}),
        (["-m", ""], {"quick", "full", "long"}),
    ],
)
def test_pytest_runs_full_tests_only_if_they_are_named(run_pytest, arguments, expected):
    done = run_pytest(MARKED_TESTS, *arguments)
    assert set(re.findall(r"PASSED .*::test_(\w+)", done.out)) == expected, done


@pytest.mark.full
def test_parallel_runs_keep_a_file_in_one_worker(run_pytest):
    pytest.importorskip("xdist")
    done = run_pytest(MARKED_TESTS, "python-tests/topic", "-v", "--numprocesses=1")
    assert "via LoadFileScheduling" in done.out, done
    assert "2 passed" in done.out, done


@pytest.mark.full
@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("import sys; sys.modules['hpack'] = None; import hpack", "could not import hpack"),
        ("def test_x(): import sys; sys.modules['pandas'] = None; import pandas", "could not import pandas"),
        ("from raft_harness.c_toolchain import prefix\ndef test_x(): prefix()", "not built: target/quick/"),
    ],
)
def test_what_is_missing_is_skipped_with_a_reason_except_in_ci(run_pytest, source, reason):
    done = run_pytest(source)
    assert "1 skipped" in done.out, done
    assert reason in done.out
    done = run_pytest(source, ci="true")
    assert re.search("1 (failed|error)", done.out), done


@pytest.mark.full
def test_a_misspelled_import_is_an_error(run_pytest):
    assert "1 error" in run_pytest("import raft_harnes").out

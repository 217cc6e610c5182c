"""The harness's checks detect the violations that they are meant to detect."""

import ctypes
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from raft_harness import Process, WaitTimeout, eventually
from raft_harness.cli import run
from raft_harness.disk_faults import FaultyDiskCluster
from raft_harness.load import Load, Outcome, Write
from raft_harness.process import REPOSITORY
from raft_harness.skip_report import format_skips


def load_with(*writes: Write) -> Load:
    load = Load([], writers=1)
    load.writers[0].writes = list(writes)
    return load


ACKED = Write("k", "one", Outcome.ACKED, 5)


@pytest.mark.parametrize(
    ("writes", "store", "problem"),
    [
        ([ACKED], {}, "was acknowledged"),
        ([ACKED], {"k": "other"}, "was acknowledged"),
        ([ACKED, Write("k", "two", Outcome.ACKED, 6)], {"k": "one"}, "was acknowledged"),
        ([ACKED, Write("k", "two", Outcome.REFUSED)], {"k": "two"}, "was acknowledged"),
        ([Write("k", "two", Outcome.REFUSED)], {"k": "two"}, "refused"),
        ([ACKED], {"k": "one", "ghost": 1}, "nobody wrote"),
        ([ACKED, Write("k", "two", Outcome.ACKED, 5)], {"k": "two"}, "do not grow"),
    ],
)
def test_invalid_histories_are_rejected(writes: list[Write], store: dict[str, object], problem: str) -> None:
    problems = load_with(*writes).check(store).problems
    assert problems
    assert problem in problems[0]


@pytest.mark.parametrize(
    ("writes", "store"),
    [
        ([ACKED], {"k": "one"}),
        ([Write("k", "two", Outcome.UNKNOWN)], {}),
        ([Write("k", "two", Outcome.UNKNOWN)], {"k": "two"}),
        ([ACKED, Write("k", "two", Outcome.UNKNOWN)], {"k": "one"}),
        ([ACKED, Write("k", "two", Outcome.UNKNOWN)], {"k": "two"}),
        ([ACKED, Write("k", "two", Outcome.ACKED, 6)], {"k": "two"}),
    ],
)
def test_valid_histories_are_accepted(writes: list[Write], store: dict[str, object]) -> None:
    assert load_with(*writes).check(store).problems == []


def test_a_condition_that_never_holds_times_out() -> None:
    with pytest.raises(WaitTimeout, match="never mind"):
        eventually(lambda: False, "never mind", timeout=0.1)


def test_a_process_can_be_killed_and_read(tmp_path: Path) -> None:
    process = Process([sys.executable, "-uc", "print('here'); input()"], tmp_path / "log", stdin=-1)
    eventually(lambda: "here" in process.output(), "it speaks")
    process.kill()
    assert not process.running


@pytest.mark.full
def test_a_started_cluster_has_raised_its_version_although_its_disk_is_slow(make_cluster) -> None:
    cluster = make_cluster(1, FaultyDiskCluster, arguments=["--max-cluster-version=3"])
    cluster[0].start().wait_responding().set_disk_fault("slow")
    assert cluster.start(timeout=60)[0].status()["level"] == 3


@pytest.fixture
def _set_behind_pythons_back() -> Iterator[None]:
    """COLUMNS in the C library's environment but not in os.environ, as readline does it."""
    libc = ctypes.CDLL(None)
    assert "COLUMNS" not in os.environ
    libc.setenv(b"COLUMNS", b"33", 1)
    yield
    libc.unsetenv(b"COLUMNS")


@pytest.mark.usefixtures("_set_behind_pythons_back")
@pytest.mark.full
def test_a_command_has_the_environment_that_python_sees(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFT_CONFIG", "raft.toml")
    shell = ["sh", "-c", 'echo "${COLUMNS-unset} ${RAFT_CONFIG-unset} $SEEN"']
    assert run(shell, env={"SEEN": "yes"}).out == "unset unset yes\n"
    process = Process(shell, tmp_path / "log")
    assert process.wait() == 0
    assert process.output() == "unset unset \n"


@pytest.mark.parametrize(
    ("skipped", "count"),
    [
        (["test_a.py"], "1 whole file"),
        (["test_a.py::test_x"], "1 test"),
        (["test_a.py", "topic/test_b.py", "test_c.py::test_x"], "1 test and 2 whole files"),
    ],
)
def test_skipped_files_are_counted_as_files(skipped: list[str], count: str) -> None:
    total, by_reason, *_ = format_skips({"needs root": skipped})
    assert total == f"{count} did not run:"
    assert by_reason == f"  {count}: needs root"


@pytest.mark.full
def test_skipped_tests_are_listed_with_what_to_install(tmp_path: Path) -> None:
    """Runs pytest in a subprocess that finds no browser and no compiler."""
    (tmp_path / "test_x.py").write_text(
        "from raft_harness.c_toolchain import require_tools\n"
        "def test_page(): require_tools('no-browser')\n"
        "def test_header(): require_tools('c++', 'no-browser')\n"
        "def test_more(): require_tools('sh')\n"
    )
    env = {name: value for name, value in os.environ.items() if name != "CI"}
    env |= {"PYTHONPATH": str(REPOSITORY / "python-tests"), "PATH": "/nowhere"}
    command = [sys.executable, "-m", "pytest", "-c", "/dev/null", "--rootdir", str(tmp_path)]
    command += ["-p", "raft_harness.skip_report", "-p", "no:cacheprovider", str(tmp_path / "test_x.py")]
    done = subprocess.run(command, env=env, cwd=tmp_path, capture_output=True, text=True, check=False)
    told = done.stdout.partition(" left out ")[2]
    assert "3 tests did not run:" in told, done
    assert "test_x.py::test_header" in told
    assert "apt-get install g++ no-browser sh\n" in told
    assert done.returncode == 0

    with (tmp_path / "test_x.py").open("a") as file:
        file.write(
            "import pytest\n"
            "@pytest.mark.skipif(True, reason='not installed: ip')\n"
            "def test_marked(): pass\n"
            "def test_privileged(): pytest.skip('needs root')\n"
        )
    env["CI"] = "true"
    done = subprocess.run(command, env=env, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "3 failed, 1 skipped, 1 error" in done.stdout

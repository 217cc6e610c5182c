"""The C examples under valgrind: no invalid reads or writes, and no leaks."""

from pathlib import Path

import pytest
from raft_harness.c_quick_start import run_quick_start
from raft_harness.c_toolchain import VALGRIND, prefix, program, require_tools, run
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS

pytestmark = [pytest.mark.full, pytest.mark.deadline(600)]


@pytest.mark.long
def test_the_quick_start(tmp_path: Path) -> None:
    require_tools("valgrind")
    run_quick_start(program("quickstart"), tmp_path, *VALGRIND, timeout=500)


def test_everything_else(tmp_path: Path) -> None:
    """What the quick start leaves out: a client, keys, each kind of value, each kind of failure, restarts."""
    require_tools("valgrind")
    source = PYTHON_TESTS / "data/every_call.c"
    (port,) = free_ports(1)
    executable = prefix().compile(source, tmp_path / "every_call", "cc", "-std=c11", "-g")
    assert run(executable, str(port), cwd=tmp_path) == "every call\n"
    assert run(*VALGRIND, executable, str(port), cwd=tmp_path, timeout=500) == "every call\n"

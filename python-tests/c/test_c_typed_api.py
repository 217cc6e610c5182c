"""Runs raft-ffi/tests/typed.c."""

from pathlib import Path

import pytest
from raft_harness.c_toolchain import prefix, run
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY


@pytest.mark.parametrize(
    "flags", [[], pytest.param(["-fsanitize=address"], marks=pytest.mark.full)], ids=["plain", "asan"]
)
def test_remote_and_embedded_clients_need_no_json(flags: list[str], tmp_path: Path) -> None:
    source = REPOSITORY / "raft-ffi/tests/typed.c"
    executable = prefix().compile(source, tmp_path / "typed", "cc", "-std=c11", "-g", "-pthread", *flags)
    for mode, port in zip(("node", "remote"), free_ports(2), strict=True):
        assert run(executable, mode, f"127.0.0.1:{port}", cwd=tmp_path, timeout=100) == "done\n"

"""How a Python process reads its node's token file, for the client with which it reaches that node."""

from pathlib import Path

import pytest
from raft_harness.python_binding import solo
from raft_py import ConfigError

ROOT = "a-root-token-that-is-long-enough"


def test_a_process_that_hosts_no_node_refuses_a_huge_token_file(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT + "\n" * (16 << 20))
    node = solo(client_only=True, data_dir=tmp_path / "data", token_file=tmp_path / "token")
    with pytest.raises(ConfigError, match="more than 16 MiB"), node:
        pass


def test_a_worker_uses_the_first_token_that_its_node_reads(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(f'\ufeff\r\n""\r\n"{ROOT}"\r\nanother-{ROOT}\r\n', encoding="utf-8")
    with solo(workers=True, data_dir=tmp_path / "data", token_file=tmp_path / "token") as node:
        node.set("a", 1)
        assert node.get("a") == 1

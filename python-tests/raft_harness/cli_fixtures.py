"""A single node, and the CLI connected to it."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raft_harness.cli import CommandResult, client_command, run
from raft_harness.cluster import LONG_REQUEST_TIMEOUT, Cluster, Node
from raft_harness.process import clean_environment
from raft_harness.waiting import TIMEOUT


@dataclass(frozen=True)
class Cli:
    """Runs `raft-server client` with one node as its endpoint."""

    node: Node
    token_file: Path | None = None

    @property
    def command(self) -> list[str]:
        token = [f"--token-file={self.token_file}"] if self.token_file else []
        return [*client_command(self.node.address), *token]

    def run(self, *arguments: str | Path, stdin: str = "") -> CommandResult:
        return run([*self.command, *arguments], stdin=stdin)

    def binary(self, *arguments: str | bytes | Path, stdin: bytes = b"") -> bytes:
        """Returns the output of a command that must succeed without a warning."""
        command = [*self.command, *arguments]
        done = subprocess.run(
            command, input=stdin, capture_output=True, env=clean_environment(), timeout=TIMEOUT, check=False
        )
        assert (done.returncode, done.stderr) == (0, b""), done
        return done.stdout

    def ok(self, *arguments: str | Path, stdin: str = "") -> str:
        return self.binary(*arguments, stdin=stdin.encode()).decode()

    def json(self, *arguments: str) -> Any:
        return json.loads(self.ok("-o", "json", *arguments))


@pytest.fixture(scope="module")
def _cli_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Cluster(
        tmp_path_factory.mktemp("cli"), 1, arguments=["--ephemeral"], env=LONG_REQUEST_TIMEOUT
    ) as cluster:
        yield cluster.start()[0]


@pytest.fixture
def client_cli(_cli_node: Node) -> Cli:
    """The CLI of an empty store."""
    cli = Cli(_cli_node)
    cli.ok("delete", "--all")
    return cli

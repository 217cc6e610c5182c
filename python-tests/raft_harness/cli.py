"""Runs the CLI and captures its output."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from raft_harness.process import clean_environment, server_binary
from raft_harness.waiting import TIMEOUT


@dataclass(frozen=True)
class CommandResult:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    def one_line_error(self) -> str:
        """Checks that this is a one-line usage or configuration error, and returns the line."""
        assert self.code == 2, self
        assert self.out == "", self
        lines = [line for line in self.err.splitlines() if line.strip()]
        assert len(lines) == 1, self.err
        return lines[0]


def run(
    command: Sequence[str | Path],
    directory: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout: float = TIMEOUT,
) -> CommandResult:
    """Runs a command to completion."""
    done = subprocess.run(
        command,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        cwd=directory,
        env={**clean_environment(), **(env or {})},
        check=False,
    )
    return CommandResult(done.returncode, done.stdout, done.stderr)


def raft_server(
    *arguments: str | Path,
    directory: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout: float = TIMEOUT,
) -> CommandResult:
    """Runs `raft-server ARGUMENTS…` to completion."""
    return run([server_binary(), *arguments], directory, env, stdin, timeout)


def client_command(endpoints: str) -> list[str]:
    """The beginning of a `raft-server client` command whose requests do not time out."""
    return [str(server_binary()), "client", "--endpoints", endpoints, "--timeout", f"{TIMEOUT}s"]


def run_client(endpoints: str, *arguments: str | Path, stdin: str = "") -> CommandResult:
    """Runs `client_command` with these arguments to completion."""
    return run([*client_command(endpoints), *arguments], stdin=stdin)


def run_advised_command(advice: str, address: str) -> None:
    """Runs the `raft-server` command that a message quotes, against the node at this address."""
    quoted = re.search("`raft-server (.*?)`", advice)
    assert quoted, advice
    done = raft_server(*quoted[1].replace("HOST:PORT", address).split())
    assert done.code == 0, done

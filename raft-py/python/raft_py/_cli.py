"""The `raft-server` command."""

from __future__ import annotations

import signal
import sys
from pathlib import Path

from raft_py import _native


def main() -> int:
    """Runs `raft-server` with the arguments of this process, and returns its exit code."""
    # Python's handler for Ctrl-C would only set a flag. With the default action, Ctrl-C ends the command,
    # except for commands that handle the signal themselves.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    return _native.main(*_invocation(), sys.argv[1:])


def _invocation() -> tuple[list[str], list[str]]:
    """Returns the program name as the user typed it, and the command that starts this program again.
    `cluster` starts its nodes with it."""
    if getattr(sys.modules["__main__"], "__spec__", None) is not None:
        return ["python", "-m", "raft_py"], [sys.executable, "-m", "raft_py"]
    return [sys.argv[0]], [sys.executable, str(Path(sys.argv[0]).absolute())]

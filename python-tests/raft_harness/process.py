"""A child process that cannot outlive its test."""

from __future__ import annotations

import atexit
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import weakref
from collections.abc import Mapping, Sequence
from pathlib import Path

from raft_harness.waiting import TIMEOUT

REPOSITORY = Path(__file__).resolve().parents[2]
PYTHON_TESTS = REPOSITORY / "python-tests"


def build_directory() -> Path:
    """Where cargo puts the profile RAFT_PROFILE. The default is that of `.ci/build`."""
    return REPOSITORY / "target" / os.environ.get("RAFT_PROFILE", "quick")


def server_binary() -> Path:
    """The server: RAFT_SERVER_BIN, or the one in the build directory. If the default profile was not built,
    it is the command that `pip install` has put beside this Python."""
    default = build_directory() / "raft-server"
    installed = Path(sysconfig.get_path("scripts"), "raft-server")
    if build_directory().name == "quick" and not default.exists() and installed.exists():
        default = installed
    path = Path(os.environ.get("RAFT_SERVER_BIN", default)).resolve()
    assert path.exists(), (
        f"{path} is not there: RAFT_PROFILE={build_directory().name} .ci/build, or set RAFT_SERVER_BIN"
    )
    return path


def clean_environment() -> dict[str, str]:
    """This process's environment without the variables that configure a node or a client.

    A child without an explicit environment inherits the C library's, which also has variables that are
    missing from os.environ, such as readline's COLUMNS.
    """
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFT_")}


def _process_group_options() -> dict[str, int]:
    """Avoids a new session, because Linux shares the CPU equally among sessions (sched(7), autogroup): each
    server would get as much as all tests, their embedded nodes and their tools together."""
    has_option = sys.version_info >= (3, 11)
    return {"process_group": 0} if has_option else {"start_new_session": True}


_alive: weakref.WeakSet[Process] = weakref.WeakSet()


class Process:
    """A child process in its own process group, with its output in a file.

    The kernel kills it when the thread that started it exits (setpriv --pdeathsig), so start it from the main
    thread. Any that still run when Python exits, also on Ctrl-C, are killed.
    """

    def __init__(
        self,
        command: Sequence[str | Path],
        log: Path,
        directory: Path | None = None,
        env: Mapping[str, str] | None = None,
        stdin: int = subprocess.DEVNULL,
    ) -> None:
        setpriv = shutil.which("setpriv")
        guard = [setpriv, "--pdeathsig", "KILL"] if setpriv else []
        self.log = log
        with log.open("ab") as output:
            self.child = subprocess.Popen(
                [*guard, *map(str, command)],
                cwd=directory,
                env={**clean_environment(), **(env or {})},
                stdin=stdin,
                stdout=output,
                stderr=output,
                **_process_group_options(),
            )
        _alive.add(self)

    @property
    def pid(self) -> int:
        return self.child.pid

    @property
    def running(self) -> bool:
        return self.child.poll() is None

    def send(self, number: signal.Signals) -> None:
        """Sends a signal, if the process still runs."""
        if self.running:
            os.kill(self.pid, number)

    def kill(self) -> None:
        """Sends SIGKILL and waits for the process to exit."""
        self.send(signal.SIGKILL)
        self.child.wait(timeout=TIMEOUT)

    def wait(self, timeout: float = TIMEOUT) -> int:
        """Waits for the process to exit, and returns its exit code."""
        return self.child.wait(timeout=timeout)

    def output(self, since: int = 0) -> str:
        """Its stdout and stderr so far."""
        return self.log.read_bytes()[since:].decode(errors="replace")


@atexit.register
def _kill_what_is_left() -> None:
    for process in list(_alive):
        if process.running:
            process.kill()

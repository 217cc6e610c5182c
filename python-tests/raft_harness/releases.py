"""Other releases of this project and of SQLite. Each is built or downloaded once, into `target`."""

import sys
from pathlib import Path

from raft_harness.c_toolchain import require_tools, run
from raft_harness.process import REPOSITORY

PREVIOUS_RELEASE = "58e2f575"
_PREVIOUS = REPOSITORY / "target/releases" / PREVIOUS_RELEASE


def _build_previous(*command: str | Path) -> None:
    require_tools("git", "tar")
    _PREVIOUS.mkdir(parents=True, exist_ok=True)
    run("git", "archive", "--output", _PREVIOUS / "source.tar", PREVIOUS_RELEASE, cwd=REPOSITORY)
    run("tar", "xf", "source.tar", cwd=_PREVIOUS)
    run(*command, cwd=_PREVIOUS, timeout=3000)


def previous_server() -> Path:
    """Returns the server of the previous release."""
    binary = _PREVIOUS / "target/quick/raft-server"
    if not binary.exists():
        _build_previous("cargo", "build", "--locked", "--profile=quick", "--target-dir=target")
    return binary


def previous_package() -> Path:
    """Returns a directory for PYTHONPATH with the previous raft_py. Its wheel can be unzipped there."""
    package = _PREVIOUS / "package"
    if not package.exists():
        _build_previous(sys.executable, "-m", "pip", "install", "--target", package, ".")
    return package


def newest_sqlite() -> Path:
    """Returns conda-forge's SQLite, for LD_PRELOAD."""
    prefix = REPOSITORY / "target/sqlite"
    if not prefix.exists():
        require_tools("micromamba")
        run("micromamba", "create", "--yes", "-p", prefix, "-c", "conda-forge", "libsqlite", timeout=150)
    return prefix / "lib/libsqlite3.so.0"

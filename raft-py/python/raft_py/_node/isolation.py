"""Moves an application's nodes to temporary directories and free ports, for its tests.

The environment has the directory, so that a test's subprocesses share its nodes, and not the real ones.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from raft_py import _interpreter_exit
from raft_py._errors import ConfigError

_VARIABLE = "RAFT_TEST_DIRECTORY"
# The settings that name other hosts, or files that only the real hosts have.
_DEPLOYMENT_SETTINGS = "peers", "join", "host", "advertise", "replace", "metrics_address", "tls", "token_file"
_is_exempt = ContextVar("is_exempt", default=False)


def isolate_nodes() -> None:
    """Makes each `RaftNode` that is created from now on a cluster of its own, on a free port of 127.0.0.1,
    with a temporary data directory, and without TLS and tokens. Call it before importing the application.
    In pytest, set `raft_isolate_nodes = true` instead.

    This also applies to subprocesses, but not to `RaftCluster`. Nodes with the same name and port get the
    same directory and port, until the next call. The directories are removed when this process exits.
    """
    directory = tempfile.mkdtemp(prefix="raft-test-")
    process = os.getpid()
    os.environ[_VARIABLE] = directory

    def remove() -> None:
        if os.getpid() == process:
            shutil.rmtree(directory, ignore_errors=True)

    _interpreter_exit.after_nodes_stop.append(remove)
    _interpreter_exit.register_process(process)


@contextlib.contextmanager
def exempt() -> Iterator[None]:
    """The nodes that are created in this block keep their settings."""
    token = _is_exempt.set(True)
    try:
        yield
    finally:
        _is_exempt.reset(token)


def isolated_arguments(node_id: str, port: int, is_ephemeral: bool) -> dict[str, Any]:
    """Returns the arguments of `RaftNode` that a test replaces. There are none outside tests."""
    if not (root := os.environ.get(_VARIABLE)) or _is_exempt.get():
        return {}
    directory = Path(root, hashlib.sha256(ascii((node_id, port)).encode()).hexdigest()[:16])
    try:
        directory.mkdir(exist_ok=True)
        port = _shared_port(directory)
    except OSError as error:
        raise ConfigError(f"{_VARIABLE} is {root}: {error.strerror}. Unset it outside tests") from None
    data_dir = None if is_ephemeral else directory / "data"
    return {**dict.fromkeys(_DEPLOYMENT_SETTINGS), "single": "True", "port": port, "data_dir": data_dir}


def _shared_port(directory: Path) -> int:
    """Returns the port that the first process has chosen."""
    with tempfile.TemporaryDirectory(dir=directory) as scratch, contextlib.suppress(FileExistsError):
        choice = Path(scratch, "port")
        choice.write_text(str(free_ports(1)[0]))
        os.link(choice, directory / "port")
    return int((directory / "port").read_text())


def free_ports(count: int) -> list[int]:
    """Returns ports that were free a moment ago."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [free.getsockname()[1] for free in sockets]
    for free in sockets:
        free.close()
    return ports

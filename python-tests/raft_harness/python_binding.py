"""Helpers for testing raft_py: nodes in the test process, and Python subprocesses that use it."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raft_py import RaftClient, RaftError, RaftNode

from raft_harness.ports import free_ports
from raft_harness.waiting import TIMEOUT, eventually


def solo(**settings: object) -> RaftNode:
    """A single-node cluster, in memory by default. It is not started."""
    port = free_ports(1)[0]
    settings = {"ephemeral": "data_dir" not in settings, "request_timeout": TIMEOUT, **settings}
    return RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"}, **settings)  # type: ignore[arg-type]


@contextmanager
def solo_at_version(version: int, **settings: object) -> Iterator[RaftNode]:
    """A started `solo` that has reached a cluster version. A client that connects earlier keeps sending the
    requests of a lower one for a while."""
    with solo(max_cluster_version=version, **settings) as node:
        eventually(lambda: node.status()["level"] == version, f"the cluster version is {version}")
        yield node


def leaderless(**settings: Any) -> RaftNode:
    """One node of three whose peers do not exist, so that it never has a leader. It is not started."""
    ports = free_ports(3)
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    return RaftNode("n0", ports[0], peers=peers, ephemeral=True, **settings)


def make_leader(store: RaftNode | RaftClient, node_id: str) -> None:
    """Transfers the leadership. On a busy host, a transfer may be aborted after an election timeout."""

    def leads() -> bool:
        try:
            return store.transfer_leadership(node_id) == node_id
        except RaftError as error:
            raise AssertionError(error) from error

    eventually(leads, f"{node_id} leads")


PRELUDE = """
import os, signal, sys, threading, time
import raft_py
from raft_py import *
from raft_harness import TIMEOUT
from raft_harness.python_binding import leaderless, solo
"""


def environment() -> dict[str, str]:
    """The environment for a Python subprocess that imports the harness."""
    harness = str(Path(__file__).resolve().parents[1])
    return {**os.environ, "PYTHONPATH": harness, "PYTHONDONTWRITEBYTECODE": "1"}


def command(program: str) -> list[str]:
    """The command that runs `PRELUDE` and then the program."""
    return [sys.executable, "-u", "-X", "faulthandler", "-c", PRELUDE + textwrap.dedent(program)]


def run(program: str, timeout: float = TIMEOUT) -> subprocess.CompletedProcess[str]:
    """Runs a Python program to completion, within the timeout."""
    return subprocess.run(
        command(program), capture_output=True, text=True, timeout=timeout, check=False, env=environment()
    )


@contextmanager
def running(program: str) -> Iterator[subprocess.Popen[str]]:
    """Runs a Python program in the background, and kills it when the block ends."""
    with subprocess.Popen(
        command(program), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment()
    ) as process:
        try:
            yield process
        finally:
            process.kill()

#!/usr/bin/env python3
"""Runs the demos, and writes what they print to python-tests/data/demos, where test_demos.py compares it.

target/venv/bin/python python-tests/regenerate_demos.py
"""

import tempfile
from pathlib import Path

from raft_harness import Cluster
from raft_harness.cli import raft_server

DEMOS = ["client demo", "demo failover", "demo consistency"]


def run(demo: str) -> str:
    """Returns the demo's output. The demo must succeed."""
    if demo != "client demo":
        return _output(demo, {})
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory)) as cluster:
        return _output(demo, {"RAFT_ENDPOINTS": cluster.start().endpoints})


def _output(demo: str, env: dict[str, str]) -> str:
    done = raft_server(*demo.split(), env=env, timeout=300)
    assert done.code == 0, f"{demo}: {done}"
    return done.out


def saved(demo: str) -> Path:
    """The golden file with the demo's output."""
    return Path(__file__).parent / "data/demos" / f"{demo.replace(' ', '-')}.txt"


if __name__ == "__main__":
    for name in DEMOS:
        saved(name).write_text(run(name))

"""Fixtures for the tests of the Python package."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from raft_harness import eventually
from raft_harness.python_binding import solo
from raft_py import RaftNode


@pytest.fixture(scope="module")
def _module_node() -> Iterator[RaftNode]:
    with solo() as node:
        eventually(lambda: node.status()["level"] == node.status()["latest_level"], "its version has risen")
        yield node


@pytest.fixture
def node(_module_node: RaftNode) -> RaftNode:
    """A single node that a file's tests share. Each test finds its store empty."""
    _module_node.delete(prefix="")
    return _module_node

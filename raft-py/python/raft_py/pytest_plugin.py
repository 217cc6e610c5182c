"""The fixture `raft_cluster`, and the option `raft_isolate_nodes`. pytest finds them as soon as the package
is installed."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from raft_py.testing import RaftCluster


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declares the option for pytest's configuration file."""
    summary = "give each RaftNode a temporary data directory, a free port and no peers"
    parser.addini("raft_isolate_nodes", summary, type="bool", default=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None]:
    """Runs before `conftest.py` or pytest-django can import the application, also in each worker of xdist."""
    if early_config.getini("raft_isolate_nodes"):
        from raft_py.testing import isolate_nodes

        isolate_nodes()
    yield


@pytest.fixture
def raft_cluster(request: pytest.FixtureRequest) -> Iterator[Callable[..., RaftCluster]]:
    """Starts clusters for a test: `cluster = raft_cluster(Bank, size=3)`. They stop after it."""
    # Not before a test wants it: other tests of the program need not load the package.
    from raft_py.testing import RaftCluster

    if "tmp_path" in request.fixturenames:
        request.getfixturevalue("tmp_path")  # It may be the `data_dir`, so it must outlast the clusters.
    clusters: list[RaftCluster] = []

    def start(*arguments: Any, **settings: Any) -> RaftCluster:
        clusters.append(RaftCluster(*arguments, **settings))
        return clusters[-1].start()

    yield start
    for cluster in clusters:
        cluster.stop()

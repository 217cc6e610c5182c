"""Fixtures and hooks for all tests: clusters with cleanup, node logs on failure, and a timeout per test."""

from __future__ import annotations

import faulthandler
import importlib.util
import os
import random
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, Cluster, MakeCluster
from raft_harness.process import PYTHON_TESTS
from raft_harness.seeds import seed

pytest_plugins = ["raft_harness.skip_report", "raft_harness.cli_fixtures"]
if importlib.util.find_spec("playwright"):  # .ci/python-versions does not install it.
    pytest_plugins.append("raft_harness.browser_fixtures")

# Tests also import the benchmarks, which would otherwise choose their own profile.
os.environ.setdefault("RAFT_PROFILE", "quick")

_clusters = pytest.StashKey[list[Cluster]]()
# The default of `-m`, as pyproject.toml spells it.
_QUICK_TESTS = "not (full or long)"


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Any:
    """Sets the defaults that depend on other options."""
    option = config.option
    if option.markexpr == _QUICK_TESTS and _names_tests(config):
        option.markexpr = "not long"
    # With pytest-xdist, each file runs in one worker, because its tests share a cluster.
    if getattr(option, "numprocesses", None) and option.dist == "no":
        option.dist, option.loadscopereorder = "loadfile", False
    return (yield)


def _names_tests(config: pytest.Config) -> bool:
    """Whether the run asks for particular tests: by keyword, by a path in python-tests, or as failed ones."""
    paths = [(config.invocation_params.dir / path).resolve() for path in config.args]
    has_path = any(PYTHON_TESTS in path.parents for path in paths)
    return has_path or bool(config.option.keyword or config.getoption("lf", False))


def pytest_configure(config: pytest.Config) -> None:
    """Restores the default signal handling for child processes, even if nohup or `&` started pytest.

    A run of long tests gets a new seed.
    """
    for number in (signal.SIGHUP, signal.SIGQUIT):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if _is_xdist_worker(config):
        # Inherited from the parent process, where readline set them without updating os.environ.
        for name in ("COLUMNS", "LINES"):
            os.environ.pop(name, None)
    if config.getoption("markexpr") == "long":
        os.environ.setdefault("RAFT_SEED", str(random.randrange(1, 1 << 30)))


def pytest_report_header(config: pytest.Config) -> str:
    """Shows how to reproduce the run's random choices, and which markers it selects."""
    return f"RAFT_SEED={seed()}, -m {config.option.markexpr!r}"


def pytest_itemcollected(item: pytest.Item) -> None:
    """Marks every test that opens a browser as `full`."""
    if "browser" in getattr(item, "fixturenames", ()):
        item.add_marker(pytest.mark.full)


def _is_xdist_worker(config: pytest.Config) -> bool:
    """Whether this process is one of several pytest-xdist workers."""
    return hasattr(config, "workerinput")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs the files with the longest deadlines first, so that the workers finish at about the same time."""
    longest: dict[Path, int] = {}
    for item in items:
        longest[item.path] = max(longest.get(item.path, 0), _timeout_seconds(item))
    items.sort(key=lambda item: -longest[item.path])


def _timeout_seconds(item: pytest.Item) -> int:
    """The test's timeout in seconds."""
    marker = item.get_closest_marker("deadline")
    return int(marker.args[0]) if marker else 180


@pytest.fixture(autouse=True)
def _deadline(request: pytest.FixtureRequest) -> Iterator[None]:
    """Fails a test that exceeds its timeout, and dumps the stacks of all threads."""
    seconds = _timeout_seconds(request.node)

    def expired(_signal: int, _frame: FrameType | None) -> None:
        faulthandler.dump_traceback(sys.__stderr__ or sys.stderr)
        pytest.fail(f"took more than {seconds} s")

    before = signal.signal(signal.SIGALRM, expired)
    signal.alarm(seconds)
    yield
    signal.alarm(0)
    signal.signal(signal.SIGALRM, before)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Any:
    """Adds what the nodes logged to the report of a failed test."""
    report = yield
    if report.failed:
        for cluster in item.stash.get(_clusters, []):
            report.sections.append(("logs of the nodes", cluster.logs()))
    return report


@pytest.fixture(params=["untimed", pytest.param("timed", marks=pytest.mark.long)])
def timed(request: pytest.FixtureRequest) -> bool:
    """Whether to assert durations. The test runs once more as a long test, which needs an idle host."""
    return request.param == "timed"


@pytest.fixture
def make_cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakeCluster]:
    """A factory for clusters that are not started yet: `make_cluster(5, arguments=[…])`."""
    made = request.node.stash.setdefault(_clusters, [])

    def make(size: int = 3, kind: type[Cluster] = Cluster, **options: Any) -> Cluster:
        cluster = kind(tmp_path / f"cluster{len(made)}", size, **options)
        made.append(cluster)
        return cluster

    yield make
    for cluster in made:
        cluster.close()


@pytest.fixture
def cluster(make_cluster: MakeCluster) -> Cluster:
    """A new three-node cluster with a leader."""
    return make_cluster().start()


@pytest.fixture
def stable_cluster(make_cluster: MakeCluster) -> Cluster:
    """Like `cluster`, with long election and request timeouts."""
    return make_cluster(arguments=LONG_ELECTION_TIMEOUTS, env=LONG_REQUEST_TIMEOUT).start()


@pytest.fixture(scope="module")
def _module_cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    arguments = getattr(request.module, "CLUSTER_ARGUMENTS", ())
    with Cluster(tmp_path_factory.mktemp("shared"), arguments=arguments, env=LONG_REQUEST_TIMEOUT) as cluster:
        yield cluster


@pytest.fixture
def shared_cluster(request: pytest.FixtureRequest, _module_cluster: Cluster) -> Cluster:
    """A three-node cluster shared by a file's tests, which must leave it unchanged.

    The nodes get the file's CLUSTER_ARGUMENTS.
    """
    request.node.stash.setdefault(_clusters, []).append(_module_cluster)
    _module_cluster.start()
    _module_cluster.wait_for_leader()
    return _module_cluster

"""A pytest plugin that reports which tests were skipped, why, and what to install to run them.

A test is skipped if it lacks a program, a Python package or a part of the build. CI has all of them, so there
such a test fails instead.
"""

from __future__ import annotations

import importlib.util
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

import pytest

from raft_harness.process import PYTHON_TESTS, REPOSITORY

NOT_INSTALLED = "not installed: "
NO_PACKAGE = "could not import "
NOT_BUILT = "not built: "

# Debian's packages of the tools that tests need, where they have other names.
PACKAGES = {
    "c++": "g++",
    "cc": "gcc",
    "clang++": "clang",
    "etcdctl": "etcd-client",
    "ip": "iproute2",
    "nm": "binutils",
    "nsenter": "util-linux",
    "promtool": "prometheus",
    "qemu-aarch64": "qemu-user",
    "readelf": "binutils",
    "ss": "iproute2",
    "unshare": "util-linux",
    "wineserver": "wine",
    "x86_64-w64-mingw32-gcc": "gcc-mingw-w64-x86-64-win32",
}


def not_installed(tools: Iterable[str]) -> str:
    """The reason to skip a test that needs these tools."""
    return NOT_INSTALLED + ", ".join(tools)


def require_packages(*modules: str) -> None:
    """Skips the test if a Python package is missing. A test needs this only if a child process imports it."""
    if missing := [module for module in modules if importlib.util.find_spec(module) is None]:
        pytest.skip(NO_PACKAGE + ", ".join(missing))


def require_built(path: Path) -> Path:
    """Returns the path of a file that `.ci/build` builds, or skips the test if it does not exist."""
    if not path.exists():
        pytest.skip(f"{NOT_BUILT}{os.path.relpath(path, REPOSITORY)}")
    return path


def _skip_if_package_is_missing(error: BaseException | None) -> None:
    """Skips after a failed import of one of the tests' requirements. Any other one, such as a misspelled
    name, remains an error."""
    if isinstance(error, ModuleNotFoundError):
        lines = (PYTHON_TESTS / "requirements.txt").read_text().splitlines()
        modules = {line.partition("==")[0].replace("-", "_") for line in lines}
        if error.name in {*modules, "kombu"}:  # kombu comes with Celery.
            pytest.skip(f"{NO_PACKAGE}{error.name}", allow_module_level=True)


class _Module(pytest.Module):
    """A test file that is skipped if it imports a missing package."""

    def collect(self):
        try:
            return super().collect()
        except self.CollectError as error:
            _skip_if_package_is_missing(error.__cause__)
            raise


def pytest_pycollect_makemodule(module_path: Path, parent: pytest.Collector) -> pytest.Module:
    return _Module.from_parent(parent, path=module_path)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """Skips a test that imports a missing package while it runs."""
    try:
        return (yield)
    except ModuleNotFoundError as error:
        _skip_if_package_is_missing(error)
        raise


def packages(reason: str) -> set[str]:
    """What to install for a test that was skipped for this reason."""
    if not reason.startswith(NOT_INSTALLED):
        return set()
    return {PACKAGES.get(tool, tool) for tool in reason.removeprefix(NOT_INSTALLED).split(", ")}


def _format_count(node_ids: Iterable[str]) -> str:
    """Counts tests and files separately, because a skipped file has an unknown number of tests."""
    counts = Counter("test" if "::" in node_id else "whole file" for node_id in node_ids)
    return " and ".join(f"{count} {kind}{'s' if count > 1 else ''}" for kind, count in sorted(counts.items()))


def format_skips(left_out: dict[str, list[str]]) -> Iterator[str]:
    """Formats the skipped tests by reason, the most frequent first."""
    if not left_out:
        return
    yield f"{_format_count(chain.from_iterable(left_out.values()))} did not run:"
    for reason, tests in sorted(left_out.items(), key=lambda item: -len(item[1])):
        yield f"  {_format_count(tests)}: {reason}"
        yield from (f"       {test}" for test in sorted(tests))
    if wanted := set[str]().union(*map(packages, left_out)):
        yield f"To run more of them: apt-get install {' '.join(sorted(wanted))}"
    if any(reason.startswith(NO_PACKAGE) for reason in left_out):
        yield "To get the Python packages: pip install -r python-tests/requirements.txt"
    if any(reason.startswith(NOT_BUILT) for reason in left_out):
        yield "To build what is missing: .ci/build, or run the tests with ./test"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return _fail_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_in_ci((yield))


def _fail_in_ci(report):
    if os.environ.get("CI") == "true" and report.skipped and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason.startswith((NOT_INSTALLED, NO_PACKAGE, NOT_BUILT)):
            advice = "Add it to .ci/install, python-tests/requirements.txt or .ci/build."
            report.outcome, report.longrepr = "failed", f"{reason}. {advice}"
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Lists the skipped tests after the results."""
    left_out: dict[str, list[str]] = {}
    for report in terminalreporter.stats.get("skipped", []):
        if isinstance(report.longrepr, tuple):
            reason = report.longrepr[2].removeprefix("Skipped: ")
            left_out.setdefault(reason, []).append(report.nodeid)
    if left_out:
        terminalreporter.section("left out")
    for line in format_skips(left_out):
        terminalreporter.write_line(line)

"""A pytest plugin that reports which tests were skipped, why, and what to install to run them.

CI installs every program, so there a test that is skipped for a missing one fails.
"""

import os
from collections.abc import Iterable, Iterator

import pytest

NOT_INSTALLED = "not installed: "

# Debian's packages of the tools that tests need, where they have other names.
PACKAGES = {
    "c++": "g++",
    "cc": "gcc",
    "clang++": "clang",
    "etcdctl": "etcd-client",
    "ip": "iproute2",
    "nm": "binutils",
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


def packages(reason: str) -> set[str]:
    """What to install for a test that was skipped for this reason."""
    if not reason.startswith(NOT_INSTALLED):
        return set()
    return {PACKAGES.get(tool, tool) for tool in reason.removeprefix(NOT_INSTALLED).split(", ")}


def format_skips(left_out: dict[str, list[str]]) -> Iterator[str]:
    """Formats the skipped tests by reason, the most frequent first."""
    if not left_out:
        return
    count = sum(map(len, left_out.values()))
    yield f"{count} test{'s' if count > 1 else ''} did not run:"
    for reason, tests in sorted(left_out.items(), key=lambda item: -len(item[1])):
        yield f"  {len(tests)}: {reason}"
        yield from (f"       {test}" for test in sorted(tests))
    if wanted := set[str]().union(*map(packages, left_out)):
        yield f"To run more of them: apt-get install {' '.join(sorted(wanted))}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return _fail_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_in_ci((yield))


def _fail_in_ci(report):
    if os.environ.get("CI") == "true" and report.skipped and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason.startswith((NOT_INSTALLED, "could not import")):
            report.outcome, report.longrepr = "failed", f"{reason}. Install it in .ci/install."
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

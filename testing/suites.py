"""Runs the tests that ./test leaves out, in named suites that share one build.

    ./suite                    lists the suites
    ./suite cluster manual     runs these
    ./suite change             runs a group: `change`, `release`, `packaging` or `all`
    ./suite scale -- -k lock   passes the arguments after `--` to pytest

The build has the profile RAFT_PROFILE. The default is `release` if a suite has long tests, because they
assert durations, and otherwise `quick`.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# Long tests run one at a time, because they assert durations.
PYTEST_OPTIONS = {"full": ["-m", "full and not long", "--numprocesses", "4"], "long": ["-m", "long"]}


@dataclass(frozen=True)
class Suite:
    """A table of suites.toml."""

    name: str
    group: str
    about: str
    full: Sequence[str] = ()
    long: Sequence[str] = ()
    commands: Sequence[str] = ()


def load() -> dict[str, Suite]:
    groups = tomllib.loads((ROOT / "testing/suites.toml").read_text("utf-8"))
    return {name: Suite(name, group, **table) for group in groups for name, table in groups[group].items()}


def selection(suite: Suite, marker: str, suites: dict[str, Suite]) -> list[str]:
    """Returns pytest's arguments for the suite's paths, without the parts that other suites name."""
    own = getattr(suite, marker)
    others = [path for other in suites.values() if other != suite for path in getattr(other, marker)]
    parents = tuple(path + separator for path in own for separator in ("/", "::"))
    excluded = [f"--deselect=python-tests/{path}" for path in others if path.startswith(parents)]
    return [*(f"python-tests/{path}" for path in own), *excluded]


def commands(suite: Suite, suites: dict[str, Suite], pytest_arguments: Sequence[str]) -> Iterator[str]:
    for marker, options in PYTEST_OPTIONS.items():
        if paths := selection(suite, marker, suites):
            yield shlex.join(["target/venv/bin/pytest", *options, *paths, *pytest_arguments])
    yield from suite.commands


def succeeds(command: str) -> bool:
    print(f"$ {command}", flush=True)
    return subprocess.run(command, shell=True, cwd=ROOT, check=False).returncode == 0


def run(chosen: Sequence[Suite], suites: dict[str, Suite], pytest_arguments: Sequence[str]) -> bool:
    """Runs every suite, also after a failure, and prints a summary. Returns whether all passed."""
    os.environ.setdefault("RAFT_PROFILE", "release" if any(suite.long for suite in chosen) else "quick")
    os.environ["PATH"] += f"{os.pathsep}{ROOT}/target/tools/usr/bin"  # See .ci/install.
    if not succeeds(".ci/prerequisites && .ci/build"):
        return False
    results = []
    for suite in chosen:
        print(f"\n== {suite.name}: {suite.about}", flush=True)
        began = time.monotonic()
        outcomes = [succeeds(command) for command in commands(suite, suites, pytest_arguments)]
        results.append((all(outcomes), suite.name, time.monotonic() - began))
    print(f"\n== Summary, with the profile {os.environ['RAFT_PROFILE']}")
    for has_passed, name, seconds in results:
        print(f"{'passed' if has_passed else 'FAILED':7} {name:14} {seconds:5.0f} s")
    return all(has_passed for has_passed, _, _ in results)


def main(arguments: list[str]) -> int:
    suites = load()
    choices = {name: [name] for name in suites}
    for suite in suites.values():
        choices.setdefault(suite.group, []).append(suite.name)
    choices["all"] = list(suites)
    end = arguments.index("--") if "--" in arguments else len(arguments)
    parser = argparse.ArgumentParser("./suite", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="SUITE", help="the name of a suite or a group")
    parser.add_argument("--json", action="store_true", help="list the names as JSON, for a CI matrix")
    given = parser.parse_args(arguments[:end])
    if unknown := [name for name in given.names if name not in choices]:
        parser.error(f"there is no suite named {unknown[0]!r}. Choose from: {', '.join(choices)}")
    if given.json:
        print(json.dumps(list(suites)))
    elif not given.names:
        print(*(f"{suite.group:10} {suite.name:14} {suite.about}" for suite in suites.values()), sep="\n")
    else:
        names = dict.fromkeys(name for choice in given.names for name in choices[choice])
        return 0 if run([suites[name] for name in names], suites, arguments[end + 1 :]) else 1
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)

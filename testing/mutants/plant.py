#!/usr/bin/env python3
"""Runs cargo on a copy of the repository in which tests can plant bugs.

    testing/mutants/plant.py test -p raft-model
    testing/mutants/plant.py run -p raft-sim -- --bug ApplyTwice --seed 0 --story
    testing/mutants/plant.py --check        only checks that the hooks fit the sources; needs no compiler

planted/hooks.txt says how the copy differs. Cargo builds it with the profile `proof`.
"""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
HOOKS = HERE / "planted/hooks.txt"
BUGS = HERE / "planted/src/lib.rs"
TARGET = ROOT / "target"
COPY = TARGET / "planted"


@dataclass
class Hook:
    """The correct text in a file, and its replacement. `line` is its position in hooks.txt."""

    file: str
    line: int
    right: str = ""
    woven: str = ""


def read_hooks(text: str) -> list[Hook]:
    """Parses hooks.txt."""
    hooks: list[Hook] = []
    file, previous = "", ""
    for number, line in enumerate(text.splitlines(), 1):
        mark, _, rest = line.partition(" ")
        if mark == "==":
            file = rest
        elif mark == "-":
            if previous != "-":
                hooks.append(Hook(file, number))
            hooks[-1].right += rest + "\n"
        elif mark == "+" and previous in ("-", "+"):
            hooks[-1].woven += rest + "\n"
        elif line and mark != "#":
            raise SystemExit(
                f"{HOOKS}:{number}: expected `== FILE`, `- right text`, or after it `+ its hook`"
            )
        previous = mark
    return hooks


def apply_hooks(source: str, hooks: list[Hook]) -> str:
    """Applies the hooks of one file. Exits unless each text occurs once and overlaps no other."""
    places = []
    for hook in hooks:
        found = list(re.finditer(r"\s*".join(map(re.escape, hook.right.split())), source))
        if len(found) != 1:
            raise SystemExit(
                f"{HOOKS}:{hook.line}: {hook.file} has this text {len(found)} times, not once. "
                f"Adapt the hook to the code:\n{hook.right}"
            )
        places.append((found[0], hook))
    woven, done = "", 0
    for place, hook in sorted(places, key=lambda pair: pair[0].start()):
        if place.start() < done:
            raise SystemExit(f"{HOOKS}:{hook.line}: this hook overlaps another one. Join the two.")
        text = hook.woven.rstrip()
        if hook.file.endswith(".rs"):
            # Keep the line numbers, so that a panic in the copy names the right line of the source.
            text = text.replace("Bug::", "planted::Bug::").replace("\n", " ") + "\n" * place[0].count("\n")
        woven += source[done : place.start()] + text
        done = place.end()
    return woven + source[done:]


def patched_files() -> dict[str, bytes]:
    """The patched content of the files that have hooks. Exits unless bugs and hooks refer to each other."""
    hooks = read_hooks(HOOKS.read_text("utf-8"))
    bugs = set(re.findall(r"^    (\w+),$", BUGS.read_text("utf-8"), re.MULTILINE))
    hooked = {bug for hook in hooks for bug in re.findall(r"Bug::(\w+)", hook.woven)}
    if bugs != hooked:
        raise SystemExit(f"only one of {HOOKS} and {BUGS} has {', '.join(sorted(bugs ^ hooked))}")
    return {
        file: apply_hooks(
            (ROOT / file).read_text("utf-8"), [hook for hook in hooks if hook.file == file]
        ).encode()
        for file in dict.fromkeys(hook.file for hook in hooks)
    }


def update(directory: Path, files: dict[str, bytes]) -> None:
    """Makes the directory hold exactly these files. Unchanged files keep their mtime, for cargo."""
    for path in list(directory.rglob("*")):
        if path.is_file() and str(path.relative_to(directory)) not in files:
            path.unlink()
    for file, content in files.items():
        path = directory / file
        if not path.is_file() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def sources() -> dict[str, bytes]:
    """All files of the repository that git does not ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    return {file: (ROOT / file).read_bytes() for file in listed.split("\0") if (ROOT / file).is_file()}


def main() -> None:
    """Patches the copy, and execs cargo."""
    match sys.argv[1:]:
        case ["--check"]:
            patched_files()
        case [command, *arguments] if not command.startswith("-"):
            update(COPY, sources() | patched_files())
            where = [f"--manifest-path={COPY / 'Cargo.toml'}", f"--target-dir={TARGET}"]
            os.execvp("cargo", ["cargo", command, "--locked", "--profile=proof", *where, *arguments])
        case _:
            raise SystemExit(__doc__)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Counts the instructions for an entry, and compares them with the counts on record.

A processor's speed changes from second to second, but callgrind counts the same each time, on a busy machine
too. So a path that has become a little more expensive shows. The counts depend on the compiler: those of
another version are not compared.

  instructions.py          exits with 1 if a path needs over 5 % more than recorded
  instructions.py --save   records the counts, in instructions.json
"""

import argparse
import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
RECORD = Path(__file__).with_suffix(".json")
TARGET = REPOSITORY / "target/paths"

# The code path, the batch size, and the number of warm-up entries that are not counted.
PATHS = [
    ("replicas", 1, 2_000),
    ("replicas", 64, 6_400),
    ("replicas", 1024, 10_240),
    # Each key has been set before.
    ("replicated-store", 64, 12_800),
    ("store", 64, 12_800),
]

MORE = 1.05


def build() -> Path:
    """Compiles without the library that testing/bench/core compares with. Returns the program."""
    manifest = REPOSITORY / "testing/bench/core/Cargo.toml"
    command = ["cargo", "build", "--quiet", "--locked", "--release", "--no-default-features", "--bin", "path"]
    # A separate target directory and separate settings from the other builds.
    settings = {
        name: value for name, value in os.environ.items() if not name.startswith(("CARGO_", "RUSTFLAGS"))
    }
    subprocess.run([*command, "--manifest-path", manifest, "--target-dir", TARGET], check=True, env=settings)
    return TARGET / "release/path"


def collected(program: Path, path: str, batch: int, entries: int) -> int:
    """Returns the instructions of a run."""
    callgrind = ["valgrind", "--tool=callgrind", "--callgrind-out-file=/dev/null"]
    command: list[str | Path] = [*callgrind, program, path, str(batch), str(entries)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    found = re.search(r"Collected : (\d+)", done.stderr)
    if done.returncode or not found:
        raise SystemExit(f"{' '.join(map(str, command))} ended with {done.returncode}: {done.stderr}")
    return int(found[1])


def count(program: Path, path: str, batch: int, before: int) -> int:
    """Returns the instructions per entry. A run without the counted entries gives the fixed overhead."""
    counted = max(2_000, 2 * batch)
    runs = [collected(program, path, batch, entries) for entries in (before, before + counted)]
    return round((runs[1] - runs[0]) / counted)


def regressions(known: Mapping[str, int], counts: Mapping[str, int]) -> list[str]:
    """Returns the paths whose instruction count has regressed."""
    return [name for name, now in counts.items() if now > MORE * known.get(name, now)]


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--save", action="store_true", help="record the counts")
    save = parser.parse_args().save
    asked = subprocess.run(["rustc", "--version"], capture_output=True, text=True, check=True)
    compiler = asked.stdout.strip()
    program = build()
    counts = {f"{path}, {batch}": count(program, path, batch, before) for path, batch, before in PATHS}
    record = json.loads(RECORD.read_text())
    known = record["counts"] if record["compiler"] == compiler else {}
    for name, now in counts.items():
        print(f"{name:22} {now:7,}" + (f"   {now / known[name]:.3f} times" if name in known else ""))
    if save:
        RECORD.write_text(json.dumps({"compiler": compiler, "counts": counts}, indent=2) + "\n")
        return 0
    if not known:
        print(f"The counts on record are of {record['compiler']}, not of {compiler}: use --save.")
    if found := regressions(known, counts):
        print(f"More expensive: {'; '.join(found)}. If that is worth it, record it with --save.")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

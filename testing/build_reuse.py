#!/usr/bin/env python3
"""Checks that `pip install .` reuses what `cargo build --release` has compiled.

Cargo compiles a crate again if its features differ, or those of anything that it depends on, even of a macro.
This compares the two builds' plans, and compiles nothing.
"""

import json
import os
import subprocess
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# The wheel has its CLI without the allocator, so raft-server differs by design.
REUSED = {"raft_client", "raft_common", "raft_core", "raft_etcd", "raft_node", "raft_sim"}

Unit = tuple[str, str, tuple[str, ...], frozenset["Unit"]]
"""One run of the compiler: the target's name, its settings, its features, and the units that it needs."""


def plan(package: str) -> set[Unit]:
    """Returns the units of a package's release build."""
    command = ["cargo", "build", "--quiet", "--locked", "--release", f"--package={package}"]
    command += ["-Zunstable-options", "--unit-graph"]
    env = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
    units = json.loads(subprocess.check_output(command, cwd=ROOT, env=env))["units"]

    @cache
    def unit(index: int) -> Unit:
        it = units[index]
        settings = json.dumps([it["pkg_id"], it["mode"], it["profile"]])
        needed = frozenset(unit(dependency["index"]) for dependency in it["dependencies"])
        return it["target"]["name"], settings, tuple(it["features"]), needed

    return {unit(index) for index in range(len(units))}


def main() -> None:
    server, wheel = plan("raft-server"), plan("raft-py")
    again = wheel - server
    if crates := sorted(REUSED & {name for name, *_ in again}):
        features = {(name, settings): features for name, settings, features, _ in server}
        causes = sorted(
            f"  {name}: {', '.join(sorted(set(own) ^ set(features[name, settings])))}"
            for name, settings, own, _ in again
            if name != "raft_server" and features.get((name, settings), own) != own
        )
        raise SystemExit(
            f"`pip install .` compiles {', '.join(crates)} again after `cargo build --release`. "
            "Only one of the builds has these features. Enable them in raft-node/Cargo.toml:\n"
            + "\n".join(causes)
        )


if __name__ == "__main__":
    main()

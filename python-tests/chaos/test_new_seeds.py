"""The simulator and the property tests with a new seed. ./test and ./prove use fixed ones."""

import os

import pytest
from raft_harness.c_toolchain import run
from raft_harness.process import REPOSITORY
from raft_harness.seeds import seed

COUNT = int(os.environ.get("RAFT_SIM_SEEDS", "1000"))
SECONDS = 1800 + COUNT
SIMULATOR = ["cargo", "run", "--locked", "--quiet", "--profile", "proof", "-p", "raft-sim", "--"]
pytestmark = [pytest.mark.long, pytest.mark.deadline(SECONDS)]


@pytest.mark.parametrize("forced", [[], ["--force", "disk.gone-back,node.wipe"]], ids=["random", "rollbacks"])
def test_simulated_clusters(forced):
    seeds = ["--from", str(seed() * 1_000_000), "--seeds", str(COUNT)]
    assert "trace" in run(*SIMULATOR, *seeds, *forced, cwd=REPOSITORY, timeout=SECONDS)


def test_properties():
    # The optimised profiles lack the debug assertions and overflow checks.
    env = {**os.environ, "RAFT_PROFILE": "quick"}
    assert "test result: ok" in run(REPOSITORY / "test", "--rust", "--lib", timeout=SECONDS, env=env)

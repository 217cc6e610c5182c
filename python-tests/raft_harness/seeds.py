"""The seed of the tests that make random choices."""

import os

FIXED_SEED = 1


def seed() -> int:
    """RAFT_SEED, or a fixed seed. conftest.py draws a new RAFT_SEED for each run of long tests."""
    return int(os.environ.get("RAFT_SEED", FIXED_SEED))

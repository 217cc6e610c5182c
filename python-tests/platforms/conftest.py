"""Fixtures that build and run other platforms."""

import pytest
from raft_harness.platforms import wine_server


@pytest.fixture(scope="module")
def wine():
    with wine_server():
        yield

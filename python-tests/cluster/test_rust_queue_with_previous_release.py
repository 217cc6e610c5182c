"""Rust's queues work with a node of the previous release, which has no endpoints to put, claim or wait."""

import os
import subprocess
from pathlib import Path

import pytest
from raft_harness import Cluster
from raft_harness.doc_runner import EXAMPLES
from raft_harness.releases import previous_server


@pytest.mark.long
@pytest.mark.deadline(3600)
def test_the_checks_of_a_queue_pass(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        cluster[0].binary = previous_server()
        environment = {**os.environ, "RAFT_ENDPOINTS": cluster.start().endpoints}
        checks = subprocess.run(
            [EXAMPLES / "queue_checks"], env=environment, capture_output=True, text=True, check=False
        )
    assert checks.returncode == 0, checks.stderr

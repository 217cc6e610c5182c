"""The replicas of a small object are compared long before the log needs a snapshot."""

import time

import pytest
from raft_harness import eventually
from raft_py import replicated
from raft_py.testing import RaftCluster


class Visits:
    def __init__(self):
        self.times = []

    @replicated
    def visit(self):
        self.times.append(time.time_ns())


@pytest.mark.long
def test_a_stored_time_is_reported_within_a_minute():
    with RaftCluster(Visits) as cluster:
        cluster.state_machines[0].visit()

        def is_reported():
            time.sleep(0.5)
            return all("copies_differ" in str(node.status().get("problems")) for node in cluster)

        eventually(is_reported, "all nodes report the difference", 60)
        cluster.state_machines[1].visit()

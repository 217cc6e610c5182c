"""Writes of large values, and a leader that keeps accepting them without a quorum or a disk."""

import os

from raft_harness.cluster import LONG_ELECTION_TIMEOUTS, Cluster, Node
from raft_harness.http import Http, Response
from raft_harness.waiting import eventually

LARGE_VALUE = os.urandom(1_500_000)


def put_large(http: Http, key: str = "large", query: str = "") -> Response:
    headers = {"content-type": "application/octet-stream"}
    return http.request("PUT", f"/api/raw/{key}{query}", LARGE_VALUE, headers)


def start_with_lasting_leader(cluster: Cluster, election_timeout_seconds: int = 59) -> Node:
    """Starts the cluster with this election timeout, and returns its leader, which is the second node.

    The first node has a short timeout, so that the first election does not take that long.
    """
    common = cluster.arguments
    cluster.arguments = [*common, *LONG_ELECTION_TIMEOUTS]
    cluster[0].start()
    cluster.arguments = [
        *common,
        "--heartbeat-interval=100",
        f"--election-timeout-min={election_timeout_seconds}s",
        f"--election-timeout-max={election_timeout_seconds + 1}s",
    ]
    leader = cluster.start()[1]

    def transfer() -> bool:
        leader.http.post("/api/transfer", {"node_id": leader.node_id}).ok()
        return cluster.leader() is leader

    eventually(transfer, f"{leader} leads")
    return leader

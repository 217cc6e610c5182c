"""Writes of large values, and a leader that keeps accepting them without a quorum or a disk."""

import os

from raft_harness.cluster import LONG_ELECTION_TIMEOUTS, Cluster, Node
from raft_harness.disk_faults import FaultyDiskNode
from raft_harness.http import Http, Response
from raft_harness.waiting import eventually

LARGE_VALUE = os.urandom(1_500_000)
# With more unsynced bytes, a leader delays its responses to large writes.
DELAY_ABOVE_BYTES = 64 << 20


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
    make_leader(leader)
    return leader


def make_leader(node: Node) -> None:
    def transfer() -> bool:
        node.http.post("/api/transfer", {"node_id": node.node_id}).ok()
        return node.cluster.leader() is node

    eventually(transfer, f"{node} leads")


def fill_until_delayed(leader: FaultyDiskNode) -> None:
    """Blocks the leader's disk, and writes until the response to another large value would be delayed."""
    leader.cluster.wait_stored()
    leader.set_disk_fault("hang")
    for _ in range(DELAY_ABOVE_BYTES // len(LARGE_VALUE)):
        put_large(leader.http).ok()


def fill_until_rejected(leader: FaultyDiskNode) -> None:
    """Blocks the leader's disk, and writes until it has no space for another large value."""
    fill_until_delayed(leader)
    # A response is delayed for half of this timeout.
    eventually(lambda: put_large(leader.http, query="?timeout_ms=400").code == "overloaded", "a rejection")

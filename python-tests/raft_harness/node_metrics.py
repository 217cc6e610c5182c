"""Reads the metrics of an embedded node."""

import contextlib

from raft_py import RaftNode

from raft_harness import Http

ROOT_TOKEN = "r" * 32
# Renewals count as writes. All are due on one schedule, so a new lease of an hour may be renewed at once.
UNRENEWED_TTL = 10 * 365 * 24 * 3600


def metric(node: RaftNode, name: str, label: str = "") -> float:
    """As `Http.metric_sum`. A node with tokens must accept `ROOT_TOKEN`."""
    with contextlib.closing(Http("127.0.0.1", node.port)) as http:
        http.headers = {"Authorization": f"Bearer {ROOT_TOKEN}"}
        return http.metric_sum(name, label)


def committed_writes(node: RaftNode) -> float:
    """Counts the writes of clients. The commit index would also count the leader's timed lease ticks."""
    return metric(node, "raft_proposals_total", "committed")

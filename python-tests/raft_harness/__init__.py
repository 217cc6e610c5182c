"""Starts `raft-server` clusters, injects faults and observes the result.

`Cluster` is the entry point: a temporary directory, free ports and one process per node. `Http` is a client
for one node, `load` generates writes with known outcomes, and `namespaces` gives each node its own network
namespace. Nothing here sleeps to wait for an event: `eventually` polls a condition until a deadline.
"""

from raft_harness.cluster import (
    LONG_ELECTION_TIMEOUTS,
    LONG_REQUEST_TIMEOUT,
    Cluster,
    JoiningNode,
    MakeCluster,
    Node,
)
from raft_harness.http import Http, Response, Unreachable
from raft_harness.process import Process, server_binary
from raft_harness.waiting import TIMEOUT, WaitTimeout, eventually

__all__ = [
    "LONG_ELECTION_TIMEOUTS",
    "LONG_REQUEST_TIMEOUT",
    "TIMEOUT",
    "Cluster",
    "Http",
    "JoiningNode",
    "MakeCluster",
    "Node",
    "Process",
    "Response",
    "Unreachable",
    "WaitTimeout",
    "eventually",
    "server_binary",
]

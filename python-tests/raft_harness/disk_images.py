"""Prepares disks whose rollback or loss the other members can detect."""

import time

from raft_harness.cluster import Cluster


def write_and_settle(cluster: Cluster, value: object) -> None:
    """Writes the key `k` until the members have persisted each other's durable log positions."""
    for _ in range(4):
        cluster[0].set_eventually("k", value)
        cluster.wait_stored()
        # No API exposes these positions, which spread with heartbeats.
        time.sleep(0.1)

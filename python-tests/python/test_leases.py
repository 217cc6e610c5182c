"""Python's leases are those of Rust: a slow grant, and their end with a node or client."""

import asyncio
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.procfs import open_descriptors
from raft_harness.python_binding import solo
from raft_py import AsyncLease, Lock, RaftClient, RaftNode

pytestmark = pytest.mark.full

TTL = 300


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[list[RaftNode]]:
    """Two members, of which only the first runs."""
    ports = dict(zip("ab", free_ports(2), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    nodes = [
        RaftNode(name, port, peers=peers, data_dir=tmp_path / name, request_timeout=TIMEOUT)
        for name, port in ports.items()
    ]
    nodes[0].start()
    yield nodes
    for node in nodes:
        node.stop()


@pytest.mark.parametrize("is_async", [False, True])
def test_a_lease_is_usable_after_a_grant_that_took_longer_than_its_ttl(
    pair: list[RaftNode], is_async: bool
) -> None:
    node, peer = pair
    (starting := threading.Timer(3, peer.start)).start()
    lease = asyncio.run(AsyncLease(node, 3).start()) if is_async else node.lease(3).start()
    starting.join()
    assert not lease.is_lost
    node.set("k", 1, lease=lease)
    asyncio.run(lease.revoke()) if is_async else lease.revoke()
    assert node.keys() == []


def test_a_lock_does_not_wait_for_what_a_stop_could_not_revoke(pair: list[RaftNode], timed: bool) -> None:
    node, peer = pair
    lock = Lock(node, "lock", TTL)
    with peer:
        assert lock.acquire()
    began = time.monotonic()
    node.stop(timeout=1.9 if timed else 30)
    assert not timed or time.monotonic() - began < 1.9
    with node, peer:
        assert lock.acquire(30)


def test_a_lock_object_keeps_no_connection_of_its_closed_client() -> None:
    with solo() as node:
        node.set("k", 1)
        before, locks = open_descriptors(), []
        for _ in range(10):
            with RaftClient([node.address], timeout=TIMEOUT) as client:
                locks.append(Lock(client, "lock", TTL))
                assert locks[-1].acquire()
        eventually(lambda: open_descriptors() <= before, "all are closed")


@pytest.mark.long
def test_a_lock_lasts_after_a_grant_that_took_nearly_its_ttl(make_cluster) -> None:
    def is_lost(ttl: float) -> bool:
        lost = threading.Event()
        lock = Lock(client, f"lock-{ttl}", ttl, on_lost=lost.set)
        assert lock.acquire()
        return lost.wait(2)

    node, ttls = make_cluster(1).start()[0], [4.8 + n / 20 for n in range(20)]
    with RaftClient([node.address], timeout=60) as client, ThreadPoolExecutor(len(ttls)) as pool:
        client.set("connected", True)
        node.pause()
        threading.Timer(ttls[0], node.resume).start()
        assert not any(pool.map(is_lost, ttls))

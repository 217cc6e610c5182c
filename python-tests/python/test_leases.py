"""Python's leases are those of Rust: a slow grant, an outage, and their end with a node or client."""

import asyncio
import gc
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.procfs import open_descriptors
from raft_harness.python_binding import run, solo
from raft_py import AsyncLease, Lock, RaftClient, RaftNode

pytestmark = pytest.mark.full

TTL = 300
SHORT_TTL = 4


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


def _losses(caplog: pytest.LogCaptureFixture) -> list[int]:
    """The IDs of the leases whose loss was logged."""
    return sorted(int(line.split()[2]) for line in caplog.messages if "was lost before" in line)


def test_only_a_lease_whose_loss_was_reported_ends_in_an_outage(
    pair: list[RaftNode], caplog: pytest.LogCaptureFixture
) -> None:
    node, peer = pair
    told = threading.Event()
    with peer:
        leases = {name: node.lease(SHORT_TTL).start() for name in ("kept", "asked", "dropped")}
        leases["told"] = node.lease(SHORT_TTL, on_lost=told.set).start()
        leases["async"] = asyncio.run(node.aio.lease(SHORT_TTL).start())  # It outlasts its event loop, too.
        for name, lease in leases.items():
            node.set(name, 1, lease=lease)
        lost = sorted(leases[name].id for name in ("asked", "dropped", "told"))
        with pytest.warns(ResourceWarning, match="was not released") as warned:
            del leases["dropped"]
        warned.clear()  # The warning refers to the lease.
        gc.collect()
    assert told.wait(TIMEOUT)
    time.sleep(1)  # The other deadlines pass.
    assert leases["asked"].is_lost
    assert "lost" not in repr(leases["kept"])
    eventually(lambda: _losses(caplog) == lost, "three losses are logged")
    with peer:
        eventually(lambda: node.keys() == ["async", "kept"], "their keys expire")
        time.sleep(SHORT_TTL)
        assert node.keys() == ["async", "kept"]
        assert [name for name, lease in leases.items() if lease.is_lost] == ["asked", "told"]
        leases["kept"].revoke()
        asyncio.run(leases["async"].revoke())
    assert _losses(caplog) == lost


def test_a_lease_whose_renewals_are_refused_is_lost(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    token_file = tmp_path / "token"
    token_file.write_text("t0k3n" * 8)
    token_file.chmod(0o600)
    with (
        solo(token_file=token_file) as node,
        RaftClient([node.address], token=token_file.read_text(), timeout=TIMEOUT) as admin,
    ):
        token = admin.add_token("worker", "write")
        with RaftClient([node.address], token=token, timeout=TIMEOUT) as client:
            lease = client.lease(SHORT_TTL).start()
            admin.revoke_token("worker")
            eventually(lambda: _losses(caplog) == [lease.id], "the loss is logged")


def test_a_removed_node_logs_the_loss_of_its_lease_when_it_returns(
    pair: list[RaftNode], caplog: pytest.LogCaptureFixture
) -> None:
    node, peer = pair
    with peer, node.lease(SHORT_TTL) as lease:
        node.set("k", 1, lease=lease)
        peer.remove_member(node.node_id)
        eventually(lambda: "k" not in peer, "the lease expires")
        peer.add_member(node.node_id, node.address)
        eventually(lambda: _losses(caplog) == [lease.id], "the loss is logged")


def test_a_fork_a_close_and_the_exit_are_no_losses() -> None:
    done = run("""
        node = solo().start()
        with RaftClient([node.address], timeout=30) as client:
            closed = client.lease(300).start()
        closed.revoke()
        inherited = node.lease(300).start()
        node.set("k", 1, lease=inherited)
        if (child := os.fork()) == 0:
            is_lost = inherited.is_lost
            inherited.revoke()
            del inherited
            os._exit(not is_lost)
        print(os.waitpid(child, 0)[1], closed.is_lost, inherited.is_lost, node.keys())
    """)
    assert (done.stdout, "was lost" in done.stderr) == ("0 True False ['k']\n", False), done.stderr

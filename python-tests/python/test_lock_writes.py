"""A free lock takes one write to acquire, which leaves nothing behind if its caller stops waiting."""

import asyncio
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

import pytest
from raft_harness import TIMEOUT, Cluster, Node, eventually
from raft_harness.lock_traffic import writes
from raft_harness.proxy import ThrottlingProxy
from raft_py import (
    AsyncLock,
    BadRequestError,
    Election,
    Lock,
    RaftClient,
    RaftError,
    Semaphore,
    TooLargeError,
)

# No test waits this long, so none passes because a lease has expired.
TTL = 300
MakeCluster = Callable[..., Cluster]


class SlowJoinProxy(ThrottlingProxy):
    """Holds back each write that joins a queue until `resume` is set. Other connections overtake it."""

    def __init__(self, target: int) -> None:
        self.has_write = threading.Event()
        self.resume = threading.Event()
        super().__init__(target, math.inf)

    def _changed(self, request: bytes) -> bytes:
        if b'"grant"' in request:
            self.has_write.set()
            self.resume.wait(TIMEOUT)
        return request


def leases(node: Node) -> list[object]:
    found: list[object] = node.http.get("/api/leases").json()["leases"]
    return found


@pytest.fixture(scope="module", params=[10, pytest.param(9, marks=pytest.mark.full)])
def version(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, version: int) -> Iterator[Node]:
    with Cluster(tmp_path_factory.mktemp("locks"), 1, [f"--max-cluster-version={version}"]) as cluster:
        yield cluster.start()[0]


@contextmanager
def leadership(client: RaftClient, name: str, ttl: float) -> Iterator[None]:
    election = Election(client, name, ttl)
    assert election.campaign("value")
    yield
    election.resign()


@pytest.mark.parametrize(
    "hold", [Lock, partial(Semaphore, permits=2), leadership], ids=["lock", "semaphore", "election"]
)
def test_a_free_lock_takes_two_writes_and_three_below_version_10(
    server: Node, version: int, hold: Callable[..., AbstractContextManager[object]]
) -> None:
    with RaftClient([server.address], timeout=TIMEOUT) as client:
        with hold(client, "free", ttl=TTL):  # This opens the session.
            pass
        before = writes(server)
        with hold(client, "free", ttl=TTL):
            [item] = client.items(prefix="free/")
            assert item.key == f"free/{item.lease}"
        assert writes(server) - before == (2 if version == 10 else 3)
        assert leases(server) == []


@pytest.mark.full
def test_a_refused_key_leaves_no_lease(server: Node) -> None:
    with RaftClient([server.address], timeout=TIMEOUT) as client:
        with pytest.raises(TooLargeError):
            Election(client, "large", TTL).campaign("x" * (2 << 20))
        with pytest.raises(BadRequestError):
            Election(client, "tuple", TTL).campaign((1, 2))
        eventually(lambda: leases(server) == [], "no lease is left")


def time_out(client: RaftClient, _proxy: SlowJoinProxy) -> None:
    with pytest.raises(RaftError):
        Lock(client, "slow", TTL).acquire(timeout=2)


def cancel(client: RaftClient, proxy: SlowJoinProxy) -> None:
    async def main() -> None:
        acquiring = asyncio.create_task(AsyncLock(client, "slow", TTL).acquire())
        await asyncio.to_thread(proxy.has_write.wait, TIMEOUT)
        acquiring.cancel()
        await asyncio.wait([acquiring])

    asyncio.run(main())


@pytest.mark.parametrize("give_up", [cancel, pytest.param(time_out, marks=pytest.mark.full)])
def test_a_revocation_that_overtakes_the_write_does_not_leave_the_lock_held(
    make_cluster: MakeCluster, give_up: Callable[[RaftClient, SlowJoinProxy], None]
) -> None:
    node = make_cluster(1).start()[0]
    with (
        SlowJoinProxy(node.port) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        client.lease(TTL).start().revoke()  # This opens the session and the connection for revocations.
        before = writes(node)
        with client.watch(prefix="slow/") as watch:
            give_up(client, proxy)
            eventually(lambda: writes(node) > before, "the revocation has arrived first")
            proxy.resume.set()
            changes = [watch.next(TIMEOUT), watch.next(TIMEOUT)]
        assert [change and change.deleted for change in changes] == [False, True]

"""A worker's stale reads, and a cache's local reads, are served by the worker's own host."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cluster import LONG_ELECTION_TIMEOUTS, MakeCluster
from raft_harness.high_latency import ProxiedCluster
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import leaderless, make_leader
from raft_py import BadRequestError, RaftClient, RaftError, RaftNode
from raft_py._adapters import cache_connection
from raft_py._adapters.cache import SharedCache
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._coroutines import Mode, run_blocking
from raft_py._kv import requests


class Hosts(ProxiedCluster):
    """A worker reaches the first node directly. That is a follower, which lags while its proxy is paused."""

    worker: RaftNode
    leader_client: RaftClient

    def _make_proxy(self, port: int) -> ThrottlingProxy:
        return ThrottlingProxy(port, float("inf"))

    def lagging(self) -> Any:
        self.wait_settled()
        return self[0].proxy.paused()


@pytest.fixture
def hosts(make_cluster: MakeCluster) -> Iterator[Hosts]:
    hosts = make_cluster(kind=Hosts, arguments=LONG_ELECTION_TIMEOUTS).start()
    own = hosts[0]
    peers = {node.node_id: node.address for node in hosts} | {own.node_id: f"{own.host}:{own.port}"}
    hosts.worker = RaftNode(own.node_id, own.port, peers=peers, client_only=True, request_timeout=TIMEOUT)
    with RaftClient([hosts[1].address], timeout=TIMEOUT) as hosts.leader_client, hosts.worker:
        make_leader(hosts.leader_client, hosts[1].node_id)
        hosts.wait_settled()
        hosts.worker.set("key", "old")
        yield hosts


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The clock that bounds the staleness. It stands still."""
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(cache_connection, "now", lambda: clock.now)
    return clock


def cache_of(location: object, mode: Mode = Mode.BLOCKING) -> SharedCache:
    return SharedCache(CacheConnection(location, mode), "c/")


def get(location: object) -> Any:
    return run_blocking(cache_of(location).get("k", local=True))


def put(location: object, value: object) -> None:
    run_blocking(cache_of(location).set_many({"k": value}, None))


def wait_for_local_read(hosts: Hosts) -> None:
    hosts.worker.set("key", "old")
    with hosts.lagging():
        hosts.leader_client.set("key", "new")
        eventually(lambda: hosts.worker.get("key", consistency="stale") == "old", "the follower serves it")
        assert hosts.worker.get("key") == "new"


def test_reads_are_local_and_a_cache_bounds_their_staleness(hosts: Hosts, clock: Any) -> None:
    wait_for_local_read(hosts)
    put(hosts.worker, "old")
    with hosts.lagging():
        put(hosts.leader_client, "new")
        eventually(lambda: get(hosts.worker) == "old", "the follower serves it")
        clock.now += 1
        assert [get(hosts.worker) for _ in range(2)] == ["new", "new"]


@pytest.mark.full
@pytest.mark.parametrize(("fail", "recover"), [("kill", "start"), ("pause", "resume")])
def test_stale_reads_fail_over_and_return(hosts: Hosts, fail: str, recover: str) -> None:
    put(hosts.worker, 1)
    wait_for_local_read(hosts)
    hosts.wait_settled()
    getattr(hosts[0], fail)()
    assert (hosts.worker.get("key", consistency="stale"), get(hosts.worker)) == ("new", 1)
    getattr(hosts[0], recover)()
    wait_for_local_read(hosts)


@pytest.mark.long
def test_a_stale_read_directly_after_a_write_sees_it(hosts: Hosts) -> None:
    for n in range(20):
        hosts.worker.set("key", n)
        assert hosts.worker.get("key", consistency="stale") == n


@pytest.mark.full
def test_a_listing_continues_at_a_node_that_has_its_revision(hosts: Hosts) -> None:
    with hosts.lagging():
        first_page = requests.Page([], "a", hosts.leader_client.set("key", "new"))
        eventually(lambda: hosts.worker.get("key", consistency="stale") == "old", "the follower serves it")
        listing = hosts.worker._backend.send(Mode.BLOCKING, requests.items("", first_page), None, "stale")
        assert [item.value for item in run_blocking(listing).items] == ["new"]


@pytest.mark.full
@pytest.mark.usefixtures("clock")
def test_a_process_reads_its_writes_beside_a_lagging_node(hosts: Hosts) -> None:
    writes: list[tuple[Callable[[SharedCache], Any], object]] = [
        (lambda cache: cache.set_many({"k": 2}, None), 2),
        (lambda cache: cache.increment("k", 2), 3),
        (lambda cache: cache.increment("k", 0.5), 1.5),
        (lambda cache: cache.delete("k"), None),
        (lambda cache: cache.delete_many(["k"]), None),
        (lambda cache: cache.delete_matching("*"), None),
        (lambda cache: cache.touch("k", 0), None),
        (lambda cache: cache.clear(), None),
    ]
    for write, expected in writes:
        put(hosts.worker, 1)
        with hosts.lagging(), ThreadPoolExecutor() as pool:
            pool.submit(asyncio.run, write(cache_of(hosts.worker, Mode.ASYNC))).result()
            if (child := os.fork()) == 0:
                try:
                    os._exit(get(hosts.worker) != expected)
                finally:
                    os._exit(2)
            assert (os.waitpid(child, 0)[1], get(hosts.worker)) == (0, expected)


@pytest.mark.full
@pytest.mark.usefixtures("clock")
def test_a_local_read_is_as_recent_as_the_last_linearizable_call(hosts: Hosts) -> None:
    cache = cache_of(hosts.worker)
    with hosts.lagging():
        assert get(hosts.worker) is None
        put(hosts.leader_client, 1)
        assert (run_blocking(cache.add("k", 0, None)), get(hosts.worker)) == (False, 1)
    with hosts.lagging():
        put(hosts.leader_client, 2)
        eventually(lambda: get(hosts.worker) == 1, "reads are local after a write that changed nothing")
        assert (run_blocking(cache.get("session")), get(hosts.worker)) == (None, 2)


@pytest.mark.full
@pytest.mark.usefixtures("clock")
def test_concurrent_local_reads_share_a_connection(hosts: Hosts) -> None:
    async def main() -> None:
        cache, before = cache_of(hosts.worker, Mode.ASYNC), len(list(Path("/dev/fd").iterdir()))
        assert await asyncio.gather(*(cache.get("k", local=True) for _ in range(100))) == [1] * 100
        assert len(list(Path("/dev/fd").iterdir())) < before + 50

    put(hosts.worker, 1)
    asyncio.run(main())


@pytest.mark.full
def test_a_late_response_does_not_lower_the_watermark() -> None:
    watermark = cache_connection._Watermark()
    watermark.renew(9, began=2, previous=0)
    watermark.renew(5, began=1, previous=0)
    assert (watermark.revision, watermark.time) == (9, 2)


@pytest.mark.full
def test_a_transaction_is_stale_only_if_its_path_says_so_and_it_only_reads(node: RaftNode) -> None:
    with leaderless() as alone:
        request, stale = alone._backend.handle().native.request, "/api/txn?consistency=stale"
        assert request("POST", stale, '{"then":[{"get":{"key":"a"}}]}', None, TIMEOUT)["succeeded"]
        with pytest.raises(RaftError):
            request("POST", "/api/txn", "{}", "stale", 0.1)
    with pytest.raises(BadRequestError, match="cannot be stale"):
        node._backend.handle().native.request("POST", stale, '{"then":[{"delete":{"key":"a"}}]}', None, None)


@pytest.mark.full
@pytest.mark.usefixtures("clock")
def test_an_entry_that_a_write_found_missing_stays_missing(hosts: Hosts) -> None:
    cache = cache_of(hosts.worker)
    for write in (lambda: cache.delete_matching("*"), lambda: cache.touch("k", 60)):
        put(hosts.worker, 1)
        with hosts.lagging():
            run_blocking(cache_of(hosts.leader_client).delete("k"))
            assert not run_blocking(write())
            assert get(hosts.worker) is None

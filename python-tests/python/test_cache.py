"""`Cache` follows a prefix through forks, compaction and outages, and reports when it is stale."""

import asyncio
import math
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncCache,
    AsyncRaftClient,
    Cache,
    CompactedError,
    Key,
    NotRunningError,
    RaftClient,
    RaftError,
    RaftNode,
)
from raft_py.testing import RaftCluster


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo(history_mib=4) as node:
        node["f/a"] = 1
        yield node


@pytest.fixture(params=["node", "client"])
def store(request: pytest.FixtureRequest, node: RaftNode) -> Iterator[RaftNode | RaftClient]:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield node if request.param == "node" else client


def test_a_cache_is_a_read_only_mapping(store: RaftClient) -> None:
    with Cache(store, "f/") as cache:
        assert (cache["f/a"], cache.get("f/b", default=2), "f/a" in cache, len(cache)) == (1, 2, True, 1)
        done = store.txn([], [Key("f/a").delete(), Key("f/b").set(None), Key("other").set(3)])
        eventually(lambda: cache.revision == done.revision, "it follows")
        assert (dict(cache), cache.is_stale) == ({"f/b": None}, False)
        with pytest.raises(KeyError):
            cache["f/a"]
        with pytest.raises(TypeError):
            cache["f/a"] = 1
        for n in range(20):
            store["f/b"] = n
            cache.refresh()
            assert cache["f/b"] == n
    assert (cache["f/b"], cache.is_stale) == (19, True)


@pytest.mark.full
def test_a_cache_reloads_after_compaction(store: RaftClient) -> None:
    for n in range(10):
        store[f"f/large/{n}"] = "x" * 500_000
    with Cache(store, "f/") as cache, store.watch("f/") as watch:
        store.delete(prefix="f/large/")
        with pytest.raises(CompactedError):
            watch.next(TIMEOUT)
        store["f/a"] = 2
        eventually(lambda: cache == {"f/a": 2} and not cache.is_stale, "it reloads")


@pytest.mark.full
def test_a_cache_follows_a_new_cluster(node: RaftNode, store: RaftClient) -> None:
    for n in range(10):
        node["f/a"] = n
    with Cache(store, "f/") as cache:
        node.stop()
        assert cache["f/a"] == 9
        node.start()
        for n in range(2):
            node["f/b"] = n
            eventually(lambda n=n: cache == {"f/b": n} and not cache.is_stale, "it follows")


@pytest.mark.full
def test_a_cache_that_never_loaded_does_not_look_empty() -> None:
    node = solo()
    cache = Cache(node, "f/")
    assert cache.is_stale
    with pytest.raises(NotRunningError):
        cache.get("f/a")
    with node:
        assert (cache.get("f/a"), cache.is_stale) == (None, False)
    assert cache.is_stale


@pytest.mark.full
def test_a_value_that_does_not_match_is_omitted(node: RaftNode, caplog: pytest.LogCaptureFixture) -> None:
    @dataclass
    class Flag:
        percent: int

    node["f/b"] = Flag(5)
    with Cache(node, "f/", model=Flag) as cache:
        assert cache == {"f/b": Flag(5)}
        node["f/b"], node["f/a"] = "text", Flag(7)
        eventually(lambda: cache == {"f/a": Flag(7)}, "it continues")
    assert caplog.text.count("omits") == 2


@pytest.mark.parametrize(
    ("setup", "kind"),
    [
        ("", "RaftClient"),
        ("", "AsyncRaftClient"),
        ("from gevent import monkey; monkey.patch_all()", "RaftClient"),
    ],
)
@pytest.mark.full
def test_a_cache_continues_in_forked_children(node: RaftNode, setup: str, kind: str) -> None:
    done = run(f"""
        {setup}
        client = RaftClient(["{node.address}"], timeout=30)
        cache = Cache({kind}(["{node.address}"], timeout=30), "f/").start()
        get = cache.get
        for _ in range(2):
            if child := os.fork():
                os.waitpid(child, 0)
                break
            signal.alarm(40)
            print(client.increment("f/a") == get("f/a"))
        latest = client.increment("f/a")
        while cache["f/a"] != latest:
            time.sleep(0.01)
        print(latest)
    """)
    assert (done.stdout.split(), done.stderr) == (["True", "True", "4", "5", "6"], "")


@pytest.mark.full
def test_an_async_cache_outlives_its_event_loop(node: RaftNode) -> None:
    client = AsyncRaftClient([node.address], timeout=TIMEOUT)
    cache = asyncio.run(AsyncCache(client, "f/").start())
    node["f/a"] = 2
    eventually(lambda: cache["f/a"] == 2, "it follows")
    asyncio.run(client.close())
    assert cache.is_stale
    with pytest.raises(NotRunningError):
        asyncio.run(cache.refresh())


@pytest.mark.full
@pytest.mark.parametrize(("fail", "recover", "count"), [("kill", "start", 2), ("pause", "resume", 3)])
def test_a_cache_is_stale_without_a_quorum(
    stable_cluster: Cluster, fail: str, recover: str, count: int
) -> None:
    cluster = stable_cluster
    cluster[0].set_eventually("f/a", 1)
    leader = cluster.wait_for_leader()
    failing = [leader, *cluster.others(leader)][:count]
    with RaftClient(cluster.endpoints.split(","), timeout=3) as client:
        caches = [Cache(client, "f/").start()]
        for member in failing:
            getattr(member, fail)()
        eventually(lambda: caches[0].is_stale, "it detects the outage")
        assert caches == [{"f/a": 1}]
        for member in failing:
            getattr(member, recover)()
        eventually(lambda: not caches[0].is_stale, "it recovers without a change")
        cluster.wait_healthy()
        cluster[0].set_eventually("f/a", 2)
        eventually(lambda: caches == [{"f/a": 2}], "it follows")
        caches.clear()
        # A blocking client closes unused connections during its next call.
        eventually(
            lambda: client.keys() and not any(it.metrics()["raft_watchers"] for it in cluster),
            "its watch ends with it",
        )


@pytest.mark.full
def test_the_cache_of_a_node_is_stale_without_a_quorum() -> None:
    with RaftCluster() as nodes, Cache(nodes[0], "f/") as cache:
        nodes[0]["f/a"] = 1
        eventually(lambda: cache == {"f/a": 1} and not cache.is_stale, "it follows")
        nodes[1].stop()
        nodes[2].stop()
        eventually(lambda: cache.is_stale, "it detects the outage")
        assert cache == {"f/a": 1}


@pytest.mark.full
def test_module_level_recipes_work_in_the_workers_of_a_node(tmp_path: Path) -> None:
    done = run(f"""
        node = solo(data_dir={str(tmp_path)!r}, workers=True, request_timeout=30)
        cache, queue, semaphore = Cache(node, "f/"), Queue(node, "q"), Semaphore(node, "s", 1)
        node.start()
        for n in range(1, 3):
            queue.put(len(cache))
            if os.fork() == 0:
                signal.alarm(40)
                cache.start()
                with semaphore, queue.claim() as job:
                    job.ack([Key("f/done").increment()])
                while cache.get("f/done") != n:
                    time.sleep(0.01)
                sys.exit()
            print(os.wait()[1])
    """)
    assert (done.stdout, done.stderr) == ("0\n0\n", "")


@pytest.mark.full
def test_a_closed_cache_can_be_started_again(node: RaftNode) -> None:
    """A lifespan handler runs once for each test of a web application."""
    blocking, awaited = Cache(node, "f/"), AsyncCache(node, "f/")

    async def lifespan(n: int) -> None:
        node["f/a"] = n
        with blocking:
            async with awaited:
                assert [(it["f/a"], it.is_stale) for it in (blocking, awaited)] == [(n, False)] * 2
                node["f/b"] = n
                eventually(lambda: blocking.get("f/b") == awaited.get("f/b") == n, "they follow")

    for n in range(2):
        asyncio.run(lifespan(n))


@pytest.mark.parametrize("is_async", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_start_can_wait_for_the_cluster_until_the_cache_is_closed(is_async: bool) -> None:
    def start(cache: Cache | AsyncCache, **options: float) -> asyncio.Future[Cache | AsyncCache]:
        call = cache.start(**options) if is_async else asyncio.to_thread(cache.start, **options)
        return asyncio.ensure_future(call)

    async def main() -> None:
        flags, closed, impatient = ((AsyncCache if is_async else Cache)(client, "f/") for _ in range(3))
        starting, given_up = (start(cache, retry_for=math.inf) for cache in (flags, closed))
        for options in ({}, {"retry_for": 0.5}):
            with pytest.raises(RaftError):
                await start(impatient, **options)
        closed.close()
        with pytest.raises(NotRunningError, match="is closed"):
            await asyncio.wait_for(given_up, TIMEOUT)
        with RaftNode("a", port, single=True, ephemeral=True):
            assert await asyncio.wait_for(starting, TIMEOUT) is flags
            assert dict(flags) == {}

    (port,) = free_ports(1)
    with RaftClient([f"127.0.0.1:{port}"], timeout=0.5) as client:
        asyncio.run(main())


@pytest.mark.parametrize("retry_for", [None, "5", -1, math.nan])
def test_a_start_refuses_an_invalid_duration(retry_for: object) -> None:
    with solo() as client, pytest.raises((TypeError, RaftError), match="retry_for is"):
        Cache(client, "f/").start(retry_for=retry_for)

"""The TTLs of keys, and keys that are not UTF-8, through a node and through clients."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_harness.releases import previous_server
from raft_py import AsyncRaftClient, BadRequestError, Batch, ConflictError, Key, RaftClient, RaftNode

LONG = 100_000


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.fixture(params=["node", "client"])
def store(request: pytest.FixtureRequest, node: RaftNode) -> Iterator[RaftNode | RaftClient]:
    node.delete(prefix="")
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield node if request.param == "node" else client


def check_changes_of_a_ttl(store: RaftNode | RaftClient) -> None:
    assert (store.ttl("k"), store.set_ttl("k", LONG), store.set_ttl("k", None)) == (None, False, False)
    assert "k" not in store
    for value in (None, b"\xff", {"a": [1.5]}):
        store.set("k", value)
        assert store.ttl("k") == math.inf
        for ttl in (LONG, 3 * LONG, LONG):
            assert store.set_ttl("k", ttl)
            assert ttl / 2 < store.ttl("k") <= ttl
        assert store.set_ttl("k", None)
        assert (store.ttl("k"), store["k"]) == (math.inf, value)
    assert store.set_ttl("k", 0.01)
    eventually(lambda: store.ttl("k") is None, "the key expires")
    assert [store.increment("n", 2, ttl=ttl) for ttl in (LONG, 0.001)] == [2, 4]
    assert store.ttl("n") > LONG / 2


def test_a_ttl_is_read_changed_and_removed(store: RaftNode | RaftClient) -> None:
    check_changes_of_a_ttl(store)


@pytest.mark.long
@pytest.mark.deadline(3600)
def test_ttls_work_with_the_previous_release(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        cluster[0].binary = previous_server()
        with RaftClient([cluster.start().endpoints], timeout=60) as client:
            check_changes_of_a_ttl(client)


@pytest.mark.full
def test_a_new_ttl_does_not_send_the_value(tmp_path: Path) -> None:
    create = partial(RaftNode, "a", free_ports(1)[0], single=True, data_dir=tmp_path, request_timeout=TIMEOUT)
    with create() as node:
        node["k"] = bytes(5000)
    with create(max_value_bytes=4096) as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        assert client.set_ttl("k", LONG)
        assert node.set_ttl("k", None)


@pytest.mark.full
def test_a_new_ttl_detaches_only_its_key_from_a_lease(store: RaftNode | RaftClient) -> None:
    with store.lease(LONG) as lease:
        store.txn([], [Key(key).set(1, lease=lease) for key in "abc"])
        assert LONG / 2 < store.ttl("a") <= LONG
        assert store.set_ttl("a", None)
        assert store.set_ttl("b", LONG)
    assert store.keys() == ["a", "b"]


@pytest.mark.full
def test_changing_a_ttl_loses_no_concurrent_write(store: RaftNode | RaftClient) -> None:
    def count(_: int) -> int:
        return store.increment("n", ttl=LONG) * store.set_ttl("n", LONG)

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(count, range(24))) == list(range(1, 25))


@pytest.mark.full
def test_an_increment_sets_its_ttl_only_when_it_creates_the_key(store: RaftNode | RaftClient) -> None:
    store.set("permanent", 0)
    store.set("text", "1")
    assert (store.increment("permanent", ttl=0.001), store.ttl("permanent")) == (1, math.inf)
    assert store.increment("n", -3, ttl=0.01) == -3
    eventually(lambda: "n" not in store, "the counter expires")
    with pytest.raises(ConflictError):
        store.increment("text", ttl=LONG)
    batch = Batch()
    for key in ("n", "permanent", "m", "n"):
        batch.add(store.increment, key, 5, ttl=LONG)
    assert batch.execute() == [5, 6, 5, 10]
    assert [store.ttl(key) <= LONG for key in ("n", "m", "permanent")] == [True, True, False]


@pytest.mark.full
def test_invalid_arguments_change_nothing(store: RaftNode | RaftClient) -> None:
    revision = store.set("k", 1)
    for ttl in (0, -1, math.inf, math.nan, 20 * 365 * 86_400):
        for key in ("k", "missing"):
            with pytest.raises(BadRequestError, match=r"(?i)ttl"):
                store.set_ttl(key, ttl)
            with pytest.raises(BadRequestError, match=r"(?i)ttl"):
                store.increment(key, ttl=ttl)
    for call in (lambda: store.increment("missing", 2**63, ttl=1), lambda: store.set_ttl("", 1)):
        with pytest.raises(BadRequestError):
            call()
    with pytest.raises(TypeError):
        store.increment("missing", 1.5, ttl=1)
    assert [(item.key, item.revision) for item in store.items()] == [("k", revision)]


def test_binary_keys_are_listed_and_can_be_used(store: RaftNode | RaftClient) -> None:
    names = [key.decode(errors="surrogateescape") for key in (b"b/a", "b/é".encode(), b"b/\xfe", b"b/\xff")]
    store.txn([], [Key(name).set(0) for name in [*names, "c"]])
    assert store.keys("b/") == names == [item.key for item in store.items("b/")]
    for name in names:
        revision = store.set(name, b"x")
        assert (store[name], store.item(name).revision) == (b"x", revision)
        assert store.set_ttl(name, LONG)
        assert store.ttl(name) <= LONG
        assert (store.delete(name), store.delete(name), store.get(name)) == (True, False, None)


@pytest.mark.long
def test_a_page_of_keys_may_end_with_a_binary_key(store: RaftNode | RaftClient) -> None:
    names = [f"{n:05}\udcff" for n in range(10_002)]
    store.txn([], [Key(name).set(0) for name in names])
    assert store.keys() == names


@pytest.mark.full
def test_the_async_client_has_the_same_calls(node: RaftNode) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            key = "async/\udc80"
            assert await client.increment(key, ttl=LONG) == 1
            assert await client.ttl(key) <= LONG
            assert await client.set_ttl(key, None)
            assert (await client.ttl(key), await client.get(key)) == (math.inf, 1)
            assert await client.keys("async/") == [key]

    asyncio.run(main())

"""Large bytes with a TTL or a revision are sent without Base64, and have the same results."""

import math
import os
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from unittest import mock

import pytest
from raft_harness import TIMEOUT, MakeCluster, eventually
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import solo
from raft_py import BadRequestError, ConditionFailedError, RaftClient, TooLargeError
from raft_py._adapters.cache import SharedCache
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._coroutines import Mode, run_blocking

LARGE = os.urandom(100_000)
_FULL = pytest.mark.full


@pytest.fixture(params=["client", pytest.param("node", marks=_FULL), pytest.param("older", marks=_FULL)])
def store(request: pytest.FixtureRequest) -> Iterator[Any]:
    version = 9 if request.param == "older" else 10
    with ExitStack() as stack:
        node = stack.enter_context(solo(max_cluster_version=version, max_value_bytes=200_000))
        eventually(lambda: node.status()["level"] == version, "the cluster has its version")
        client = stack.enter_context(RaftClient([node.address], timeout=TIMEOUT))
        yield node if request.param == "node" else client


def test_a_large_value_gets_its_ttl_and_its_condition(store: Any) -> None:
    first = store.set("a/../é?", LARGE, ttl=600)
    assert (store.item("a/../é?"), 500 < store.ttl("a/../é?") <= 600) == ((LARGE, first), True)
    second = store.set("a/../é?", LARGE[1:], if_revision=first)
    with pytest.raises(ConditionFailedError) as caught:
        store.set("a/../é?", LARGE, if_revision=first, ttl=600)
    assert (caught.value.current.value, caught.value.current.revision) == (LARGE[1:], second)
    assert store.ttl("a/../é?") == math.inf
    with pytest.raises(TooLargeError):
        store.set("refused", LARGE * 3, ttl=600)
    with pytest.raises(BadRequestError):
        store.set("", LARGE, ttl=600)
    store.set("binary \udcff", LARGE, ttl=600)
    assert store.keys() == ["a/../é?", "binary \udcff"]


@pytest.mark.full
def test_touching_a_large_entry_loses_no_concurrent_write(
    store: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read_then_overwrite(self: CacheConnection, key: str) -> Any:
        monkeypatch.undo()
        item = await self.item(key)
        await cache.set_or_raise("entry", LARGE[1:], 10_000)
        return item

    cache = SharedCache(connection := CacheConnection(store, Mode.BLOCKING), "cache/")
    run_blocking(cache.set_or_raise("entry", LARGE, None))
    monkeypatch.setattr(CacheConnection, "item", read_then_overwrite)
    assert run_blocking(cache.touch("entry", 600))
    (stored,) = store.items("cache/")
    assert connection._watermark.revision == stored.revision
    assert 500 < store.ttl(stored.key) < 700
    assert run_blocking(cache.get("entry")) == LARGE[1:]


@pytest.mark.full
def test_a_client_sends_a_large_value_as_it_is(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    eventually(lambda: node.http.get("/api/status").json()["level"] >= 10, "the cluster has its version")
    with (
        ThrottlingProxy(node.port, math.inf) as proxy,
        mock.patch.object(proxy, "_changed", wraps=proxy._changed) as forward,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        client.set("large", LARGE, ttl=600)
    assert LARGE in b"".join(call.args[0] for call in forward.call_args_list)
    for ttl_ms in ("0", "soon", str(10**15)):
        assert node.http.request("PUT", f"/api/raw/refused?ttl_ms={ttl_ms}", b"value").status == 400


@pytest.mark.full
def test_the_wait_for_the_cluster_version_counts_for_the_timeout(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    eventually(lambda: node.status()["level"] >= 10, "the cluster has its version")
    sent = bytearray()

    def delay_status(request: bytes) -> bytes:
        if b"/api/status" in request:
            time.sleep(1)
        sent.extend(request)
        return request

    with (
        ThrottlingProxy(node.port, math.inf) as proxy,
        mock.patch.object(proxy, "_changed", delay_status),
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=30) as client,
    ):
        client.set("large", LARGE, ttl=600)
    (timeout_ms,) = re.findall(rb"/api/raw/large\S*timeout_ms=(\d+)", sent)
    assert int(timeout_ms) <= 29_000

"""The lock behind the Django backend's `cache.lock`."""

from __future__ import annotations

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from raft_harness import TIMEOUT
from raft_py import BadRequestError, ConflictError, RaftNode
from raft_py._adapters import cache_entries
from raft_py._adapters.cache import SharedCache
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._adapters.cache_lock import CacheLock
from raft_py._coroutines import Mode, run_blocking
from raft_py._kv import composite_requests

KEY = cache_entries.key_of("c/", "name")


@pytest.fixture(autouse=True)
def _without_redis(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "redis.exceptions", None)


def lock_of(node: RaftNode, timeout: float | None = None, wait: float = TIMEOUT) -> CacheLock:
    return CacheLock(CacheConnection(node, Mode.BLOCKING), KEY, "name", timeout, 0.005, True, wait, True)


def test_threads_that_share_a_lock_exclude_each_other(node: RaftNode) -> None:
    lock = lock_of(node)

    def increment(_: int) -> None:
        assert not lock.owned()
        with lock:
            node["count"] = node.get("count", 0) + 1

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(12)))
    assert (node["count"], lock.locked()) == (12, False)


@pytest.mark.full
def test_an_owner_that_has_timed_out_cannot_change_the_lock(node: RaftNode) -> None:
    first, second = lock_of(node, 0.05), lock_of(node)
    assert (first.acquire(), second.acquire(token="second")) == (True, True)
    for call in (first.reacquire, lambda: first.extend(5), first.release):
        with pytest.raises(ConflictError, match="no longer held"):
            call()
    assert (first.owned(), second.owned(), first.acquire(blocking=False)) == (False, True, False)
    with pytest.raises(ConflictError, match="not acquired in time"), lock_of(node, wait=0.02):
        pass
    first.do_release("second")
    assert not second.locked()


@pytest.mark.full
def test_a_timeout_is_extended_or_replaced(node: RaftNode) -> None:
    def remaining() -> float:
        request = composite_requests.remaining_time(next(node.items(KEY)).lease)
        return round(run_blocking(CacheConnection(node, Mode.BLOCKING).send(request)), -3)

    with lock_of(node, 1000) as lock:
        assert (lock.extend(2000), remaining()) == (True, 3000)
        assert (lock.extend(2000, replace_ttl=True), remaining()) == (True, 2000)
        assert (lock.reacquire(), remaining()) == (True, 1000)
    with lock_of(node) as lock, pytest.raises(ConflictError, match="has no timeout"):
        lock.extend(5)
    with pytest.raises(BadRequestError):
        lock_of(node, -1).acquire()


@pytest.mark.full
def test_only_a_deletion_ends_a_lock_early(node: RaftNode, monkeypatch: pytest.MonkeyPatch) -> None:
    cache, lock = SharedCache(CacheConnection(node, Mode.BLOCKING), "c/", 10_000), lock_of(node, 1000)
    lock.acquire()
    monkeypatch.setattr(cache_entries, "time", SimpleNamespace(time=lambda: time.time() + 5000))
    for n in range(5):
        run_blocking(cache.set_or_raise(str(n), bytes(6000), None))
    assert not lock_of(node).acquire(blocking=False)
    assert (run_blocking(cache.delete("name")), lock.locked()) == (True, False)


@pytest.mark.full
def test_errors_are_those_of_redis_if_it_is_installed(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "redis.exceptions", SimpleNamespace(LockError=LookupError))
    with pytest.raises(LookupError, match="acquire it first"):
        lock_of(node).release()

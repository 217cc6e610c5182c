"""The rate limits behind the storages for `limits`. `test_docs_adapters.py` tests them with that package."""

from __future__ import annotations

import asyncio
import itertools
import time
from types import SimpleNamespace

import pytest
from raft_harness import eventually
from raft_harness.python_binding import leaderless
from raft_py import RaftNode
from raft_py._adapters import rate_limits
from raft_py._adapters.connection import Connection
from raft_py._adapters.rate_limits import RateLimits
from raft_py._coroutines import Mode, run_blocking
from raft_py.testing import RaftCluster

LONG = 100_000
STRATEGIES = ["fixed", "moving", "sliding"]


def limits_on(node: RaftNode, mode: Mode = Mode.BLOCKING) -> RateLimits:
    return RateLimits(Connection(node, mode), "l/")


async def hit(limits: RateLimits, strategy: str, limit: int, expiry: float, cost: int = 1) -> bool:
    if strategy == "fixed":
        return await limits.incr("k", expiry, cost) <= limit
    acquire = limits.acquire_entry if strategy == "moving" else limits.acquire_sliding_window_entry
    return await acquire("k", limit, expiry, cost)


@pytest.mark.full
def test_limits_are_exact_across_hosts_with_skewed_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    skews = itertools.cycle([0, 10 * LONG, -10 * LONG])
    monkeypatch.setattr(rate_limits, "time", SimpleNamespace(time=lambda: time.time() + next(skews)))

    async def admitted(strategy: str, cost: int) -> int:
        hosts = [limits_on(node, Mode.ASYNC) for node in cluster]
        await hosts[0].clear("k")
        return sum(await asyncio.gather(*(hit(host, strategy, 31, LONG, cost) for host in hosts * 15)))

    with RaftCluster(request_timeout=60) as cluster:
        for strategy in STRATEGIES:
            assert [asyncio.run(admitted(strategy, cost)) for cost in (1, 3, 32)] == [31, 10, 0], strategy


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.full
def test_a_limit_admits_no_more_per_window_and_leaves_no_keys(node: RaftNode, strategy: str) -> None:
    limits, expiry, began = limits_on(node), 0.1, time.monotonic()
    for _ in range(8):
        eventually(lambda: run_blocking(hit(limits, strategy, 2, expiry)), "a hit is admitted", 60, 0.005)
    assert time.monotonic() - began >= 2.9 * expiry
    eventually(lambda: node.keys() == [], "the keys expire")


@pytest.mark.full
def test_hits_leave_a_moving_window_in_order(node: RaftNode) -> None:
    limits = limits_on(node)
    assert [run_blocking(hit(limits, "moving", 10, LONG, cost)) for cost in (4, 5, 2)] == [True, True, False]
    node.delete(node.keys("l/k#hits/")[0])
    node.delete("l/k#renewed")
    node.set_ttl("l/k#total", LONG)
    start, count = run_blocking(limits.get_moving_window("k", LONG))
    assert (start, count) == (pytest.approx(time.time(), abs=1000), 5)
    assert [run_blocking(hit(limits, "moving", 10, LONG, cost)) for cost in (6, 5, 1)] == [False, True, False]
    assert node.ttl("l/k#total") > 2 * LONG


@pytest.mark.full
def test_a_sliding_window_weighs_the_previous_one(node: RaftNode) -> None:
    limits = limits_on(node)
    assert run_blocking(hit(limits, "sliding", 10, LONG, 10))
    node.set_ttl("l/k#latest", 0.35 * LONG)
    assert [run_blocking(hit(limits, "sliding", 10, LONG, cost)) for cost in (8, 6, 1, 1)] == [0, 1, 1, 0]
    window = run_blocking(limits.get_sliding_window("k", LONG))
    assert window == pytest.approx((10, 0.35 * LONG, 7, 1.35 * LONG), rel=0.01)


def test_clearing_a_limit_leaves_the_others(node: RaftNode) -> None:
    limits, names = limits_on(node), ["a", "a/b", "a#", "x" * 5000]
    node["other"] = 1
    for name in names:
        run_blocking(limits.incr(name, LONG, 2))
    run_blocking(limits.clear("a"))
    assert [run_blocking(limits.get(name)) for name in names] == [0, 2, 2, 2]
    ends = [run_blocking(limits.get_expiry(name)) - time.time() for name in names[:2]]
    assert ends == pytest.approx([0, LONG], abs=1000)
    assert (run_blocking(limits.reset()), node.keys()) == (3, ["other"])


@pytest.mark.full
def test_the_check_needs_a_leader(node: RaftNode) -> None:
    with leaderless(request_timeout=0.05) as alone:
        assert [run_blocking(limits_on(it).check()) for it in (node, alone)] == [True, False]

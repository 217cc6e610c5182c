"""The release of a lost lock raises, unless the program has provided for the loss."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.preload import library
from raft_harness.python_binding import run
from raft_py import (
    AsyncLock,
    AsyncSemaphore,
    Election,
    LeaseNotFoundError,
    Lock,
    RaftClient,
    RaftNode,
    Semaphore,
)


def run_block(lock: Any, work: Callable[[Any], object]) -> None:
    async def run_async() -> None:
        async with lock as held:
            work(held)

    if hasattr(lock, "__aenter__"):
        asyncio.run(run_async())
    else:
        with lock as held:
            work(held)


@pytest.fixture(params=[Lock, AsyncLock, Semaphore, AsyncSemaphore])
def new_lock(request: pytest.FixtureRequest, node: RaftNode) -> Callable[..., Any]:
    permits = [2] if "Semaphore" in request.param.__name__ else []
    return lambda **options: request.param(node, "stock", *permits, **options)


def test_a_block_that_has_lost_its_lock_raises(node: RaftNode, new_lock: Callable[..., Any]) -> None:
    lock = new_lock()
    with pytest.raises(LeaseNotFoundError, match=f"the {type(lock).__name__} stock was lost"):
        run_block(lock, lambda _: node.delete(prefix="stock/"))
    run_block(lock, lambda _: None)


def test_on_lost_accepts_the_loss(node: RaftNode, new_lock: Callable[..., Any]) -> None:
    run_block(new_lock(on_lost=lambda: None), lambda _: node.delete(prefix="stock/"))


@pytest.mark.parametrize("fence", ["guard", "token"])
def test_a_fence_accepts_the_loss(node: RaftNode, new_lock: Callable[..., Any], fence: str) -> None:
    run_block(new_lock(), lambda held: (getattr(held, fence), node.delete(prefix="stock/")))


@pytest.mark.full
def test_a_program_that_has_seen_the_loss_gets_no_error(node: RaftNode) -> None:
    with Lock(node, "stock") as lock:
        node.delete(prefix="stock/")
        eventually(lambda: not lock.is_held, "it is lost")


@pytest.mark.parametrize("error", [KeyboardInterrupt, asyncio.CancelledError])
def test_the_error_replaces_no_other(node: RaftNode, new_lock: Any, error: type[BaseException]) -> None:
    def work(_: object) -> None:
        node.delete(prefix="stock/")
        raise error

    with pytest.raises(error):
        run_block(new_lock(), work)


@pytest.mark.full
def test_a_former_holder_gets_the_error_and_its_successor_none(
    node: RaftNode, caplog: pytest.LogCaptureFixture
) -> None:
    lock = Lock(node, "stock")
    assert lock.acquire()
    node.delete(prefix="stock/")
    eventually(lambda: "was lost" in caplog.text, "it is lost")
    with ThreadPoolExecutor(1) as successor:
        assert successor.submit(lock.acquire).result(TIMEOUT)
        with pytest.raises(LeaseNotFoundError):
            lock.release()
        successor.submit(lock.release).result(TIMEOUT)


def test_resigning_and_a_closed_client_raise_nothing(node: RaftNode) -> None:
    election = Election(node, "stock")
    assert election.campaign()
    node.delete(prefix="stock/")
    election.resign()
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        lock = Lock(client, "stock")
        assert lock.acquire()
    lock.release()


def test_a_lock_that_is_released_just_after_its_grant_is_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread that has granted the lease continues only when the release has begun."""
    monkeypatch.setenv("LD_PRELOAD", str(library("slow_background")))
    done = run("""
        import asyncio
        async def hold(client):
            async with AsyncLock(client, "stock", TIMEOUT):
                # This blocks the event loop between the end of the renewal and the revocation.
                asyncio.get_running_loop().call_soon(time.sleep, 0.5)
        with solo() as node, RaftClient([node.address], timeout=TIMEOUT) as client:
            asyncio.run(hold(client))
    """)
    assert (done.returncode, done.stderr) == (0, "")

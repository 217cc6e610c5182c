"""The first call of an object after a start waits until its node has restored its snapshot.

The table of node states checks the results of such calls. These tests interrupt the wait, and count its cost.
"""

import asyncio
import gc
import time
from decimal import Decimal

import pytest
from raft_harness import TIMEOUT
from raft_harness.held_counter import HeldCounter
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import run
from raft_harness.skip_report import require_packages
from raft_py import NoLeaderError, NotRunningError, RaftNode, call_async, latest
from raft_py._node.local_node import LocalNode

pytestmark = pytest.mark.full


@pytest.fixture
def counter():
    return HeldCounter()


@pytest.fixture
def node(tmp_path, counter):
    """A stopped node whose snapshot has the count 1."""
    (port,) = free_ports(1)
    node = RaftNode("a", port, single=True, data_dir=tmp_path, state_machine=counter, request_timeout=TIMEOUT)
    with node:
        counter.add()
        node.snapshot()
    yield node
    node.stop()


def test_each_start_makes_one_call_wait(node, counter, monkeypatch):
    waits = []
    await_start = LocalNode.await_start
    monkeypatch.setattr(LocalNode, "await_start", lambda *given: waits.append(1) or await_start(*given))
    for starts in (1, 2):
        with node:
            for _ in range(5):
                counter.add()
        assert len(waits) == starts


def test_the_wait_ends_5_seconds_after_the_request_timeout_without_effect(node, counter, tmp_path):
    impatient = HeldCounter()
    port = int(node.address.rpartition(":")[2])
    other = RaftNode("a", port, single=True, data_dir=tmp_path, state_machine=impatient, request_timeout=0.2)
    with HeldCounter.held():
        other.start(timeout=2)
        for call in (impatient.add, lambda: asyncio.run(call_async(impatient.add))):
            began = time.monotonic()
            with pytest.raises(NoLeaderError, match="still starting") as raised:
                call()
            assert time.monotonic() - began > 5  # A busy host can only make it longer.
            assert not raised.value.maybe_happened
            assert "first call latest()" in str(raised.value)
    assert latest(impatient, timeout=TIMEOUT).count == 1
    other.stop()
    with node:
        assert counter.add() == 2


def test_the_wait_accepts_a_request_timeout_that_is_no_float(node, tmp_path):
    counter = HeldCounter()
    port = int(node.address.rpartition(":")[2])
    timeout = Decimal(TIMEOUT)
    other = RaftNode(
        "a", port, single=True, data_dir=tmp_path, state_machine=counter, request_timeout=timeout
    )

    async def call_during_restore():
        with HeldCounter.held():
            other.start(timeout=2)
            call = asyncio.ensure_future(call_async(counter.add))
            await asyncio.sleep(0.05)
        return await call

    try:
        assert asyncio.run(call_during_restore()) == 2
    finally:
        other.stop()


def test_a_stop_fails_the_waiting_calls_without_effect(node, counter, caplog):
    async def call_and_stop():
        cancelled = asyncio.ensure_future(call_async(counter.add))
        await asyncio.sleep(0.05)
        calls = [asyncio.ensure_future(call_async(counter.add)) for _ in range(3)]
        await asyncio.sleep(0.05)
        cancelled.cancel()
        node.stop()
        return await asyncio.gather(*calls, return_exceptions=True)

    with HeldCounter.held(until=lambda: not node._backend.is_open):
        node.start(timeout=2)
        errors = asyncio.run(call_and_stop())
    assert [(type(it), it.maybe_happened) for it in errors] == [(NotRunningError, False)] * 3
    gc.collect()
    assert "never retrieved" not in caplog.text
    with node:
        assert counter.add() == 2


def test_other_greenlets_run_while_the_first_call_waits(node, tmp_path):
    require_packages("gevent")
    program = f"""
import gevent, gevent.monkey; gevent.monkey.patch_all()
sys.path.append({str(PYTHON_TESTS)!r})
from raft_harness.held_counter import HeldCounter

gevent.get_hub()  # gevent can deadlock if two threads create its first hubs at once, as `restore` would.
counter = HeldCounter()
port = {node.address.rpartition(":")[2]}
node = RaftNode("a", port, single=True, data_dir={str(tmp_path)!r}, state_machine=counter, request_timeout=10)
has_run = []
with HeldCounter.held(until=lambda: has_run):
    node.start(timeout=2)
    gevent.spawn(has_run.append, True)
    print(counter.add())
node.stop()
"""
    done = run(program, 120)
    assert done.stdout == "2\n", done.stderr

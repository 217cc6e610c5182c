"""A program never reads the initial state of an object whose data is on its node's disk."""

import asyncio
import threading
import time

import pytest
from raft_harness import TIMEOUT
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import FailedError, NoLeaderError, RaftNode, call_async, latest, replicated


def bans(before_restore=lambda: None):
    class Bans:
        def __init__(self):
            self.banned = []

        @replicated
        def ban(self, name):
            self.banned.append(name)

        def restore(self, state):
            before_restore()
            self.banned = state["banned"]

    return Bans()


@pytest.fixture
def node_with(tmp_path, monkeypatch):
    """Creates a single node whose snapshot bans eve."""
    with solo(data_dir=tmp_path, shared={"bans": (first := bans())}) as node:
        first.ban("eve")
        node.snapshot()
    monkeypatch.setattr("raft_py._node.local_node._REPLAY_SECONDS", 0.2)
    return lambda it, timeout=TIMEOUT: RaftNode(
        "solo", node.port, single=True, data_dir=tmp_path, shared={"bans": it}, request_timeout=timeout
    )


def test_a_restarted_member_has_its_state_without_a_quorum(tmp_path):
    ports = dict(zip("ab", free_ports(2), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}

    def member(name, it):
        options = {"data_dir": tmp_path / name, "shared": {"bans": it}, "request_timeout": TIMEOUT}
        return RaftNode(name, ports[name], peers=peers, **options)

    with member("a", bans()), member("b", first := bans()):
        first.ban("eve")
    second = bans(lambda: time.sleep(0.3))
    kind = type(second)
    with member("b", second).start(timeout=TIMEOUT):
        assert (type(second), second.banned) == (kind, ["eve"])


def test_a_read_waits_for_a_slow_restore(node_with):
    may_restore = threading.Event()
    it = bans(may_restore.wait)
    kind = type(it)
    with node_with(it):
        threading.Timer(0.2, may_restore.set).start()
        assert it.banned == ["eve"]
        assert type(it) is kind


@pytest.mark.full
def test_a_read_times_out_during_a_restore(node_with):
    may_restore = threading.Event()
    with node_with(it := bans(may_restore.wait), timeout=0.5):
        try:
            with pytest.raises(NoLeaderError, match=r"has not been restored yet.*during its import"):
                _ = it.banned
        finally:
            may_restore.set()
        assert latest(it, timeout=TIMEOUT).banned == ["eve"]


@pytest.mark.full
def test_awaited_calls_do_not_block_their_loop_during_a_restore(node_with):
    async def main():
        asyncio.get_running_loop().call_later(0.2, may_restore.set)
        await asyncio.gather(call_async(latest, it), call_async(it.ban, "mallory"))

    may_restore = threading.Event()
    with node_with(it := bans(lambda: may_restore.wait(TIMEOUT) or 1 / 0)):
        asyncio.run(main())
        assert it.banned == ["eve", "mallory"]


@pytest.mark.parametrize("is_same_node", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_read_raises_after_a_failed_restore_until_a_start_succeeds(node_with, is_same_node):
    divisor = 0
    it = bans(lambda: 1 / divisor)
    kind = type(it)
    with node_with(it) as node:
        with pytest.raises(FailedError, match="ZeroDivisionError"):
            _ = it.banned
        node.set("store", "works")
    divisor = 1
    with node if is_same_node else node_with(it):
        assert it.banned == ["eve"]
        assert type(it) is kind

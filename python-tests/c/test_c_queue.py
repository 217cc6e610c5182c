"""Completion queues in C: the cases in raft-ffi/tests/queue.c, and those that need a failing cluster."""

import ctypes
import json
import select
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from raft_harness import MakeCluster
from raft_harness.c_node import CNode
from raft_harness.c_toolchain import VALGRIND, prefix, program, require_tools, run
from raft_harness.cluster import Cluster, Node
from raft_harness.libraft import SINCE_NOW, STATUS, Event, Library, key_range
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.deadline(600)

# Each process adds another power of this, so a sum shows how many commands of each were applied.
BASE = 1_000_000


@pytest.mark.parametrize(
    "under", [[], pytest.param(VALGRIND, marks=pytest.mark.long)], ids=["plain", "valgrind"]
)
def test_every_use(under: list[str], tmp_path: Path) -> None:
    require_tools(*under[:1])
    source = REPOSITORY / "raft-ffi/tests/queue.c"
    executable = prefix().compile(source, tmp_path / "queue", "cc", "-std=c11", "-g")
    assert (
        run(*under, executable, *map(str, free_ports(2)), cwd=tmp_path, timeout=500 if under else TIMEOUT)
        == "every use\n"
    )


class EventLoopNode(CNode):
    """A node that runs examples/c/event_loop.c."""

    @property
    def amount(self) -> int:
        return int(BASE ** self.cluster.nodes.index(self))

    def command(self) -> list[str | Path]:
        arguments = [str(self.amount), self.node_id, str(self.port), self.cluster.peers]
        return ["env", f"RAFT_ENDPOINTS={self.cluster.endpoints}", program("event_loop"), *arguments]

    def counts(self) -> list[int]:
        """For each response, how many commands of this process had been applied."""
        lines = self._lines()
        assert all(map(str.isdigit, lines)), f"{self}: {[line for line in lines if not line.isdigit()][:3]}"
        return [int(line) // self.amount % BASE for line in lines]

    def check(self, further: int) -> None:
        """Waits for more responses. A command that was applied twice would leave a gap in the counts."""
        wanted = set(range(1, len(self.counts()) + further))
        eventually(lambda: wanted <= set(self.counts()), f"{self} has all answers up to {len(wanted)}")
        counts = self.counts()
        assert len(set(counts)) == len(counts)


class EventLoopCluster(Cluster):
    """A cluster of them."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [EventLoopNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


@pytest.mark.full
def test_the_example_applies_each_command_once_when_the_leader_is_killed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=EventLoopCluster).start()
    adders = [node for node in cluster if isinstance(node, EventLoopNode)]
    for adder in adders:
        adder.check(10)
    # Commands pile up at the leader, so that some are certain to be in flight.
    leader = cluster.wait_for_leader()
    leader.pause()
    survivors = [adder for adder in adders if adder is not leader]
    eventually(lambda: survivors[0].metrics()['raft_limit_used{limit="requests"}'] > 0, "commands wait")
    leader.kill()
    for adder in survivors:
        adder.check(50)
    for adder in survivors:
        assert adder.process
        assert adder.process.child.stdin
        adder.process.child.stdin.close()
        assert adder.process.wait() == 0


class Entry(ctypes.Structure):
    """The first fields of raft_entry."""

    _fields_ = (("key", ctypes.c_char_p), ("others", ctypes.c_uint64 * 5), ("version", ctypes.c_uint64))


class Result(ctypes.Structure):
    """The first fields of raft_result."""

    _fields_ = (
        ("revision", ctypes.c_uint64),
        ("count", ctypes.c_size_t),
        ("entries", ctypes.POINTER(ctypes.POINTER(Entry))),
    )


def _events(raft: Library, queue: int) -> Iterator[tuple[str, Any]]:
    """The status of each event, and its value or its changed keys. No event is the last."""
    names = {number: name for name, number in STATUS.items()}
    event = Event(size=ctypes.sizeof(Event))
    while True:
        while not raft.raft_queue_next(queue, ctypes.addressof(event)):
            assert select.select([raft.raft_queue_fd(queue)], [], [], TIMEOUT)[0], "no event came"
        assert event.more, raft.message()
        value = json.loads(ctypes.string_at(raft.raft_value_json(event.value))) if event.value else None
        if event.result:
            result = Result.from_address(event.result)
            value = [(entry[0].key, entry[0].version) for entry in result.entries[: result.count]]
        raft.raft_value_free(event.value)
        raft.raft_result_free(event.result)
        yield names[event.status], value


@pytest.mark.full
def test_watches_continue_after_an_outage(make_cluster: MakeCluster) -> None:
    """Those of a client, and those of a node in this process that is the third member."""
    cluster = make_cluster()
    first, second, third = cluster
    first.start()
    second.start()
    raft = Library(prefix().library)
    config = raft.made("raft_node_config_new", third.node_id.encode(), third.port)
    raft.ok("raft_node_config_set_peers", config, cluster.peers.encode())
    raft.ok("raft_node_config_set_data_dir", config, bytes(third.data))
    raft.ok("raft_node_config_set_request_timeout_ms", config, 1000)
    node = raft.made("raft_node_open", config)
    raft.raft_node_config_free(config)
    raft.ok("raft_node_start", node)
    client = raft.client(first.port)
    with raft.client_of(node) as local:
        queues = [raft.made("raft_client_queue", each) for each in (local, client, client)]
    try:
        eventually(lambda: third.http.get("/readyz").status == 200, "the node in this process votes")
        for queue in queues[:2]:
            raft.ok("raft_queue_watch_range", queue, key_range(prefix=b""), SINCE_NOW, None)
        raft.ok("raft_queue_leadership", queues[2], None)
        *watches, leaders = (_events(raft, queue) for queue in queues)
        assert [next(watch)[1] for watch in watches] == [[], []]
        before = next(value for _, value in leaders if value["leader_id"])

        first.kill()
        second.kill()
        assert next(watches[0]) == ("RAFT_NO_LEADER", None)
        next(value for _, value in leaders if not value["leader_id"])
        first.start()
        first.set_eventually("k", 1)

        for watch in watches:
            changed = next(value for status, value in watch if status == "RAFT_OK")
            assert changed == [(b"k", 1)]
        assert next(value for _, value in leaders if value["leader_id"])["term"] > before["term"]
    finally:
        for queue in queues:
            raft.raft_queue_free(queue)
        raft.raft_client_free(client)
        raft.raft_node_free(node)

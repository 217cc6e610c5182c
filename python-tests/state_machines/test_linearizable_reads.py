"""`latest`: a read that sees every acknowledged write."""

import gc
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, MakeCluster, Node
from raft_harness.c_node import CNode
from raft_harness.namespaces import NamespaceCluster, NamespaceNode, unavailable_reason
from raft_harness.python_binding import solo
from raft_py import BadRequestError, ConfigError, NotRunningError, RaftTimeoutError, latest, replicated
from raft_py.batteries import ReplCounter, ReplDict
from raft_py.testing import RaftCluster

REASON = unavailable_reason()


class Slow:
    """Applies a command only while its gate is open."""

    def __init__(self) -> None:
        self.value = 0
        self.gate = threading.Event()
        self.gate.set()

    def apply(self, value: int) -> None:
        self.gate.wait(TIMEOUT)
        time.sleep(0.05)
        self.value = value

    def snapshot(self) -> int:
        return self.value

    def restore(self, value: int) -> None:
        self.value = value


def test_a_follower_waits_for_its_slow_object() -> None:
    with RaftCluster(
        Slow, election_timeout_min=1000, election_timeout_max=2000, request_timeout=TIMEOUT
    ) as cluster:
        cluster[0].propose(1)
        states = [node.status()["state"] for node in cluster]
        slow = cluster.state_machines[states.index("follower")]
        assert latest(slow) is slow
        slow.gate.clear()
        try:
            cluster[states.index("leader")].propose(2)
            with pytest.raises(RaftTimeoutError):
                latest(slow, timeout=0.2)
            assert slow.value == 1
        finally:
            slow.gate.set()
        assert latest(slow).value == 2


PROGRAM = """
import sys
from raft_py import RaftError, RaftNode, latest
from raft_py.batteries import ReplDict

name, host, peers = sys.argv[1:]
peers = dict(peer.split("=") for peer in peers.split(","))
shared = ReplDict()
with RaftNode(name, 12000, host=host, peers=peers, insecure=True, state_machine=shared, request_timeout=25):
    for command, value in map(str.split, sys.stdin):
        try:
            if command == "set":
                shared["x"] = value
            print(latest(shared, timeout=float(value))["x"] if command == "read" else "ok", flush=True)
        except RaftError as error:
            print(type(error).__name__, "with", shared["x"], flush=True)
"""


class ProgramNode(CNode, NamespaceNode):
    def command(self) -> list[str | Path]:
        arguments = [self.node_id, self.host, self.cluster.peers]
        return ["ip", "netns", "exec", self.namespace, sys.executable, "-c", PROGRAM, *arguments]


class ProgramCluster(NamespaceCluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [ProgramNode(self, n) for n in range(size)]


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.full
def test_a_leader_that_is_partitioned_fails(make_cluster: MakeCluster) -> None:
    cluster: Any = make_cluster(kind=ProgramCluster).start()
    leader = cluster.wait_for_leader()
    assert (leader.ask("set old"), leader.ask("read 20")) == ("ok", "old")
    cluster.isolate(leader)
    failures = ("NoLeaderError with old", "RaftTimeoutError with old")
    assert leader.ask("read 0.1") in failures, "while it still believes that it leads"
    assert cluster.others(leader)[0].ask("set new") == "ok"
    assert leader.ask("read 0.3") in failures
    cluster.heal()
    assert leader.ask("read 20") == "new"


class Impatient:
    @replicated
    def change(self) -> None:
        pass

    def read(self) -> None:
        latest(self)


def test_it_says_why_it_cannot_wait() -> None:
    users, impatient = ReplDict(), Impatient()
    with pytest.raises(ConfigError, match="no RaftNode replicates this ReplDict"):
        latest(users)
    node = solo(state_machine={"users": users, "visits": ReplCounter(), "impatient": impatient})
    with pytest.raises(NotRunningError, match="call start"):
        latest(users)
    with node:
        users["ann"] = 30
        assert latest(users)["ann"] == 30
        with pytest.raises(BadRequestError, match="cannot call latest"):
            node.query({"on": "impatient", "call": "read"})
    del node
    gc.collect()
    with pytest.raises(NotRunningError, match="is gone, so it cannot be brought up to date"):
        latest(users)

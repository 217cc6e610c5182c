"""A preferred node restarts, and its object takes long to apply the commands that it has missed."""

import threading
from contextlib import ExitStack

from raft_harness import TIMEOUT, Http, eventually
from raft_harness.ports import free_ports
from raft_py import RaftNode, replicated

# The replicas that wait for an event in each command, by their `id`.
GATES = {}
# One long command would be reported as hung after a second, so the replay has many short ones.
MISSED = 300


class Counter:
    def __init__(self):
        self.count = 0

    @replicated
    def add(self):
        if gate := GATES.get(id(self)):
            gate.wait(0.1)
        self.count += 1
        return self.count


def test_it_reports_the_replay_and_leads_afterwards(tmp_path):
    ports = dict(zip("abc", free_ports(3), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}

    def create(name, counter):
        settings = {"peers": peers, "data_dir": tmp_path / name, "request_timeout": TIMEOUT}
        # After a pause, the leader would otherwise send a snapshot instead of the missed commands.
        return RaftNode(name, ports[name], state_machine=counter, snapshot_mib=0, **settings)

    with ExitStack() as stack:
        counter, replaying = Counter(), Counter()
        nodes = create("a", Counter()), create("b", counter), create("c", Counter())
        for node in nodes:
            stack.callback(node.stop)
            node.start()
        eventually(lambda: all(it.status()["readiness"]["complete"] for it in nodes), "all have started")
        preferred = {"node_id": "a", "priority": 9}
        eventually(
            lambda: Http("127.0.0.1", ports["b"]).post("/api/members", preferred).ok(), "a is preferred"
        )
        nodes[0].stop()
        for _ in range(MISSED):
            counter.add()

        gate = GATES[id(replaying)] = threading.Event()
        restarted = create("a", replaying)
        stack.callback(restarted.stop)
        stack.callback(gate.set)
        restarted.start()
        eventually(lambda: "commands left to apply" in str(restarted.status()), "it says so")
        assert counter.add() == MISSED + 1
        gate.set()
        eventually(lambda: restarted.status()["leader_id"] == "a", "it leads")
        assert counter.add() == MISSED + 2

"""A follower heals two objects that diverge in a row, and needs bounded memory while one blocks."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.ports import free_ports
from raft_harness.procfs import memory_bytes
from raft_harness.python_binding import make_leader, running
from raft_py import RaftClient, RaftError, latest, replicated

# The ids of the objects whose next command goes wrong.
FAULTY = set()


class Total:
    def __init__(self):
        self.value = 0

    @replicated
    def add(self, amount):
        self.value += amount + (id(self) in FAULTY)
        FAULTY.discard(id(self))
        return self.value


class FailingTotal(Total):
    @replicated
    def add(self, amount):
        if id(self) in FAULTY:
            FAULTY.discard(id(self))
            raise MemoryError
        self.value += amount
        return self.value


@pytest.mark.full
@pytest.mark.parametrize("first", [Total, FailingTotal])
def test_an_object_that_diverges_while_another_heals_is_healed_too(tmp_path, first):
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(first=first, second=Total)
        make_leader(cluster.nodes[0], "n0")
        leader = cluster.objects[0]
        follower = cluster.objects[1]

        def values():
            with contextlib.suppress(RaftError):
                return [latest(it, timeout=1).value for it in follower.values()]

        for it in leader.values():
            it.add(1)
        eventually(lambda: values() == [1, 1], "the follower has applied both commands")
        FAULTY.update(map(id, follower.values()))
        leader["first"].add(10)
        eventually(lambda: "object_failed" in cluster.problems(1), "the first object is halted")
        leader["second"].add(10)
        eventually(lambda: values() == [11, 11], "both objects are healed")


BLOCKING_NODE = """
    import signal, threading
    from raft_py import RaftNode, replicated

    may_continue = threading.Event()
    signal.signal(signal.SIGUSR1, lambda *_: may_continue.set())

    class Gate:
        @replicated
        def enter(self):
            if {name!r} == "n1":
                may_continue.wait()

    RaftNode({name!r}, {port}, peers={peers!r}, data_dir={data!r}, shared=dict(gate=Gate())).start()
    threading.Event().wait()
"""


@pytest.mark.long
def test_a_follower_with_a_blocked_object_counts_for_commits_with_bounded_memory(tmp_path):
    ports = dict(zip(["n0", "n1", "n2"], free_ports(3), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    value = bytes(range(256)) * 400
    with contextlib.ExitStack() as stack:
        nodes = {}
        for name, port in ports.items():
            program = BLOCKING_NODE.format(name=name, port=port, peers=peers, data=str(tmp_path / name))
            nodes[name] = stack.enter_context(running(program))
        client = stack.enter_context(RaftClient([peers["n0"]], timeout=TIMEOUT))
        make_leader(client, "n0")
        client.propose({"call": "enter"}, on="gate")
        nodes["n2"].kill()

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda n: client.set(f"key{n % 8}", value), range(2 * 10**9 // len(value))))
        client.set("last", 1)
        nodes["n1"].send_signal(signal.SIGUSR1)
        follower = stack.enter_context(RaftClient([peers["n1"]], timeout=TIMEOUT))
        eventually(lambda: follower.get("last", consistency="stale") == 1, "n1 catches up", timeout=300)
        peak = memory_bytes(nodes["n1"].pid)["VmHWM"]
        assert peak < 450 << 20, f"{peak >> 20} MiB"

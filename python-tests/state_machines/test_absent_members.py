"""Each mechanism of objects on three nodes, while the leader or a follower is stopped, paused or blocked.

The other two keep serving, watches deliver every change, and no intact replica is replaced.
"""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from xmlrpc.client import Fault

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import run_client
from raft_harness.order_cluster import OrderCluster, OrderNode
from raft_harness.python_binding import make_leader
from raft_py import RaftClient

pytestmark = pytest.mark.full

# An early snapshot follows a pause of a second. Those after undeclared exceptions are five seconds apart.
EARLY_SNAPSHOT_PAUSE = 1.5
REQUESTED_SNAPSHOT_PAUSE = 5.5

FAULTS = {
    "stopped": (OrderNode.stop, OrderNode.start),
    "paused": (OrderNode.pause, OrderNode.resume),
    "blocked": (OrderNode.block, OrderNode.unblock),
}


class Scene:
    """A cluster in which `member` suffers a fault, and the orders that it has acknowledged."""

    def __init__(self, cluster, client, role, fault):
        self.cluster, self.client, self.fault = cluster, client, fault
        self.member, *self.others = cluster
        self.first_leader = self.member if role == "leader" else self.others[0]
        self.numbers = []
        self.may_be_replaced = []
        self.may_lose_history = []
        self._watch, self._watched = client.watch(key="last"), []

    def choose_leader(self):
        make_leader(self.client, self.first_leader.node_id)

    @contextlib.contextmanager
    def faulty_member(self):
        """Keeps the fault during the block, and until the client's watch has delivered every order."""
        begin, end = FAULTS[self.fault]
        begin(self.member)
        yield
        self.check_client_watch()
        end(self.member)
        self.member.wait_healthy()

    def order(self, *nodes):
        for node in nodes:
            self.numbers.append(len(self.numbers) + 1)
            node.program.order(self.numbers[-1])

    def serve(self, *nodes):
        """Writes and reads through each node, by default the other two."""
        self.order(*nodes or self.others)
        for node in nodes or self.others:
            assert node.program.state() == [self.numbers] * 2, node

    def others_by_role(self):
        """Waits until one of the other two leads. Returns it, and the follower."""
        leader = eventually(lambda: (it := self.cluster.leader()) in self.others and it, "another one leads")
        return leader, *self.cluster.others(leader, self.member)

    def repair(self, source):
        return run_client(source.address, "repair-object", "orders", "--from", source.node_id)

    def check_client_watch(self):
        while len(self._watched) < len(self.numbers):
            self._watched.append(self._watch.next(timeout=TIMEOUT).value)
        assert self._watched == self.numbers

    def check_outcome(self):
        self.serve(*self.cluster)
        self.check_client_watch()
        for node in self.cluster.others(*self.may_lose_history):
            changes = node.program.changes
            eventually(lambda it=changes: it()[-1:] in (self.numbers[-1:], ["compacted"]), "its watch ends")
            assert changes() == self.numbers, node
        for node in self.cluster.others(*self.may_be_replaced):
            assert "has healed" not in node.log.read_text(), node


def await_snapshot(node, index):
    eventually(lambda: node.status()["snapshot_index"] >= index, f"{node} takes a snapshot", interval=0.1)


def early_snapshots(scene):
    with scene.faulty_member():
        for _ in range(3):
            last_order = scene.others[0].status()["last_log_index"] + 1
            scene.serve()
            time.sleep(EARLY_SNAPSHOT_PAUSE)
    await_snapshot(scene.cluster.wait_for_leader(), last_order)


def snapshots_after_exceptions(scene):
    with scene.faulty_member():
        for pause in (REQUESTED_SNAPSHOT_PAUSE, EARLY_SNAPSHOT_PAUSE):
            scene.serve()
            last_exception = scene.others[0].status()["last_log_index"] + 1
            scene.others[0].program.raise_undeclared()
            time.sleep(pause)
    for node in scene.others:
        await_snapshot(node, last_exception)


def failed_snapshots(scene):
    for node in scene.cluster:
        node.program.make_snapshots_fail(True)
    scene.serve()
    with scene.faulty_member():
        with pytest.raises(Fault, match="has the type object"):
            scene.others[0].program.snapshot()
        scene.serve()
        for node in scene.others:
            node.program.make_snapshots_fail(False)
        scene.others[0].program.snapshot()
        scene.serve()
    scene.member.program.make_snapshots_fail(False)


def final_snapshots(scene):
    with scene.faulty_member():
        for node in scene.others:
            last_order = node.status()["last_log_index"] + 1
            scene.serve()
            node.deploy("first")
            assert node.status()["snapshot_index"] >= last_order
        scene.serve()


def migration(scene):
    """It begins when the last member has the release. Its transaction excludes a later lock."""
    last = scene.others[1]
    for node in scene.cluster.others(last):
        node.deploy("migrated")
    scene.choose_leader()
    is_blocked = scene.fault == "blocked"
    if is_blocked:
        scene.member.block()
    last.deploy("migrated")
    eventually((scene.cluster.directory / "migrating").exists, "the migration runs")

    def await_migration(nodes):
        for node in nodes:
            eventually(lambda it=node: all(o["version"] == 2 for o in it.status()["objects"]), "it ends")

    with scene.faulty_member():
        (scene.cluster.directory / "continue").touch()
        scene.serve()
        await_migration(scene.others)
    await_migration([scene.member])


def healing(scene):
    with scene.faulty_member():
        scene.serve()
        leader, follower = scene.others_by_role()
        leader.program.fail_next_command()
        scene.order(follower)
        scene.serve()
        eventually(lambda: "has healed the object orders" in leader.log_text(), "it has healed")
    scene.may_be_replaced = [leader]


def repair(scene):
    source, corrupt = scene.others
    corrupt.program.corrupt()
    with ThreadPoolExecutor() as pool, scene.faulty_member():
        scene.order(source)
        repaired = pool.submit(scene.repair, source)
        # A repair waits for all connected members.
        if scene.fault != "blocked":
            done = repaired.result()
            assert done.out == f"replaced orders on {corrupt.node_id} with the state of {source.node_id}\n"
            assert f"{scene.member.node_id} could not be checked" in done.err
            scene.serve()
        scene.order(source, corrupt)
    assert corrupt.node_id in repaired.result().out, repaired.result()
    # The snapshots that an operator requests do not wait.
    scene.may_be_replaced, scene.may_lose_history = [corrupt], [scene.member]


def aborted_rollout(scene):
    for node in scene.others:
        node.deploy("faulty")
    scene.choose_leader()
    with scene.faulty_member():
        for _ in range(3):
            scene.order(*scene.others)
            time.sleep(EARLY_SNAPSHOT_PAUSE)
    assert scene.member.program.state() == [scene.numbers] * 2
    for node in scene.others:
        node.deploy("first")
    assert (done := scene.repair(scene.member)).code == 0, done
    scene.may_be_replaced = scene.others


def wait_for_storage(scene):
    with scene.faulty_member():
        scene.serve()
        leader, follower = scene.others_by_role()
        leader.block()
        scene.serve(follower)
        leader.unblock()
        scene.serve()


MECHANISMS = [
    early_snapshots,
    snapshots_after_exceptions,
    failed_snapshots,
    final_snapshots,
    migration,
    healing,
    repair,
    aborted_rollout,
    wait_for_storage,
]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_the_other_two_lose_nothing(make_cluster, mechanism, role, fault):
    cluster = make_cluster(kind=OrderCluster).start()
    with RaftClient([node.address for node in cluster], timeout=TIMEOUT) as client:
        scene = Scene(cluster, client, role, fault)
        scene.serve(*cluster)
        scene.choose_leader()
        mechanism(scene)
        scene.check_outcome()


def test_a_rolling_restart_keeps_the_history(make_cluster):
    cluster = make_cluster(kind=OrderCluster).start()
    with RaftClient([node.address for node in cluster], timeout=TIMEOUT) as client:
        scene = Scene(cluster, client, "leader", "stopped")
        for scene.member in cluster:
            scene.others = cluster.others(scene.member)
            with scene.faulty_member():
                for _ in range(3):
                    scene.serve()
                    time.sleep(EARLY_SNAPSHOT_PAUSE)
        scene.check_outcome()

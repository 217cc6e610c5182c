"""A node whose halted or starting object restores a snapshot still counts towards the quorum."""

import sys

import pytest
from raft_harness import TIMEOUT, Cluster, eventually, slow_restore
from raft_harness.cluster import Node
from raft_harness.ports import free_ports
from raft_py import RaftClient

pytestmark = pytest.mark.full


class CounterNode(Node):
    def command(self):
        return [sys.executable, slow_restore.__file__, self.node_id, str(self.port), self.cluster.peers]

    def flag(self, name):
        return self.cluster.directory / f"{self.node_id}.{name}"

    def call(self, method):
        with RaftClient([self.address], timeout=TIMEOUT, state_machine=(proxy := slow_restore.Counter())):
            return getattr(proxy, method)()

    def await_restore(self):
        eventually(self.flag("restoring").exists, f"{self} restores its object")


class CounterCluster(Cluster):
    def _make_nodes(self, size):
        return [CounterNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(kind=CounterCluster).start(60)


def halt(leader, *followers):
    """Lets a command fail on the followers, and waits until they are in the restore that heals them."""
    for follower in followers:
        follower.flag("hold").touch()
        follower.flag("fail").touch()
    leader.call("add")
    for follower in followers:
        follower.await_restore()


def assert_all_finish_with(cluster, total):
    for node in cluster.alive:
        node.flag("hold").unlink(missing_ok=True)
    for node in cluster.alive:
        assert node.call("total") == total
        eventually(lambda it=node: "object_failed" not in it.problem_codes(), f"{node} has healed")


def test_writes_continue_while_a_follower_heals_beside_an_absent_member(cluster):
    leader, (follower, absent) = cluster.wait_for_leader(), cluster.followers()
    absent.kill()
    halt(leader, follower)
    leader.set_eventually("key", 1)
    assert follower.http.get("/livez").ok()
    leader.call("add")
    assert_all_finish_with(cluster, 2)


def test_both_followers_heal_although_the_leader_dies_during_their_restores(cluster):
    leader, followers = cluster.wait_for_leader(), cluster.followers()
    halt(leader, *followers)
    leader.kill()
    followers[0].set_eventually("key", 1)
    assert_all_finish_with(cluster, 1)


def test_a_follower_that_is_killed_during_its_restore_recovers(cluster):
    leader, (follower, _) = cluster.wait_for_leader(), cluster.followers()
    halt(leader, follower)
    follower.kill()
    leader.call("add")
    follower.flag("hold").unlink()
    follower.start().wait_responding()
    assert_all_finish_with(cluster, 2)


def test_writes_continue_while_a_starting_node_restores_beside_an_absent_member(cluster):
    leader, (follower, absent) = cluster.wait_for_leader(), cluster.followers()
    leader.call("add")
    with RaftClient([leader.address], timeout=TIMEOUT) as client:
        client.snapshot()
    eventually(lambda: "took a snapshot" in follower.log_text(), "the follower has the snapshot")
    follower.wait_written()
    follower.kill()
    follower.flag("hold").touch()
    follower.start().await_restore()
    absent.kill()
    leader.set_eventually("key", 1)
    assert follower.http.get("/livez").ok()
    assert_all_finish_with(cluster, 1)

"""A member keeps its name against the host that it has replaced, and while it moves to other addresses."""

import time

import pytest
from raft_harness import Node, eventually, server_binary
from raft_harness.disk_images import write_and_settle
from raft_harness.ports import free_ports

# Enough for every member to connect to a process that has just started.
CONNECT_SECONDS = 1


class Host(Node):
    """A host with a new address that runs under the name of a node, with these options."""

    def __init__(self, old, *options):
        super().__init__(old.cluster, old.node_id, free_ports(1)[0])
        self.log, self.options = old.log.with_name(f"{self.port}.log"), options

    def command(self):
        return [server_binary(), self.node_id, str(self.port), "--advertise", self.address, *self.options]


def addresses(node):
    return {member["node_id"]: member["address"] for member in node.status()["members"]}


def member_is(successor, observer):
    return (
        addresses(observer).get(successor.node_id) == successor.address
        and observer.member_roles().get(successor.node_id) == "voter"
    )


@pytest.mark.parametrize(
    ("size", "how"),
    [
        (3, "replace"),
        pytest.param(5, "replace", marks=pytest.mark.full),
        pytest.param(3, "remove", marks=pytest.mark.full),
        (3, "remove while it runs"),
    ],
)
def test_a_replaced_host_does_not_take_its_name_back(make_cluster, request, size, how):
    cluster = make_cluster(size).start()
    observer, old = cluster[0], cluster[-1]
    write_and_settle(cluster, 1)
    if how != "remove while it runs":
        old.kill()
    options = ["--join", observer.address, "--data-dir", "successor"]
    if how == "replace":
        options += ["--replace", old.node_id]
    else:
        eventually(
            lambda: observer.http.request("DELETE", f"/api/members/{old.node_id}").status == 200, "gone"
        )
    successor = Host(old, *options).start()
    request.addfinalizer(successor.kill)
    successor.wait_healthy()
    eventually(lambda: member_is(successor, observer), "the successor votes")
    if not old.running:
        old.start().wait_responding()

    time.sleep(CONNECT_SECONDS)
    successor.stop()
    time.sleep(CONNECT_SECONDS)
    assert member_is(successor, observer)
    if how == "replace":
        advice = "it was replaced: stop it there"
        eventually(lambda: advice in str([node.why() for node in cluster.others(old)]), "a member says so")
    successor.start().wait_healthy()
    assert member_is(successor, observer)


@pytest.mark.parametrize("order", [(0, 1, 2), pytest.param((1, 0), marks=pytest.mark.full)])
def test_members_move_one_at_a_time_with_their_old_peer_list(make_cluster, order):
    cluster = make_cluster(len(order)).start()
    old_peers = cluster.peers
    for n in order:
        cluster[n].stop()
        node = cluster.nodes[n] = Host(cluster[n], "--peers", old_peers)
        node.start().wait_healthy()
        eventually(lambda node=node: all(member_is(node, other) for other in cluster), "all know its address")

"""A member keeps its name against the host that it has replaced.

The simulator has the variations (`raft-sim/src/world/procedures.rs`).
"""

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


@pytest.mark.full
def test_a_replaced_host_does_not_take_its_name_back(cluster, request):
    observer, old = cluster[0], cluster[-1]
    write_and_settle(cluster, 1)
    old.kill()
    successor = Host(old, "--join", observer.address, "--data-dir", "successor", "--replace", old.node_id)
    request.addfinalizer(successor.start().kill)
    successor.wait_healthy()
    eventually(lambda: member_is(successor, observer), "the successor votes")
    old.start().wait_responding()

    time.sleep(CONNECT_SECONDS)
    successor.stop()
    time.sleep(CONNECT_SECONDS)
    assert member_is(successor, observer)
    advice = "with a superseded data directory"
    eventually(lambda: advice in str([node.why() for node in cluster.others(old)]), "a member says so")
    successor.start().wait_healthy()
    assert member_is(successor, observer)

    old.kill()
    old.wipe()
    emptied = Host(old, "--peers", cluster.peers)
    request.addfinalizer(emptied.start().kill)
    report = f"A second process runs as {old.node_id}, at {emptied.address}"
    eventually(lambda: report in str(observer.why()), "a member names an emptied host")

"""A leader appends a membership change without a quorum, and the others overwrite it."""

from contextlib import ExitStack, closing
from http.client import HTTPConnection
from json import dumps

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, JoiningNode, eventually
from raft_harness.large_writes import start_with_lasting_leader
from raft_harness.ports import free_ports

pytestmark = pytest.mark.full

# More entries than the others need for their own change, which therefore gets a lower index.
LOST_WRITES = 30


def post_without_waiting(stack, node, path, body):
    connection = stack.enter_context(closing(HTTPConnection(node.host, node.port)))
    connection.request("POST", path, dumps(body), {"content-type": "application/json"})


def lose_change(leader, change):
    """Lets the leader append writes and the change while its followers are paused. Then kills it."""
    leader.cluster.wait_stored()
    before = leader.status()
    for follower in leader.cluster.others(leader):
        follower.pause()
    with ExitStack() as stack:
        for n in range(LOST_WRITES):
            post_without_waiting(stack, leader, "/api/set", {"key": f"lost/{n}", "value": n})
        last_index = before["last_log_index"] + LOST_WRITES
        eventually(lambda: leader.status()["last_log_index"] >= last_index, "it has appended the writes")
        post_without_waiting(stack, leader, "/api/members", change)
        eventually(lambda: leader.status()["members"] != before["members"], "it has appended the change")
        leader.wait_written()
        leader.cluster.kill_all()


def test_two_of_three_voters_elect_a_leader_after_an_interrupted_replacement(make_cluster):
    cluster = make_cluster(env=LONG_REQUEST_TIMEOUT)
    former_leader = start_with_lasting_leader(cluster)
    staying, replaced = cluster.others(former_leader)
    new = JoiningNode(cluster, "new", free_ports(1)[0])
    replacement = {"node_id": new.node_id, "address": new.address, "replaces": replaced.node_id}
    lose_change(former_leader, replacement)

    cluster.arguments = list(LONG_ELECTION_TIMEOUTS)
    staying.start()
    replaced.start()
    staying.wait_healthy()
    with ExitStack() as stack:
        post_without_waiting(stack, staying, "/api/members", replacement)
        eventually(lambda: new.node_id in staying.member_roles(), "the replacement has begun")
        new.start()
        stack.callback(new.kill)
        voters = dict.fromkeys([former_leader.node_id, staying.node_id, new.node_id], "voter")
        new.wait_healthy()
        eventually(lambda: new.member_roles() == voters, "the replacement is complete")
        staying.kill()
        replaced.kill()

        former_leader.start()
        former_leader.set_eventually("after", 1)
        assert former_leader.store() == {"after": 1}
        assert "removed" not in new.log_text()

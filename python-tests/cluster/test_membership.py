"""Membership changes while the cluster serves requests."""

import json
import random
import re
import subprocess
import threading
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, JoiningNode, MakeCluster, Unreachable, eventually
from raft_harness.cli import raft_server
from raft_harness.cluster import Node
from raft_harness.history import History, Operation, assert_checker_rejects_stale_read, check
from raft_harness.history_clients import KEYS, RoamingClient, send
from raft_harness.http import Http
from raft_harness.load import Load, Outcome, WorkerGroup
from raft_harness.ports import free_ports
from raft_harness.process import clean_environment, server_binary


def start_joining_node(cluster: Cluster, node_id: str) -> JoiningNode:
    """Starts a node that joins through the running members."""
    node = JoiningNode(cluster, node_id, free_ports(1)[0])
    node.start()
    cluster.nodes.append(node)
    return node


def wait_for_roles(node: Node, wanted: dict[str, str]) -> None:
    def as_wanted() -> bool:
        try:
            return node.member_roles() == wanted
        except (Unreachable, AssertionError):
            return False

    eventually(as_wanted, f"{node} knows the members as {wanted}")


def voters(*ids: str) -> dict[str, str]:
    return dict.fromkeys(ids, "voter")


@pytest.mark.full
def test_a_node_that_was_only_listed_gets_advice_on_joining(cluster: Cluster) -> None:
    """Every node's `--peers` lists a fourth node, but the cluster was bootstrapped without it."""
    listed = Node(cluster, "node_3", free_ports(1)[0])
    cluster.nodes.append(listed)
    for node in cluster.nodes[:3]:
        node.kill()
        node.start().wait_healthy()
    listed.start().wait_responding()

    def told() -> dict[str, Any] | None:
        return next((r for r in listed.why()["reasons"] if r["code"] == "not_added"), None)

    reason = eventually(told, "it is told that it is no member")
    why = listed.why()
    assert "is not a member of the cluster" in why["summary"]
    assert "removed" not in str(why)
    assert "same --peers" not in str(why)
    # Its advice works with the existing data directory.
    join = re.search(r"--join (\S+) instead of --peers", reason["advice"])
    assert join, reason
    listed.kill()
    joining = JoiningNode(cluster, listed.node_id, listed.port)
    assert join[1] in cluster.endpoints
    cluster.nodes[3] = joining
    joining.start()
    for node in cluster:
        wait_for_roles(node, voters("node_0", "node_1", "node_2", "node_3"))
    assert "removed" not in listed.log.read_text()


def test_a_node_joins_and_a_member_leaves(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    cluster[0].http.set_key("before", 1).ok()
    node = start_joining_node(cluster, "node_3")
    for member in cluster:
        wait_for_roles(member, voters("node_0", "node_1", "node_2", "node_3"))
    assert node.wait_healthy().http.get_key("before").ok()["value"] == 1
    node.http.set_key("through the new one", 2).ok()

    away = next(member for member in cluster.nodes[:3] if member is not leader)
    # The previous change takes effect just before it is committed, and until then this is a conflict.
    gone = f"/api/members/{away.node_id}"
    answer = eventually(lambda: node.http.request("DELETE", gone).ok(), "the change before to be committed")
    assert answer["success"] is True
    rest = [member for member in cluster if member is not away]
    for member in rest:
        wait_for_roles(member, voters(*(other.node_id for other in rest)))
    assert away.stop() == 0
    for member in rest:
        member.http.set_key("after", member.node_id).ok()
    # A restarted node takes the membership from its log, whatever its flags say.
    assert node.stop() == 0
    node.start().wait_healthy()
    wait_for_roles(node, voters(*(other.node_id for other in rest)))


@pytest.mark.full
def test_a_node_that_was_removed_while_it_was_down_reports_its_removal(stable_cluster: Cluster) -> None:
    """Also long after the others have stopped contacting it."""
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    away = next(member for member in cluster if member is not leader)
    away.kill()
    leader.http.request("DELETE", f"/api/members/{away.node_id}").ok()
    eventually(lambda: away.node_id not in leader.status()["peers"], "the leader has let go of it")
    away.start().wait_responding()

    def told() -> bool:
        return [reason["code"] for reason in away.why()["reasons"]] == ["removed"]

    eventually(told, f"{away} knows that it was removed")
    term = leader.status()["term"]
    leader.http.set_key("on", 1).ok()
    assert leader.status()["term"] == term


@pytest.mark.full
def test_an_invalid_change_is_refused(stable_cluster: Cluster) -> None:
    leader = stable_cluster.wait_for_leader()
    http = stable_cluster.others(leader)[0].http
    for body in [
        {},
        {"node_id": "x"},
        {"node_id": "x", "address": "nowhere"},
        {"node_id": "a b", "address": "h:1"},
        {"node_id": "x", "promote": True, "priority": 1},
        {"node_id": "x", "address": "h:1", "replaces": "node_0", "learner": True},
        {"node_id": "x", "priority": 256},
    ]:
        assert http.post("/api/members", body).code == "bad_request", body
    for body, reason in [
        ({"node_id": "x", "promote": True}, "no_such_member"),
        ({"node_id": "node_0", "address": "127.0.0.1:1"}, "already_member"),
        ({"node_id": "x", "address": "127.0.0.1:1", "replaces": "y"}, "no_such_member"),
    ]:
        reply = http.post("/api/members", body)
        assert (reply.status, reply.code, reply.json()["reason"]) == (409, "conflict", reason), reply.body
    assert http.request("DELETE", "/api/members/nobody").json()["reason"] == "no_such_member"
    assert leader.member_roles() == voters("node_0", "node_1", "node_2")


@pytest.mark.full
def test_an_unavailable_new_member_blocks_nothing(stable_cluster: Cluster) -> None:
    """It stays a learner until it starts or is removed. Other members can be added meanwhile."""
    leader = stable_cluster.wait_for_leader()
    http = leader.http
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    late = http.post("/api/members?timeout_ms=500", {"node_id": "late", "address": nobody})
    assert late.code == "timeout", late.body
    before = voters("node_0", "node_1", "node_2")
    wait_for_roles(leader, {**before, "late": "learner"})
    start_joining_node(stable_cluster, "second")
    wait_for_roles(leader, {**before, "late": "learner", "second": "voter"})
    # Until the previous change is committed, this is a conflict.
    eventually(lambda: http.request("DELETE", "/api/members/late").ok(), "the change before to be committed")
    wait_for_roles(leader, {**before, "second": "voter"})


@pytest.mark.full
def test_two_nodes_cannot_replace_the_same_member(stable_cluster: Cluster) -> None:
    stable_cluster.wait_for_leader()
    http = stable_cluster[0].http
    new, other = (f"127.0.0.1:{port}" for port in free_ports(2))
    first = {"node_id": "new", "address": new, "replaces": "node_2"}
    assert http.post("/api/members?timeout_ms=500", first).code == "timeout"
    stable_cluster.wait_settled()  # An uncommitted change causes a different conflict.
    second = http.post("/api/members", {"node_id": "other", "address": other, "replaces": "node_2"})
    assert (second.status, second.code) == (409, "conflict"), second.body
    assert "new takes the place of node_2 once it has caught up" in second.json()["detail"]


@pytest.mark.full
def test_no_change_loses_the_quorum_by_accident(stable_cluster: Cluster) -> None:
    leader = stable_cluster.wait_for_leader()
    gone, other = stable_cluster.others(leader)
    gone.kill()
    # Until then, the leader would accept the change.
    eventually(lambda: not leader.status()["peers"][gone.node_id]["reachable"], "the leader misses it")

    def declined() -> bool:
        reply = leader.http.request("DELETE", f"/api/members/{other.node_id}")
        return bool(reply.status == 409 and reply.json()["reason"] == "would_lose_quorum")

    eventually(declined, "it would lose the quorum")
    assert leader.member_roles() == voters("node_0", "node_1", "node_2")
    leader.http.request("DELETE", f"/api/members/{gone.node_id}").ok()
    wait_for_roles(other, voters(leader.node_id, other.node_id))


@pytest.mark.full
def test_a_leader_that_removes_itself(stable_cluster: Cluster) -> None:
    leader = stable_cluster.wait_for_leader()
    others = stable_cluster.others(leader)
    leader.http.request("DELETE", f"/api/members/{leader.node_id}").ok()
    for other in others:
        wait_for_roles(other, voters(*(member.node_id for member in others)))
        other.set_eventually("led by another", other.node_id)
    assert leader.stop() == 0


@pytest.mark.full
def test_the_cli(stable_cluster: Cluster) -> None:
    stable_cluster.wait_for_leader()
    endpoints = ["--endpoints", stable_cluster.endpoints]
    table = raft_server("client", "members", *endpoints).out.split()
    assert table[:4] == ["NODE", "ADDRESS", "ROLE", "PRIORITY"]
    assert table[4:8] == ["node_0", stable_cluster[0].address, "voter", "0"]
    node = start_joining_node(stable_cluster, "node_3")
    wait_for_roles(node, voters("node_0", "node_1", "node_2", "node_3"))

    def has_priority() -> bool:
        said = raft_server("client", "members", "priority", "node_3", "7", *endpoints)
        return said.out.startswith("done, configuration at log index ")

    eventually(has_priority, "the node is a member, and its priority can be changed")
    stable_cluster.wait_settled()  # Any node may respond, with its own view of the members.
    found = json.loads(raft_server("client", "members", "--output", "json", *endpoints).out)
    assert next(member for member in found["members"] if member["node_id"] == "node_3")["priority"] == 7
    said = raft_server("client", "members", "remove", "node_3", *endpoints)
    assert said.code == 0, said
    said = raft_server("client", "members", "remove", "node_3", *endpoints)
    assert (said.code, "node_3 is not a member" in said.one_line_error()) == (2, True), said


@pytest.mark.full
def test_a_member_moves(stable_cluster: Cluster) -> None:
    """A node that starts at a new address announces it, and the address is then stored in the log."""
    leader = stable_cluster.wait_for_leader()
    moved, other = stable_cluster.others(leader)
    assert moved.stop() == 0
    moved.port = free_ports(1)[0]
    moved.http = Http(moved.host, moved.port)
    moved.start().wait_healthy()

    def is_known() -> bool:
        members = other.http.get("/api/members").ok()["members"]
        return moved.address in [member["address"] for member in members]

    eventually(is_known, f"{moved} is known at its new address")
    moved.http.set_key("from the new address", 1).ok()


@pytest.mark.full
def test_a_member_moves_while_there_is_no_leader(stable_cluster: Cluster) -> None:
    """The new address cannot be committed, because the quorum needs the node that has moved."""
    stays = stable_cluster.wait_for_leader()
    moved, gone = stable_cluster.others(stays)
    gone.kill()
    assert moved.stop() == 0
    stays.wait_without_leader()
    moved.port = free_ports(1)[0]
    moved.http = Http(moved.host, moved.port)
    moved.start().wait_healthy()
    moved.http.set_key("from the new address", 1).ok()


@pytest.mark.full
def test_the_first_member_of_a_grown_cluster_loses_its_disk(make_cluster: MakeCluster) -> None:
    """It restarts with its original flags, as the only member, and still rejoins its cluster."""
    cluster = make_cluster(1, arguments=LONG_ELECTION_TIMEOUTS).start()
    first = cluster[0]
    first.http.set_key("k", "kept").ok()
    joined = [start_joining_node(cluster, name) for name in ("node_1", "node_2")]
    first.stop()
    first.start()
    everyone = voters("node_0", "node_1", "node_2")
    # Until then, the cluster may need the first member.
    for node in joined:
        wait_for_roles(node, everyone)
    first.kill()
    first.wipe()
    cluster.nodes[:] = [first]
    first.start()
    cluster.nodes += joined
    first.wait_healthy()
    eventually(lambda: first.store() == {"k": "kept"}, "it has its data again")
    wait_for_roles(first, everyone)


@pytest.mark.full
def test_a_client_outlives_its_initial_endpoints(stable_cluster: Cluster) -> None:
    stable_cluster.wait_for_leader()
    given = stable_cluster.nodes[:2]
    for name in ("node_3", "node_4"):
        node = start_joining_node(stable_cluster, name)
        eventually(partial(voting, stable_cluster, node), f"{node} votes", 60)
    command = [str(server_binary()), "client", "--endpoints", ",".join(node.address for node in given)]
    shell = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=clean_environment()
    )
    asks, answers = shell.stdin, shell.stdout
    assert asks is not None
    assert answers is not None

    def say(line: str) -> str:
        asks.write(f"{line}\n")
        asks.flush()
        return answers.readline()

    try:
        # While in use, it polls for the leader every two seconds, and thereby discovers the members.
        began = time.monotonic()
        while time.monotonic() - began < 5:
            assert say("set k before").startswith("set, revision ")
        for old in given:
            leave(stable_cluster, old)
            stable_cluster.nodes.remove(old)
            old.stop()
        stable_cluster.wait_for_leader()
        assert say("set k after --timeout 20000").startswith("set, revision ")
    finally:
        asks.close()
        shell.wait(20)
    assert stable_cluster[0].http.get_key("k").ok()["value"] == "after"


def read_all(cluster: Cluster, history: History) -> None:
    """Reads every key of the history through every node."""
    for node in cluster:
        for key in KEYS:
            operation = history.begin(Operation(f"end-{node.node_id}", "get", key))
            history.end(operation, send(node.http, operation, 5000))
            assert operation.outcome is Outcome.ACKED, operation


@pytest.mark.deadline(300)
@pytest.mark.full
def test_every_member_is_replaced_under_load(
    make_cluster: MakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """3 → 5 → 3 members: all original members are replaced, and no acknowledged write is lost.

    The clients' history is linearizable throughout.
    """
    cluster = make_cluster().start()
    cluster.wait_for_leader()
    original = list(cluster.nodes)
    gaps = WriteGapProbe(cluster)
    dice = random.Random(7)
    history, file = History(), tmp_path / "history.jsonl"
    clients = WorkerGroup([RoamingClient(f"roaming-{n}", cluster, history, 7) for n in range(6)])
    with Load(cluster.nodes) as load, gaps, clients:
        load.wait_for_progress(30)
        for number in (3, 4):
            node = start_joining_node(cluster, f"node_{number}")
            eventually(partial(voting, cluster, node), f"{node} votes", 60)
            kill_one(cluster, dice)
        everybody = list(cluster.nodes)
        for away, another in zip(original, (5, None, None), strict=True):
            if another is not None:
                node = start_joining_node(cluster, f"node_{another}")
                eventually(partial(voting, cluster, node), f"{node} votes", 60)
                everybody.append(node)
            leave(cluster, away)
            cluster.nodes.remove(away)
            load.set_targets(cluster.nodes)
            if away.running:
                away.stop()
            kill_one(cluster, dice)
        load.wait_for_progress(50)
    assert not set(original) & set(cluster.nodes)
    for member in cluster:
        wait_for_roles(member, voters(*(each.node_id for each in cluster)))
    read_all(cluster, history)
    history.write(file)
    verdict = check(file)
    store = {key: value for key, value in cluster.assert_stores_equal().items() if key not in KEYS}
    tally = load.assert_nothing_lost(store)
    with capsys.disabled():
        print(f"\nthe longest time without an acknowledged write was {gaps.longest * 1000:.0f} ms; {tally}")
        print(f"history of {len(history.operations):,} operations: {verdict.stdout.strip()[-1000:]}")
    assert verdict.returncode == 0, f"{file}: {verdict.stdout[-5000:]}{verdict.stderr}"
    assert len(history.acked_writes) > 100, "too little was acknowledged to say anything"
    assert_checker_rejects_stale_read(history, tmp_path / "tampered.jsonl")


def voting(cluster: Cluster, node: Node) -> bool:
    try:
        return any(
            member.member_roles().get(node.node_id) == "voter"
            for member in cluster.alive
            if member is not node
        )
    except (Unreachable, AssertionError):
        return False


def leave(cluster: Cluster, away: Node) -> None:
    def gone() -> bool:
        for member in cluster.alive:
            try:
                reply = member.http.request("DELETE", f"/api/members/{away.node_id}?timeout_ms=3000")
            except Unreachable:
                continue
            if reply.status == 200 or (reply.status == 409 and reply.json()["reason"] == "no_such_member"):
                return True
        return False

    eventually(gone, f"{away} leaves")


def kill_one(cluster: Cluster, dice: random.Random) -> None:
    node = dice.choice(cluster.alive)
    node.kill()
    node.start().wait_healthy()


class WriteGapProbe:
    """Writes continuously to any node that responds, and measures the gaps between acknowledgements."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.longest = cluster, 0.0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self) -> "WriteGapProbe":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self.cluster.alive[0].http.delete_key("gap").ok()

    def _write(self) -> None:
        last, number = time.monotonic(), 0
        while not self._stop.is_set():
            number += 1
            for node in self.cluster.alive:
                try:
                    reply = Http(node.host, node.port).set_key("gap", number, timeout=1)
                except Unreachable:
                    continue
                if reply.status == 200:
                    now = time.monotonic()
                    self.longest, last = max(self.longest, now - last), now
                    break
            time.sleep(0.005)


@pytest.mark.full
def test_a_learner_that_never_started_gets_its_vote_later(make_cluster: MakeCluster) -> None:
    node = make_cluster(2).start()[0]
    node.wait_healthy()
    members = ["client", "members", "--endpoints", node.address, "--timeout", "1000"]
    raft_server(*members, "add", "later", f"127.0.0.1:{free_ports(1)[0]}", "--learner")
    done = raft_server(*members, "promote", "later")
    assert (done.code, "votes once it has started" in done.err) == (3, True), done

"""A snapshot transfer to a lagging node is interrupted at random points, and resumes where it stopped.

Halfway through, all nodes take a later snapshot, and at the end several in a row. The sender must keep the
snapshot that it is sending, and the log after it.
"""

import random
import re
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    Cluster,
    JoiningNode,
    MakeCluster,
    Node,
    Unreachable,
    eventually,
)
from raft_harness.ports import free_ports
from raft_harness.proxy import ThrottlingProxy

MIB = 1 << 20
# The number of half-MiB values in the snapshot.
VALUES = 24
# The leader stays the same during the last cuts, because only it keeps more than the latest two snapshots.
CUTS = ["sender"] * 7 + ["receiver"] * 4 + ["connection"] * 3
LAST_CUTS = ["receiver", "connection"] * 3
# The cuts aim at this many of the snapshot's bytes. The rest is a margin for those that come late.
CUT_RANGE = VALUES * MIB // 3
# Bytes per second while waiting for a cut point, and otherwise. The proxy pauses during slow steps, so that
# data is left for the next cut on any host.
SPEED, SLOWLY = 4 * MIB, MIB // 5
# What a killed process had not yet written to the kernel, plus the chunk that was torn.
UNWRITTEN = MIB
SENDS = re.compile(r"sends a snapshot, from this byte on.*\bindex=(\d+).*\bbytes=(\d+)")
RECEIVES = re.compile(r"receives a snapshot, from this byte on.*\bindex=(\d+).*\bbytes=(\d+)")
INSTALLED = "installed a snapshot from the leader"


class ProxiedNode(JoiningNode):
    """Joins a cluster, and is reached by the others through a proxy only."""

    def __init__(self, cluster: Cluster, node_id: str, port: int, proxy: ThrottlingProxy) -> None:
        super().__init__(cluster, node_id, port)
        self.proxy = proxy

    def command(self) -> list[str | Path]:
        return [*super().command(), "--advertise", f"127.0.0.1:{self.proxy.port}"]


@dataclass
class SnapshotTransfer:
    """A cluster that sends a snapshot to a joining node."""

    cluster: Cluster
    receiver: ProxiedNode
    dice: random.Random
    rows: list[tuple[str, int, int]] = field(default_factory=list)
    _seen: list[tuple[int, int]] = field(default_factory=list)

    def received(self) -> int:
        """The bytes of the snapshot that the receiver has."""
        found = metric(self.receiver, "raft_snapshot_receiving_bytes")
        assert found is not None
        return int(found)

    def wait_for_point(self, left: int) -> None:
        """Waits for a random offset that leaves a similar share for each of the remaining cuts."""
        there = self.received()
        point = there + self.dice.uniform(1, 1.5) * max(CUT_RANGE - there, 0) / left
        self.receiver.proxy.limit(SPEED if there < CUT_RANGE else SLOWLY)
        eventually(lambda: self.received() > point, f"{point:.0f} bytes to be there")
        self.receiver.proxy.limit(SLOWLY)

    def sent_from(self) -> list[tuple[int, int]]:
        """The index and byte offset of each start and resumption, from the senders' logs."""
        logs = (node.log.read_text(errors="replace") for node in self.cluster)
        return [(int(index), int(byte)) for log in logs for index, byte in SENDS.findall(log)]

    def cut(self, what: str) -> None:
        self._seen = self.sent_from()
        at = self.received()
        if what == "connection":
            self.receiver.proxy.cut()
        else:
            node = self.receiver if what == "receiver" else self.cluster.wait_for_leader()
            node.kill()
            with self.receiver.proxy.paused():
                node.start()
                self.cluster.wait_healthy()
        went_on = f"the transfer to go on after a cut of the {what}"
        on = max(eventually(self.newest, went_on))
        self.rows.append((what, at, on))
        lost = UNWRITTEN if what == "receiver" else 0
        assert on >= max(at - lost, 1), f"after a cut of the {what} at {at} it went on at {on}"

    def newest(self) -> list[int]:
        """The bytes that were logged since, in whatever order the nodes have logged them."""
        rest = self.sent_from()
        for seen in self._seen:
            rest.remove(seen)
        return [byte for _, byte in rest]

    def table(self) -> str:
        lines = (f"{what:<10} {at / MIB:9.2f} {on / MIB:10.2f}" for what, at, on in self.rows)
        return "\n".join(["cut of the  at (MiB)  goes on at", *lines])


def metric(node: Node, name: str) -> float | None:
    try:
        return node.metrics().get(name)
    except Unreachable:
        return None


def hashes(cluster: Cluster) -> set[tuple[int, str]]:
    found = [node.status() for node in cluster]
    return {(status["last_applied"], status["applied_hash"]) for status in found}


def write(cluster: Cluster, dice: random.Random, keys: range) -> None:
    """Writes incompressible values of half a MiB."""
    for n in keys:
        cluster[0].http.set_key(f"large/{n}", f"{dice.getrandbits(2 * MIB):x}").ok()


def fill(cluster: Cluster, dice: random.Random) -> None:
    """Gives all nodes a snapshot of several MiB and a compacted log."""
    take_another(cluster, dice)
    write(cluster, dice, range(1, VALUES))
    take_another(cluster, dice)
    eventually(lambda: all(node.status()["first_log_index"] > 1 for node in cluster), "no log from its start")


def take_another(cluster: Cluster, dice: random.Random) -> None:
    """Makes all nodes take a later snapshot. The writes are too few to trigger an automatic one."""
    write(cluster, dice, range(1))
    taken = cluster.wait_for_leader().http.post("/api/snapshot", {}).ok()

    def has_it(node: Node) -> bool:
        return bool(node.status()["snapshot_index"] >= taken["index"])

    eventually(lambda: all(map(has_it, cluster)), "all to have a later snapshot")


@pytest.mark.deadline(180)
@pytest.mark.full
def test_an_interrupted_transfer_resumes(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, arguments=LONG_ELECTION_TIMEOUTS).start()
    dice = random.Random(23)
    fill(cluster, dice)
    port = free_ports(1)[0]
    with ThrottlingProxy(port, SLOWLY) as proxy:
        receiver = ProxiedNode(cluster, "node_3", port, proxy)
        receiver.start()
        eventually(lambda: (metric(receiver, "raft_snapshot_receiving_bytes") or 0) > 0, "it to begin")
        transfer = SnapshotTransfer(cluster, receiver, dice)
        index, _ = transfer.sent_from()[0]
        kinds = dice.sample(CUTS, len(CUTS)) + LAST_CUTS
        for n, what in enumerate(kinds):
            if n == len(CUTS) // 2 or (n >= len(CUTS) and n % 2 == 0):
                with proxy.paused():
                    take_another(cluster, dice)
            transfer.wait_for_point(len(kinds) - n)
            transfer.cut(what)
        with proxy.paused():
            kept_by_sender(cluster, index)
        proxy.limit(1 << 40)
        eventually(lambda: INSTALLED in receiver.log.read_text(errors="replace"), "it to be installed")
        cluster.nodes.append(receiver)
        print(transfer.table())
        eventually(lambda: len(hashes(cluster)) == 1, "all to have the same state hash")
        said = receiver.log.read_text(errors="replace")
        begun = [(int(index), int(byte)) for index, byte in RECEIVES.findall(said)]
        assert {found for found, _ in begun} == {index}, "one snapshot, however often it was cut"
        assert [byte for _, byte in begun].count(0) == 1, f"never again from its start: {begun}"
        assert said.count(INSTALLED) == 1, "the log did the rest"


def kept_by_sender(cluster: Cluster, index: int) -> None:
    """The sender of a snapshot keeps the log after it, while the others have compacted it."""
    leader = cluster.wait_for_leader()
    assert leader.status()["first_log_index"] <= index + 1 < leader.status()["snapshot_index"]

    def let_go() -> bool:
        return all(node.status()["first_log_index"] > index + 1 for node in cluster.followers())

    eventually(let_go, "the others to let go of the log")

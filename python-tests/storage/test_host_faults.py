"""Host faults: clock jumps, DNS failures, exhausted file descriptors and a read-only file system.

docs/operations/troubleshooting.md gives the remedies.
"""

import email.utils
import time
from pathlib import Path

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, Http, MakeCluster, Node, Unreachable, eventually
from raft_harness.disk_faults import RemountableDiskCluster, limit_descriptors
from raft_harness.load import Load
from raft_harness.preload import PreloadControl

pytestmark = pytest.mark.full

HOUR = 3600


class ClockSkewNode(Node):
    """A node whose wall clock can be moved."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self._control = PreloadControl(self, "clock_skew")

    def command(self) -> list[str | Path]:
        return self._control.wrap(super().command())

    def move_clock(self, seconds: int) -> None:
        """Offsets the clock from the real time, and waits until the node's responses show it."""
        self._control.write(str(seconds))
        eventually(lambda: abs(self._ahead() - seconds) < 60, f"the clock of {self} is moved")

    def _ahead(self) -> float:
        date = self.http.get("/api/status").headers["date"]
        return email.utils.parsedate_to_datetime(date).timestamp() - time.time()


class SlowDnsNode(Node):
    """A node whose address is a host name that is slow to resolve."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self._control = PreloadControl(self, "slow_dns")
        self._control.write("3")

    @property
    def address(self) -> str:
        return f"localhost:{self.port}"

    def command(self) -> list[str | Path]:
        return self._control.wrap(super().command())


class SlowDnsCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [SlowDnsNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


class ClockSkewCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [ClockSkewNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


def test_a_wall_clock_that_jumps_an_hour_changes_nothing(make_cluster: MakeCluster) -> None:
    """Neither elections nor leases depend on the wall clock."""
    cluster = make_cluster(kind=ClockSkewCluster, arguments=LONG_ELECTION_TIMEOUTS).start()
    leader = cluster.wait_for_leader()
    term = leader.status()["term"]
    leader.http.post("/api/leases", {"ttl_ms": 600_000, "lease": 1}).ok()
    with Load(cluster.nodes) as load:
        for seconds in (HOUR, -HOUR, 0):
            for node in [leader, *cluster.others(leader)]:
                assert isinstance(node, ClockSkewNode)
                node.move_clock(seconds)
                load.wait_for_progress(50)
    for node in cluster:
        status = node.status()
        assert (status["leader_id"], status["term"]) == (leader.node_id, term)
        assert 500_000 < node.http.get("/api/leases/1").ok()["remaining_ms"] <= 600_000
    load.assert_nothing_lost(cluster.assert_stores_equal())


def test_members_find_each_other_with_a_name_server_down(make_cluster: MakeCluster) -> None:
    """A lookup then takes longer than an attempt to connect."""
    cluster = make_cluster(kind=SlowDnsCluster).start()
    cluster[0].set_eventually("k", 1)
    cluster[0].kill()
    cluster[0].start().wait_healthy()


def test_without_free_descriptors_a_node_waits(make_cluster: MakeCluster) -> None:
    """It accepts no connections, and cannot create its next log segment."""
    cluster = make_cluster(arguments=("--record-mib", "0")).start()
    leader = cluster.wait_for_leader()
    process, others = leader.process, cluster.others(leader)
    limit_descriptors(leader, 3)
    with pytest.raises(Unreachable):
        Http(leader.host, leader.port).get("/livez", timeout=1)
    eventually(lambda: "cannot accept connections for now" in leader.log_text(), "it says so")
    # The next segment is created when half of the current one, of 16 MiB, is used.
    for n in range(50):
        others[0].set_eventually(f"large/{n % 8}", "x" * 200_000)
    # Connections that were open before are still served.
    eventually(lambda: "may not open more files" in str(leader.why()), "it says what it lacks")
    for text in (str(leader.why()), leader.log_text()):
        assert "disk is full" not in text
        assert "Free up space" not in text
    others[0].set_eventually("meanwhile", 1)
    limit_descriptors(leader, 1024)
    eventually(lambda: not leader.why()["reasons"], "nothing is the matter any more")
    Http(leader.host, leader.port).get("/livez").ok()
    assert leader.process is process, "it was never started again"
    cluster.assert_stores_equal()


def test_a_leader_with_a_read_only_disk_is_replaced(make_cluster: MakeCluster) -> None:
    """The node stops, the others continue, and it rejoins once the file system is repaired."""
    cluster = make_cluster(kind=RemountableDiskCluster, arguments=("--record-mib", "4")).start()
    assert isinstance(cluster, RemountableDiskCluster)
    leader = cluster.remountable(cluster.wait_for_leader())
    with Load(cluster.others(leader), timeout=5.0) as load:
        load.wait_for_progress(50)
        leader.disk.fail()
        assert leader.process is not None
        assert leader.process.wait() == 1
        assert "Read-only file system" in leader.log_text()
        load.wait_for_progress(50)
        assert leader.start().process is not None
        assert leader.process.wait() == 2
        assert "is on a read-only file system" in leader.log_text()
        leader.disk.repair()
        leader.start().wait_healthy()
        load.wait_for_progress(50)
    load.assert_nothing_lost(cluster.assert_stores_equal())

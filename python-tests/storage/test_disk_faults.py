"""The leader's disk hangs, fails or fills up: the others keep serving, and the node reports the fault."""

import re
import resource
import threading
import time
from collections.abc import Callable
from functools import partial

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.cli import run
from raft_harness.disk_faults import FaultyDiskCluster, FaultyDiskNode, SmallDiskCluster, SmallDiskNode
from raft_harness.load import Load

RECORD_LITTLE = ("--record-mib", "4")
LARGE = "x" * 200_000


def _start(make_cluster: MakeCluster) -> tuple[FaultyDiskCluster, FaultyDiskNode]:
    cluster = make_cluster(kind=FaultyDiskCluster).start()
    assert isinstance(cluster, FaultyDiskCluster)
    leader = cluster.wait_for_leader()
    for n in range(20):
        leader.http.set_key(f"before/{n}", n).ok()
    # A slow fsync may have changed the leader.
    return cluster, cluster.faulty(cluster.wait_for_leader())


def _assert_nothing_lost(cluster: Cluster, load: Load) -> None:
    store = cluster.assert_stores_equal()
    print(load.assert_nothing_lost({key: store[key] for key in store if key[:2] in ("u/", "c/")}))


def _until_another_leads(cluster: Cluster, leader: Node) -> float:
    """Seconds until another node has acknowledged a write as the leader."""
    begun = time.monotonic()
    others = cluster.others(leader)

    def acknowledged() -> bool:
        for node in others:
            status = node.status()
            if status["state"] == "leader":
                return node.http.set_key("after", "the leader's disk").status == 200
        return False

    eventually(acknowledged, "another leader acknowledges a write", interval=0.002)
    return time.monotonic() - begun


@pytest.mark.full
def test_the_first_lease_waits_for_the_cluster_version_on_a_slow_disk(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, FaultyDiskCluster, arguments=[*LONG_ELECTION_TIMEOUTS, "--request-timeout=60s"])[0]
    node.start().wait_responding().set_disk_fault("slow")
    eventually(lambda: node.status()["state"] == "leader", "it leads")
    node.set_disk_fault("hang")
    threading.Timer(3, node.clear_disk_fault).start()
    assert node.http.post("/api/leases", {"ttl_ms": 60_000}, timeout=60).ok()["lease"]


@pytest.mark.full
def test_a_leader_with_a_hung_disk_transfers_leadership(make_cluster: MakeCluster, timed: bool) -> None:
    """The leader's fsync is blocked for ten seconds."""
    cluster, leader = _start(make_cluster)
    with Load(cluster.nodes, timeout=5.0) as load:
        load.wait_for_progress(50)
        leader.set_disk_fault("hang")
        took = _until_another_leads(cluster, leader)
        hung_since = time.monotonic()
        print(f"another leader acknowledged a write {took * 1000:.0f} ms after the disk hung")
        if timed:
            assert took < 1.0
        why = eventually(
            lambda: [reason for reason in leader.why()["reasons"] if reason["code"] == "disk_hung"],
            "the node says what is the matter",
        )
        assert why[0]["node_id"] == leader.node_id
        eventually(lambda: "disk has not answered" in leader.log_text(), "it logs the fault")
        # Writes sent to the node itself are forwarded to the new leader.
        leader.http.set_key("by the node with the hung disk", 1).ok()
        load.wait_for_progress(200)
        time.sleep(max(0.0, 10 - (time.monotonic() - hung_since)))
        # Until now, a stall of the host's real disk may have caused another leadership transfer.
        term = cluster.wait_for_leader().status()["term"]
        assert leader.status()["state"] == "follower"
        assert leader.problem_codes() == ["disk_hung"]
        leader.clear_disk_fault()
        eventually(lambda: leader.problem_codes() == [], "nothing is the matter any more")
        assert cluster.wait_for_leader().status()["term"] == term, "its return disturbs nobody"
        load.wait_for_progress(50)
    _assert_nothing_lost(cluster, load)


@pytest.mark.full
def test_a_follower_with_a_hung_disk_does_not_campaign(make_cluster: MakeCluster) -> None:
    cluster, leader = _start(make_cluster)
    follower, other = (cluster.faulty(node) for node in cluster.others(leader))
    follower.set_disk_fault("hang")
    leader.http.set_key("k", 1).ok()
    eventually(lambda: follower.problem_codes() == ["disk_hung"], "it says so")
    leader.kill()
    # Its vote is needed, and it cannot store one.
    eventually(
        lambda: any("could not store a vote" in reason["detail"] for reason in other.why()["reasons"]),
        "the vote is refused",
    )
    reply = other.http.post("/api/set?timeout_ms=1000", {"key": "k", "value": 2})
    assert (reply.status, reply.code) == (503, "no_leader")
    follower.clear_disk_fault()
    other.set_eventually("k", 3)
    leader.start().wait_healthy()
    assert cluster.assert_stores_equal()["k"] == 3


@pytest.mark.full
def test_a_leader_with_a_failing_disk_is_replaced(make_cluster: MakeCluster, timed: bool) -> None:
    """A flush fails: the leader stops permanently, and the others notice at once."""
    cluster, leader = _start(make_cluster)
    # A failed node responds with 503 `failed`, and the outcome of a write to it is unknown.
    with Load(cluster.others(leader), timeout=5.0) as load:
        load.wait_for_progress(50)
        leader.set_disk_fault("eio")
        took = _until_another_leads(cluster, leader)
        print(f"another leader acknowledged a write {took * 1000:.0f} ms after the disk failed")
        if timed:
            assert took < 1.0
        process = leader.process
        assert process is not None
        assert process.wait(TIMEOUT) == 1
        assert "cannot flush" in leader.log_text()
        leader.clear_disk_fault()
        leader.start().wait_healthy()
        load.wait_for_progress(50)
    _assert_nothing_lost(cluster, load)


def _survives_full_disk(
    cluster: Cluster, leader: Node, take_room: Callable[[], None], make_room: Callable[[], None], timed: bool
) -> None:
    """The leader transfers leadership while its active segment rejects writes, and recovers by itself."""
    process = leader.process
    with Load(cluster.nodes, timeout=8.0) as load:
        load.wait_for_progress(50)
        take_room()
        took = _until_another_leads(cluster, leader)
        print(f"another leader acknowledged a write {took * 1000:.0f} ms after there was no room")
        if timed:
            assert took < 1.0
        eventually(lambda: "disk_full" in leader.problem_codes(), "it says that there is no room")
        load.wait_for_progress(50)
        make_room()
        eventually(lambda: leader.problem_codes() == [], "nothing is the matter any more")
        leader.http.set_key("by the node that has room again", 1).ok()
        load.wait_for_progress(50)
    assert leader.process is process, "it was never started again"
    _assert_nothing_lost(cluster, load)
    # Everything that it reports as stored is in its files.
    leader.kill()
    leader.start().wait_healthy()
    cluster.assert_stores_equal()


@pytest.mark.parametrize("sickness", ["cow", "thin"])
@pytest.mark.full
def test_a_prepared_segment_may_not_fit_on_the_disk(
    make_cluster: MakeCluster, sickness: str, timed: bool
) -> None:
    """Copy-on-write file systems need free space to overwrite, so the write or the flush fails."""
    cluster, leader = _start(make_cluster)
    _survives_full_disk(
        cluster, leader, lambda: leader.set_disk_fault(sickness), leader.clear_disk_fault, timed
    )


@pytest.mark.full
def test_a_limit_on_the_size_of_files_is_handled_like_a_full_disk(
    make_cluster: MakeCluster, timed: bool
) -> None:
    """`ulimit -f`, which kills a process that does not handle SIGXFSZ."""
    cluster = make_cluster(arguments=RECORD_LITTLE).start()
    leader = cluster.wait_for_leader()
    _write_mebibytes(leader, 2)
    assert leader.process is not None
    pid = leader.process.pid

    def limit(size: int) -> None:
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    _survives_full_disk(cluster, leader, lambda: limit(1 << 20), lambda: limit(resource.RLIM_INFINITY), timed)
    said = leader.log.read_text()
    assert "ulimit -f" in said
    assert "disk is full" not in said
    assert "deleted the reserve" not in said, "it would not help"


@pytest.mark.full
def test_a_start_under_a_limit_on_the_size_of_files(make_cluster: MakeCluster) -> None:
    node = make_cluster(1)[0]
    shell = ["bash", "-c", 'ulimit -f 1024; exec "$@"', "bash"]
    done = run([*shell, *node.command()], directory=node.cluster.directory)
    assert "ulimit -f" in done.one_line_error()


def _write_mebibytes(node: Node, many: float) -> None:
    for n in range(int(many * (1 << 20) / len(LARGE))):
        node.set_eventually(f"large/{n % 8}", LARGE)


def _is_healthy(node: SmallDiskNode) -> bool:
    # A snapshot that failed for lack of disk space is taken as soon as there is space.
    return not node.problem_codes()


def _start_small(make_cluster: MakeCluster, size: int) -> tuple[SmallDiskCluster, SmallDiskNode]:
    cluster = make_cluster(size, kind=SmallDiskCluster, arguments=RECORD_LITTLE).start()
    assert isinstance(cluster, SmallDiskCluster)
    for node in cluster:
        eventually(cluster.small(node).has_reserve, "the reserve is taken")
    return cluster, cluster.small(cluster.wait_for_leader())


@pytest.mark.deadline(300)
@pytest.mark.full
def test_a_leader_with_a_full_disk_transfers_leadership_and_recovers(
    make_cluster: MakeCluster, timed: bool
) -> None:
    cluster, leader = _start_small(make_cluster, 3)
    with Load(cluster.nodes, timeout=8.0) as load:
        load.wait_for_progress(50)
        leader.disk.fill()
        # The next segment is prepared when half of the first is used.
        _write_mebibytes(leader, 9)
        eventually(lambda: "disk_full" in leader.problem_codes(), "it says that there is no room")
        took = _until_another_leads(cluster, leader)
        print(f"another leader acknowledged a write {took * 1000:.0f} ms after the full disk was told")
        if timed:
            assert took < 1.0
        eventually(lambda: "Writes continue only if another node can lead" in leader.log_text(), "it warns")
        leader.http.set_key("by the node with the full disk", 1).ok()
        # It keeps replicating: into the rest of its segment, then into the space of the reserve.
        other = cluster.others(leader)[0]
        _write_mebibytes(other, 9)
        eventually(lambda: not leader.has_reserve(), "it uses the reserve")
        index = cluster.wait_for_leader().status()["commit_index"]
        eventually(lambda: leader.status()["commit_index"] >= index, "it still follows")
        # Then it runs out, and the others continue. If a snapshot still fitted, it has freed space for one
        # more segment.
        _write_mebibytes(other, 40)
        eventually(lambda: "disk_hung" in leader.problem_codes(), "nothing more can be written")
        load.wait_for_progress(50)
        leader.kill()
        leader.start().wait_responding()
        eventually(lambda: "disk_full" in leader.problem_codes(), "it starts, and says that there is no room")
        leader.disk.free_space()
        eventually(lambda: leader.problem_codes() == [], "it is back by itself")
        eventually(leader.has_reserve, "the reserve is taken again")
    _assert_nothing_lost(cluster, load)


@pytest.mark.full
def test_where_all_disks_are_full_writes_are_refused_and_reads_continue(make_cluster: MakeCluster) -> None:
    cluster, leader = _start_small(make_cluster, 3)
    leader.http.set_key("k", 1).ok()
    for node in cluster:
        cluster.small(node).disk.fill()

    def refused() -> bool:
        reply = cluster[0].http.set_key("large", LARGE)
        # A node that has not noticed its full disk could still take over and accept writes.
        return (reply.status, reply.code) == (503, "disk_full") and all(
            "disk_full" in node.problem_codes() for node in cluster
        )

    eventually(refused, "a write is refused", interval=0)

    def detail(node: Node) -> str:
        reply = node.http.set_key("k", 2)
        if reply.code != "disk_full":
            return ""
        assert "retry-after" in reply.headers
        return str(reply.json()["detail"])

    advised = re.compile(r"cannot extend its log.*: node_\d has a full disk, or ")
    eventually(lambda: advised.search(detail(cluster.followers()[0])), "a follower says whose disk is full")
    eventually(lambda: "No space left" in detail(cluster.wait_for_leader()), "the leader says why")
    assert cluster[1].http.get_key("k").ok()["value"] == 1
    for node in cluster:
        cluster.small(node).disk.free_space()
    cluster[1].set_eventually("k", 3)
    for node in cluster:
        small = cluster.small(node)
        eventually(partial(_is_healthy, small), "nothing is the matter")
    assert cluster.assert_stores_equal()["k"] == 3

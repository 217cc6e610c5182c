"""A leader whose `Database` waits for a lock or for disk space offers its leadership to the other voters."""

import resource
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.order_cluster import OrderCluster, lock_database
from raft_harness.order_program import Ledger
from raft_harness.ports import free_ports
from raft_harness.python_binding import make_leader
from raft_py import DiskFullError, RaftClient, RaftNode, latest, replicated
from raft_py.database import Database


class ImpatientLedger(Ledger):
    def configure(self, connection):
        connection.execute("PRAGMA busy_timeout = 10")


class PatientLedger(Ledger):
    def configure(self, connection):
        connection.execute(f"PRAGMA busy_timeout = {TIMEOUT * 2000:.0f}")


@pytest.fixture
def cluster(tmp_path):
    with ObjectCluster(tmp_path, 3) as cluster:
        yield cluster


def start(cluster, kind=ImpatientLedger):
    cluster.restart_all(ledger=kind)
    ledgers = [objects["ledger"] for objects in cluster.objects.values()]
    ledgers[0].add(1)
    for n in range(3):
        eventually(lambda n=n: cluster.nodes[n].status()["readiness"]["complete"], "it has started")
    make_leader(cluster.nodes[0], "n0")
    return [latest(ledger) for ledger in ledgers]


def locked(cluster, n):
    return closing(lock_database(cluster.directory / str(n), "ledger"))


@pytest.mark.parametrize(
    "others", [[], *(pytest.param([n], marks=pytest.mark.full) for n in (1, 2))], ids=str
)
def test_a_voter_whose_file_is_not_locked_takes_over(cluster, others):
    ledgers = start(cluster)
    with ExitStack() as locks:
        for n in (0, *others):
            locks.enter_context(locked(cluster, n))
        intact = ledgers[1 if 2 in others else 2]
        intact.add(2)
        assert intact.numbers() == [1, 2]
    assert [latest(ledger).numbers() for ledger in ledgers] == [[1, 2]] * 3
    assert not list(cluster.directory.glob("*/database-ledger/replaced*"))


@pytest.mark.full
@pytest.mark.parametrize("caller", ["node", "client"])
def test_a_call_through_the_locked_leader_is_applied_once(cluster, caller):
    ledgers, proxy = start(cluster), ImpatientLedger()
    with (
        RaftClient([cluster.nodes[0].address], shared={"ledger": proxy}, timeout=TIMEOUT),
        locked(cluster, 0),
    ):
        for number in (2, 3):
            (ledgers[0] if caller == "node" else proxy).add(number)
        assert latest(ledgers[1]).numbers() == [1, 2, 3]
    assert latest(ledgers[0]).numbers() == [1, 2, 3]


@pytest.mark.full
def test_a_long_busy_timeout_does_not_delay_the_takeover(cluster):
    ledgers = start(cluster, PatientLedger)
    with locked(cluster, 0):
        ledgers[1].add(2)
    assert latest(ledgers[0]).numbers() == [1, 2]


@pytest.mark.full
def test_a_short_lock_causes_no_election(cluster):
    ledgers = start(cluster, Ledger)
    term = cluster.nodes[0].status()["term"]
    with ThreadPoolExecutor() as pool, locked(cluster, 0):
        added = pool.submit(ledgers[1].add, 2)
        time.sleep(0.2)
    added.result()
    assert cluster.nodes[0].status()["term"] == term


@pytest.mark.full
def test_a_preferred_leader_returns_only_after_its_wait(cluster):
    ledgers = start(cluster)
    cluster.nodes[0].set_priority("n0", 5)
    with locked(cluster, 0):
        ledgers[1].add(2)
        term = cluster.nodes[1].status()["term"]
        for number in range(3, 13):
            time.sleep(1)
            ledgers[1].add(number)
        assert cluster.nodes[1].status()["term"] == term
    eventually(lambda: cluster.nodes[1].status()["leader_id"] == "n0", "it leads again", interval=0.1)
    assert latest(ledgers[0]).numbers() == list(range(1, 13))


def limit_files(node, size):
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


@pytest.fixture
def ephemeral_cluster(make_cluster):
    """Its logs are in memory, so that a limit on the size of files affects only the databases."""
    cluster = make_cluster(kind=OrderCluster)
    for node in cluster:
        node.is_ephemeral = True
    cluster.start()[0].program.order(1)
    cluster.wait_settled()
    return cluster


@pytest.mark.full
@pytest.mark.parametrize("position", [0, 1])
def test_the_only_voter_with_disk_space_takes_over(ephemeral_cluster, position):
    intact = ephemeral_cluster.followers()[position]
    for node in ephemeral_cluster.others(intact):
        limit_files(node, 1)
    for number in (2, 3):
        intact.program.order(number)
    assert intact.program.state() == [[1, 2, 3]] * 2


@pytest.mark.full
def test_full_disks_on_all_nodes_cause_few_elections(ephemeral_cluster):
    first = ephemeral_cluster[0]
    term = first.status()["term"]
    for node in ephemeral_cluster:
        limit_files(node, 1)
    with ThreadPoolExecutor() as pool:
        ordered = pool.submit(first.program.order, 2)
        eventually(lambda: all("disk_full" in it.problem_codes() for it in ephemeral_cluster), "all wait")
        time.sleep(10)
        elections = first.status()["term"] - term
        for node in ephemeral_cluster:
            limit_files(node, resource.RLIM_INFINITY)
    ordered.result()
    # Each node asks the other two. A busy host may add an election.
    assert 1 <= elections <= 8
    assert [node.program.state() for node in ephemeral_cluster] == [[[1, 2]] * 2] * 3


class Blobs(Database):
    tables = "CREATE TABLE blobs (blob)"

    def __init__(self, max_pages):
        super().__init__()
        self.max_pages = max_pages

    def configure(self, connection):
        connection.execute(f"PRAGMA max_page_count = {self.max_pages}")

    @replicated
    def add(self, size):
        self.db.execute("INSERT INTO blobs VALUES (zeroblob(?))", (size,))

    def sizes(self):
        return [size for (size,) in self.db.execute("SELECT length(blob) FROM blobs")]


def start_with_limits(cluster, max_pages, kind=Blobs):
    """At its limit, SQLite reports a full disk while the command runs, as for one above its page cache."""
    for n, pages in enumerate(max_pages):
        cluster.deploy(n, blobs=lambda pages=pages: kind(pages))
    for n in range(3):
        eventually(lambda n=n: cluster.nodes[n].status()["readiness"]["complete"], "it has started")
    make_leader(cluster.nodes[0], "n0")
    return [objects["blobs"] for objects in cluster.objects.values()]


@pytest.mark.full
@pytest.mark.parametrize("max_pages", [(20, 9999, 9999), (20, 20, 9999), (20, 9999, 20)], ids=str)
def test_a_leader_without_space_for_a_command_offers_its_leadership(cluster, max_pages):
    intact = start_with_limits(cluster, max_pages)[max_pages.index(9999)]
    intact.add(500_000)
    assert latest(intact).sizes() == [500_000]


@pytest.mark.full
def test_a_command_that_fits_on_no_disk_is_rejected_after_few_elections(cluster):
    blobs = start_with_limits(cluster, [20] * 3)[0]
    term = cluster.nodes[0].status()["term"]
    for _ in range(10):
        with pytest.raises(DiskFullError):
            blobs.add(500_000)
    # For all ten calls together, each node asks the other two at most once. A busy host may add an election.
    assert cluster.nodes[0].status()["term"] <= term + 7
    blobs.add(1)
    assert latest(blobs).sizes() == [1]


class SlowBlobs(Blobs):
    attempts = 0

    @replicated
    def add_slowly(self, size):
        self._work_and_add(size)

    def _work_and_add(self, size):
        SlowBlobs.attempts += 1
        time.sleep(2)
        self.add(size)


class MigratedBlobs(SlowBlobs):
    version = 2

    def run_version(self, _version):
        self._work_and_add(500_000)


@pytest.mark.full
def test_a_slow_command_that_does_not_fit_runs_once(cluster):
    SlowBlobs.attempts = 0
    blobs = start_with_limits(cluster, [20] * 3, SlowBlobs)[0]
    with pytest.raises(DiskFullError):
        blobs.add_slowly(500_000)
    blobs.add(1)
    assert latest(blobs).sizes() == [1]
    assert SlowBlobs.attempts == 1


@pytest.mark.full
def test_a_slow_migration_that_does_not_fit_runs_once(tmp_path):
    SlowBlobs.attempts = 0
    blobs = MigratedBlobs(20)
    (port,) = free_ports(1)
    with RaftNode("a", port, single=True, data_dir=tmp_path, shared={"b": blobs}, request_timeout=TIMEOUT):
        eventually(lambda: SlowBlobs.attempts, "the migration has begun")
        blobs.add(1)
        assert blobs.sizes() == [1]
    assert SlowBlobs.attempts == 1

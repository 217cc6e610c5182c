"""What the objects of a node show when `start` returns."""

import threading
import time
from unittest.mock import Mock

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import RaftClient, RaftNode, RaftTimeoutError, latest, replicated
from raft_py._node.startup_replay import wait_for_replay
from raft_py.batteries import ReplDict
from raft_py.database import Database
from raft_py.testing import RaftCluster

# A call that waits for this timeout exceeds the test's deadline.
NEVER = 3600


def counter(before_add):
    class Counter:
        def __init__(self):
            self.value = 0

        @replicated
        def add(self):
            before_add()
            self.value += 1
            return self.value

    return Counter()


@pytest.fixture
def node_with(tmp_path):
    (port,) = free_ports(1)
    return lambda **objects: RaftNode(  # Without a snapshot at the stop, each start replays the log.
        "a", port, single=True, data_dir=tmp_path, request_timeout=TIMEOUT, snapshot_mib=0, **objects
    )


def test_a_single_node_has_its_state_after_each_restart(node_with, caplog):
    for run in range(3):
        seats, slow = ReplDict(), counter(lambda: time.sleep(0.1))
        with node_with(state_machine=seats, shared={"slow": slow}).start(timeout=TIMEOUT):
            assert (seats.get("runs", 0), slow.value) == (run, run)
            seats["runs"] = slow.add()
    assert "still replaying" not in caplog.text


class InMemory:
    fails = False

    def __init__(self):
        self.migrated_to = 1

    @replicated
    def run_nothing(self):
        pass

    def run_version(self, version):
        time.sleep(0.02)
        assert not self.fails
        self.migrated_to = version


class OnDisk(Database):
    tables = "CREATE TABLE t (version); INSERT INTO t VALUES (1)"
    fails, seconds = False, 0.02

    def run_version(self, version):
        time.sleep(self.seconds)
        if self.fails:
            self.db.execute(f"DELETE FROM {self.fails}")
        self.db.execute("UPDATE t SET version = ?", (version,))

    @property
    def migrated_to(self):
        return self.db.execute("SELECT version FROM t").fetchone()[0]


def deployed(kind, **attributes):
    return type(kind.__name__, (kind,), attributes)()


@pytest.mark.parametrize("kind", [InMemory, OnDisk])
@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.full
def test_a_single_node_has_migrated_at_its_first_start_and_after_each_deploy(
    node_with, caplog, kind, is_shared
):
    for version in range(2, 6):
        it = deployed(kind, version=version)
        with node_with(**{"shared": {"it": it}} if is_shared else {"state_machine": it}).start(timeout=60):
            assert it.migrated_to == version
    assert "still replaying" not in caplog.text


@pytest.mark.parametrize("kind", [InMemory, OnDisk])
@pytest.mark.full
def test_an_ephemeral_single_node_has_migrated(kind):
    with solo(state_machine=(it := deployed(kind, version=2))).start(timeout=60):
        assert it.migrated_to == 2


@pytest.mark.parametrize("kind", [InMemory, OnDisk])
def test_every_node_of_a_test_cluster_has_migrated(kind):
    with RaftCluster(lambda: deployed(kind, version=2, seconds=0.3), request_timeout=TIMEOUT) as cluster:
        assert [it.migrated_to for it in cluster.state_machines] == [2, 2, 2]


@pytest.mark.parametrize(("versions", "fails"), [([2, 2, 2], "typo"), ([2, 1, 2], False)])
@pytest.mark.full
def test_a_test_cluster_starts_if_it_cannot_migrate(monkeypatch, versions, fails):
    monkeypatch.setattr("raft_py.testing._BOOTSTRAP_TIMEOUT", NEVER)
    objects = (deployed(OnDisk, version=version, fails=fails) for version in versions)
    with RaftCluster(lambda: next(objects)) as cluster:
        assert [it.migrated_to for it in cluster.state_machines] == [1, 1, 1]


@pytest.mark.full
def test_the_start_waits_for_the_other_objects_after_one_has_failed(node_with, caplog):
    with node_with(shared={"a": (first := InMemory()), "b": OnDisk()}):
        first.run_nothing()
    shared = {"a": deployed(InMemory, version=2, fails=True), "b": deployed(OnDisk, version=2, seconds=0.5)}
    with node_with(shared=shared).start(timeout=NEVER):
        assert shared["b"].migrated_to == 2
    assert any(name == "raft_py" and "run_version(2)" in text for name, _, text in caplog.record_tuples)


def test_the_start_ends_if_one_object_has_failed_and_another_cannot_migrate(node_with):
    shared = {"a": deployed(InMemory, version=2, fails=True), "b": deployed(OnDisk, version=2, fails="typo")}
    with node_with(shared=shared).start(timeout=NEVER) as node:
        objects = node.status()["readiness"]["objects"]
    assert objects == {name: {"migration": "failed", "starting": False} for name in shared}


def test_the_first_call_does_not_wait_after_a_failed_migration(node_with, monkeypatch):
    monkeypatch.setattr("raft_py._objects.replicated._UPGRADE_TIMEOUT", NEVER)
    proxy = deployed(OnDisk, version=2)
    node = node_with(shared={"it": deployed(OnDisk, version=2, fails="typo")})
    with node, RaftClient([node.address], shared={"it": proxy}, timeout=NEVER):
        assert proxy.migrated_to == 1


def test_the_first_read_does_not_see_the_schema_from_before_a_slow_migration(node_with, monkeypatch):
    monkeypatch.setattr("raft_py._node.local_node._REPLAY_SECONDS", 0)
    started, release = threading.Event(), threading.Event()

    def run_version(self, version):
        started.set()
        release.wait()
        OnDisk.run_version(self, version)

    proxy = deployed(OnDisk, version=2)
    with node_with(shared={"it": deployed(OnDisk, version=2, run_version=run_version)}) as node:
        try:
            assert started.wait(TIMEOUT)
            with RaftClient([node.address], shared={"it": proxy}, timeout=1), pytest.raises(RaftTimeoutError):
                _ = proxy.migrated_to
        finally:
            release.set()
        with RaftClient([node.address], shared={"it": proxy}, timeout=TIMEOUT):
            assert proxy.migrated_to == 2


@pytest.mark.full
def test_the_start_ends_with_a_failed_migration_and_waits_for_its_correction(node_with, caplog, monkeypatch):
    monkeypatch.setattr("raft_py._log._warned", set())
    for fails, expected in [("oders", 1), ("oders", 1), (False, 2)]:
        it = deployed(OnDisk, version=2, fails=fails)
        with node_with(shared={"it": it}).start(timeout=NEVER):
            assert it.migrated_to == expected
    warning = "The upgrade of it to version 2 was rolled back: run_version raised"
    eventually(lambda: warning in caplog.text and "DELETE FROM oders" in caplog.text, "it warns", 10)


@pytest.mark.full
def test_the_start_does_not_wait_for_a_migration_that_an_absent_learner_prevents(node_with):
    with node_with(shared={"it": (first := InMemory())}) as node:
        first.run_nothing()
        node.add_member("b", f"127.0.0.1:{free_ports(1)[0]}", learner=True)
    with node_with(shared={"it": (it := deployed(InMemory, version=2))}).start(timeout=NEVER):
        assert it.migrated_to == 1


@pytest.mark.full
def test_a_blocked_replay_delays_the_start_only_until_its_timeout(node_with, caplog, monkeypatch):
    first, release = counter(lambda: None), threading.Event()
    with node_with(state_machine=first):
        first.add()
    monkeypatch.setattr("raft_py._node.local_node._REPLAY_SECONDS", 0.2)
    second = counter(release.wait)
    with node_with(state_machine=second):
        release.set()
        assert "Counter is still replaying" in caplog.text
        assert latest(second).value == 1


@pytest.mark.full
def test_the_start_also_warns_if_the_status_times_out_during_the_replay(caplog):
    status = {"node_id": "a", "members": [{"node_id": "a", "role": "voter"}]}
    status["readiness"] = {"objects": {"it": {"migration": "done", "starting": True}}}
    node = Mock(status=Mock(side_effect=[status, RaftTimeoutError("busy"), RaftTimeoutError("busy")]))
    wait_for_replay(node, time.monotonic() + 60)
    assert "is still replaying" in caplog.text


@pytest.mark.full
def test_a_node_starts_although_its_replay_fails(node_with, caplog):
    first, edited = counter(lambda: None), counter(lambda: None)
    with node_with(shared={"counter": first}):
        first.add()
    edited.value = 7
    with node_with(shared={"counter": edited}).start(timeout=NEVER) as node:
        node.set("repair", "possible")
        assert any(name == "raft_py" and "another result" in text for name, _, text in caplog.record_tuples)


@pytest.mark.full
def test_a_node_with_peers_does_not_wait_for_them(tmp_path):
    port, other = free_ports(2)
    peers = {"a": f"127.0.0.1:{port}", "b": f"127.0.0.1:{other}"}
    node = RaftNode("a", port, peers=peers, data_dir=tmp_path, state_machine=ReplDict())
    with node.start(timeout=NEVER):
        assert node.status()["leader_id"] is None


@pytest.mark.full
def test_an_interrupt_during_the_replay_stops_the_node(tmp_path, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("raft_py._node.local_node.wait_for_replay", interrupt)
    node = solo(data_dir=tmp_path, state_machine=ReplDict())
    with pytest.raises(KeyboardInterrupt):
        node.start()
    assert not node.is_running


@pytest.mark.full
def test_a_test_cluster_warns_if_a_migration_halts_its_object(caplog):
    with RaftCluster(lambda: deployed(InMemory, version=2, fails=True)):
        assert any(name == "raft_py" and "run_version(2)" in text for name, _, text in caplog.record_tuples)


@pytest.mark.full
def test_a_timeout_names_the_slow_migration_of_an_object_in_memory(node_with, monkeypatch):
    monkeypatch.setattr("raft_py._node.local_node._REPLAY_SECONDS", 0)
    started, release = threading.Event(), threading.Event()
    it = deployed(InMemory, version=2, run_version=lambda *_: (started.set(), release.wait()))
    proxy = deployed(InMemory, version=2)
    with node_with(shared={"it": it}) as node, RaftClient([node.address], shared={"it": proxy}):
        try:
            assert started.wait(TIMEOUT)
            with pytest.raises(RaftTimeoutError, match="the migration to version 2 is still running"):
                latest(proxy, timeout=1)
        finally:
            release.set()

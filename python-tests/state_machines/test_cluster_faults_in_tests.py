"""`RaftCluster`'s `data_dir`, `leader`, `crash` and `restart`."""

import pytest
from raft_harness import TIMEOUT
from raft_py import ConfigError, Lock, NoLeaderError, NotRunningError, latest
from raft_py.batteries import ReplCounter
from raft_py.testing import RaftCluster


def test_a_cluster_returns_from_an_outage_with_its_data(raft_cluster, tmp_path):
    cluster = raft_cluster(ReplCounter, data_dir=tmp_path, request_timeout=TIMEOUT)
    cluster.state_machines[0].add(2)
    cluster.crash(first := cluster.leader)
    second = cluster.leader
    assert second != first
    cluster.crash(second, 3 - first - second)
    with pytest.raises(NoLeaderError, match="0 of 3 nodes running"):
        _ = cluster.leader
    with pytest.raises(NotRunningError):
        cluster.state_machines[0].add(1)
    cluster.start()
    assert [latest(counter).get() for counter in cluster.state_machines] == [2, 2, 2]


@pytest.mark.full
@pytest.mark.parametrize("workers", [False, True])
def test_a_crash_releases_no_lock_and_takes_no_snapshot(raft_cluster, tmp_path, workers):
    cluster = raft_cluster(ReplCounter, data_dir=tmp_path, workers=workers, request_timeout=TIMEOUT)
    lock = Lock(cluster[0], "report", ttl=600)
    assert lock.acquire()
    cluster.state_machines[0].add(1)
    snapshots = set(tmp_path.glob("node_0/snapshot-*"))
    cluster.crash(0)
    assert not cluster[0].is_running
    assert set(tmp_path.glob("node_0/snapshot-*")) == snapshots
    assert not Lock(cluster[1], "report").acquire(timeout=0.5)


@pytest.mark.full
def test_a_restart_replaces_only_the_given_classes(raft_cluster, tmp_path):
    class New(ReplCounter):
        pass

    def objects():
        return [cluster.state_machines[0], *cluster.shared[0].values()]

    shared = {"a": ReplCounter, "b": ReplCounter}
    cluster = raft_cluster(ReplCounter, shared=shared, size=1, data_dir=tmp_path, request_timeout=TIMEOUT)
    for counter in objects():
        counter.add(1)
    with pytest.raises(TypeError, match="give the class"):
        cluster.restart(0, shared={"a": New()})
    assert cluster[0].is_running
    cluster.restart(0, shared={"a": New})
    cluster.restart(0)
    assert [(type(it), latest(it).get()) for it in objects()] == [
        (ReplCounter, 1),
        (New, 1),
        (ReplCounter, 1),
    ]


def test_durable_nodes_need_a_directory():
    with pytest.raises(ConfigError, match="need data_dir"):
        RaftCluster(ephemeral=False)

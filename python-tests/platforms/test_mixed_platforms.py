"""One cluster of glibc, musl, arm64 (qemu) and Windows (Wine) nodes."""

import pytest
from raft_harness import eventually
from raft_harness.load import Load
from raft_harness.platforms import PlatformCluster, all_platforms

pytestmark = [pytest.mark.long, pytest.mark.deadline(3600), pytest.mark.usefixtures("wine")]

ARGUMENTS = ["--election-timeout-min", "1500", "--election-timeout-max", "3000", "--snapshot-mib", "1"]
TIMEOUT = 120
PADDING = "padding"


@pytest.fixture(scope="module")
def platforms(tmp_path_factory):
    return all_platforms(tmp_path_factory.mktemp("packages"))


def assert_equal_state(cluster, load):
    store = cluster.assert_stores_equal(TIMEOUT)
    store.pop(PADDING, None)
    load.assert_nothing_lost(store)

    def states():
        return {(status["last_applied"], status["applied_hash"]) for status in (n.status() for n in cluster)}

    eventually(lambda: len(states()) == 1, "all state hashes are equal", TIMEOUT)


def make_leader(cluster, node):
    def leads():
        leader = cluster.wait_for_leader(TIMEOUT)
        if leader is not node:
            leader.platform.run(
                "client", "transfer", node.node_id, "--endpoints", leader.address, directory=cluster.directory
            )
        return leader is node

    eventually(leads, f"{node} leads", TIMEOUT)


def test_no_write_is_lost_in_a_cluster_of_all_platforms(platforms, make_cluster):
    cluster = make_cluster(4, PlatformCluster, arguments=ARGUMENTS).place_on(platforms).start(TIMEOUT)
    with Load(cluster.nodes, writers=2, pace=0.02) as load:
        # Each platform is killed as the leader, and then gets a snapshot from the next one.
        for node, successor in zip(cluster.nodes, [*cluster.nodes[1:], cluster[0]], strict=True):
            make_leader(cluster, node)
            load.wait_for_progress(timeout=TIMEOUT)
            node.kill()
            make_leader(cluster, successor)
            for _ in range(20):
                successor.set_eventually(PADDING, "x" * 200_000, TIMEOUT)
            node.start().wait_healthy(TIMEOUT)
            eventually(lambda node=node: "installed" in node.log_text(), f"{node} has a snapshot", TIMEOUT)
    assert_equal_state(cluster, load)

    # Each data directory is opened by each other platform.
    for shift in range(1, len(platforms)):
        cluster.kill_all()
        cluster.place_on(platforms[shift:] + platforms[:shift]).start(TIMEOUT)
        cluster[shift].set_eventually(PADDING, shift, TIMEOUT)
        assert_equal_state(cluster, load)

    # Each platform restores the backup that another one has served and saved.
    expected = cluster[0].store()
    for source, target in zip(cluster.nodes, [*cluster.nodes[1:], cluster[0]], strict=True):
        restored = make_cluster(1, PlatformCluster).place_on([target.platform])
        node = restored[0]
        for platform, arguments in [
            (source.platform, ["backup", "--endpoints", source.address, "--output", "backup"]),
            (target.platform, ["restore", "backup", node.node_id, node.address]),
        ]:
            done = platform.run(*arguments, directory=restored.directory)
            assert done.code == 0, f"{platform.name}: {done}"
        restored.start(TIMEOUT).wait_settled(TIMEOUT)
        assert node.store() == expected
        restored.close()

"""Locks and watches when nodes hang, endpoints are gone, or connections end."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster, MakeCluster, eventually
from raft_harness.proxy import ThrottlingProxy
from raft_py import Lock, RaftClient, RaftTimeoutError, UnreachableError

# A client learns the members only from a node that has a leader.
CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS


@contextmanager
def endpoints_that_go_away(cluster: Cluster) -> Iterator[list[str]]:
    """Yields two node addresses that work until the block ends. The members' own addresses keep working."""
    with ExitStack() as stack:
        proxies = [stack.enter_context(ThrottlingProxy(node.port, 1e9)) for node in cluster.followers()]
        yield [f"127.0.0.1:{proxy.port}" for proxy in proxies]


@pytest.mark.full
def test_a_lock_lasts_when_the_given_endpoints_are_gone(shared_cluster: Cluster) -> None:
    with endpoints_that_go_away(shared_cluster) as endpoints:
        client = RaftClient(endpoints)
        lock = Lock(client, "cut-off/lock", ttl=3)
        assert lock.acquire()
    with client:
        time.sleep(4)
        assert lock.is_held
        assert client.txn([lock.guard], [])
        lock.release()


def test_a_client_knows_the_members_after_its_first_write(shared_cluster: Cluster) -> None:
    with endpoints_that_go_away(shared_cluster) as endpoints:
        client = RaftClient(endpoints, timeout=TIMEOUT)
        client.set("cut-off/written", 1)
    with client:
        assert client.get("cut-off/written") == 1


@pytest.mark.full
def test_a_client_that_only_watches_learns_the_members(shared_cluster: Cluster) -> None:
    with endpoints_that_go_away(shared_cluster) as endpoints:
        client = RaftClient(endpoints)
        watch = client.watch("cut-off/watched")
    with client:
        shared_cluster[0].set_eventually("cut-off/watched", 1)
        change = watch.next(TIMEOUT)
        assert change is not None
        assert change.value == 1


@pytest.mark.full
def test_a_watch_reports_that_all_nodes_hang(make_cluster: MakeCluster, timed: bool) -> None:
    cluster = make_cluster().start()
    with RaftClient(cluster.endpoints.split(","), timeout=2) as client:
        watch = client.watch("k")
        for node in cluster:
            node.pause()
        began = time.monotonic()
        with pytest.raises((RaftTimeoutError, UnreachableError)):
            watch.next()
        if timed:
            assert 2 < time.monotonic() - began < 7, "the time limit, and the 3 s between two events"
        for node in cluster:
            node.resume()
        eventually(cluster.leader, "the cluster is back")
        cluster[0].set_eventually("k", 1)
        assert next(watch).value == 1


@pytest.mark.full
def test_a_node_forgets_a_closed_watch_at_once(make_cluster: MakeCluster) -> None:
    """Each acquisition of a lock closes two watches. They must not exhaust the node's connections."""
    node = make_cluster(1).start()[0]
    with RaftClient([node.address]) as client:
        watch = client.watch("k")
        assert node.metrics()["raft_watchers"] == 1
        watch.close()
        client.get("k")  # a blocking client polls its connections only during a call
        eventually(lambda: node.metrics()["raft_watchers"] == 0, "it is gone before its next event", 2)

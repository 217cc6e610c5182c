"""Applications do not notice routine operations, in any order.

The cluster starts on the previous release. It spends half of RAFT_OPERATOR_SECONDS in a held upgrade, and the
other half after finalizing it.
"""

import os
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from raft_harness.operator_actions import TIMEOUT, OperatedCluster
from raft_harness.releases import previous_server
from raft_harness.seeds import seed
from raft_py import Key, Lock, RaftClient, Tls

SECONDS = int(os.environ.get("RAFT_OPERATOR_SECONDS", "1200"))


def plan(cluster):
    """Yields the actions, in shuffled rounds so that each one occurs."""
    routine = [
        cluster.crash,
        cluster.rolling_restart,
        cluster.back_up,
        cluster.back_up,
        cluster.run_a_copy,
        cluster.replace_a_member,
        cluster.rotate_the_certificate_authority,
    ]
    held = [*routine, cluster.roll_back_and_upgrade]
    for first, actions in [(cluster.upgrade_and_hold, held), (cluster.finalize, routine)]:
        yield first
        end = time.monotonic() + SECONDS / 2
        while time.monotonic() < end:
            yield from cluster.chance.sample(actions, len(actions))


def write_and_watch(client, lock, stop):
    """Increments a counter under the lock, and expects each value once from a watch. Returns the count."""
    count = 0
    with client.watch("counter") as watch:
        while not stop.wait(0.05):
            assert client.txn([lock.guard], [Key("counter").increment()]), "the lock has lost its holder"
            count += 1
            assert watch.next(timeout=TIMEOUT).value == count
    return count


@pytest.mark.long
@pytest.mark.deadline(SECONDS + 4000)
def test_watches_locks_and_writes_survive_random_operations(make_cluster):
    cluster = make_cluster(kind=OperatedCluster)
    cluster.binary, cluster.chance = previous_server(), random.Random(seed())
    cluster.start()
    stop, done = threading.Event(), Counter()
    endpoints, tls = cluster.endpoints.split(","), Tls(ca=cluster.certificates.authority)
    with (
        RaftClient(endpoints, tls=tls, timeout=30) as client,
        Lock(client, "lock") as lock,
        ThreadPoolExecutor() as pool,
    ):
        writer = pool.submit(write_and_watch, client, lock, stop)
        try:
            for action in plan(cluster):
                print(action.__name__, flush=True)
                action()
                cluster.wait_ready()
                assert not writer.done(), writer.result()
                assert lock.is_held
                done[action.__name__] += 1
                time.sleep(cluster.chance.uniform(0, 3))
        finally:
            stop.set()
        assert writer.result() == client.get("counter")
        assert "staging" not in client
    cluster.assert_stores_equal()
    print(f"{writer.result()} writes through {dict(done)}")

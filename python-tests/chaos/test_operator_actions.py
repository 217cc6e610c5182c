"""Applications do not notice routine operations, in any order, and outages cost them no acknowledged write.

The cluster starts on the previous release. It spends half of RAFT_OPERATOR_SECONDS in a held upgrade, and the
other half after finalizing it.
"""

import os
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import groupby

import pytest
from raft_harness.namespaces import NamespaceCluster, inside, unavailable_reason
from raft_harness.operator_actions import HOSTS, TIMEOUT, OperatedCluster
from raft_harness.process import server_binary
from raft_harness.releases import previous_server
from raft_harness.seeds import seed
from raft_py import Key, Lock, RaftClient, Tls

SECONDS = int(os.environ.get("RAFT_OPERATOR_SECONDS", "1200"))
# These lose the quorum for longer than a lock's TTL.
OUTAGES = ["restore_images", "boot_without_a_volume"]
ROUTINE = [
    "crash",
    "rolling_restart",
    "back_up",
    "back_up",
    "run_a_copy",
    "replace_a_member",
    "boot_a_replaced_host",
    "rotate_the_certificate_authority",
]
REASON = unavailable_reason()

pytestmark = [pytest.mark.long, pytest.mark.skipif(REASON is not None, reason=str(REASON))]


@pytest.fixture
def cluster(make_cluster):
    network = make_cluster(HOSTS, kind=NamespaceCluster)
    cluster = make_cluster(kind=OperatedCluster, network=network)
    cluster.chance = random.Random(seed())
    with inside(network.hub):
        yield cluster


def plan(chance):
    """Yields the actions, in shuffled rounds so that each one occurs."""
    always = [*ROUTINE, *OUTAGES]
    for first, actions in [("upgrade_and_hold", [*always, "roll_back_and_upgrade"]), ("finalize", always)]:
        yield first
        end = time.monotonic() + SECONDS / 2
        while time.monotonic() < end:
            yield from chance.sample(actions, len(actions))


class Application:
    """Increments a counter under a lock, and expects each value once from a watch."""

    def __init__(self, client):
        self.client, self.count, self.token = client, 0, 0

    def write_and_watch(self, lock, stop):
        with self.client.watch("counter") as watch:
            while not stop.wait(0.05):
                assert self.client.txn([lock.guard], [Key("counter").increment()]), "the lock is lost"
                self.count += 1
                assert watch.next(timeout=TIMEOUT).value == self.count

    @contextmanager
    def running(self):
        """Yields a function that checks that it is undisturbed."""

        def check():
            assert not writer.done(), writer.result()
            assert lock.is_held

        stop = threading.Event()
        with Lock(self.client, "lock") as lock, ThreadPoolExecutor() as pool:
            assert lock.token > self.token
            self.token = lock.token
            writer = pool.submit(self.write_and_watch, lock, stop)
            try:
                yield check
            finally:
                stop.set()
            writer.result()

    def check_counter(self):
        assert self.client.get("counter", 0) == self.count


def operate(cluster, actions):
    """Performs the actions. The application pauses during outages."""
    done = Counter()

    def perform(actions, check):
        for action in actions:
            print(action, flush=True)
            getattr(cluster, action)()
            cluster.wait_ready()
            check()
            done[action] += 1
            time.sleep(cluster.chance.uniform(0, 3))

    cluster.start(TIMEOUT)
    tls = Tls(ca=cluster.certificates.authority)
    with RaftClient(cluster.endpoints.split(","), tls=tls, timeout=30) as client:
        application = Application(client)
        for is_outage, group in groupby(actions, OUTAGES.__contains__):
            if is_outage:
                perform(group, application.check_counter)
            else:
                with application.running() as check:
                    perform(group, check)
        application.check_counter()
        assert "staging" not in client
    cluster.assert_stores_equal()
    print(f"{application.count} writes through {dict(done)}")


@pytest.mark.deadline(SECONDS + 4000)
def test_watches_locks_and_writes_survive_random_operations(cluster):
    cluster.binary = previous_server()
    operate(cluster, plan(cluster.chance))


@pytest.mark.deadline(600)
@pytest.mark.parametrize("accident", [*OUTAGES, "boot_a_replaced_host"])
def test_an_accident_with_disks_or_hosts_costs_no_write(cluster, accident):
    cluster.binary = server_binary()
    operate(cluster, ["back_up", accident, accident, "back_up"])

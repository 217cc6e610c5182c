"""Nodes of the previous release and of this one run an in-memory object together."""

import contextlib
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
from raft_harness import Cluster, cached_prices, eventually, inventory
from raft_harness.inventory import Inventory
from raft_harness.ledger import LedgerNode
from raft_harness.ports import free_ports
from raft_harness.python_binding import make_leader
from raft_harness.releases import package_of_0_6, previous_package
from raft_harness.seeds import seed
from raft_py import Batch, RaftClient

VALUES = [
    None,
    2**70,
    1e-7,
    "half \ud800",
    b"\x00",
    Decimal("1.10"),
    {"$set": [1]},
    {1: (2,)},
    frozenset("ab"),
]


class InventoryNode(LedgerNode):
    program = inventory

    def command(self):
        command = super().command()
        command[command.index(sys.executable) + 2] = self.program.__name__
        return command


class InventoryCluster(Cluster):
    def _make_nodes(self, size):
        return [InventoryNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


def contents(node):
    with RaftClient([node.address], timeout=60, state_machine=(proxy := Inventory())):
        return proxy.contents()


@pytest.mark.long
@pytest.mark.deadline(4000)
@pytest.mark.parametrize("old_nodes", [1, 2])
def test_both_releases_lead_and_read_each_others_snapshots(make_cluster, old_nodes):
    cluster, chance, calls = make_cluster(kind=InventoryCluster), random.Random(seed()), 0
    for node in cluster.nodes[:old_nodes]:
        node.package = previous_package()
    cluster.start(60)
    with RaftClient(
        cluster.endpoints.split(","), timeout=60, state_machine=(shared := Inventory())
    ) as client:
        for leader, wiped in [(0, 2), (2, 0), (1, 2)]:
            transfer = {"node_id": cluster[leader].node_id}
            eventually(lambda it=transfer: cluster[0].http.post("/api/transfer", it).ok(), "it leads", 60)
            batch = Batch()
            for number in range(calls, calls + 60):
                batch.add(shared.put, number, chance.choice(VALUES), tag=chance.choice([1, "a", (2, b"")]))
            calls += len(batch.execute())
            for is_declared in (True, False):
                with contextlib.suppress(KeyError, ZeroDivisionError):
                    shared.fail(is_declared=is_declared)
            for _ in range(3):
                client.snapshot()
            cluster[wiped].kill()
            cluster[wiped].wipe()
            cluster[wiped].start().wait_healthy(60)
            eventually(lambda: set(cluster[0].member_roles().values()) == {"voter"}, "it votes", 60)
        shared.put(calls, "after the last restore")
    first, *others = map(contents, cluster)
    assert first[2] == {"put": calls + 1, "fail": 6}
    assert others == [first, first]
    for node in cluster:
        assert not {"copies_differ", "object_failed", "diverged"} & set(node.problem_codes())
        assert "differs" not in node.log_text()


@pytest.mark.long
@pytest.mark.deadline(4000)
def test_an_upgrade_and_its_rollback_replace_no_replica_with_a_private_cache(make_cluster):
    """0.6.0 leaves such a cache out of its digest, so the releases disagree about it."""
    cluster, done = make_cluster(kind=InventoryCluster), threading.Event()
    for node in cluster.nodes:
        node.program, node.package = cached_prices, package_of_0_6()
    cluster.start(60)
    prices = cached_prices.Prices()
    with RaftClient(cluster.endpoints.split(","), timeout=60, shared={"prices": prices}) as client:

        def load():
            totals = []
            while not done.wait(0.02):
                totals.append(prices.sell())
            return totals

        with ThreadPoolExecutor() as pool:
            sales = pool.submit(load)
            try:
                for node, package in [(node, it) for it in (None, package_of_0_6()) for node in cluster]:
                    assert "halted" not in node.log_text(), node
                    node.stop()
                    node.package = package
                    node.start().wait_healthy(60)
                    for leader in cluster:
                        make_leader(client, leader.node_id)
                        client.snapshot()
            finally:
                done.set()
        assert sales.result() == list(range(1, prices.sell()))
    for node in cluster:
        assert not list(node.data.glob("database-*/replaced*")), node
        assert "halted" not in node.log_text(), node

"""Ledgers in SQLite under kill -9: each payment is there once, and a restart executes no command again.

RAFT_LEDGER_KILLS sets how many kills (4; 100 for the full proof), with 10,000 payments for each. RAFT_SEED
reproduces a run's random choices.
"""

import contextlib
import os
import random
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.c_node import CNode
from raft_harness.doc_runner import blocks
from raft_harness.ledger import LedgerCluster, LedgerNode
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.releases import package_of_0_4
from raft_harness.seeds import seed
from raft_py import BadRequestError, RaftClient, RaftError

KILLS = int(os.environ.get("RAFT_LEDGER_KILLS", "4"))
SEED = seed()
ROUND = 10_000
PAYMENTS = KILLS * ROUND
IN_A_COMMAND = 500


def _pay(client: RaftClient, first: int, count: int) -> None:
    for start in range(first, first + count, IN_A_COMMAND):
        payments = [[n, f"account {n * 7919 % 100_003}", n % 100] for n in range(start, start + IN_A_COMMAND)]
        client.propose({"call": "pay", "args": [payments]})


def _check(node: Node, count: int) -> None:
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        audit = client.query({"call": "audit"}, consistency="stale")
    assert audit == [count, count, 0, count - 1, count // 100 * 4950], f"{node}, seed {SEED}"


def _try_snapshot(client: RaftClient) -> None:
    with contextlib.suppress(RaftError):  # Its node may be killed.
        client.snapshot(timeout=TIMEOUT)


@pytest.mark.deadline(120 + 10 * KILLS)
@pytest.mark.full
def test_each_payment_is_there_once(make_cluster: MakeCluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster = make_cluster(kind=LedgerCluster).start(60)
    assert isinstance(cluster, LedgerCluster)
    chance = random.Random(SEED)
    restarts: list[tuple[float, bool]] = []
    with RaftClient(cluster.endpoints.split(","), timeout=90) as client, ThreadPoolExecutor(2) as pool:
        for number in range(KILLS):
            victims = cluster.ledgers if number % 8 == 3 else [chance.choice(cluster.ledgers)]
            work = [pool.submit(_pay, client, number * ROUND, ROUND)]
            if number % 3 == 1:
                work.append(pool.submit(_try_snapshot, client))
            time.sleep(chance.uniform(0, 0.15))
            for node in victims:
                node.kill()
            for node in victims:
                node.start()
            restarts += [(node.caught_up()[0], node.has_unpacked()) for node in victims]
            for done in work:
                done.result()
    cluster.wait_settled(60)
    for node in cluster.ledgers:
        _check(node, PAYMENTS)
    seconds = [took for took, _ in restarts]
    with capsys.disabled():
        print(
            f"\nseed {SEED}: {PAYMENTS:,} payments, each once on each node, after {len(restarts)} restarts. "
            f"{sum(unpacked for _, unpacked in restarts)} of them unpacked a snapshot. Until a node had "
            f"caught up: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"
        )


def _restart(node: LedgerNode) -> float:
    """Returns how long a restart takes. It must keep the folder, and execute no payment again."""
    times = []
    for _ in range(3 if KILLS >= 100 else 1):
        node.kill()
        node.start()
        took, applied = node.caught_up()
        assert (applied, node.has_unpacked()) == (0, False)
        times.append(took)
    return min(times)


@pytest.mark.deadline(120 + 5 * KILLS)
@pytest.mark.full
def test_a_restart_needs_only_the_log(make_cluster: MakeCluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster = make_cluster(1, kind=LedgerCluster).start(60)
    assert isinstance(cluster, LedgerCluster)
    (node,) = cluster.ledgers
    log, paid = PAYMENTS // 10, 0
    times: list[tuple[float, float]] = []
    with RaftClient([node.address], timeout=90) as client:
        for size in (IN_A_COMMAND, PAYMENTS):
            _pay(client, paid, size - paid)
            client.snapshot()
            client.snapshot()  # A node keeps the log after its second-to-last snapshot.
            _pay(client, size, IN_A_COMMAND)  # Now the log has a durable record of the snapshot.
            short = _restart(node)
            _pay(client, size + IN_A_COMMAND, log - IN_A_COMMAND)
            times.append((short, _restart(node)))
            paid = size + log
            with capsys.disabled():
                print(
                    f"\n{size:,} payments in the snapshot: a restart takes {short:.2f} s with "
                    f"{IN_A_COMMAND} in the log, and {times[-1][1]:.2f} s with {log:,}"
                )
    _check(node, paid)
    if KILLS >= 100:  # The short form runs beside other tests, and its database is too small to matter.
        assert all(large < 1.5 * small + 0.1 for small, large in zip(*times, strict=True))


@pytest.mark.long
@pytest.mark.deadline(4000)
def test_an_upgrade_from_0_4_under_load(make_cluster: MakeCluster) -> None:
    """All nodes stop, and then replay the log of 0.4.0 with this release."""
    cluster, old = make_cluster(kind=LedgerCluster), package_of_0_4()
    assert isinstance(cluster, LedgerCluster)
    first, second, third = cluster.ledgers
    first.package = second.package = third.package = old
    cluster.start(60)
    stop, paid = threading.Event(), 0

    def load() -> None:
        nonlocal paid
        while not stop.wait(0.1):
            _pay(client, paid, IN_A_COMMAND)
            paid += IN_A_COMMAND

    def lead(node: LedgerNode) -> None:
        node.caught_up()
        transfer = {"node_id": node.node_id}
        eventually(lambda: node.http.post("/api/transfer", transfer).ok(), f"{node} leads", 60)
        target = paid + 5 * IN_A_COMMAND
        eventually(lambda: paid >= target or loading.done(), "payments continue", 90)

    with RaftClient(cluster.endpoints.split(","), timeout=90) as client, ThreadPoolExecutor(1) as pool:
        loading = pool.submit(load)
        try:
            lead(first)
            with pytest.raises(BadRequestError, match="not deterministic"):
                client.propose({"call": "pay_anonymously", "args": [0]})
            lead(second)
            for node in cluster.ledgers:
                node.kill()
                node.package = None
            for node in cluster.ledgers:
                node.start()
            lead(third)
            eventually(lambda: all(node.status()["level"] >= 6 for node in cluster), "the level rises", 60)
            first.kill()
            first.wipe()
            first.start()
            lead(first)
        finally:
            stop.set()
        loading.result()
        for number in range(paid, paid + 100):
            client.propose({"call": "pay_anonymously", "args": [number]})
    checksums = set()
    for node in cluster:
        with RaftClient([node.address], timeout=60) as client:
            checksums.add(client.query({"call": "checksum"}))
        _check(node, paid + 100)
        assert "succeeded on the leader, but" not in node.log.read_text()
        assert "copies_differ" not in node.problem_codes()
    assert len(checksums) == 1


class ManualNode(CNode):
    """The program of the manual, with free ports for the default ones."""

    def command(self) -> list[str | Path]:
        program, *_ = blocks(REPOSITORY / "docs/libraries/sqlite.md")
        peers = {node.node_id: node.address for node in self.cluster}
        text = program.text.replace("shared=", f"peers={peers}, shared=")
        return [sys.executable, "-c", text, self.node_id, str(self.port)]


class ManualCluster(Cluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [ManualNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


@pytest.mark.full
def test_the_program_of_the_manual_outlasts_each_node(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=ManualCluster).start()
    nodes = [node for node in cluster if isinstance(node, ManualNode)]
    assert nodes[0].ask("first 1") == "1"
    cluster[0].http.post("/api/snapshot", {}).ok()
    for n, victim in enumerate(nodes):
        victim.kill()
        assert nodes[n - 1].ask(f"without-{n} 10") == str(110 * n + 11)
        assert victim.start().ask(f"again-{n} 100") == str(110 * n + 111)

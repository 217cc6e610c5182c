"""Random faults on five real nodes, with clients of several kinds. The clients' history is
linearizable, no acknowledged write is lost or applied twice, and writes resume promptly.

RAFT_CHAOS_SECONDS sets how long (15; 1200 before a release). RAFT_SEED reproduces a run's random choices.
raft_harness/chaos_faults.py has the faults, chaos_clients.py the clients of single keys, and
chaos_workloads.py the others, which use both our API and etcd's. These must hold:

- Every response is one that the API allows during a fault. No node fails or diverges.
- After each fault, a write is acknowledged. A wiped, replaced or re-added member becomes a voter.
- Transactions are atomic, apply at most once and only if their conditions hold, and respect real time.
- Watches report each change once and in order, and agree with every read.
- No lease ends early, returns after its end, or has the id of another. Abandoned ones expire with their keys.
- A lock has one holder, whether taken in Python or through etcd's API.
- At the end, writes are retried with their `Idempotency-Key`s, and each key is read through each node.
  All nodes then hold the same store, and have the same `applied_hash`.
- `raft-sim --history` accepts all of it, and refuses it once one read is changed to a stale one.
"""

import os
import pickle
import random
import time
from pathlib import Path

import pytest
from raft_harness import Cluster, MakeCluster, chaos_checks, chaos_report, eventually
from raft_harness.chaos_clients import ChaosClients
from raft_harness.chaos_faults import (
    KINDS,
    MEMBER_FAULTS,
    FaultInjector,
    FaultPeriod,
    FaultSchedule,
    inject_fault,
)
from raft_harness.chaos_members import wait_until_all_vote
from raft_harness.chaos_workloads import Workloads
from raft_harness.history import History, Operation, assert_checker_rejects_stale_read, check
from raft_harness.history_clients import KEYS, send
from raft_harness.load import Outcome
from raft_harness.namespaces import NamespaceCluster, NamespaceHttp, NamespaceNode, unavailable_reason
from raft_harness.seeds import seed

pytestmark = pytest.mark.full

SECONDS = float(os.environ.get("RAFT_CHAOS_SECONDS", "15"))
SEED = seed()
RECOVERY_TIMEOUT = 60.0
"""Seconds after which a cluster without faults counts as stuck."""
RETRIED_WRITES = min(2000, int(10 * SECONDS))
"""How many acknowledged writes are retried at the end, and as many with an unknown outcome."""
REASON = unavailable_reason()


def wait_for_a_write(history: History) -> float:
    """Returns the seconds until the next write is acknowledged."""
    begin, before = time.monotonic(), len(history.acked_writes)
    eventually(lambda: len(history.acked_writes) > before, "a write is acknowledged", RECOVERY_TIMEOUT, 0.001)
    return time.monotonic() - begin


def inject_faults(
    arena: FaultInjector, history: History, workloads: Workloads
) -> tuple[list[FaultPeriod], list[float]]:
    """Alternates faults and quiet periods until the time is up."""
    chance = random.Random(SEED)
    deck = FaultSchedule(chance)
    episodes: list[FaultPeriod] = []
    recoveries: list[float] = []
    with ChaosClients(arena.cluster, history, SEED) as clients, workloads:
        wait_for_a_write(history)
        end = time.monotonic() + SECONDS
        # These always run, however short the test or slow the host.
        required = [*MEMBER_FAULTS, "mix"]
        while required or time.monotonic() < end:
            kind = required.pop() if required else deck.draw()
            print(time.strftime("%T"), kind)
            episodes.append(inject_fault(kind, arena, chance))
            recoveries.append(wait_for_a_write(history))
            clients.raise_errors()
            workloads.raise_errors()
            time.sleep(chance.uniform(0.2, 1.2))  # a quiet period of random length
        wait_until_all_vote(arena.cluster)
        eventually(
            lambda: len(history.acked_writes) > 300, "every key has had several values", RECOVERY_TIMEOUT
        )
        workloads.finish()
        arena.finish()
    return episodes, recoveries


def http_clients(cluster: NamespaceCluster) -> list[NamespaceHttp]:
    nodes = [node for node in cluster.nodes if isinstance(node, NamespaceNode)]
    return [NamespaceHttp(cluster.hub, node.host, node.port) for node in nodes]


def send_until_acknowledged(door: NamespaceHttp, operation: Operation) -> None:
    """A busy host can cause an election even without a fault."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT
    while send(door, operation, 5000) is not Outcome.ACKED:
        assert time.monotonic() < deadline, operation


def retry_with_the_same_keys(cluster: NamespaceCluster, history: History) -> int:
    """Retries writes through any node with their original Idempotency-Keys.

    Acknowledged writes must return their original revision. Writes with an unknown outcome return some
    revision, whether or not they had been applied. The checker compares it with what other clients saw, but
    otherwise still treats their outcome as unknown, because no response arrived in time.
    """
    chance = random.Random(SEED)
    through, repeated = http_clients(cluster), 0
    for outcome in (Outcome.ACKED, Outcome.UNKNOWN):
        writes = [op for op in history.operations if op.once is not None and op.outcome is outcome]
        for operation in chance.sample(writes, min(len(writes), RETRIED_WRITES)):
            send_until_acknowledged(chance.choice(through), operation)
            repeated += 1
    for door in through:
        door.close()
    return repeated


def read_all(cluster: NamespaceCluster, history: History) -> None:
    """Reads every key through every node. All acknowledged writes must be visible."""
    for n, door in enumerate(http_clients(cluster)):
        for key in KEYS:
            operation = history.begin(Operation(f"end-{n}", "get", key))
            send_until_acknowledged(door, operation)
            history.end(operation, Outcome.ACKED)
        door.close()


def assert_equal(cluster: NamespaceCluster) -> None:
    cluster.assert_stores_equal()

    def at_one_index() -> set[tuple[int, str]] | None:
        found = {(s["last_applied"], s["applied_hash"]) for s in (node.status() for node in cluster)}
        return found if len(dict(found)) == 1 else None

    hashes = eventually(at_one_index, "all nodes have applied the same number of entries")
    assert len(hashes) == 1, f"the nodes have applied different things: {hashes}"


def test_a_seed_draws_the_same_faults() -> None:
    """Every kind of fault occurs before any is repeated."""
    count = len(KINDS)
    decks = [FaultSchedule(random.Random(seed)) for seed in (1, 1, 2)]
    first, same, other = [[deck.draw() for _ in range(2 * count)] for deck in decks]
    assert first == same != other
    for half in (first[:count], first[count:]):
        assert sorted(half) == sorted(KINDS)


def test_gaps_are_counted_within_periods() -> None:
    acked = [10, 11, 30, 31, 60]
    assert chaos_report.gaps(acked, [(0, 20), (40, 70)]) == [(0, 10), (10, 11), (11, 20), (40, 60), (60, 70)]
    assert chaos_report.worst(chaos_report.gaps([], [(5, 9)])) == 4, "nothing at all is a gap"
    episode = FaultPeriod("kill one", 12, 14)
    found = chaos_report.gaps(acked, [(0, 70)])
    assert chaos_report.overlapping(found, episode) == [(11, 30)]


def test_which_nodes_form_a_quorum(tmp_path: Path) -> None:
    """A quorum is three of five nodes that are alive and can reach each other."""
    arena = FaultInjector(Cluster(tmp_path, 5))  # type: ignore[arg-type] # no link of it is cut in truth
    a, b, c, d, e = arena.cluster.nodes
    assert arena.has_quorum([d, e], [])
    assert not arena.has_quorum([c, d, e], [])
    assert arena.has_quorum([], [(a, b), (d, e)])
    assert arena.has_quorum([], [(a, other) for other in (b, c, d, e)])
    assert not arena.has_quorum([d, e], [(a, b)]), "one way is not connected"
    chained = [(a, b), (b, c), (c, d), (d, e)]
    deaf = [(x, y) for x in (a, b, c, d, e) for y in (a, b, c, d, e) if x is not y]
    deaf = [pair for pair in deaf if pair not in chained and pair[::-1] not in chained]
    assert not arena.has_quorum([], deaf)


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.deadline(int(300 + 3 * SECONDS))
def test_chaos(make_cluster: MakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    cluster = make_cluster(5, kind=NamespaceCluster)
    assert isinstance(cluster, NamespaceCluster)
    cluster.start()
    cluster.wait_for_leader()
    arena, history, file = FaultInjector(cluster), History(), tmp_path / "history.jsonl"
    with capsys.disabled():
        print(
            f"\nchaos: RAFT_SEED={SEED} RAFT_CHAOS_SECONDS={SECONDS:.0f} "
            "pytest -s python-tests/chaos/test_chaos.py"
        )
    seen = chaos_checks.Observations()
    workloads = Workloads(cluster, seen, SEED)
    try:
        episodes, recoveries = inject_faults(arena, history, workloads)
        repeated = retry_with_the_same_keys(cluster, history)
        read_all(cluster, history)
        assert_equal(cluster)
    finally:
        history.write(file)
        (tmp_path / "observations.pickle").write_bytes(pickle.dumps(seen))
    verdict = check(file)
    with capsys.disabled():
        print("\n".join(chaos_report.report(history, arena, episodes, recoveries)))
        print(f"{repeated:,} writes repeated at the end under the same Idempotency-Key")
        print("successes:", ", ".join(f"{thread.label} {thread.successes:,}" for thread in workloads.threads))
        print(f"watches began {len(seen.feeds)} times")
        print(f"history of {file.stat().st_size / 1e6:.1f} MB: {verdict.stdout.strip()[-3000:]}")
    assert verdict.returncode == 0, f"{file}: {verdict.stdout[-5000:]}{verdict.stderr}"
    chaos_checks.check(seen)

    assert_checker_rejects_stale_read(history, tmp_path / "tampered.jsonl")

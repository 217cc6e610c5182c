"""Five real nodes, faults of all kinds one after another, clients of several kinds: what they saw is
linearizable, nothing acknowledged is lost, no write happens twice, and writes go on soon.

RAFT_CHAOS_SECONDS sets how long (15; 600 for the full proof). RAFT_SEED repeats a run's choices.
raft_harness/chaos.py has the faults, and raft_harness/chaos_clients.py the clients. These must hold:

- Every answer is one that the API allows during a fault. No node fails, or has another state than the rest.
- Within 10 s after a fault is mended, a write is acknowledged.
- At the end, writes are repeated under their `Idempotency-Key`s, and each key is read through each node.
  All nodes then hold the same store, and have the same `applied_hash`.
- `raft-sim --history` accepts all of it, and refuses it once one read is changed to a stale one.
"""

import os
import random
import time
from pathlib import Path

import pytest
from conftest import MakeCluster
from raft_harness import Cluster, chaos_report, eventually
from raft_harness.chaos import STRIKES, Arena, Deck, Episode, strike
from raft_harness.chaos_clients import Clients
from raft_harness.clients import KEYS, send
from raft_harness.history import History, Operation, assert_it_bites, check
from raft_harness.load import Outcome
from raft_harness.namespaces import HostNode, HttpInside, NamespaceCluster, why_not

SECONDS = float(os.environ.get("RAFT_CHAOS_SECONDS", "15"))
SEED = int(os.environ.get("RAFT_SEED", "0")) or random.randrange(1, 1 << 30)
BOUND = 10.0
"""Seconds within which a write is acknowledged once nothing is wrong any more."""
REPEATED = 2000
"""Acknowledged writes that are repeated at the end, and again so many of unknown outcome."""
REASON = why_not()


def wait_for_a_write(history: History) -> float:
    """Seconds until the next write is acknowledged."""
    begin, before = time.monotonic(), len(history.acked_writes)
    eventually(lambda: len(history.acked_writes) > before, "a write is acknowledged", BOUND, 0.001)
    return time.monotonic() - begin


def turmoil(arena: Arena, history: History) -> tuple[list[Episode], list[float]]:
    """Faults, and calm between them, until the time is over."""
    chance = random.Random(SEED)
    deck = Deck(chance)
    episodes: list[Episode] = []
    recoveries: list[float] = []
    with Clients(arena.cluster, history, SEED) as clients:
        wait_for_a_write(history)
        end = time.monotonic() + SECONDS
        while time.monotonic() < end:
            episodes.append(strike(deck.draw(), arena, chance))
            recoveries.append(wait_for_a_write(history))
            clients.raise_errors()
            time.sleep(chance.uniform(0.2, 1.2))  # calm: part of what is drawn
        arena.cluster.wait_healthy(BOUND)
        arena.finish()
    return episodes, recoveries


def doors(cluster: NamespaceCluster) -> list[HttpInside]:
    nodes = [node for node in cluster.nodes if isinstance(node, HostNode)]
    return [HttpInside(cluster.hub, node.host, node.port) for node in nodes]


def repeat_under_the_same_keys(cluster: NamespaceCluster, history: History) -> int:
    """Repeats writes through any node: those acknowledged get the revision that they had, and those of
    unknown outcome one, whether they had happened or not. The checker compares it with what others saw; for
    the rest, their outcome stays unknown, since nobody heard of them in time."""
    chance = random.Random(SEED)
    through, repeated = doors(cluster), 0
    for outcome in (Outcome.ACKED, Outcome.UNKNOWN):
        writes = [op for op in history.operations if op.once is not None and op.outcome is outcome]
        for operation in chance.sample(writes, min(len(writes), REPEATED)):
            assert send(chance.choice(through), operation, 5000) is Outcome.ACKED, operation
            repeated += 1
    for door in through:
        door.close()
    return repeated


def read_all(cluster: NamespaceCluster, history: History) -> None:
    """Reads every key through every node: what was acknowledged has to be there."""
    for n, door in enumerate(doors(cluster)):
        for key in KEYS:
            operation = history.begin(Operation(f"end-{n}", "get", key))
            outcome = send(door, operation, 5000)
            history.end(operation, outcome)
            assert outcome is Outcome.ACKED, operation
        door.close()


def assert_equal(cluster: NamespaceCluster) -> None:
    cluster.assert_stores_equal(30)
    hashes = {(s["last_applied"], s["applied_hash"]) for s in (node.status() for node in cluster)}
    assert len(hashes) == 1, f"the nodes have applied different things: {hashes}"


def test_a_seed_draws_the_same_faults() -> None:
    """All kinds, each before any comes again."""
    count = len(STRIKES) + len(STRIKES) // 2
    decks = [Deck(random.Random(seed)) for seed in (1, 1, 2)]
    first, same, other = [[deck.draw() for _ in range(2 * count)] for deck in decks]
    assert first == same != other
    for half in (first[:count], first[count:]):
        assert set(half) == {*STRIKES, "mix"}
        assert half.count("mix") == count - len(STRIKES)


def test_gaps_are_counted_within_spells() -> None:
    acked = [10, 11, 30, 31, 60]
    assert chaos_report.gaps(acked, [(0, 20), (40, 70)]) == [(0, 10), (10, 11), (11, 20), (40, 60), (60, 70)]
    assert chaos_report.worst(chaos_report.gaps([], [(5, 9)])) == 4, "nothing at all is a gap"
    episode = Episode("kill one", 12, 14)
    found = chaos_report.gaps(acked, [(0, 70)])
    assert chaos_report.overlapping(found, episode) == [(11, 30)]


def test_who_is_a_majority(tmp_path: Path) -> None:
    """Three of five alive, each of which hears the other two."""
    arena = Arena(Cluster(tmp_path, 5))  # type: ignore[arg-type] # no link of it is cut in truth
    a, b, c, d, e = arena.cluster.nodes
    assert arena.can_work([d, e], [])
    assert not arena.can_work([c, d, e], [])
    assert arena.can_work([], [(a, b), (d, e)])
    assert arena.can_work([], [(a, other) for other in (b, c, d, e)])
    assert not arena.can_work([d, e], [(a, b)]), "one way is not connected"
    chained = [(a, b), (b, c), (c, d), (d, e)]
    deaf = [(x, y) for x in (a, b, c, d, e) for y in (a, b, c, d, e) if x is not y]
    deaf = [pair for pair in deaf if pair not in chained and pair[::-1] not in chained]
    assert not arena.can_work([], deaf)


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.deadline(int(120 + 3 * SECONDS))
def test_chaos(make_cluster: MakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    cluster = make_cluster(5, kind=NamespaceCluster)
    assert isinstance(cluster, NamespaceCluster)
    cluster.start()
    cluster.wait_for_leader()
    arena, history, file = Arena(cluster), History(), tmp_path / "history.jsonl"
    with capsys.disabled():
        print(
            f"\nchaos: RAFT_SEED={SEED} RAFT_CHAOS_SECONDS={SECONDS:.0f} pytest -s python-tests/test_chaos.py"
        )
    try:
        episodes, recoveries = turmoil(arena, history)
        repeated = repeat_under_the_same_keys(cluster, history)
        read_all(cluster, history)
        assert_equal(cluster)
    finally:
        history.write(file)
    verdict = check(file)
    with capsys.disabled():
        print("\n".join(chaos_report.report(history, arena, episodes, recoveries)))
        print(f"{repeated:,} writes repeated at the end under the same Idempotency-Key")
        print(f"history of {file.stat().st_size / 1e6:.1f} MB: {verdict.stdout.strip()[-3000:]}")
    assert verdict.returncode == 0, f"{file}: {verdict.stdout[-5000:]}{verdict.stderr}"
    assert len(history.acked_writes) > 20 * SECONDS, "too little was acknowledged to say anything"

    assert_it_bites(history, tmp_path / "tampered.jsonl")

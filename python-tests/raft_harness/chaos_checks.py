"""What the workloads of the chaos test observed, and the checks of it.

Each watch claims to report the complete sequence of changes. `check` replays that sequence, and compares
every read and transaction with the state at its revision.
"""

import bisect
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import NamedTuple

from raft_harness.load import Outcome

ROOT = "app/"
LAST_TXN = f"{ROOT}txn"
"""Every transaction writes its unique id here."""
LOCK = f"{ROOT}lock"


class Entry(NamedTuple):
    value: int
    revision: int
    created: int


class Change(NamedTuple):
    revision: int
    key: str
    value: int | None
    """None if the key was deleted."""


class Condition(NamedTuple):
    key: str
    field: str
    value: int


@dataclass
class Read:
    begin: float
    end: float
    prefix: str
    revision: int
    entries: dict[str, Entry]


@dataclass
class Txn:
    begin: float
    conditions: list[Condition]
    writes: dict[str, int]
    end: float = 0
    outcome: Outcome = Outcome.UNKNOWN
    revision: int = 0


@dataclass
class WatchFeed:
    """A listing of all keys, and the changes that a watch reported after it. A compaction ends it."""

    watcher: str
    listing: Read
    changes: list[Change] = field(default_factory=list)

    @property
    def reached(self) -> int:
        return self.changes[-1].revision if self.changes else self.listing.revision


@dataclass
class Observations:
    """Threads only append to these lists."""

    reads: list[Read] = field(default_factory=list)
    txns: list[Txn] = field(default_factory=list)
    feeds: list[WatchFeed] = field(default_factory=list)
    leases: list[int] = field(default_factory=list)

    def committed(self) -> list[Txn]:
        return [txn for txn in self.txns if txn.outcome is Outcome.ACKED]


def check(seen: Observations) -> None:
    """Fails unless one sequence of atomic changes, in real-time order, explains all observations."""
    reused = [lease for lease, count in Counter(seen.leases).items() if count > 1]
    assert not reused, f"lease ids were granted twice: {reused}"
    _check_real_time(seen)
    for feed in seen.feeds:
        for earlier, later in pairwise([Change(feed.listing.revision + 1, "", None), *feed.changes]):
            assert earlier.revision <= later.revision, f"{feed.watcher}: {later} is out of order"
        assert len(set(feed.changes)) == len(feed.changes), f"{feed.watcher} got a change twice"
        _replay(feed, seen)
        for other in seen.feeds:
            shared = {c for c in other.changes if feed.listing.revision < c.revision <= feed.reached}
            missed = shared.difference(feed.changes)
            assert not missed, f"{feed.watcher} missed {min(missed)}, which {other.watcher} got"


def _check_real_time(seen: Observations) -> None:
    """A call sees every change that was acknowledged or read before it began."""
    known = [(txn.end, txn.revision) for txn in seen.committed()]
    known += [(r.end, max((entry.revision for entry in r.entries.values()), default=0)) for r in seen.reads]
    known.sort()
    highest = [0, *accumulate((revision for _, revision in known), max)]
    for call in [*seen.reads, *seen.committed()]:
        before = highest[bisect.bisect_left(known, (call.begin, 0))]
        assert call.revision >= before, f"{call} is stale: revision {before} was known before it began"


def _replay(feed: WatchFeed, seen: Observations) -> None:
    changes, reads, acked = defaultdict(dict), defaultdict(list), defaultdict(list)
    for change in feed.changes:
        changes[change.revision][change.key] = change.value
    for read in seen.reads:
        reads[read.revision].append(read)
    for txn in seen.committed():
        acked[txn.revision].append(txn)
    unapplied = {txn.writes[LAST_TXN]: txn for txn in seen.txns}
    state = dict(feed.listing.entries)
    for revision in sorted(
        r for r in {*changes, *reads, *acked} if feed.listing.revision < r <= feed.reached
    ):
        where, changed = f"{feed.watcher}, revision {revision}", changes[revision]
        if LAST_TXN in changed:
            assert changed[LAST_TXN] in unapplied, f"{where}: {changed} was applied twice"
            _check_txn(unapplied.pop(changed[LAST_TXN]), state, changed, where)
        for txn in acked[revision]:
            assert txn.writes == changed, f"{where}: {txn} is lost"
        _apply(state, revision, changed)
        for read in reads[revision]:
            expected = {key: entry for key, entry in state.items() if key.startswith(read.prefix)}
            assert read.entries == expected, f"{where}: {read} differs from {expected}"


def _apply(state: dict[str, Entry], revision: int, changed: dict[str, int | None]) -> None:
    for key, value in changed.items():
        old = state.pop(key, None)
        if value is not None:
            state[key] = Entry(value, revision, old.created if old else revision)


def _check_txn(txn: Txn, state: dict[str, Entry], changed: dict[str, int | None], where: str) -> None:
    assert txn.outcome is not Outcome.REFUSED, f"{where}: {txn} was refused, but applied"
    assert txn.writes == changed, f"{where}: {txn} is not atomic: {changed}"
    for key, name, value in txn.conditions:
        found = getattr(state.get(key), name, 0)
        assert found == value, f"{where}: the condition of {txn} does not hold: {key} has {name} {found}"
        if key.startswith(f"{LOCK}/"):
            _, first = min((entry.created, k) for k, entry in state.items() if k.startswith(f"{LOCK}/"))
            assert key == first, f"{where}: the lock has two holders, {first} and {key}"

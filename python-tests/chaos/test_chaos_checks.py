"""The checks of the chaos test reject each kind of violation."""

import pytest
from raft_harness.chaos_checks import (
    LAST_TXN,
    LOCK,
    Change,
    Condition,
    Entry,
    Observations,
    Read,
    Txn,
    WatchFeed,
    check,
)
from raft_harness.load import Outcome

HOLDER, WAITER = f"{LOCK}/1", f"{LOCK}/2"


def valid():
    listing = Read(0, 1, "", 2, {HOLDER: Entry(0, 1, 1), WAITER: Entry(0, 2, 2)})
    txn = Txn(2, [Condition(HOLDER, "created", 1)], {"k": 7, LAST_TXN: 1}, 3, Outcome.ACKED, 3)
    changes = [Change(3, "k", 7), Change(3, LAST_TXN, 1), Change(4, HOLDER, None), Change(5, WAITER, None)]
    feeds = [WatchFeed(name, listing, list(changes)) for name in ("first", "second")]
    return Observations([Read(4, 5, "k", 4, {"k": Entry(7, 3, 3)})], [txn], feeds, [1, 2])


VIOLATIONS = {
    "granted twice": lambda seen: seen.leases.append(1),
    "is stale": lambda seen: seen.reads.append(Read(6, 7, "k", 2, {})),
    "differs from": lambda seen: seen.reads[0].entries.clear(),
    "out of order": lambda seen: seen.feeds[0].changes.reverse(),
    "a change twice": lambda seen: seen.feeds[0].changes.append(Change(5, WAITER, None)),
    "first missed": lambda seen: seen.feeds[0].changes.pop(2),
    "not atomic": lambda seen: seen.feeds[0].changes.pop(0),
    "applied twice": lambda seen: seen.feeds[0].changes.append(Change(6, LAST_TXN, 1)),
    "is lost": lambda seen: seen.txns.append(Txn(6, [], {LAST_TXN: 2}, 7, Outcome.ACKED, 5)),
    "refused, but applied": lambda seen: setattr(seen.txns[0], "outcome", Outcome.REFUSED),
    "does not hold": lambda seen: seen.txns[0].conditions.append(Condition("k", "revision", 1)),
    "two holders": lambda seen: seen.txns[0].conditions.append(Condition(WAITER, "created", 2)),
}


@pytest.mark.parametrize("message", VIOLATIONS)
@pytest.mark.full
def test_a_violation_is_found(message):
    seen = valid()
    check(seen)
    VIOLATIONS[message](seen)
    with pytest.raises(AssertionError, match=message):
        check(seen)

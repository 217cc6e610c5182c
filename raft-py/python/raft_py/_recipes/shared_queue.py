"""What the waiters of one client share about the wait queue of a lock, election or semaphore.

Keys are named after random lease IDs, so only a listing of the whole queue shows who is ahead of a waiter. If
each waiter listed it, they would together take time and memory for the square of its length.
"""

from __future__ import annotations

import weakref
from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple

from raft_py._kv.recipe_io import RecipeIo
from raft_py._recipes.local_waiting import Gate

# How many contenders a waiter reads at once, beyond its `permits`.
_EXTRA_CONTENDERS = 16


class Contender(NamedTuple):
    """A key in a wait queue. Contenders sort in the order of the queue."""

    created: int
    key: str


class SharedQueue:
    """The latest listing of a queue, and the gate at which the client's waiters sleep.

    Invariant: if a contender is known, so is every earlier one that is still in the queue.

    - A listing shows all contenders of one revision, so the invariant holds for it.
    - A key that is created after that revision is later than all of them.
    - A contender is forgotten only after a linearizable read has shown that it has left. It cannot return,
      because a new key with its name has a new creation revision.

    Threads replace the list as a whole, and never change it. If they race, the list that remains may have
    contenders that have left, or lack later ones. That costs requests, but keeps the invariant.
    """

    def __init__(self, permits: int) -> None:
        self.permits = permits
        self.gate = Gate(permits)
        """Its places are in the order of the queue."""
        self.window = permits + _EXTRA_CONTENDERS
        """How many earlier contenders a waiter reads and keeps."""
        self._known: list[Contender] = []

    def remember(self, listed: Iterable[Contender]) -> None:
        """Takes all contenders of a listing."""
        self._known = sorted(listed)

    def forget(self, gone: Iterable[Contender]) -> None:
        """Removes contenders that have left the queue."""
        known = self._known.copy()
        for contender in gone:
            if (position := _position(known, contender)) is not None:
                del known[position]
        self._known = known

    def nearest_before(self, own: Contender) -> list[Contender] | None:
        """Returns the `window` known contenders that directly precede one, or all if there are fewer. Returns
        None if the queue has to be listed, or is so short that a listing costs no more than reading them."""
        known = self._known
        position = _position(known, own)
        if position is None or len(known) <= self.window:
            return None
        return known[max(0, position - self.window) : position]


def _position(known: list[Contender], contender: Contender) -> int | None:
    position = bisect_left(known, contender)
    return position if known[position : position + 1] == [contender] else None


# An entry exists only while a waiter uses it. Threads that race may get one each, which only costs requests.
_queues: weakref.WeakValueDictionary[object, SharedQueue] = weakref.WeakValueDictionary()


def shared_queue(io: RecipeIo, prefix: str, permits: int) -> SharedQueue:
    """Returns what the waiters with the same client, event loop, name and number of permits share.

    The tasks of a blocked or closed loop stay at their gate, so no other waiter may sleep behind them.
    """
    return _queues.setdefault((io.backend, io.event_loop(), prefix, permits), SharedQueue(permits))

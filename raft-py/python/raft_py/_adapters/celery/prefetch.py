"""Decides when a worker claims further tasks, and how many."""

from __future__ import annotations

import math
import threading

from celery.worker import state

from raft_py._kv.recipe_io import Deadline

MAX_BATCH = 15
"""The most messages that a claim takes in addition to its first one."""
# Seconds after a worker has become busy for which its consumers expect it to be idle again.
_SHORT_TASK = 0.25


class Prefetch:
    """Limits the unacknowledged messages of a channel, over all its queues."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._limit = 0
        self._used = 0

    def set_limit(self, limit: int) -> None:
        """Zero means no limit."""
        with self._changed:
            self._limit = limit
            self._changed.notify_all()

    def _has_capacity(self) -> bool:
        return not self._limit or self._used < self._limit

    def wait(self, timeout: float) -> bool:
        """Waits until another message is allowed."""
        with self._changed:
            return self._changed.wait_for(self._has_capacity, timeout)

    def acquire(self, wanted: int, timeout: float) -> int:
        """Waits until another message is allowed. Counts as many of the wanted ones as are allowed, and
        returns their number."""
        with self._changed:
            if not self._changed.wait_for(self._has_capacity, timeout):
                return 0
            count = min(wanted, self._limit - self._used) if self._limit else wanted
            self._used += count
            return count

    def add(self) -> None:
        """Counts a message, even beyond the limit."""
        with self._changed:
            self._used += 1

    def release(self, count: int = 1) -> None:
        """Stops counting messages."""
        with self._changed:
            self._used -= count
            self._changed.notify_all()


class BatchCredit:
    """Limits the size of a channel's batches. Without a limit, the first of several idle workers would claim
    long tasks that the others could start.

    Each message of a batch after the first uses up one credit. Each acknowledgement earns one, so a worker
    with short tasks gets large batches. A worker also gets a bonus if the number of waiting messages has not
    changed between its last two claims, because that shows that no other worker is claiming them.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._credit = 0
        self._last_claims: dict[str, tuple[int, int]] = {}
        """For each queue, the number of messages that the last claim has left, and the bonus for the next."""

    def add(self) -> None:
        """Counts an acknowledgement."""
        with self._lock:
            self._credit = min(self._credit + 1, MAX_BATCH)

    def available(self, queue: str) -> int:
        """Returns how many messages may follow the first one in a batch."""
        with self._lock:
            _, bonus = self._last_claims.get(queue, (0, 0))
            return min(self._credit + bonus, MAX_BATCH)

    def use(self, queue: str, claimed: int, left: int) -> None:
        """Counts a claim of so many messages, after which `left` others were waiting."""
        with self._lock:
            self._credit = max(0, self._credit - max(0, claimed - 1))
            expected, _ = self._last_claims.get(queue, (0, 0))
            is_alone = left > 0 and claimed + left == expected
            self._last_claims[queue] = (left, 2 * claimed - 1 if is_alone else 0)

    def reset(self) -> None:
        """Drops the credit when a consumer has had to wait, because the next tasks may be long ones."""
        with self._lock:
            self._credit = 0


class Workload:
    """Tells the consumers of a connection whether their worker could start another task."""

    def __init__(self) -> None:
        self.concurrency = math.inf
        """If this is a worker's connection, how many tasks that worker can run at once."""
        self._changed = threading.Condition()
        self._undelivered = 0
        self._expects_idle = Deadline(0)

    def is_busy(self) -> bool:
        """Whether the worker has a running or waiting task for each of its processes or threads."""
        return len(state.reserved_requests) + self._undelivered >= self.concurrency

    def add_undelivered(self) -> None:
        """Counts a claimed task that the worker does not know yet."""
        with self._changed:
            if not self.is_busy():
                self._expects_idle = Deadline(_SHORT_TASK)
            self._undelivered += 1

    def remove_undelivered(self) -> None:
        """Stops counting a task, which the worker has received, or will not receive."""
        with self._changed:
            self._undelivered -= 1
        self.notify()

    def notify(self) -> None:
        """Notes that the worker may have become idle."""
        with self._changed:
            if not self.is_busy():
                self._changed.notify_all()

    def wait_for_short_task(self) -> None:
        """If the worker has only just become busy, waits a moment for it to become idle."""
        with self._changed:
            self._changed.wait_for(lambda: not self.is_busy(), self._expects_idle.left())

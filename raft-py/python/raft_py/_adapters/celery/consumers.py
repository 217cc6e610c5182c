"""The threads that receive messages for a connection's event loop, which must not wait for the cluster."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from datetime import datetime
from typing import Any, NamedTuple

from kombu.utils.json import loads

from raft_py._adapters.celery.namespace import Namespace
from raft_py._adapters.celery.routing import Subscription
from raft_py._adapters.celery.settlement import Settler
from raft_py._coroutines import run_blocking
from raft_py._errors import OUTAGE_ERRORS, CompactedError, QueueEmptyError, TooLargeError
from raft_py._kv.recipe_io import BlockingIo, Deadline
from raft_py._kv.requests import MAX_TTL
from raft_py._recipes.queue_algorithms import Claim, QueueSettings, claim_as
from raft_py._recipes.queue_waiting import Waiter

# A worker holds a task for at most this many seconds before its ETA.
_MAX_HOLD = 120.0
# Seconds after which an idle consumer leaves the wait queue, and so stops renewing its lease.
_IDLE_TIMEOUT = 60.0
# Seconds between a subscriber's checks of its lease and of its cancellation.
_CHECK_INTERVAL = 1.0


def delay_of(message: dict[str, Any]) -> float:
    """Returns how long the store should hide a message. That is half of the time until its ETA, because an
    outage extends a delay. A consumer then hides it again, until the worker can wait for the rest."""
    try:
        left = datetime.fromisoformat(message["headers"]["eta"]).timestamp() - time.time()
    except (KeyError, TypeError, ValueError, OverflowError):
        return 0
    return min(left / 2, MAX_TTL) if left > _MAX_HOLD else 0


class Delivery(NamedTuple):
    """A message that a consumer has received."""

    consumer: Consumer
    message: dict[str, Any]
    claim: Claim | None = None
    revision: int = 0
    """Its position in a subscription."""


class Mailbox:
    """Passes deliveries and errors from the consumers to the thread of the connection."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._items: deque[Delivery | Exception] = deque()
        self._sockets: tuple[socket.socket, socket.socket] | None = None
        self._is_readable = False

    def open_socket(self) -> socket.socket:
        """Returns a socket that is readable while there are items."""
        with self._changed:
            self._sockets = self._sockets or socket.socketpair()
            self._update_socket()
            return self._sockets[0]

    def _update_socket(self) -> None:
        if self._sockets and self._is_readable != bool(self._items):
            self._is_readable = not self._is_readable
            if self._is_readable:
                self._sockets[1].send(b"!")
            else:
                self._sockets[0].recv(1)

    def put(self, consumer: Consumer, item: Delivery | Exception) -> bool:
        """Adds an item, unless its consumer is cancelled."""
        with self._changed:
            if not consumer.is_active:
                return False
            self._items.append(item)
            self._update_socket()
            self._changed.notify()
            return True

    def get(self, timeout: float | None) -> Delivery | None:
        """Returns the next delivery, or raises a consumer's error."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._items, timeout):
                return None
            item = self._items.popleft()
            self._update_socket()
        if isinstance(item, Exception):
            raise item
        return item

    def cancel(self, consumer: Consumer) -> list[Delivery]:
        """Cancels a consumer, and takes back its deliveries."""
        with self._changed:
            consumer.is_active = False
            own = [it for it in self._items if isinstance(it, Delivery) and it.consumer is consumer]
            self._items = deque(it for it in self._items if getattr(it, "consumer", None) is not consumer)
            self._update_socket()
            return own

    def close(self) -> None:
        """Closes the sockets."""
        with self._changed:
            sockets, self._sockets = self._sockets, None
        for one in sockets or ():
            one.close()


class Prefetch:
    """Limits the unacknowledged messages of a channel, over all its queues."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._limit = self._used = 0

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

    def acquire(self, *, must_fit: bool = True) -> bool:
        """Counts a message, if it is allowed."""
        with self._changed:
            if must_fit and not self._has_capacity():
                return False
            self._used += 1
            return True

    def release(self) -> None:
        """Stops counting a message."""
        with self._changed:
            self._used -= 1
            self._changed.notify_all()


class _PrefetchWaiter(Waiter):
    """Counts a message only once there is one to claim, so that an empty queue does not block the others."""

    def __init__(self, io: BlockingIo, name: str, deadline: Deadline, prefetch: Prefetch) -> None:
        super().__init__(io, name, deadline)
        self._prefetch, self._is_counted = prefetch, False

    async def wait_for_jobs(self) -> list[str]:
        self.release()
        jobs = await super().wait_for_jobs()
        self._is_counted = self._prefetch.acquire()
        if not self._is_counted:
            raise QueueEmptyError("another queue has used up the prefetch limit")
        return jobs

    def release(self) -> None:
        if self._is_counted:
            self._is_counted = False
            self._prefetch.release()


def receive(
    io: BlockingIo, queue: QueueSettings, prefetch: Prefetch, settler: Settler, deadline: Deadline
) -> tuple[dict[str, Any], Claim]:
    """Claims a message that is due, and counts it in `prefetch`."""
    while True:
        waiter = _PrefetchWaiter(io, queue.name, deadline, prefetch)
        try:
            claim = run_blocking(claim_as(waiter, io, queue, deadline))
        except BaseException:
            waiter.release()
            raise
        message = loads(claim.item.value)
        if not (delay := delay_of(message)):
            message["properties"]["delivery_info"]["redelivered"] = claim.attempt > 1
            return message, claim
        waiter.release()
        settler.postpone(claim, delay)


class Consumer:
    """A thread that receives the messages of one queue, through any outage."""

    def __init__(self, keys: Namespace, mailbox: Mailbox, deliver: Callable[[Delivery], None]) -> None:
        self._keys, self._mailbox, self.is_active = keys, mailbox, True
        self._io = BlockingIo(keys.store, lambda: self.is_active)
        self.deliver = deliver
        """The connection's thread calls this."""

    def consume_queue(self, queue: QueueSettings, prefetch: Prefetch, settler: Settler) -> None:
        """Starts to claim messages."""

        def step() -> None:
            if prefetch.wait(_CHECK_INTERVAL) and self.is_active:
                with contextlib.suppress(QueueEmptyError):
                    message, claim = receive(self._io, queue, prefetch, settler, Deadline(_IDLE_TIMEOUT))
                    if not self._mailbox.put(self, Delivery(self, message, claim)):
                        prefetch.release()
                        settler.unclaim(claim)

        self._start(step)

    def consume_subscription(self, subscription: Subscription) -> None:
        """Starts to watch an inbox."""
        since = subscription.position

        def step() -> None:
            nonlocal since
            run_blocking(subscription.register())
            try:
                with self._keys.store.watch(key=subscription.inbox, since=since) as watch:
                    while self.is_active:
                        change, since = watch.next(_CHECK_INTERVAL), watch.revision
                        if change is None:
                            run_blocking(subscription.register())
                        elif not change.deleted:
                            self._mailbox.put(self, Delivery(self, loads(change.value), None, since))
            except CompactedError:
                since = None

        self._start(step)

    def _start(self, step: Callable[[], None]) -> None:
        def run() -> None:
            while self.is_active:
                try:
                    step()
                except (TooLargeError, *OUTAGE_ERRORS):  # noqa: PERF203
                    self._io.sleep(_CHECK_INTERVAL)
                except Exception as error:
                    self._mailbox.put(self, error)
                    return

        threading.Thread(target=run, name="raft-consumer", daemon=True).start()

"""Acknowledges and requeues messages in the background, in batches, and through outages."""

from __future__ import annotations

import threading
from functools import partial
from typing import NamedTuple

from raft_py._adapters.celery.namespace import Namespace
from raft_py._coroutines import run_blocking
from raft_py._errors import RaftError
from raft_py._kv.recipe_io import Deadline
from raft_py._log import CELERY_LOG, warn_visibly
from raft_py._recipes.queue_calls import FAILED, Claim, Settlement, describe, settle
from raft_py._recipes.recipe_algorithms import retry_during_outage

_CLAIMS_PER_REQUEST = 100
# Seconds for which the thread waits for more work.
_LINGER = 5.0
# Seconds of outage after which the thread gives up. The claims then expire.
_MAX_OUTAGE = 3600.0
# Seconds after which a pending write is overdue.
_OVERDUE = 0.25
# Seconds for which a malformed message is hidden, if the store is too full to move it.
_MALFORMED_DELAY = 60.0


class _Pending(NamedTuple):
    claim: Claim
    settlement: Settlement
    due: Deadline
    """When the write counts as overdue."""


class Settler:
    """Ends the claims of a connection. Each write is conditional, so it can be retried."""

    def __init__(self, keys: Namespace) -> None:
        self._io = keys.io
        self._changed = threading.Condition()
        self._pending: list[_Pending] = []
        self._has_thread = False
        self._settled_count = 0

    def acknowledge(self, claim: Claim) -> None:
        """Deletes a message, even if its claim was lost: it need not be delivered again."""
        self._add(claim, Settlement.remove())

    def requeue(self, claim: Claim) -> None:
        """Lets a message be redelivered, from its place in the queue."""
        self._add(claim, Settlement.requeue())

    def move_to_end(self, claim: Claim, priority: int) -> None:
        """Lets a message be redelivered after all others with its priority."""
        self._add(claim, Settlement.move_to_end(priority))

    def set_aside(self, claim: Claim, error: Exception) -> None:
        """Stops the deliveries of a malformed message."""
        target = f"{claim.queue.name}{FAILED}{claim.id}"
        warn_visibly(CELERY_LOG, f"a malformed message becomes the failed job {target}: {error!r}")
        self._add(claim, Settlement.fail(describe(error), _MALFORMED_DELAY))

    def unclaim(self, claim: Claim) -> None:
        """Puts back a message that kombu has not received, so that does not count as a delivery."""
        self.postpone(claim, 0)

    def postpone(self, claim: Claim, delay: float) -> None:
        """As `unclaim`, and hides the message for a delay."""
        self._add(claim, Settlement.postpone(delay))

    def flush(self) -> None:
        """Waits until the cluster has the changes so far, or the timeout of the node or client has passed.
        It does not wait for those that other threads or greenlets add meanwhile, which may never end."""
        with self._changed:
            needed = self._settled_count + len(self._pending)
            self._changed.wait_for(lambda: self._settled_count >= needed, self._io.backend.timeout)

    def wait_while_overdue(self, timeout: float) -> None:
        """Waits while the oldest pending write is overdue, which happens only if the cluster is slow."""
        with self._changed:
            self._changed.wait_for(lambda: not self._pending or self._pending[0].due.left(), timeout)

    def _add(self, claim: Claim, settlement: Settlement) -> None:
        with self._changed:
            self._pending.append(_Pending(claim, settlement, Deadline(_OVERDUE)))
            self._changed.notify_all()
            if not self._has_thread:
                threading.Thread(target=self._run, name="raft-settler", daemon=True).start()
                self._has_thread = True

    def _run(self) -> None:
        while batch := self._next_batch():
            send = partial(settle, self._io, [(it.claim, it.settlement) for it in batch])
            try:
                run_blocking(retry_during_outage(self._io, Deadline(_MAX_OUTAGE), send))
            except RaftError as error:
                warn_visibly(CELERY_LOG, f"{len(batch)} messages may be delivered again, because of: {error}")
                for pending in batch:
                    pending.claim.forget()
            with self._changed:
                del self._pending[: len(batch)]
                self._settled_count += len(batch)
                self._changed.notify_all()

    def _next_batch(self) -> list[_Pending]:
        with self._changed:
            self._has_thread = bool(self._changed.wait_for(lambda: self._pending, _LINGER))
            return self._pending[:_CLAIMS_PER_REQUEST]

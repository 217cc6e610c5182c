"""Acknowledges and requeues messages in the background, in batches, and through outages."""

from __future__ import annotations

import logging
import threading
from functools import partial

from raft_py._adapters.celery.namespace import Namespace
from raft_py._coroutines import run_blocking
from raft_py._errors import RaftError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline
from raft_py._kv.requests import Condition, Operation, first_match
from raft_py._log import warn_visibly
from raft_py._recipes.queue_algorithms import Claim
from raft_py._recipes.queue_requests import DELAYED
from raft_py._recipes.recipe_algorithms import retry_during_outage

_LOG = logging.getLogger("raft_py.celery")
_CLAIMS_PER_REQUEST = 100
# Seconds for which the thread waits for more work.
_LINGER = 5.0
# Seconds of outage after which it gives up. The claims then expire.
_MAX_OUTAGE = 3600.0


class Settler:
    """Ends the claims of a connection. Each write is conditional, so it can be retried."""

    def __init__(self, keys: Namespace) -> None:
        self._io, self._changed = keys.io, threading.Condition()
        self._pending: list[tuple[Claim, Operation]] = []
        self._has_thread = False

    def acknowledge(self, claim: Claim) -> None:
        """Deletes a message, even if its claim was lost: it need not be delivered again."""
        deletes = [claim.keys.claim.delete(), *claim.keys.delete()]
        exists = claim.keys.item.created == claim.item.created
        self._add(claim, [([exists], deletes), ([claim.guard], deletes)])

    def requeue(self, claim: Claim) -> None:
        """Lets a message be redelivered."""
        self._add(claim, [([claim.guard], [claim.keys.claim.delete()])])

    def unclaim(self, claim: Claim) -> None:
        """Returns a message that was not delivered."""
        self._add(claim, [([claim.guard], [claim.keys.claim.delete(), _uncount(claim)])])

    def postpone(self, claim: Claim, delay: float) -> None:
        """Hides a message that was not delivered."""
        self._add(claim, [([claim.guard], [claim.keys.claim.set(DELAYED, ttl=delay), _uncount(claim)])])

    def flush(self) -> None:
        """Waits until the cluster has these changes, or the timeout of the node or client has passed."""
        with self._changed:
            self._changed.wait_for(lambda: not self._pending, self._io.backend.timeout)

    def _add(self, claim: Claim, branches: list[tuple[list[Condition], list[Operation]]]) -> None:
        with self._changed:
            self._pending.append((claim, first_match(branches)))
            self._changed.notify_all()
            if not self._has_thread:
                threading.Thread(target=self._run, name="raft-settler", daemon=True).start()
                self._has_thread = True

    def _run(self) -> None:
        while batch := self._next_batch():
            send = partial(self._io.send, requests.transact((), [operation for _, operation in batch], ()))
            try:
                run_blocking(retry_during_outage(self._io, Deadline(_MAX_OUTAGE), send))
            except RaftError as error:
                warn_visibly(_LOG, f"{len(batch)} messages may be delivered again, because of: {error}")
            for claim, _ in batch:
                claim.reservation.forget()
            with self._changed:
                del self._pending[: len(batch)]
                self._changed.notify_all()

    def _next_batch(self) -> list[tuple[Claim, Operation]]:
        with self._changed:
            self._has_thread = bool(self._changed.wait_for(lambda: self._pending, _LINGER))
            return self._pending[:_CLAIMS_PER_REQUEST]


def _uncount(claim: Claim) -> Operation:
    attempts = claim.keys.attempts
    return attempts.increment(-1) if claim.attempt > 1 else attempts.delete()

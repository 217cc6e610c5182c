"""Tasks with a distant ETA, which the store hides from the workers, and their revocations.

A worker forgets a revocation after three hours, and relies on having received the task by then. So it also
stores the revocation in `revoked/`, for longer than a task stays hidden.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

from celery.utils.time import maybe_iso8601, maybe_make_aware

from raft_py._adapters.celery.namespace import Namespace
from raft_py._adapters.connection import escape
from raft_py._kv import requests
from raft_py._kv.requests import Key

# A worker holds a task for at most this many seconds before its ETA.
_MAX_HOLD = 120.0
_MAX_DELAY = 3 * 86_400.0
_REVOCATION_TTL = 7 * 86_400.0
_REVOCATIONS_PER_REQUEST = 256


def delay_of(headers: Mapping[str, Any]) -> float:
    """Returns for how many seconds the store should hide a message.

    An outage extends a delay, so the delay ends early, by a sixteenth of the time until the ETA. The consumer
    that then claims the message hides it again, until the ETA is so near that its worker can hold the task.
    """
    if not (eta := headers.get("eta")):
        return 0
    try:
        left: float = maybe_make_aware(maybe_iso8601(eta)).timestamp() - time.time()
    except (AttributeError, TypeError, ValueError, OverflowError):
        return 0
    return min(left - max(left / 16, _MAX_HOLD / 2), _MAX_DELAY) if left > _MAX_HOLD else 0


def _revocation(keys: Namespace, task_id: object) -> Key:
    return Key(keys.key("revoked", "") + escape(str(task_id)))


def store_revocations(keys: Namespace, task_ids: Sequence[str]) -> None:
    """Records that tasks are revoked."""
    writes = [_revocation(keys, task_id).set(None, ttl=_REVOCATION_TTL) for task_id in task_ids]
    for first in range(0, len(writes), _REVOCATIONS_PER_REQUEST):
        keys.send(requests.transact((), writes[first : first + _REVOCATIONS_PER_REQUEST], ()))


def is_revoked(keys: Namespace, headers: Mapping[str, Any], since: int = 0) -> bool:
    """Whether a task has an ETA, and its revocation was stored at or after the revision `since`. An
    import can store both at one revision."""
    if not headers.get("eta") or "id" not in headers:
        return False
    (found,) = keys.send(requests.transact((), [_revocation(keys, headers["id"]).get()], ())).results
    return found is not None and found.revision >= since

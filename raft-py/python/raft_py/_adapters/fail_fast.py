"""Short timeouts for a cache that ignores outages, so that a page with many lookups stays responsive."""

from __future__ import annotations

import logging
import weakref
from collections.abc import Awaitable, Callable
from typing import TypeVar

from raft_py._errors import OUTAGE_ERRORS, NotRunningError
from raft_py._kv.backend import Backend
from raft_py._log import warn_visibly
from raft_py._platform import now

T = TypeVar("T")
_LOG = logging.getLogger("raft_py.cache")
UNAVAILABLE_ERRORS = (*OUTAGE_ERRORS, NotRunningError)
# In seconds. After a call has failed, the shorter timeout applies for a period, or until a call succeeds.
_TIMEOUT = 1.0
_OUTAGE_TIMEOUT = 0.05
_OUTAGE_PERIOD = 5.0
# When that period ends. Django creates a cache for each thread and for each async request.
_outages: weakref.WeakKeyDictionary[Backend, float] = weakref.WeakKeyDictionary()


def _has_outage(backend: Backend) -> bool:
    return now() < _outages.get(backend, 0.0)


async def fail_fast(backend: Backend, call: Callable[[float], Awaitable[T]]) -> T:
    """Gives a short timeout to a call of a node or client, and logs outages."""
    is_outage = _has_outage(backend)
    try:
        result = await call(_OUTAGE_TIMEOUT if is_outage else min(_TIMEOUT, backend.timeout))
    except UNAVAILABLE_ERRORS as error:
        if not is_outage and not _has_outage(backend):  # A concurrent call may have reported it.
            _outages[backend] = now() + _OUTAGE_PERIOD
            warn_visibly(_LOG, f"the cache is unavailable, so reads miss and writes are dropped: {error}")
        raise
    _outages.pop(backend, None)
    return result

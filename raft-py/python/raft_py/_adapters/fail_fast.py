"""Short timeouts for a cache that ignores outages, so that a page with many lookups stays responsive."""

from __future__ import annotations

import logging
import weakref
from typing import Any

from raft_py._coroutines import Mode
from raft_py._errors import OUTAGE_ERRORS, NotRunningError
from raft_py._kv.backend import Backend
from raft_py._log import warn_visibly
from raft_py._platform import now

_LOG = logging.getLogger("raft_py.cache")
UNAVAILABLE_ERRORS = (*OUTAGE_ERRORS, NotRunningError)
# In seconds. After a call has failed, the shorter timeout applies for a period, or until a call succeeds.
_TIMEOUT, _OUTAGE_TIMEOUT, _OUTAGE_PERIOD = 1.0, 0.05, 5.0
# When that period ends. Django creates a cache for each thread and for each async request.
_outages: weakref.WeakKeyDictionary[Backend, float] = weakref.WeakKeyDictionary()


class FailFastBackend(Backend):
    """Makes the calls of a node or client with short timeouts, and logs outages."""

    def __init__(self, backend: Backend) -> None:
        super().__init__(min(_TIMEOUT, backend.timeout), backend.protocols)
        self._backend = backend

    async def call(self, mode: Mode, name: str, *arguments: Any) -> Any:
        """Replaces the last argument, which is the timeout."""
        is_outage = now() < _outages.get(self._backend, 0.0)
        timeout = _OUTAGE_TIMEOUT if is_outage else self.timeout
        try:
            result = await self._backend.call(mode, name, *arguments[:-1], timeout)
        except UNAVAILABLE_ERRORS as error:
            if not is_outage:
                _outages[self._backend] = now() + _OUTAGE_PERIOD
                warn_visibly(_LOG, f"the cache is unavailable, so reads miss and writes are dropped: {error}")
            raise
        _outages.pop(self._backend, None)
        return result

"""Local reads of a cache, with read-your-writes consistency and bounded staleness.

The revision of a linearizable transaction covers all writes that were acknowledged before it began. A process
keeps the latest such revision as a watermark. It accepts a stale read only if that has reached the watermark,
and the watermark is recent. Otherwise it makes a linearizable read, which renews the watermark.
"""

from __future__ import annotations

import contextlib
import math
import re
import weakref
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from raft_py._adapters.connection import Connection
from raft_py._adapters.fail_fast import FailFastBackend
from raft_py._coroutines import Mode
from raft_py._errors import BadRequestError
from raft_py._kv.backend import Backend
from raft_py._kv.requests import Condition, Operation, Transacted, transact
from raft_py._platform import now
from raft_py._threads import ProcessLock

# In seconds. A local read sees every write that was acknowledged this long before it began.
_MAX_STALENESS = 1.0
# A follower learns of a commit about a millisecond after the leader's clients do.
_CATCH_UP_SECONDS = 0.002
# A cache lists keys only at the current revision.
_LINEARIZABLE_PATH = re.compile(r"/api/(txn|delete|keys\?.*)")


class _Watermark:
    """`revision` covers this process's writes, and all that were acknowledged before `time`. That remains
    true in a forked child."""

    def __init__(self) -> None:
        self.revision, self.time = 0, -math.inf
        self.has_readers = False
        self._lock = ProcessLock()

    def renew(self, revision: int, began: float, previous: int) -> None:
        """Records a linearizable request. When it began, the watermark was `previous`."""
        with self._lock.here:
            # It can decrease: a write that changes nothing returns a revision that the store never has.
            self.revision = revision if self.revision == previous else max(revision, self.revision)
            self.time = max(began, self.time)


# Django creates a cache for each thread and for each async request.
_watermarks: weakref.WeakKeyDictionary[Backend, _Watermark] = weakref.WeakKeyDictionary()


class _TrackingBackend(Backend):
    """Renews a watermark with each transaction, deletion and listing."""

    def __init__(self, backend: Backend, watermark: _Watermark) -> None:
        super().__init__(backend.timeout, backend.protocols)
        self._backend, self._watermark = backend, watermark

    async def call(self, mode: Mode, name: str, *arguments: Any) -> Any:
        began, previous = now(), self._watermark.revision
        response = await self._backend.call(mode, name, *arguments)
        if name == "request" and _LINEARIZABLE_PATH.fullmatch(arguments[1]):
            self._watermark.renew(response["revision"], began, previous)
        return response


class CacheConnection(Connection):
    """All caches of a node or client share one watermark, including those without local reads."""

    __slots__ = ("_watermark",)

    def __init__(self, location: object, mode: Mode, *, fails_fast: bool = False) -> None:
        super().__init__(location, mode)
        backend = self._backend
        self._watermark = _watermarks.get(backend) or _watermarks.setdefault(backend, _Watermark())
        self._backend = _TrackingBackend(FailFastBackend(backend) if fails_fast else backend, self._watermark)

    @property
    def has_local_readers(self) -> bool:
        """Whether any cache uses the watermark."""
        return self._watermark.has_readers

    async def read_locally(self, conditions: Iterable[Condition], reads: Iterable[Operation]) -> Transacted:
        """Runs a read-only transaction, on this host if its replica is recent enough."""
        request, watermark = transact(conditions, reads, ()), self._watermark
        watermark.has_readers = True
        if now() - watermark.time < _MAX_STALENESS:
            stale, required = replace(request, path="/api/txn?consistency=stale"), watermark.revision
            with contextlib.suppress(BadRequestError):  # Nodes before 0.8.0 have no stale transactions.
                if (result := await self.send(stale)).revision < required:
                    await self.sleep(_CATCH_UP_SECONDS)
                    result = await self.send(stale)
                if result.revision >= required:
                    return result
        return await self.send(request)

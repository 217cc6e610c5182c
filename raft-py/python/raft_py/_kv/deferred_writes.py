"""The writes that calls yield to a `Batch`, and how several of them become one log entry."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import TYPE_CHECKING, Any

from raft_py import _native
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import BadRequestError, ConditionFailedError
from raft_py._kv.requests import Request

if TYPE_CHECKING:
    from raft_py._kv.backend import Backend

# The cluster version from which all members can apply a batch.
_BATCH_LEVEL = 7


class DeferredWrite:
    """Awaiting it yields it to the batch, and returns its response."""

    __slots__ = ("_backend", "_timeout", "key", "size", "target")

    _backend: Backend
    _timeout: float | None
    target: object
    """Writes with an equal target can share an entry. With None, it needs its own."""
    key: str | None
    """A key that an entry can change only once."""
    size: int

    def __await__(self) -> Generator[DeferredWrite, Any, Any]:
        return (yield self)

    def send(self, writes: Sequence[Any]) -> Sequence[Any]:
        """Sends this write, which is the first, and those after it. Returns the responses of as many as were
        applied, at least one. An exception concerns all of them."""
        raise NotImplementedError

    def _call(self, name: str, *arguments: Any) -> Any:
        return run_blocking(self._backend.call(Mode.BLOCKING, name, *arguments))


class DeferredCommand(DeferredWrite):
    """A command of an object."""

    __slots__ = ("_command", "_on")

    def __init__(
        self, backend: Backend, command: bytes, on: str | None, timeout: float | None, *, may_merge: bool
    ) -> None:
        self._backend, self._command, self._on, self._timeout = backend, command, on, timeout
        self.target = (backend, timeout, on) if may_merge else None
        self.key, self.size = None, len(command)

    def send(self, writes: Sequence[DeferredCommand]) -> Sequence[bytes]:
        if len(writes) > 1 and run_blocking(
            self._backend.has_level(Mode.BLOCKING, _BATCH_LEVEL, self._timeout)
        ):
            batch = _native.encode_batch([write._command for write in writes])
            results = _native.decode_batch(self._call("propose", batch, self._timeout, self._on))
            if results is None:
                raise BadRequestError("the object cannot read a batch")
            return results
        return [self._call("propose", self._command, self._timeout, self._on)]


class DeferredRequest(DeferredWrite):
    """A write of the store. Several become a transaction, which has all their conditions."""

    __slots__ = ("_request",)

    def __init__(self, backend: Backend, request: Request[Any], timeout: float | None) -> None:
        self._backend, self._request, self._timeout = backend, request, timeout
        self.target, self.key = (
            (None, None) if request.write is None else ((backend, timeout), request.write.key)
        )
        self.size = len(request.body)

    def send(self, writes: Sequence[DeferredRequest]) -> Sequence[Any]:
        if len(writes) == 1:
            return [self._post(self._request.path, self._request.body)]
        parts = [part for write in writes if (part := write._request.write)]
        conditions = ",".join([part.condition for part in parts if part.condition])
        operations = ",".join([part.operation for part in parts])
        response = self._post("/api/txn", f'{{"if":[{conditions}],"then":[{operations}]}}')
        if not response["succeeded"]:
            raise ConditionFailedError("the condition of one of the writes does not hold")
        results: list[Any] = response["results"]
        return results

    def _post(self, path: str, body: str) -> Any:
        return self._call("request", "POST", path, body, None, self._timeout)

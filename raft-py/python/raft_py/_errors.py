"""The exceptions of this package, with a class for each kind of failure."""

from __future__ import annotations

import queue
from collections.abc import Mapping
from typing import Any

from raft_py._types import KeyValue


class RaftError(Exception):
    """The base class of all errors of this package.

    Attributes:
        code: a stable code for programs, such as `"no_leader"`. Errors that HTTP has too use the same code.
        reason: a stable name that distinguishes errors with the same code, such as `"store_full"`, or None.
        maybe_happened: whether a write that failed like this may have happened, or may still happen.
        endpoints: the error of each endpoint by its `HOST:PORT`, if a client could not reach the cluster.
    """

    code: str = "failed"
    # Instances without a reason lack the attribute. An exception that a command raises is a result with all
    # its attributes, and must be equal on replicas of all releases.
    reason: str | None = None

    def __init__(
        self,
        message: str = "",
        *,
        code: str | None = None,
        reason: str | None = None,
        maybe_happened: bool = False,
        endpoints: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        if code is not None:
            self.code = code
        if reason is not None:
            self.reason = reason
        self.maybe_happened = maybe_happened
        self.endpoints: dict[str, str] = dict(endpoints or {})

    def __str__(self) -> str:
        return self.message

    def __reduce__(self) -> tuple[Any, ...]:
        # Processes of 0.13.0 read these pickles too, and their `_rebuilt` takes no further arguments.
        arguments = type(self), self.message, self.code, self.maybe_happened, self.endpoints
        return _rebuilt, arguments, {} if self.reason is None else {"reason": self.reason}


def _rebuilt(
    kind: type[RaftError], message: str, code: str, maybe_happened: bool, endpoints: dict[str, str]
) -> RaftError:
    return kind(message, code=code, maybe_happened=maybe_happened, endpoints=endpoints)


class BadRequestError(RaftError, ValueError):
    """An argument is invalid. Nothing was done."""

    code = "bad_request"


class TooLargeError(BadRequestError):
    """A key or value is too large, a transaction has read too much, or so has a query. Only its subclass
    `ResultLostError` means that the transaction's writes were applied."""

    code = "too_large"


class ResultLostError(TooLargeError):
    """A transaction was applied, but has read too much for its result. A retry would apply it again."""

    code = "result_lost"


class ConfigError(RaftError, ValueError):
    """The configuration of a node is invalid. The message says what to change."""

    code = "config"


class ListenError(RaftError, OSError):
    """The node cannot listen on the address: it is in use, not permitted, or does not belong to this
    machine."""

    code = "listen"


class DataDirectoryError(RaftError, OSError):
    """The data directory cannot be used: another process uses it, or it is not writable."""

    code = "data_directory"


class DamagedError(RaftError):
    """The data directory is corrupt, or belongs to another node."""

    code = "damaged"


class SystemResourceError(RaftError, OSError):
    """The operating system refused a resource."""

    code = "system"


class NoLeaderError(RaftError):
    """No leader was known in time. The call had no effect. `explain()` says why."""

    code = "no_leader"


class UnreachableError(RaftError, ConnectionError):
    """No endpoint could be reached in time. The call had no effect. `endpoints` says why."""

    code = "unreachable"


class RaftTimeoutError(RaftError, TimeoutError):
    """No response arrived in time. The call had no effect, unless `maybe_happened` is true."""

    code = "timeout"


class OutcomeUnknownError(RaftTimeoutError):
    """The outcome of a write is unknown: it may have happened, or may still happen."""

    code = "outcome_unknown"


class QueueEmptyError(RaftTimeoutError, queue.Empty):
    """A queue stayed empty until the time was up. Nothing was removed."""


class OverloadedError(RaftError):
    """Too many requests are waiting. The call had no effect."""

    code = "overloaded"


class DiskFullError(RaftError):
    """The leader's disk is full, and no other node can lead. The call had no effect."""

    code = "disk_full"


class ConflictError(RaftError):
    """The call contradicts an earlier one, or the cluster's state does not allow it. It had no effect."""

    code = "conflict"


class ConditionFailedError(ConflictError):
    """The condition of a write does not hold. The call had no effect.

    Attributes:
        current: the key as it is, or None if it is not set.
    """

    code = "condition_failed"
    current: KeyValue | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        rebuild, arguments, state = super().__reduce__()
        return rebuild, arguments, {**state, "current": self.current}


class JobFailedError(ConditionFailedError):
    """A job has no result, because it has reached `max_attempts`.

    Attributes:
        error: as `FailedJob.error`.
    """

    reason = "job_failed"
    error: str | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        rebuild, arguments, state = super().__reduce__()
        return rebuild, arguments, {**state, "error": self.error}


class JobNotFoundError(ConditionFailedError):
    """A job was cancelled, discarded or acknowledged without a result, or its result has expired."""

    reason = "job_not_found"


class LeaseNotFoundError(RaftError):
    """The lease has expired, was revoked, or never existed. The call had no effect."""

    code = "lease_not_found"


class CompactedError(RaftError):
    """The requested revision has been compacted. Read the keys again
    with `items`, and watch them since its `revision`."""

    code = "compacted"


class OtherStateMachineError(RaftError):
    """The cluster does not run the object or the store that the call is for. The call had no effect."""

    code = "other_state_machine"


class UnauthorizedError(RaftError):
    """The node requires an access token, or does not accept the one it got. The call had no effect."""

    code = "unauthorized"


class ForbiddenError(RaftError):
    """The node does not allow the call. It had no effect."""

    code = "forbidden"


class NotRunningError(RaftError):
    """The node is stopping, has stopped or has not started, or the client is closed. The call had no
    effect, unless `maybe_happened` is true."""

    code = "shutting_down"


class FailedError(RaftError):
    """The node has failed. Its log and status say why."""

    code = "failed"


class CallInterruptedError(RaftError):
    """The call was interrupted while it waited, or a `Batch` has ended before it. Ctrl-C raises
    KeyboardInterrupt instead."""

    code = "interrupted"


class ProtocolError(RaftError):
    """An endpoint is not a Raft node."""

    code = "protocol"


class ForkedError(RaftError):
    """The node or watch belongs to the parent of this process. A forked child must create its own."""

    code = "forked"


TRANSIENT_ERRORS = (NoLeaderError, OverloadedError, RaftTimeoutError, UnreachableError)
"""Errors after which a retry may succeed."""
OUTAGE_ERRORS = (*TRANSIENT_ERRORS, DiskFullError)
"""Errors that waiting calls retry until their deadline."""
RETRY_DELAY = 0.05
"""The delay before a retry, in seconds."""

ERROR_CLASSES: dict[str, type[RaftError]] = {
    kind.code: kind
    for kind in list(globals().values())
    if isinstance(kind, type) and issubclass(kind, RaftError) and "code" in vars(kind)
}
"""The class for each code. `FailedError` replaces `RaftError`, because it comes later."""

"""Operations that a node or client runs when it is closed cleanly, before it revokes its leases."""

from __future__ import annotations

import contextlib
import math
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from raft_py import _interpreter_exit, _native, _threads
from raft_py._errors import NotRunningError, RaftError
from raft_py._kv import requests
from raft_py._kv.requests import Operation

# Seconds that closing waits for these operations.
_TIMEOUT = 2.0
_OPERATIONS_PER_REQUEST = 100
_Undo = Callable[[], Operation]


def is_failure(error: BaseException | None) -> bool:
    """Whether an exception reports a failure, and not a request to stop."""
    return error.code not in (None, 0) if isinstance(error, SystemExit) else isinstance(error, Exception)


class UndoOnClose:
    """The operations of one native node or client."""

    def __init__(self, native: _native.Cluster) -> None:
        self._native = native
        self._is_closing = False
        self._pending: dict[object, tuple[_native.Process, Callable[[], object], _Undo]] = {}
        _all.add(self)

    def add(self, key: object, prepare: Callable[[], object], undo: _Undo) -> None:
        """Registers a function that returns an operation, and one to call before that. Raises
        NotRunningError if it is too late."""
        self._pending[key] = _native.Process(), prepare, undo
        if self._is_closing:
            self.discard(key)
            if _interpreter_exit.exiting_thread not in (None, threading.get_ident()):
                raise SystemExit  # `threading` ignores this.
            raise NotRunningError("the node or client was closed during the call")

    def discard(self, key: object) -> None:
        """Unregisters an operation."""
        self._pending.pop(key, None)

    def calls(self, limit: float = math.inf) -> Iterator[tuple[Any, ...]]:
        """Begins to close. Yields the arguments of the native `request`, unless an error causes the close."""
        self._is_closing = True
        entries, self._pending = self._pending.copy().values(), {}
        own = [(prepare, undo) for process, prepare, undo in entries if process.is_here()]
        if is_failure(sys.exc_info()[1]):
            return
        for prepare, _ in own:
            prepare()
        deadline = time.monotonic() + min(limit, _TIMEOUT)
        for first in range(0, len(own), _OPERATIONS_PER_REQUEST):
            if (left := deadline - time.monotonic()) > 0:
                batch = [undo() for _, undo in own[first : first + _OPERATIONS_PER_REQUEST]]
                request = requests.transact((), batch, ())
                yield request.method, request.path, request.body, None, left

    def run(self, limit: float = math.inf) -> None:
        """Begins to close, and sends the operations."""
        with contextlib.suppress(RaftError):
            for arguments in self.calls(limit):
                self._native.request(*arguments)


_all: weakref.WeakSet[UndoOnClose] = weakref.WeakSet()


def _run_at_exit() -> None:
    if not is_failure(sys.exc_info()[1] or getattr(sys, "last_value", None)):
        _threads.run_concurrently([one.run for one in list(_all) if one._pending])


_interpreter_exit.before_calls_end.append(_run_at_exit)

"""Rejects a leader-executed command that hangs or kills its process.

The native guard (`raft-node/src/machine/command_guard.rs`) counts crashes and keeps the deadline, because a
hung command may hold the GIL. This module names the errors, and interrupts a command that was rejected.
"""

from __future__ import annotations

import contextlib
import functools
import threading
import zlib
from collections.abc import Callable
from typing import Any, TypeVar

from raft_py import _native
from raft_py._errors import BadRequestError, ConfigError
from raft_py._log import warn_in_background
from raft_py._objects.class_fingerprint import fingerprint_classes
from raft_py._objects.machine_protocol import MachineProtocol
from raft_py._sql.outcome_record import ReplicaRequest

T = TypeVar("T")


class CommandInterrupted(BaseException):
    """The command has timed out, or its node stops or has removed the object. Its batch has no effect."""


class CommandCrashed(Exception):
    """The command was not run again, because it has crashed this node twice."""


class CommandGuard:
    """Guards the commands of one object."""

    def __init__(self, name: str, timeout: object, protocol: MachineProtocol) -> None:
        if not (timeout is None or (isinstance(timeout, (int, float)) and timeout > 0)):
            raise ConfigError(f"{name}.command_timeout is {timeout!r}: it must be positive seconds, or None")
        message = f"the command exceeded the command_timeout of {name}, {timeout} s. Nothing was changed"
        self.native = _native.CommandGuard(protocol.error(BadRequestError(message)))
        self._name = name
        self._timeout = timeout
        self._owners = protocol.owners
        self._lock = threading.Lock()
        self._thread: int | None = None

    @functools.cached_property
    def _code_hash(self) -> int:
        return fingerprint_classes(self._owners) & 0xFFFFFFFF

    def run(self, request: ReplicaRequest, execute: Callable[[], T]) -> T:
        """Executes a command, or raises CommandCrashed or CommandInterrupted."""
        # Each attempt of a migration has another log index, so it is identified by the program's code.
        identity = self._code_hash if request.is_upgrade else request.log_index & 0xFFFFFFFF
        key = identity << 32 | zlib.crc32(request.command)
        if not self.native.begin(request.log_index, key, None if request.is_upgrade else self._timeout):
            reason = "the leader's process died twice while it ran this command. Nothing was changed"
            if request.is_upgrade:
                reason += f". Deploy other code, or delete database-{self._name}/crashes and restart"
            warn_in_background(f"{self._name} rejects the command at log index {request.log_index}: {reason}")
            raise CommandCrashed(reason)
        try:
            return execute()
        finally:
            if self.native.end():
                raise CommandInterrupted

    def interruptibly(self, call: Callable[[Any], T], argument: Any) -> T:
        """Calls the program's code. Only that is interrupted, and not the rollback after it."""
        try:
            self._thread = threading.get_ident()
            return call(argument)
        finally:
            self._thread = None
            with self._lock:
                threading.get_ident()  # Any call delivers an interrupt that was sent meanwhile.

    def interrupt(self, interrupt_statement: Callable[[], None]) -> None:
        """Stops the SQL statement and the Python code of a rejected command, from another thread. A call of
        other C code, such as `time.sleep`, continues until it returns."""
        with self._lock:
            if (thread := self._thread) is None or not self.native.is_rejected():
                return
            interrupt_statement()
            with contextlib.suppress(ImportError):  # Python can be built without it.
                import ctypes

                exception = ctypes.py_object(CommandInterrupted)
                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), exception)

"""The scalar functions that `Database.configure` adds. The leader records their results, and replicas use
those, so a function may be nondeterministic, edited or new."""

from __future__ import annotations

import functools
import sqlite3
from collections.abc import Callable
from typing import Any

from raft_py._sql.statement_record import FunctionResults, call_key
from raft_py._sql.values import STORED_TYPES, to_stored_type

# After this many calls in a command, replicas compute deterministic functions themselves.
_MAX_DETERMINISTIC_CALLS = 1000
_MAX_CALLS = 1_000_000
_RAISED: list[Any] = []


class ProgramFunctions:
    """The calls of the running command."""

    def __init__(self) -> None:
        self.is_writing = False
        """Whether the running statement belongs to a statement record."""
        self.is_running = False
        """Whether one of the functions runs."""
        self.reset()

    def reset(self, recorded: FunctionResults | None = None) -> None:
        """Begins a command: with the leader's results on a replica, and without on the leader."""
        self._is_replay = recorded is not None
        self._calls = 0
        self.results = recorded or {}
        for results in self.results.values():
            results.reverse()

    @property
    def has_too_many_results(self) -> bool:
        """Whether the recording is incomplete."""
        return self._calls > _MAX_CALLS

    def call(self, name: str, function: Callable[..., Any], is_deterministic: bool, *arguments: Any) -> Any:
        """SQLite calls this in place of a function."""
        is_recorded = self.is_writing and not self.is_running
        if is_recorded and self._is_replay and (results := self.results.get(call_key(name, arguments))):
            # Another query plan may call it more often. SQLite rejects `_RAISED`, as it does an exception.
            return results.pop() if len(results) > 1 else results[0]
        result: Any = _RAISED
        was_running, self.is_running = self.is_running, True
        try:
            result = to_stored_type(function(*arguments))
            return result
        finally:
            self.is_running = was_running
            limit = _MAX_DETERMINISTIC_CALLS if is_deterministic else _MAX_CALLS
            if is_recorded and not self._is_replay and self._calls <= limit:
                self._calls += 1
                stored = result if type(result) in STORED_TYPES else _RAISED
                self.results.setdefault(call_key(name, arguments), []).append(stored)


class InterceptingConnection(sqlite3.Connection):
    """Routes the functions that are created on it through `functions`, once that is set."""

    functions: ProgramFunctions | None = None

    def create_function(
        self, name: str, narg: int, func: Callable[..., Any] | None, *, deterministic: bool = False
    ) -> None:
        """As in `sqlite3.Connection`."""
        if self.functions is not None and func is not None:
            func = functools.partial(self.functions.call, name, func, deterministic)
        super().create_function(name, narg, func, deterministic=deterministic)

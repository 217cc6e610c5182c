"""Overrides SQLite's time and random functions with ones that use the command's timestamp and seed."""

from __future__ import annotations

import contextlib
import functools
import sqlite3
from collections.abc import Callable
from typing import Any

from raft_py._objects.execution_context import CommandStamp, context
from raft_py._sql.program_functions import InterceptingConnection, ProgramFunctions
from raft_py._sql.rules import NODE_TABLE
from raft_py._sql.statement_record import FunctionResults

HAS_READ_CLOCK = f"{NODE_TABLE}_has_read_clock"
"""An SQL function: whether a write of the running command has passed 'now' to a date function."""
NOW_IS_REFUSED = "'now' is refused: an index, a CHECK or a generated column must not change over time"

_KEYWORDS = {"current_timestamp": "%Y-%m-%d %H:%M:%S", "current_date": "%Y-%m-%d", "current_time": "%H:%M:%S"}
# The last two are missing in older versions of SQLite.
_DATE_FUNCTIONS = ("date", "time", "datetime", "julianday", "strftime", "unixepoch", "timediff")
_MAX_BLOB_BYTES = 1_000_000_000


class DeterministicFunctions:
    """The overrides of one connection."""

    def __init__(self, refuse: Callable[[str], None]) -> None:
        """`refuse` receives the reason why a function raises. SQLite discards the exception."""
        self._refuse = refuse
        self.program = ProgramFunctions()
        self.must_be_constant = self._has_read_clock = False
        self._write_stamp: CommandStamp | None = None
        """The source of randomness for recorded statements. Replicas skip the command's other draws."""
        # An override hides the built-in function, so a second connection does the date arithmetic.
        self._builtins = sqlite3.connect(":memory:", check_same_thread=False)

    def install(self, connection: InterceptingConnection) -> None:
        """Replaces the built-in functions, and intercepts those that are created later."""
        connection.create_function(HAS_READ_CLOCK, 0, lambda: self._has_read_clock)
        connection.create_function("random", 0, self._random)
        connection.create_function("randomblob", 1, self._randomblob)
        for name in _KEYWORDS:
            connection.create_function(name, 0, functools.partial(self._keyword, name))
        for name in _DATE_FUNCTIONS:
            with contextlib.suppress(sqlite3.OperationalError):
                self._builtins.execute(f"SELECT {name}(0, 0)")
                # Indexes and generated columns accept only functions with this flag.
                connection.create_function(name, -1, functools.partial(self._date, name), deterministic=True)
        connection.functions = self.program

    def begin_command(self, recorded: FunctionResults | None) -> None:
        """Forgets the last command."""
        self._write_stamp = None
        self._has_read_clock = False
        self.program.reset(recorded)

    def declare_missing(self, connection: sqlite3.Connection, name: str) -> None:
        """Lets statements compile that call a function of the leader only. Its results are recorded."""

        def missing(*_arguments: Any) -> None:
            raise self._fail(f"no such function: {name}")

        connection.create_function(name, -1, missing)

    def close(self) -> None:
        """Closes the second connection."""
        self._builtins.close()

    def _fail(self, reason: str) -> Exception:
        self._refuse(reason)
        return ValueError(reason)

    def _stamp(self, name: str) -> CommandStamp:
        if context.stamp is None:
            raise self._fail(
                f"{name} is refused here: only commands and migrations have a timestamp and a seed, once all "
                "nodes run 0.4 or later"
            )
        if not self.program.is_writing:
            return context.stamp
        if self._write_stamp is None:
            self._write_stamp = CommandStamp(context.stamp.microseconds, context.stamp.seed + b"sql")
        return self._write_stamp

    def _random(self) -> int:
        # SQLite avoids the lowest integer too, because abs() of it overflows.
        return max(
            1 - (1 << 63), int.from_bytes(self._stamp("random()").random_bytes(8), "little", signed=True)
        )

    def _randomblob(self, size: Any) -> bytes:
        ((count,),) = self._builtins.execute("SELECT max(1, ifnull(CAST(? AS INTEGER), 1))", (size,))
        if count > _MAX_BLOB_BYTES:
            raise self._fail(f"randomblob({count}) is refused: the blob is too big")
        return self._stamp("randomblob()").random_bytes(count)

    def _keyword(self, name: str) -> str:
        return self._stamp(name.upper()).now().strftime(_KEYWORDS[name])

    def _date(self, name: str, *arguments: Any) -> Any:
        values = list(arguments)
        # A command of 0.3.0 could pass 'now' as a parameter, and then read the host's clock.
        if context.stamp is not None or context.mode != "apply":
            values = self._without_host_clock(name, values)
        return self._builtins.execute(f"SELECT {name}({','.join('?' * len(values))})", values).fetchone()[0]

    def _without_host_clock(self, name: str, values: list[Any]) -> list[Any]:
        position = 1 if name == "strftime" else 0  # That of the time value, which follows a format.
        if len(values) == position:
            values.append("now")
        result = values[:position]
        for at, value in enumerate(values[position:]):
            word = value.lower() if isinstance(value, str) else None
            if word in ("localtime", "utc"):
                raise self._fail(f"'{word}' is refused: the time zone differs between nodes. Store UTC")
            if word == "now" or (at == 0 and word in ("subsec", "subsecond")):
                if self.must_be_constant:
                    raise self._fail(NOW_IS_REFUSED)
                self._has_read_clock |= self.program.is_writing
                result.append(self._stamp("'now'").now().strftime("%Y-%m-%d %H:%M:%S.%f")[:-3])
            if word != "now":
                result.append(value)
        return result

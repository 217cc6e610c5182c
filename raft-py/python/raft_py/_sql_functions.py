"""Overrides SQLite's time and random functions with ones that use the command's timestamp and seed."""

from __future__ import annotations

import contextlib
import functools
import sqlite3
from collections.abc import Callable
from typing import Any

from raft_py._execution_context import CommandStamp, context

_KEYWORDS = {"current_timestamp": "%Y-%m-%d %H:%M:%S", "current_date": "%Y-%m-%d", "current_time": "%H:%M:%S"}
# Each with the position of its time value. The last two are missing in older versions of SQLite.
_DATE_FUNCTIONS = {
    "date": 0,
    "time": 0,
    "datetime": 0,
    "julianday": 0,
    "strftime": 1,
    "unixepoch": 0,
    "timediff": 0,
}
_MAX_BLOB_BYTES = 1_000_000_000


class DeterministicFunctions:
    """The overrides of one connection."""

    def __init__(self, refuse: Callable[[str], None]) -> None:
        """`refuse` receives the reason why a function raises. SQLite discards the exception."""
        self._refuse = refuse
        # An override hides the built-in function, so a second connection does the date arithmetic.
        self._builtins = sqlite3.connect(":memory:", check_same_thread=False)

    def install(self, connection: sqlite3.Connection) -> None:
        """Replaces the built-in functions."""
        connection.create_function("random", 0, self._random)
        connection.create_function("randomblob", 1, self._randomblob)
        for name in _KEYWORDS:
            connection.create_function(name, 0, functools.partial(self._keyword, name))
        for name in _DATE_FUNCTIONS:
            with contextlib.suppress(sqlite3.OperationalError):
                self._builtins.execute(f"SELECT {name}(0, 0)")
                # Indexes and generated columns accept only functions with this flag.
                connection.create_function(name, -1, functools.partial(self._date, name), deterministic=True)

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
        return context.stamp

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
        position = _DATE_FUNCTIONS[name]
        if len(values) == position:
            values.append("now")
        result = values[:position]
        for at, value in enumerate(values[position:]):
            word = value.lower() if isinstance(value, str) else None
            if word in ("localtime", "utc"):
                raise self._fail(f"'{word}' is refused: the time zone differs between nodes. Store UTC")
            if word == "now" or (at == 0 and word in ("subsec", "subsecond")):
                result.append(self._stamp("'now'").now().strftime("%Y-%m-%d %H:%M:%S.%f")[:-3])
            if word != "now":
                result.append(value)
        return result

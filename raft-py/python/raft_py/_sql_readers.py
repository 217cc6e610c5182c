"""A pool of read-only SQLite connections. In WAL mode, they see committed commands and block no writes."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable

from raft_py._sql_rules import refused_action

_MAX_IDLE_CONNECTIONS = 8


class Reader:
    """One connection, with the reason why it refused its last statement."""

    def __init__(self, sqlite: sqlite3.Connection) -> None:
        self.sqlite = sqlite
        self.refusal = ""
        self.users = 0
        """The open cursors and `with` blocks."""
        self.blocks = 0
        """The `with` blocks among them, which share one transaction."""
        self._is_internal = False
        sqlite.set_authorizer(self._authorize)

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, _trigger: object
    ) -> int:
        refusal = "" if self._is_internal else refused_action(action, first, second, schema, is_command=False)
        self.refusal = self.refusal or refusal
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def run_internal(self, sql: str) -> None:
        """Runs a statement that the rules do not apply to."""
        self._is_internal = True
        try:
            # The comment keeps the program's statements from finding this one in the statement cache.
            self.sqlite.execute(f"{sql} -- internal").close()
        finally:
            self._is_internal = False


class ReaderPool:
    """The readers of one open database file. Each cursor gets its own, so an unfinished one cannot keep other
    reads at an old state."""

    def __init__(self, connect: Callable[[], sqlite3.Connection]) -> None:
        self._connect = connect
        # Reentrant, because the garbage collector may release a reader at any time.
        self._lock = threading.RLock()
        self._idle: list[Reader] = []
        self._is_closed = False
        self.connections: set[sqlite3.Connection] = set()

    def acquire(self) -> Reader | None:
        """Returns an unused reader, or None once the pool is closed."""
        with self._lock:
            if self._is_closed:
                return None
            reader = self._idle.pop() if self._idle else Reader(self._connect())
            self.connections.add(reader.sqlite)
            reader.users = 1
            return reader

    def share(self, reader: Reader) -> None:
        """Adds a user to an acquired reader."""
        with self._lock:
            reader.users += 1

    def release(self, reader: Reader) -> None:
        """Returns a reader to the pool after its last user."""
        with self._lock:
            reader.users -= 1
            if reader.users or reader.sqlite not in self.connections:
                return
            if self._is_closed or len(self._idle) >= _MAX_IDLE_CONNECTIONS or reader.sqlite.in_transaction:
                self._discard(reader)
            else:
                self._idle.append(reader)

    def close(self) -> None:
        """Closes the idle readers. The others finish their statements first."""
        with self._lock:
            self._is_closed = True
            while self._idle:
                self._discard(self._idle.pop())

    def abandon(self) -> None:
        """Forgets all connections without closing them, in a forked child."""
        self._lock, self._idle, self.connections, self._is_closed = threading.RLock(), [], set(), True

    def _discard(self, reader: Reader) -> None:
        self.connections.discard(reader.sqlite)
        reader.sqlite.close()

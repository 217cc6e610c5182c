"""A pool of read-only SQLite connections. In WAL mode, they see committed commands and block no writes."""

from __future__ import annotations

import sqlite3
import threading
import time
from collections.abc import Callable
from pathlib import Path

from raft_py._sql.pragmas import is_local_read
from raft_py._sql.rules import refused_action

_MAX_IDLE_CONNECTIONS = 8
# How long reads can delay the installation of a snapshot.
_GRACE_SECONDS = 1.0
_UNSAFE_FUNCTIONS = ("load_extension", "fts3_tokenizer")


class Reader:
    """One connection, with the reason why it refused its last statement."""

    def __init__(self, sqlite: sqlite3.Connection, is_for_inspection: bool) -> None:
        self.sqlite = sqlite
        self.refusal = ""
        self.users = 0
        """The open cursors and `with` blocks."""
        self.blocks = 0
        """The `with` blocks among them, which share one transaction."""
        self.lock = threading.RLock()
        """Held during each use of the connection, because another thread may close it."""
        self.cursors: set[sqlite3.Cursor] = set()
        self.is_revoked = self._is_internal = False
        self.is_for_inspection = is_for_inspection
        """Whether it runs an operator's statement. It has other settings then, so it is not reused."""
        sqlite.set_authorizer(self._authorize)

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, _trigger: object
    ) -> int:
        if self._is_internal or (action == sqlite3.SQLITE_PRAGMA and is_local_read(first or "", second)):
            return sqlite3.SQLITE_OK
        refusal = refused_action(action, first, second, schema, is_command=False)
        if self.is_for_inspection and action == sqlite3.SQLITE_FUNCTION and second in _UNSAFE_FUNCTIONS:
            refusal = f"{second}() is refused: it can run native code"
        self.refusal = self.refusal or refusal
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def begin(self) -> None:
        """Keeps the current state for the following statements, unless it keeps one already."""
        with self.lock:
            self.check()
            if not self.sqlite.in_transaction:
                self._run_internal("BEGIN")
                self._run_internal("SELECT count(*) FROM sqlite_master")

    def end(self) -> None:
        """Releases that state."""
        with self.lock:
            if not self.is_revoked and self.sqlite.in_transaction:
                self._run_internal("COMMIT")

    def close_cursor(self, cursor: sqlite3.Cursor) -> None:
        """Closes a cursor, unless `revoke` has."""
        with self.lock:
            if cursor in self.cursors:
                self.cursors.remove(cursor)
                cursor.close()

    def _run_internal(self, sql: str) -> None:
        """Runs a statement that the rules do not apply to."""
        self._is_internal = True
        try:
            # The comment keeps the program's statements from finding this one in the statement cache.
            self.sqlite.execute(f"{sql} -- internal").close()
        finally:
            self._is_internal = False

    def check(self) -> None:
        """Raises an exception if the connection was revoked."""
        if self.is_revoked:
            raise sqlite3.OperationalError("a snapshot has replaced the database during this read: retry it")

    def revoke(self) -> None:
        """Closes the connection while it has users. Gives up if a function of the program does not return."""
        self.is_revoked = True
        for _ in range(100):
            self.sqlite.interrupt()
            if self.lock.acquire(timeout=_GRACE_SECONDS / 100):
                try:
                    while self.cursors:  # Each keeps the file open.
                        self.cursors.pop().close()
                    self.sqlite.close()
                finally:
                    self.lock.release()
                return


class ReaderPool:
    """The readers of one open database file. Each cursor gets its own, so an unfinished one cannot keep other
    reads at an old state."""

    def __init__(self, connect: Callable[[bool], sqlite3.Connection], folder: Path) -> None:
        """`connect` is told whether the connection is for inspection. `folder` contains the file."""
        self._connect = connect
        self.folder = folder
        # Reentrant, because the garbage collector may release a reader at any time.
        self._lock = threading.RLock()
        self._idle: list[Reader] = []
        self.is_closed = False
        self.readers: set[Reader] = set()

    def acquire(self, *, is_for_inspection: bool = False) -> Reader | None:
        """Returns an unused reader, or None once the pool is closed."""
        with self._lock:
            if self.is_closed:
                return None
            is_new = is_for_inspection or not self._idle
            reader = (
                Reader(self._connect(is_for_inspection), is_for_inspection) if is_new else self._idle.pop()
            )
            self.readers.add(reader)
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
            if reader.users or reader not in self.readers:
                return
            is_needed = not self.is_closed and len(self._idle) < _MAX_IDLE_CONNECTIONS
            if not is_needed or reader.is_for_inspection or reader.sqlite.in_transaction:
                self._discard(reader)
            else:
                self._idle.append(reader)

    def close(self) -> None:
        """Closes the idle readers. The others finish their statements first."""
        with self._lock:
            self.is_closed = True
            while self._idle:
                self._discard(self._idle.pop())

    def close_all(self) -> None:
        """Closes the busy readers too. Windows cannot rename a folder that contains an open file."""
        self.close()
        deadline = time.monotonic() + _GRACE_SECONDS
        while self.readers and time.monotonic() < deadline:
            time.sleep(0.01)
        with self._lock:
            busy, self.readers = self.readers, set()
        for reader in busy:
            reader.revoke()

    def abandon(self) -> None:
        """Forgets all connections without closing them, in a forked child."""
        self._lock, self._idle, self.readers, self.is_closed = threading.RLock(), [], set(), True

    def _discard(self, reader: Reader) -> None:
        self.readers.discard(reader)
        reader.sqlite.close()

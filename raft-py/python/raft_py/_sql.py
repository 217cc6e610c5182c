"""The connection of a `Database`.

One transaction lasts from each snapshot to the next, and each command is a savepoint in it. Only this
connection sees that transaction, so other threads read through it too, between two commands.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from raft_py._errors import BadRequestError
from raft_py._sql_rules import COMMITS, OWN, refused_action, refused_text, statements

if TYPE_CHECKING:
    from typing_extensions import Self

# The rows of the node's table.
_SCRATCH, MARK, TABLES, VERSION = range(4)

# Before Python 3.11, only the text tells errors apart.
_DAMAGED = re.compile("database disk image is malformed|file is not a database|malformed database schema")
_OF_THIS_MACHINE = re.compile(
    "database or disk is full|disk I/O error|unable to open|attempt to write a read"
)
_UNBOUND = re.compile("binding|parameters are of unsupported type", re.IGNORECASE)


class Rows:
    """The result of a statement. It works like an `sqlite3.Cursor`, but has fetched all rows already."""

    def __init__(self, cursor: sqlite3.Cursor) -> None:
        self._rows = iter(cursor.fetchall())
        self.description = cursor.description
        self.lastrowid = cursor.lastrowid
        self.rowcount = cursor.rowcount

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return next(self._rows)

    def fetchone(self) -> Any:
        """Returns the next row, or None."""
        return next(self._rows, None)

    def fetchmany(self, size: int = 1) -> list[Any]:
        """Returns up to so many rows."""
        return list(itertools.islice(self._rows, size))

    def fetchall(self) -> list[Any]:
        """Returns the remaining rows."""
        return list(self._rows)


class Connection:
    """Works like an `sqlite3.Connection`. Commands can change the database. Everything else can read it, from
    any thread: each statement runs between two commands."""

    def __init__(self, await_open: Callable[[], object]) -> None:
        self._await_open = await_open
        self._lock = threading.RLock()
        self._sqlite: sqlite3.Connection | None = None
        self._file: Path | None = None
        self._is_command = False
        self._is_read_only = False
        self._is_own = False
        self._refusal = ""
        self._problem = ""
        _all.add(self)

    def execute(self, sql: str, parameters: Any = ()) -> Rows:
        """Runs one statement.

        Raises:
            sqlite3.IntegrityError: it violates a constraint.
            BadRequestError: the parameters do not fit it.
            sqlite3.ProgrammingError: it is refused. The message says why.
        """
        return self._run(sqlite3.Cursor.execute, sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Rows:
        """Runs one statement for each of the parameters."""
        return self._run(sqlite3.Cursor.executemany, sql, parameters)

    def executescript(self, script: str) -> None:
        """Runs several statements. Unlike the method of `sqlite3`, it does not commit."""
        for statement in statements(script):
            self.execute(statement)

    def commit(self) -> None:
        """Raises `sqlite3.ProgrammingError`: after a restart, committed commands would be applied twice."""
        raise sqlite3.ProgrammingError(f"commit() is refused: {COMMITS}")

    def rollback(self) -> None:
        """Raises `sqlite3.ProgrammingError`: earlier commands would be undone too."""
        raise sqlite3.ProgrammingError(f"rollback() is refused: {COMMITS}")

    def __enter__(self) -> Self:
        """In a command, an exception undoes the changes of the block. Elsewhere, commands wait for the end of
        the block, so all its statements read one state."""
        self._acquire()
        try:
            if self._is_command:
                self._own(f"SAVEPOINT {OWN}_block")
        except BaseException:
            self._lock.release()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._is_command:
                self._end_savepoint(f"{OWN}_block", is_kept=kind is None)
        finally:
            self._lock.release()

    def _acquire(self) -> None:
        """Takes the lock, once the database is open."""
        while True:
            self._lock.acquire()
            if self._sqlite is not None:
                return
            self._lock.release()
            self._await_open()

    def _run(self, run: Callable[..., object], sql: str, parameters: Any) -> Rows:
        self._acquire()
        try:
            if self._is_command and (refusal := refused_text(sql)):
                raise sqlite3.ProgrammingError(refusal)
            self._allow_writes(self._is_command)
            self._refusal = ""
            with contextlib.closing(self._cursor()) as cursor:
                try:
                    run(cursor, sql, parameters)
                    return Rows(cursor)
                except (sqlite3.Error, MemoryError, OverflowError, ValueError) as error:
                    raise self._explained(error) from None
        finally:
            self._lock.release()

    def _cursor(self) -> sqlite3.Cursor:
        """Returns a cursor, unless the transaction is lost: each statement would then commit."""
        assert self._sqlite is not None
        if not self._problem and not self._sqlite.in_transaction:
            self._problem = f"SQLite has undone the latest commands in {self._file}. Restart the node"
        if self._problem:
            raise sqlite3.OperationalError(self._problem)
        return self._sqlite.cursor()

    def _explained(self, error: Exception) -> Exception:
        """Returns the exception for the program. One that can be an answer is the same on every Python."""
        text = str(error)
        if self._refusal:
            return sqlite3.ProgrammingError(self._refusal)
        if isinstance(error, sqlite3.IntegrityError):
            return sqlite3.IntegrityError(text)
        is_misuse = isinstance(error, (sqlite3.ProgrammingError, sqlite3.InterfaceError, ValueError))
        if isinstance(error, (OverflowError, UnicodeEncodeError)) or (is_misuse and _UNBOUND.search(text)):
            return BadRequestError("the number or the types of the values do not fit the SQL statement")
        if not self._is_command and "readonly" in text:
            return sqlite3.ProgrammingError("only apply and @replicated methods can change the database")
        self._note(error)
        return error

    def _note(self, error: Exception) -> None:
        """Remembers a failure that other nodes do not have. No answer may depend on it."""
        is_local = isinstance(error, MemoryError) or _OF_THIS_MACHINE.match(str(error))
        if _DAMAGED.match(str(error)) and self._file is not None:
            self._problem = f"{self._file} was damaged: {error}. Restart the node, which makes it anew"
            with contextlib.suppress(OSError):
                self._file.unlink()
        elif is_local and (self._is_command or self._is_own):
            self._problem = (
                f"cannot write {self._file}: {str(error) or 'out of memory'}. No command is lost. Make room "
                "or repair the disk, and restart the node"
            )

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, _trigger: object
    ) -> int:
        if self._is_own:
            return sqlite3.SQLITE_OK
        refusal = refused_action(action, first, second, schema, is_command=self._is_command)
        self._refusal = self._refusal or refusal
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def _allow_writes(self, are_allowed: bool) -> None:
        """The pragma also makes SQLite compile all statements again, so the authorizer sees them again."""
        if self._is_read_only == are_allowed:
            self._own(f"PRAGMA query_only = {not are_allowed}")
            self._is_read_only = not are_allowed

    def _own(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a statement that the rules do not apply to."""
        with contextlib.closing(self._cursor()) as cursor:
            return self._unchecked(cursor, sql, parameters)

    def _unchecked(self, cursor: sqlite3.Cursor, sql: str, parameters: Any = ()) -> list[Any]:
        cursor.row_factory = None
        self._is_own = True
        try:
            # With the comment, the program's statements never find this one compiled and authorized.
            return cursor.execute(f"{sql} -- {OWN}", parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self._note(error)
            raise
        finally:
            self._is_own = False

    def _end_savepoint(self, name: str, *, is_kept: bool) -> None:
        if not is_kept:
            self._own(f"ROLLBACK TO {name}")
        self._own(f"RELEASE {name}")

    def _get(self, row: int) -> Any:
        """Returns a value from the node's table, or None."""
        found = self._own(f"SELECT value FROM {OWN} WHERE id = ?", row)
        return found[0][0] if found else None

    def _put(self, row: int, value: object) -> None:
        self._own(f"REPLACE INTO {OWN} VALUES (?, ?)", row, value)

    def _open(self, sqlite: sqlite3.Connection, file: Path) -> None:
        """Takes over a connection, and begins its transaction. The caller has the lock."""
        self._sqlite, self._file = sqlite, file
        self._problem, self._is_read_only = "", False
        sqlite.set_authorizer(self._authorize)
        self._unchecked(sqlite.cursor(), "BEGIN IMMEDIATE")
        self._own(f"CREATE TABLE IF NOT EXISTS {OWN} (id INTEGER PRIMARY KEY, value)")

    @contextlib.contextmanager
    def _command(self) -> Iterator[None]:
        """Allows changes, and undoes them after an exception."""
        with self._lock:
            self._is_command = True
            try:
                self._allow_writes(True)
                self._own(f"SAVEPOINT {OWN}")
                # Otherwise `lastrowid` and `changes()` tell of earlier commands, but not after a restart.
                self._put(_SCRATCH, None)
                try:
                    yield
                except BaseException:
                    self._end_savepoint(OWN, is_kept=False)
                    raise
                self._end_savepoint(OWN, is_kept=True)
            finally:
                self._is_command = False

    def _save(self, mark: str) -> None:
        with self._lock:
            assert self._sqlite is not None
            self._allow_writes(True)
            self._put(MARK, mark)
            self._own("COMMIT")
            self._unchecked(self._sqlite.cursor(), "BEGIN IMMEDIATE")

    def _close(self) -> None:
        with self._lock:
            sqlite, self._sqlite = self._sqlite, None
            if sqlite is not None:
                sqlite.close()


_all: weakref.WeakSet[Connection] = weakref.WeakSet()


def _leave_to_parent() -> None:
    """Keeps a forked child from ever closing a connection. That would undo the parent's transaction in the
    memory that they share."""
    for connection in list(_all):
        connection._lock = threading.RLock()
        if connection._sqlite is not None:
            import ctypes

            ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection._sqlite))
            connection._sqlite = None


os.register_at_fork(after_in_child=_leave_to_parent)

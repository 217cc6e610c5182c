"""The connection of a `Database`.

One transaction lasts from each snapshot to the next, and each command is a savepoint in it. Only this
connection sees that transaction, so other threads read through it too, between two commands.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from raft_py._errors import BadRequestError
from raft_py._sql_errors import CORRUPT, HOST_FAILURE, MISSING, UNBOUND, failed
from raft_py._sql_rules import (
    COMMITS,
    NODE_TABLE,
    is_transaction_control,
    refused_action,
    refused_text,
    statements,
)

if TYPE_CHECKING:
    from typing_extensions import Self

# The rows of the node's table.
_SCRATCH, MARK, TABLES, VERSION = range(4)

_numbers = itertools.count()


class Cursor:
    """Works like an `sqlite3.Cursor`, but fetches all rows of a statement at once."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arraysize = 1
        self.description: Any = None
        self.lastrowid: int | None = None
        self.rowcount = -1
        self._rows: Iterator[Any] = iter(())

    def execute(self, sql: str, parameters: Any = ()) -> Self:
        """As `Connection.execute`."""
        self.close()
        self.connection._run(sqlite3.Cursor.execute, sql, parameters, self)
        return self

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Self:
        """As `Connection.executemany`."""
        self.close()
        self.connection._run(sqlite3.Cursor.executemany, sql, parameters, self)
        return self

    def executescript(self, script: str) -> Self:
        """As `Connection.executescript`."""
        for statement in statements(script):
            self.execute(statement)
        return self

    def close(self) -> None:
        """Drops the remaining rows."""
        self._rows = iter(())

    def _take(self, cursor: sqlite3.Cursor) -> None:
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

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """Returns up to so many rows; `arraysize` by default."""
        return list(itertools.islice(self._rows, self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        """Returns the remaining rows."""
        return list(self._rows)


class Connection:
    """Works like an `sqlite3.Connection`. Commands can change the database. Everything else can read it, from
    any thread: each statement runs between two commands."""

    def __init__(self, await_open: Callable[[], object], on_corruption: Callable[[], object]) -> None:
        self._await_open = await_open
        self._on_corruption = on_corruption
        self._lock = threading.RLock()
        self._sqlite: sqlite3.Connection | None = None
        self._saved: sqlite3.Connection | None = None
        """Reads the state of the last `_save`, until the copy has it."""
        self._file: Path | None = None
        self._readers: list[int] = []
        """The thread that is in `with` outside of a command, once for each block."""
        self._is_migrating = False
        self._is_command = False
        self._is_read_only = False
        self._is_internal = False
        self._refusal = ""
        self._problem = ""
        _all.add(self)

    def cursor(self) -> Cursor:
        """Returns a new cursor."""
        return Cursor(self)

    def execute(self, sql: str, parameters: Any = ()) -> Cursor:
        """Runs one statement.

        Raises:
            sqlite3.IntegrityError: it violates a constraint.
            BadRequestError: the parameters do not fit it.
            sqlite3.ProgrammingError: it is refused. The message says why.
            StatementError: SQLite cannot run it in a command, for another reason that all nodes have.
        """
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Cursor:
        """Runs one statement for each of the parameters."""
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str) -> Cursor:
        """Runs several statements. Unlike the method of `sqlite3`, it does not commit."""
        return self.cursor().executescript(script)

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
                self._internal(f"SAVEPOINT {NODE_TABLE}_block")
            else:
                self._readers.append(threading.get_ident())
        except BaseException:
            self._lock.release()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._is_command:
                self._end_savepoint(f"{NODE_TABLE}_block", is_kept=kind is None)
            else:
                self._readers.pop()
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

    def _run(self, run: Callable[..., object], sql: str, parameters: Any, result: Cursor) -> None:
        self._acquire()
        try:
            if self._is_migrating and is_transaction_control(sql):
                return
            if self._is_command and (refusal := refused_text(sql)):
                raise sqlite3.ProgrammingError(refusal)
            self._allow_writes(self._is_command)
            self._refusal = ""
            with contextlib.closing(self._cursor()) as cursor:
                try:
                    run(cursor, sql, parameters)
                    result._take(cursor)
                except (sqlite3.Error, sqlite3.Warning, MemoryError, OverflowError, ValueError) as error:
                    raise self._translate_error(sql, error) from None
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

    def _translate_error(self, sql: str, error: Exception) -> Exception:
        """Returns the exception for the program. One that can be a result is the same on every Python."""
        text = str(error)
        if self._refusal:
            return sqlite3.ProgrammingError(self._refusal)
        if isinstance(error, sqlite3.IntegrityError):
            return sqlite3.IntegrityError(text)
        is_misuse = isinstance(error, (sqlite3.ProgrammingError, sqlite3.InterfaceError, ValueError))
        if isinstance(error, (OverflowError, UnicodeEncodeError)) or (is_misuse and UNBOUND.search(text)):
            return BadRequestError("the number or the types of the values do not fit the SQL statement")
        if not self._is_command and "readonly" in text:
            return sqlite3.ProgrammingError("only apply and @replicated methods can change the database")
        self._record_host_failure(error)
        if self._problem:
            return type(error)(self._problem)
        if not self._is_command or self._is_migrating:
            return error
        # A ValueError may also come from the program's iterator for `executemany`.
        is_foreign = isinstance(error, ValueError) and "null character" not in text
        if is_foreign or (MISSING.match(text) and not self._compiles(sql)):
            return error
        return failed(sql, error)

    def _compiles(self, sql: str) -> bool:
        """Whether only the values are at fault. The search term of a MATCH can name a missing column too."""
        with contextlib.closing(self._cursor()) as cursor:
            try:
                # With the number, SQLite has not compiled this for earlier tables.
                cursor.execute(f"EXPLAIN /* {next(_numbers)} */ {sql}")
            except sqlite3.Error as error:
                self._record_host_failure(error)
                return not isinstance(error, sqlite3.OperationalError)  # It lacks its parameters.
        return True

    def _record_host_failure(self, error: Exception) -> None:
        """Remembers a failure that other nodes do not have. No result may depend on it."""
        is_local = isinstance(error, MemoryError) or HOST_FAILURE.match(str(error))
        if CORRUPT.match(str(error)) and self._file is not None:
            self._problem = f"{self._file} was damaged: {error}. Restart the node, which makes it anew"
            with contextlib.suppress(OSError):
                self._file.unlink()
            if not self._is_command and not self._is_internal:
                self._on_corruption()
        elif is_local and (self._is_command or self._is_internal):
            self._problem = (
                f"cannot write {self._file}: {str(error) or 'out of memory'}. No command is lost. Make room "
                "or repair the disk, and restart the node"
            )

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, _trigger: object
    ) -> int:
        if self._is_internal:
            return sqlite3.SQLITE_OK
        if action == sqlite3.SQLITE_ANALYZE and first == NODE_TABLE:
            return sqlite3.SQLITE_IGNORE  # Its number of rows differs between nodes.
        refusal = refused_action(action, first, second, schema, is_command=self._is_command)
        self._refusal = self._refusal or refusal
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def _allow_writes(self, are_allowed: bool) -> None:
        """The pragma also makes SQLite compile all statements again, so the authorizer sees them again."""
        if self._is_read_only == are_allowed:
            self._internal(f"PRAGMA query_only = {not are_allowed}")
            self._is_read_only = not are_allowed

    def _internal(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a statement that the rules do not apply to."""
        with contextlib.closing(self._cursor()) as cursor:
            return self._unchecked(cursor, sql, parameters)

    def _unchecked(self, cursor: sqlite3.Cursor, sql: str, parameters: Any = ()) -> list[Any]:
        cursor.row_factory = None
        self._is_internal = True
        try:
            # With the comment, the program's statements never find this one compiled and authorized.
            return cursor.execute(f"{sql} -- {NODE_TABLE}", parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self._record_host_failure(error)
            raise
        finally:
            self._is_internal = False

    def _end_savepoint(self, name: str, *, is_kept: bool) -> None:
        if not is_kept:
            self._internal(f"ROLLBACK TO {name}")
        self._internal(f"RELEASE {name}")

    def _get(self, row: int) -> Any:
        """Returns a value from the node's table, or None."""
        found = self._internal(f"SELECT value FROM {NODE_TABLE} WHERE id = ?", row)
        return found[0][0] if found else None

    def _put(self, row: int, value: object) -> None:
        self._internal(f"REPLACE INTO {NODE_TABLE} VALUES (?, ?)", row, value)

    def _open(self, sqlite: sqlite3.Connection, file: Path) -> None:
        """Takes over a connection, and begins its transaction. The caller has the lock."""
        self._sqlite, self._file = sqlite, file
        self._problem, self._is_read_only = "", False
        sqlite.set_authorizer(self._authorize)
        self._begin()
        self._internal(f"CREATE TABLE IF NOT EXISTS {NODE_TABLE} (id INTEGER PRIMARY KEY, value)")

    @contextlib.contextmanager
    def _command(self) -> Iterator[None]:
        """Allows changes, and undoes them after an exception."""
        with self._lock:
            self._is_command = True
            try:
                self._allow_writes(True)
                self._internal(f"SAVEPOINT {NODE_TABLE}")
                # Otherwise `lastrowid` and `changes()` tell of earlier commands, but not after a restart.
                self._put(_SCRATCH, None)
                try:
                    yield
                except BaseException:
                    self._end_savepoint(NODE_TABLE, is_kept=False)
                    raise
                self._end_savepoint(NODE_TABLE, is_kept=True)
            finally:
                self._is_command = False

    @contextlib.contextmanager
    def _migration(self) -> Iterator[None]:
        """A command that creates or alters tables. Foreign keys are checked only at its end, and have no
        actions: otherwise, dropping a table to rebuild it would delete the rows that refer to it."""
        with self._lock:
            ((has_keys,),) = self._internal("PRAGMA foreign_keys")
            if has_keys:
                self._switch_keys("OFF")
            self._is_migrating = True
            try:
                with self._command():
                    yield
                    if has_keys:
                        self._check_keys()
            finally:
                self._is_migrating = False
                if has_keys and not self._problem:
                    self._switch_keys("ON")

    def _switch_keys(self, setting: str) -> None:
        """SQLite allows this only between transactions. The file then is no snapshot's state, so it loses its
        mark: until the next snapshot, a restart unpacks the last one."""
        self._commit(None)
        self._begin(f"PRAGMA foreign_keys = {setting}")

    def _check_keys(self) -> None:
        for table, parent in self._internal('SELECT "table", parent FROM pragma_foreign_key_check LIMIT 1'):
            raise sqlite3.IntegrityError(
                f"a row of {table} refers to no row of {parent}. Foreign keys have no actions in `tables` "
                "and `run_version`: delete or update such rows yourself"
            )

    def _commit(self, mark: str | None) -> None:
        self._allow_writes(True)
        self._put(MARK, mark)
        self._internal("COMMIT")

    def _begin(self, *before: str) -> None:
        assert self._sqlite is not None
        for sql in (*before, "BEGIN IMMEDIATE"):
            self._unchecked(self._sqlite.cursor(), sql)

    def _save(self, mark: str) -> None:
        with self._lock:
            assert self._file is not None
            self._drop_saved()
            self._commit(mark)
            self._begin()
            # A conversion may commit before the copy begins. An open read keeps the saved state for it.
            uri = f"{self._file.absolute().as_uri()}?mode=ro"
            self._saved = sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)
            for sql in ("BEGIN", f"SELECT count(*) FROM {NODE_TABLE}"):
                self._unchecked(self._saved.cursor(), sql)

    def _copy(self, target: sqlite3.Connection) -> None:
        """Copies the saved state, once. It needs no lock: `_save` and `_close` wait for it."""
        assert self._saved is not None
        try:
            self._saved.backup(target)
        finally:
            self._drop_saved()

    def _drop_saved(self) -> None:
        saved, self._saved = self._saved, None
        if saved is not None:
            saved.close()

    def _close(self) -> None:
        with self._lock:
            self._drop_saved()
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

            ctypes.pythonapi.Py_IncRef(ctypes.py_object((connection._sqlite, connection._saved)))
            connection._sqlite = connection._saved = None


os.register_at_fork(after_in_child=_leave_to_parent)

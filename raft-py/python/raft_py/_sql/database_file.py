"""The file of a `Database`: the connection that can write it, the node's own table, and failures."""

from __future__ import annotations

import enum
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raft_py._sql.failures import Failure, diagnose
from raft_py._sql.files import create_for_directory_owner, temporary_directory
from raft_py._sql.functions import DeterministicFunctions
from raft_py._sql.rules import NODE_TABLE

# It lies beside the state's folder, which a restart may empty.
_QUARANTINE_FILE = "set-aside.sqlite3"
IN_MEMORY = Path(":memory:")
_ADVICE = {
    Failure.DISK_FULL: "Free disk space",
    Failure.HOST: "Repair the disk",
    Failure.LOCKED: "Close the other program that uses this file, without saving its changes",
}


class NodeRow(enum.IntEnum):
    """The rows of the node's own table."""

    SCRATCH = 0
    MARK = 1
    TABLES = 2
    VERSION = 3
    PROGRESS = 4
    """The log index, timestamp and seed of the last recorded command."""
    NEEDS_REPLAY = 5
    """Set if a command since the last snapshot has a result that the log lacks."""
    MARKS = 6
    """The marks of the latest snapshots from which the file can continue, one per line."""
    CLOCK_RESET = 7
    """The log index of the last command whose timestamp is before that of its predecessor."""


class DatabaseFile:
    """An open file. `Writer` adds transactions and the program's statements."""

    def __init__(
        self,
        file: Path,
        connect: Callable[[DeterministicFunctions], sqlite3.Connection],
        connect_reader: Callable[[], sqlite3.Connection],
    ) -> None:
        self._file = file
        self._connect_reader = connect_reader
        self.failure: Failure | None = None
        """Why no statement can run. A command cannot hide this by catching the exception."""
        self.failure_reason = ""
        self._refusal = ""
        """Why the authorizer or a function has refused the running statement."""
        self._is_internal = self._awaits_move = False
        self._snapshot: sqlite3.Connection | None = None
        """Reads the state of the last snapshot, until `copy` has it."""
        self._root = None if file == IN_MEMORY else file.absolute().parent.parent
        if self._root is not None:
            create_for_directory_owner(file)
        self.functions = DeterministicFunctions(self._refuse)
        try:
            self.sqlite = connect(self.functions)
        except BaseException:
            self.functions.close()
            raise
        self._internal = self.sqlite.cursor()
        self._internal.row_factory = None
        if self._root is not None:
            temporary_directory.offer(self._root)

    def _refuse(self, reason: str) -> None:
        self._refusal = self._refusal or reason

    def run_internal(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a statement that the rules do not apply to."""
        if self.failure:
            self.check()
        connection = self.sqlite
        text_factory = connection.text_factory
        self._is_internal = True
        connection.text_factory = str
        try:
            # The comment keeps the program's statements from finding this one in the statement cache.
            return self._internal.execute(f"{sql} -- {NODE_TABLE}", parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self.note_error(error)
            raise
        finally:
            self._is_internal = False
            connection.text_factory = text_factory

    def get(self, row: NodeRow) -> Any:
        """Returns a value from the node's table, or None."""
        found = self.run_internal(f"SELECT value FROM {NODE_TABLE} WHERE id = ?", int(row))
        return found[0][0] if found else None

    def put(self, row: NodeRow, value: object) -> None:
        """Sets a value in the node's table."""
        self.run_internal(f"REPLACE INTO {NODE_TABLE} VALUES (?, ?)", int(row), value)

    def set_version(self, version: int) -> None:
        """Stores the version of the class, without changing `last_insert_rowid()`."""
        self.run_internal(f"UPDATE {NODE_TABLE} SET value = ? WHERE id = ?", version, int(NodeRow.VERSION))

    def check(self) -> None:
        """Raises an exception after a failure."""
        if self.failure:
            raise sqlite3.OperationalError(self.failure_reason)

    def _check_transaction(self) -> None:
        """Without its transaction, each statement would commit."""
        if self.failure or not self.sqlite.in_transaction:
            self._fail(Failure.COMMAND, "SQLite has rolled back the transaction")
            self.check()

    def note_read_error(self, error: Exception) -> bool:
        """Fails if a reader's error shows that the file is corrupt. Any thread may call this."""
        is_corrupt = diagnose(error, self._file, self._connect_reader) is Failure.CORRUPT_FILE
        if is_corrupt:
            self._fail(Failure.CORRUPT_FILE, str(error))
        return is_corrupt

    def note_error(self, error: Exception) -> None:
        """Fails if an error affects more than its statement."""
        if not self.failure and (failure := diagnose(error, self._file, self._connect_reader)):
            self._fail(failure, str(error) or "out of memory")

    def _fail(self, failure: Failure, reason: str) -> None:
        if failure is Failure.CORRUPT_FILE:
            reason = f"{self._file} is corrupt: {reason}. Restart the node, which rebuilds it"
            self.quarantine()
        elif self.failure:
            return
        elif failure is not Failure.COMMAND:
            reason = f"cannot write {self._file}: {reason}. {_ADVICE[failure]}"
        self.failure_reason = reason
        self.failure = failure

    def interrupt(self) -> None:
        """Aborts the running statement. Any thread may call this."""
        self.sqlite.interrupt()

    def quarantine(self) -> None:
        """Moves the file out of its folder, so that the node rebuilds it. It may be the last copy of some
        rows. Windows refuses this while the file is open, so `close` tries again."""
        target = self._file.parent.parent / _QUARANTINE_FILE
        try:
            self._file.replace(target)
            Path(f"{target}-wal").unlink(missing_ok=True)
            Path(f"{self._file}-wal").replace(f"{target}-wal")
        except OSError:
            self._awaits_move = self._file.exists()

    def _pin_snapshot(self) -> None:
        self._snapshot = connect_read_only(self._file)
        for sql in ("BEGIN", f"SELECT count(*) FROM {NODE_TABLE}"):
            self._snapshot.execute(sql).fetchall()

    def copy(self, target: sqlite3.Connection) -> None:
        """Copies the saved state, once. It runs on another thread, for which `save` and `close` wait."""
        assert self._snapshot is not None
        try:
            self._snapshot.backup(target)
        finally:
            self._drop_snapshot()

    def _drop_snapshot(self) -> None:
        snapshot, self._snapshot = self._snapshot, None
        if snapshot is not None:
            snapshot.close()

    def close(self) -> None:
        """Closes the file. An open transaction is rolled back."""
        self._drop_snapshot()
        self._internal.close()
        self.sqlite.close()
        root, self._root = self._root, None
        if root is not None:
            temporary_directory.withdraw(root)
        self.functions.close()
        if self._awaits_move:
            self.quarantine()


def connect_read_only(file: Path) -> sqlite3.Connection:
    """Opens a connection that any one thread at a time may use."""
    uri = f"{file.absolute().as_uri()}?mode=ro"
    return sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)

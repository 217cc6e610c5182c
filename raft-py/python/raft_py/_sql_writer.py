"""The SQLite connection that runs a `Database`'s commands: one transaction per batch, and one savepoint per
command. Only the state machine's thread uses it."""

from __future__ import annotations

import contextlib
import enum
import itertools
import sqlite3
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from raft_py._sql_change_hash import ChangeHash, ChangeTracker
from raft_py._sql_errors import (
    CORRUPT,
    HOST_FAILURE,
    MISSING,
    SQLITE_ERRORS,
    detailed_statement_error,
    portable_error,
    portable_statement_error,
    with_binding_details,
)
from raft_py._sql_functions import DeterministicFunctions
from raft_py._sql_rules import (
    NODE_TABLE,
    changes_schema,
    is_transaction_control,
    refused_action,
    refused_text,
)

_statement_numbers = itertools.count()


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


class SqlRules(enum.Enum):
    """Which rules a command runs under."""

    LEGACY = 1
    """Those of 0.3.0: time and randomness are refused, and every replica must compute the same errors."""
    STAMPED = 2
    """The same, but with time and randomness. For the initial schema, and for simulations."""
    RECORDED = 3
    """The log records the leader's outcome: errors can quote SQLite, and changes are hashed."""


class Writer:
    """The connection that can write."""

    def __init__(self, file: Path, connect: Callable[[DeterministicFunctions], sqlite3.Connection]) -> None:
        self._file = file
        self.command_thread: int | None = None
        self.host_failure = ""
        """A failure of this host, such as a full disk. No result may depend on it."""
        self.is_corrupt = False
        self._awaits_deletion = False
        self.failed_statement = ""
        """The statement of this command that failed last."""
        self._rules = SqlRules.LEGACY
        self._refusal = ""
        self._is_internal = self._is_migrating = self._has_changed_schema = self._keys_are_suspended = False
        self._snapshot: sqlite3.Connection | None = None
        """Reads the state of the last `save`, until `copy` has it."""
        self._functions = DeterministicFunctions(self._refuse)
        try:
            self._sqlite = connect(self._functions)
        except BaseException:
            self._functions.close()
            raise
        self._sqlite.set_authorizer(self._authorize)
        self._changes = ChangeTracker(self._sqlite, self.run_internal)

    def execute(
        self, run: Callable[..., object], sql: str, parameters: Any
    ) -> tuple[list[Any], Any, int | None, int]:
        """Runs a statement of the program. Returns its rows, description, last row ID and row count."""
        if self._is_migrating and is_transaction_control(sql):
            return [], None, None, -1
        self._check_transaction()
        if refusal := refused_text(sql, has_stamp=self._rules is not SqlRules.LEGACY):
            self.failed_statement = sql
            raise sqlite3.ProgrammingError(refusal)
        if self._rules is SqlRules.RECORDED:
            if changes_schema(sql):
                self._has_changed_schema = True
                self._changes.uninstall()
            else:
                self._changes.install()
        self._refusal = ""
        with contextlib.closing(self._sqlite.cursor()) as cursor:
            try:
                run(cursor, sql, parameters)
                return cursor.fetchall(), cursor.description, cursor.lastrowid, cursor.rowcount
            except SQLITE_ERRORS as error:
                self.failed_statement = sql
                raise self._translate_error(sql, error) from None

    def _check_transaction(self) -> None:
        """Without its transaction, each statement would commit."""
        if not self.host_failure and not self._sqlite.in_transaction:
            self.host_failure = (
                f"SQLite has rolled back the latest commands in {self._file}. Restart the node"
            )
        if self.host_failure:
            raise sqlite3.OperationalError(self.host_failure)

    def _translate_error(self, sql: str, error: Exception) -> Exception:
        if (portable := portable_error(error, self._refusal)) is not None:
            return portable if self._rules is SqlRules.LEGACY else with_binding_details(portable, sql, error)
        self._record_host_failure(error)
        if self.host_failure:
            return type(error)(self.host_failure)
        # A ValueError may also come from the program's iterator for `executemany`.
        if self._is_migrating or (isinstance(error, ValueError) and "null character" not in str(error)):
            return error
        if self._rules is SqlRules.RECORDED:
            return detailed_statement_error(sql, error)
        if MISSING.match(str(error)) and not self._compiles(sql):
            return error
        return portable_statement_error(sql, error)

    def _compiles(self, sql: str) -> bool:
        """Whether only the values are at fault. The search term of a MATCH can name a missing column too."""
        try:
            # The number bypasses the statement cache, which may have this for an earlier schema.
            self._sqlite.execute(f"EXPLAIN /* {next(_statement_numbers)} */ {sql}").close()
        except sqlite3.Error as error:
            self._record_host_failure(error)
            return not isinstance(error, sqlite3.OperationalError)  # It lacks its parameters.
        return True

    def discard_if_corrupt(self, error: Exception) -> bool:
        """Deletes the file if an error shows that it is corrupt. Any thread may call this."""
        if not CORRUPT.match(str(error)):
            return False
        self.host_failure = f"{self._file} is corrupt: {error}. Restart the node, which rebuilds it"
        self.is_corrupt = True
        self.discard()
        return True

    def discard(self) -> None:
        """Deletes the file. Windows refuses that while it is open, so `close` tries again."""
        try:
            self._file.unlink(missing_ok=True)
        except OSError:
            self._awaits_deletion = True

    def _record_host_failure(self, error: Exception) -> None:
        if not self.discard_if_corrupt(error) and (
            isinstance(error, MemoryError) or HOST_FAILURE.match(str(error))
        ):
            self.host_failure = (
                f"cannot write {self._file}: {str(error) or 'out of memory'}. No command is lost. Free disk "
                "space or repair the disk, and restart the node"
            )

    def _refuse(self, reason: str) -> None:
        self._refusal = self._refusal or reason

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, trigger: str | None
    ) -> int:
        if self._is_internal or (self._rules is SqlRules.RECORDED and (trigger or "").startswith(NODE_TABLE)):
            return sqlite3.SQLITE_OK
        if action == sqlite3.SQLITE_ANALYZE and (first or "").startswith(NODE_TABLE):
            return sqlite3.SQLITE_IGNORE  # Its number of rows differs between nodes.
        has_stamp = self._rules is not SqlRules.LEGACY
        refusal = refused_action(action, first, second, schema, is_command=True, has_stamp=has_stamp)
        self._refuse(refusal)
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def run_internal(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a statement that the rules do not apply to."""
        if self.host_failure:
            raise sqlite3.OperationalError(self.host_failure)
        self._is_internal = True
        cursor = self._sqlite.cursor()
        try:
            cursor.row_factory = None
            # The comment keeps the program's statements from finding this one in the statement cache.
            return cursor.execute(f"{sql} -- {NODE_TABLE}", parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self._record_host_failure(error)
            raise
        finally:
            self._is_internal = False
            cursor.close()

    def get(self, row: NodeRow) -> Any:
        """Returns a value from the node's table, or None."""
        found = self.run_internal(f"SELECT value FROM {NODE_TABLE} WHERE id = ?", int(row))
        return found[0][0] if found else None

    def put(self, row: NodeRow, value: object) -> None:
        """Sets a value in the node's table."""
        self.run_internal(f"REPLACE INTO {NODE_TABLE} VALUES (?, ?)", int(row), value)

    def begin(self, *, is_migration: bool = False) -> None:
        """Begins a transaction. In a migration, foreign keys are checked only at the end and have no actions:
        otherwise, dropping a table to rebuild it would delete the rows that refer to it."""
        self._is_migrating = is_migration
        self._keys_are_suspended = is_migration and self.run_internal("PRAGMA foreign_keys") == [(1,)]
        if self._keys_are_suspended:
            self.run_internal("PRAGMA foreign_keys = OFF")
        self.run_internal("BEGIN IMMEDIATE")

    def end(self, *, commit: bool) -> None:
        """Commits or rolls back the transaction."""
        self._check_transaction()
        self.run_internal("COMMIT" if commit else "ROLLBACK")
        if commit:
            self._changes.on_commit()
        else:
            self._changes.on_rollback()
        if self._keys_are_suspended:
            self.run_internal("PRAGMA foreign_keys = ON")

    @contextlib.contextmanager
    def command(self, rules: SqlRules) -> Iterator[None]:
        """Lets the current thread write, and rolls its changes back after an exception."""
        self._check_transaction()
        self._rules, self._has_changed_schema, self.failed_statement = rules, False, ""
        if rules is SqlRules.RECORDED:
            self._changes.install()
        elif self._changes.was_used:
            self._changes.uninstall()
        self.run_internal(f"SAVEPOINT {NODE_TABLE}")
        # Otherwise `lastrowid` and `changes()` reflect earlier commands, but not after a restart.
        self.put(NodeRow.SCRATCH, None)
        self.command_thread, keep = threading.get_ident(), False
        try:
            yield
            if self._keys_are_suspended:
                self._check_foreign_keys()
            keep = True
        finally:
            self.command_thread = None
            self._end_savepoint(NODE_TABLE, keep=keep)

    def take_change_hash(self) -> ChangeHash:
        """Returns the hash of what the running command has changed."""
        rows = self._changes.take_hash()
        return rows.combine(self._changes.schema_hash()) if self._has_changed_schema else rows

    def begin_block(self) -> None:
        """Enters `with self.db:` in a command."""
        self._check_transaction()
        self.run_internal(f"SAVEPOINT {NODE_TABLE}_block")

    def end_block(self, *, keep: bool) -> None:
        """Leaves `with self.db:` in a command."""
        self._end_savepoint(f"{NODE_TABLE}_block", keep=keep)

    def _end_savepoint(self, name: str, *, keep: bool) -> None:
        self._check_transaction()
        if not keep:
            self.run_internal(f"ROLLBACK TO {name}")
            self._changes.on_rollback()
        self.run_internal(f"RELEASE {name}")

    def _check_foreign_keys(self) -> None:
        self.failed_statement = ""
        for table, parent in self.run_internal(
            'SELECT "table", parent FROM pragma_foreign_key_check LIMIT 1'
        ):
            raise sqlite3.IntegrityError(
                f"a row of {table} refers to no row of {parent}. Foreign keys have no actions in `tables` "
                "and `run_version`: delete or update such rows yourself"
            )

    def save(self, mark: str) -> None:
        """Commits a snapshot's mark, and keeps the state at this point for `copy`."""
        self._drop_snapshot()
        self.begin()
        self.put(NodeRow.MARK, mark)
        self.put(NodeRow.NEEDS_REPLAY, None)
        self.end(commit=True)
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
        self._sqlite.close()
        self._functions.close()
        if self._awaits_deletion:
            self.discard()


def connect_read_only(file: Path) -> sqlite3.Connection:
    """Opens a connection that any one thread at a time may use."""
    uri = f"{file.absolute().as_uri()}?mode=ro"
    return sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)

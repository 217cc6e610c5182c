"""The SQLite connection that runs a `Database`'s commands: one transaction per batch, and one savepoint per
command. Only the state machine's thread uses it."""

from __future__ import annotations

import contextlib
import enum
import itertools
import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from raft_py._errors import BadRequestError
from raft_py._sql.change_hash import ChangeHash, ChangeTracker, ChangeTriggers, hash_schema
from raft_py._sql.deferred_keys import DEFER_ALL, DeferredKeys
from raft_py._sql.errors import (
    MISSING,
    MISSING_FUNCTION,
    SQLITE_ERRORS,
    detailed_statement_error,
    portable_error,
    portable_statement_error,
    with_binding_details,
    with_error_code,
)
from raft_py._sql.failures import Failure, diagnose
from raft_py._sql.files import create_for_directory_owner, temporary_directory
from raft_py._sql.functions import DeterministicFunctions
from raft_py._sql.pragmas import is_local_read
from raft_py._sql.rules import (
    NODE_TABLE,
    changes_schema,
    classify,
    defer_setting,
    is_transaction_control,
    refused_action,
    refused_text,
)
from raft_py._sql.statement_hash import StatementHasher
from raft_py._sql.statement_record import Block, FunctionResults
from raft_py._sql.statement_recorder import StatementRecorder

# It lies beside the state's folder, which a restart may empty.
_SET_ASIDE = "set-aside.sqlite3"
_statement_numbers = itertools.count()
IN_MEMORY = Path(":memory:")
_ROW_CHANGES = (sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE, sqlite3.SQLITE_DELETE)
_CANNOT_DEFER = "deferred foreign keys are refused until the cluster version is 7: upgrade all nodes to 0.6"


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


class SqlRules(enum.Enum):
    """Which rules a command runs under."""

    LEGACY = 1
    """Those of 0.3.0: time and randomness are refused, and every replica must compute the same errors."""
    STAMPED = 2
    """The same, but with time and randomness. For the initial schema."""
    RECORDED = 3
    """The log records the leader's outcome: errors can quote SQLite, and changes are hashed."""
    STATEMENTS = 4
    """The log also records the statements."""


class _StopBeforeRunning(Exception):
    """Parameters that end `execute` once the statement is compiled. Even EXPLAIN would reset `changes()`."""

    def __len__(self) -> int:
        raise _StopBeforeRunning

    def __getitem__(self, _position: int) -> None:
        raise _StopBeforeRunning


class Writer:
    """The connection that can write."""

    def __init__(
        self,
        file: Path,
        connect: Callable[[DeterministicFunctions], sqlite3.Connection],
        connect_reader: Callable[[], sqlite3.Connection],
    ) -> None:
        self._file, self._connect_reader = file, connect_reader
        self.command_thread: int | None = None
        self.failure: Failure | None = None
        """Why no statement can run. A command cannot hide this by catching the exception."""
        self.failure_reason = ""
        self.transaction_owner: object = None
        """The SQLAlchemy connection that has uncommitted changes in this command."""
        self._awaits_move = self._is_recording = self._has_record = False
        self.failed_statement = ""
        """The statement of this command that failed last."""
        self.statement, self.statement_count = "", 0
        """The latest statement of this command, and how many it has begun."""
        self._rules = SqlRules.LEGACY
        self._refusal = ""
        self._is_internal = self._is_migrating = self._has_changed_schema = self._keys_are_suspended = False
        self._snapshot: sqlite3.Connection | None = None
        """Reads the state of the last `save`, until `copy` has it."""
        self.can_record_deferral: Callable[[], bool] = lambda: True
        """Whether all members can replay a statement that defers foreign keys."""
        self._targets: set[str] | None = None
        """Collects the tables that a statement writes, while it is compiled."""
        self._root = None if file == IN_MEMORY else file.absolute().parent.parent
        if self._root is not None:
            create_for_directory_owner(file)
        self._functions = DeterministicFunctions(self._refuse)
        try:
            self._sqlite = connect(self._functions)
        except BaseException:
            self._functions.close()
            raise
        self._sqlite.set_authorizer(self._authorize)
        self._level5_changes = ChangeTracker(self._sqlite, self.run_internal)
        self.hasher = StatementHasher(self._sqlite, self.run_internal, self._find_targets)
        self._deferred_keys = DeferredKeys(self._sqlite, self.run_internal)
        self._changes: ChangeTriggers = self.hasher
        self.recorder = StatementRecorder(self._functions.program, self._has_started)
        self._internal, self._replay_cursor = self._sqlite.cursor(), self._sqlite.cursor()
        self._internal.row_factory = self._replay_cursor.row_factory = None
        if self._root is not None:
            temporary_directory.offer(self._root)

    def execute(
        self, run: Callable[..., object], sql: str, parameters: Any
    ) -> tuple[list[Any], sqlite3.Cursor | None]:
        """Runs a statement of the program. Returns its rows as tuples, and its closed cursor, if any."""
        if self._is_migrating and is_transaction_control(sql):
            return [], None
        self.statement, self.statement_count = sql, self.statement_count + 1
        self._check_transaction()
        kind = classify(sql)
        can_defer = kind.defers_keys and self._can_defer(sql)
        if can_defer and self._defer_keys(sql):
            return [], None
        if refusal := refused_text(sql, has_stamp=self._rules is not SqlRules.LEGACY, can_defer=can_defer):
            self.failed_statement = sql
            raise sqlite3.ProgrammingError(refusal)
        if self._rules is SqlRules.RECORDED:
            self._update_triggers(sql)
        self._refusal = ""
        cursor, program = self._sqlite.cursor(), self._functions.program
        cursor.row_factory = None
        was_writing = program.is_writing
        try:
            program.is_writing = self._rules is SqlRules.STATEMENTS and kind.is_write
            if program.is_writing:
                return self._write(cursor, run, sql, parameters), cursor
            run(cursor, sql, parameters)
            return cursor.fetchall(), cursor
        except SQLITE_ERRORS as error:
            self.failed_statement = sql
            translated = self._translate_error(sql, error)
            raise (translated if self._is_compared else with_error_code(translated, error)) from None
        finally:
            program.is_writing, self._functions.must_be_constant = was_writing, False
            cursor.close()

    @property
    def _is_compared(self) -> bool:
        """Whether every replica runs the command, and must see the same as those of earlier releases."""
        return self._rules in (SqlRules.LEGACY, SqlRules.RECORDED)

    def _can_defer(self, sql: str) -> bool:
        if self._is_recording and not self.can_record_deferral():
            self.failed_statement = sql
            raise sqlite3.ProgrammingError(_CANNOT_DEFER)
        return not self._is_compared

    def _defer_keys(self, sql: str) -> bool:
        """Returns whether the statement is the pragma, and so is done. Switching that off has no effect,
        because SQLite would forget the violations."""
        setting = defer_setting(sql)
        if setting is None:
            self._deferred_keys.is_in_schema = True
        elif setting:
            if self._is_recording:
                self.recorder.add_setting(DEFER_ALL)
            self._deferred_keys.defer_all()
        return setting is not None

    def _update_triggers(self, sql: str) -> None:
        if changes_schema(sql):
            self._has_changed_schema = True
            self._changes.uninstall()
        elif self._rules is SqlRules.STATEMENTS and not classify(sql).is_savepoint:
            self.hasher.track(sql)
        else:
            self._changes.install()

    def _find_targets(self, sql: str) -> set[str] | None:
        self._targets = set()
        try:
            self._explain(sql, _StopBeforeRunning())
        except _StopBeforeRunning:
            return self._targets
        except SQLITE_ERRORS:
            pass
        finally:
            self._targets, self._refusal = None, ""
        return None

    def _with_triggers(self, sql: str, rows: Iterable[Any]) -> Iterator[Any]:
        """The program's iterator may change the schema between two rows."""
        for row in rows:
            self._update_triggers(sql)
            yield row

    def _write(self, cursor: sqlite3.Cursor, run: Callable[..., Any], sql: str, parameters: Any) -> list[Any]:
        """Runs a statement that belongs to a statement record, on the leader or a replica."""
        kind, hasher = classify(sql), self.hasher
        self._update_triggers(sql)
        self._functions.must_be_constant = kind.must_be_constant
        if kind.verb == "rollback":
            self._before_partial_rollback()
        tables = hasher.table_names() if kind.copies_rows else None
        if self._is_recording:
            if run is sqlite3.Cursor.executemany and isinstance(parameters, Iterator):
                parameters = self._with_triggers(sql, parameters)
            rows = self.recorder.run(cursor, run, sql, parameters)
        else:
            rows = run(cursor, sql, parameters).fetchall()
        for table in () if tables is None else hasher.table_names() - tables:
            hasher.add_new_table(table)
        hasher.has_changed_schema |= changes_schema(sql)
        return rows

    def replay(self, sql: str, may_fail: bool, rows: list[Any]) -> None:
        """Runs a step of a statement record."""
        is_bulk = len(rows) > 1 and classify(sql).is_bulk
        run = sqlite3.Cursor.executemany if is_bulk else sqlite3.Cursor.execute
        for parameters in [rows] if is_bulk else rows:
            declared = set()
            while True:
                try:
                    self.execute(run, sql, parameters)
                except SQLITE_ERRORS as error:
                    missing = MISSING_FUNCTION.search(str(error.__context__ or error))
                    if missing and missing[1] not in declared and not self._compiles(sql):
                        declared.add(missing[1])
                        self._functions.declare_missing(self._sqlite, missing[1])
                        continue
                    if not may_fail:
                        raise
                break

    def replay_plain_change(self, sql: str, rows: list[Any]) -> None:
        """Like `replay`, but faster. It neither translates errors nor declares missing functions."""
        self.hasher.track(sql)
        cursor, program = self._replay_cursor, self._functions.program
        program.is_writing = True
        try:
            if len(rows) > 1 and classify(sql).is_bulk:
                cursor.executemany(sql, rows)
            else:
                for parameters in rows:
                    cursor.execute(sql, parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self._note_error(error)
            raise
        finally:
            program.is_writing = False

    def continue_replay(self, recorded: FunctionResults) -> None:
        """Begins another statement record within the same `command`."""
        self._functions.begin_command(recorded)

    def _has_started(self, sql: str, error: Exception) -> bool:
        """Whether a failed statement was compiled, and had valid parameters."""
        if isinstance(error, sqlite3.IntegrityError):
            return True
        is_misuse = isinstance(error, (sqlite3.ProgrammingError, sqlite3.InterfaceError, sqlite3.Warning))
        if is_misuse or "\0" in sql or isinstance(portable_error(error, ""), BadRequestError):
            return False
        return not str(error).startswith("not authorized") and self._compiles(sql)

    def check(self) -> None:
        """Raises an exception after a failure."""
        if self.failure:
            raise sqlite3.OperationalError(self.failure_reason)

    def _check_transaction(self) -> None:
        """Without its transaction, each statement would commit."""
        if self.failure or not self._sqlite.in_transaction:
            self._fail(Failure.COMMAND, "SQLite has rolled back the transaction")
            self.check()

    def _translate_error(self, sql: str, error: Exception) -> Exception:
        if (portable := portable_error(error, self._refusal)) is not None:
            return portable if self._rules is SqlRules.LEGACY else with_binding_details(portable, sql, error)
        self._note_error(error)
        if self.failure:
            return type(error)(self.failure_reason)
        # A ValueError may also come from the program's iterator for `executemany`.
        if self._is_migrating or (isinstance(error, ValueError) and "null character" not in str(error)):
            return error
        if self._has_record:
            return detailed_statement_error(sql, error)
        if MISSING.match(str(error)) and not self._compiles(sql):
            return error
        return portable_statement_error(sql, error)

    def _compiles(self, sql: str) -> bool:
        """Whether only the values are at fault. The search term of a MATCH can name a missing column too."""
        try:
            self._explain(sql)
        except sqlite3.Error as error:
            self._note_error(error)
            return not isinstance(error, sqlite3.OperationalError)  # It lacks its parameters.
        return True

    def _explain(self, sql: str, parameters: Any = ()) -> None:
        # The number bypasses the statement cache, which may have this for an earlier schema.
        self._sqlite.execute(f"EXPLAIN /* {next(_statement_numbers)} */ {sql}", parameters).close()

    def note_read_error(self, error: Exception) -> bool:
        """Fails if a reader's error shows that the file is corrupt. Any thread may call this."""
        is_corrupt = diagnose(error, self._file, self._connect_reader) is Failure.CORRUPT_FILE
        if is_corrupt:
            self._fail(Failure.CORRUPT_FILE, str(error))
        return is_corrupt

    def _note_error(self, error: Exception) -> None:
        if not self.failure and (failure := diagnose(error, self._file, self._connect_reader)):
            self._fail(failure, str(error) or "out of memory")

    def _fail(self, failure: Failure, reason: str) -> None:
        if failure is Failure.CORRUPT_FILE:
            reason = f"{self._file} is corrupt: {reason}. Restart the node, which rebuilds it"
            self.set_aside()
        elif self.failure:
            return
        elif failure is not Failure.COMMAND:
            advice = "Free disk space" if failure is Failure.DISK_FULL else "Repair the disk"
            reason = f"cannot write {self._file}: {reason}. {advice}"
        self.failure_reason, self.failure = reason, failure

    def interrupt(self) -> None:
        """Aborts the running statement. Any thread may call this."""
        self._sqlite.interrupt()

    def recover(self) -> None:
        """Rolls back the transaction after a failure that has left the file intact."""
        self.failure = None
        if not self._sqlite.in_transaction:
            self.run_internal("BEGIN")
        self.end(commit=False)

    def set_aside(self) -> None:
        """Moves the file out of its folder, so that the node rebuilds it. It may be the last copy of some
        rows. Windows refuses this while the file is open, so `close` tries again."""
        target = self._file.parent.parent / _SET_ASIDE
        try:
            self._file.replace(target)
            Path(f"{target}-wal").unlink(missing_ok=True)
            Path(f"{self._file}-wal").replace(f"{target}-wal")
        except OSError:
            self._awaits_move = self._file.exists()

    def _refuse(self, reason: str) -> None:
        self._refusal = self._refusal or reason

    def _authorize(
        self, action: int, first: str | None, second: str | None, schema: str | None, trigger: str | None
    ) -> int:
        if self._is_internal or (self._has_record and (trigger or "").startswith(NODE_TABLE)):
            return sqlite3.SQLITE_OK
        if action == sqlite3.SQLITE_ANALYZE and (first or "").startswith(NODE_TABLE):
            return sqlite3.SQLITE_IGNORE  # Its number of rows differs between nodes.
        if self._targets is not None and action in _ROW_CHANGES:
            self._targets.add(first or "")
        has_stamp, is_compared = self._rules is not SqlRules.LEGACY, self._is_compared
        is_replicated = is_compared or self._functions.program.is_writing or self._rules is SqlRules.STAMPED
        if action == sqlite3.SQLITE_PRAGMA and not is_replicated and is_local_read(first or "", second):
            return sqlite3.SQLITE_OK
        refusal = refused_action(
            action, first, second, schema, is_command=True, has_stamp=has_stamp, is_compared=is_compared
        )
        self._refuse(refusal)
        return sqlite3.SQLITE_DENY if refusal else sqlite3.SQLITE_OK

    def run_internal(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a statement that the rules do not apply to."""
        if self.failure:
            self.check()
        connection = self._sqlite
        self._is_internal, text_factory, connection.text_factory = True, connection.text_factory, str
        try:
            # The comment keeps the program's statements from finding this one in the statement cache.
            return self._internal.execute(f"{sql} -- {NODE_TABLE}", parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self._note_error(error)
            raise
        finally:
            self._is_internal, connection.text_factory = False, text_factory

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
    def command(self, rules: SqlRules, recorded: FunctionResults | None = None) -> Iterator[None]:
        """Lets the current thread write, and rolls its changes back after an exception. The replay of a
        statement record passes the results of the leader's functions."""
        self._check_transaction()
        if rules is not self._rules:
            self._switch_rules(rules)
        self._has_changed_schema, self.failed_statement, self.statement_count = False, "", 0
        self._is_recording = rules is SqlRules.STATEMENTS and recorded is None
        self._functions.begin_command(recorded)
        if self._has_record:
            self._changes.install()
        elif self._changes.was_used:
            self._changes.uninstall()
        if rules is SqlRules.STATEMENTS:
            self.hasher.begin_command()
        self.run_internal(f"SAVEPOINT {NODE_TABLE}")
        # Otherwise `lastrowid` and `changes()` reflect earlier commands, but not after a restart.
        self.put(NodeRow.SCRATCH, None)
        self.command_thread, keep = threading.get_ident(), False
        try:
            yield
            if self.transaction_owner is not None:
                raise sqlite3.ProgrammingError(
                    "the command has left an SQLAlchemy transaction open: commit it, or close its session"
                )
            if self._keys_are_suspended:
                self._check_foreign_keys()
            else:
                self._deferred_keys.check()
            keep = True
        finally:
            self.command_thread = self.transaction_owner = None
            self._end_savepoint(NODE_TABLE, keep=keep)
            self._deferred_keys.end_command()

    def _switch_rules(self, rules: SqlRules) -> None:
        self._rules, self._has_record = rules, rules in (SqlRules.RECORDED, SqlRules.STATEMENTS)
        if self._has_record:
            self._changes.uninstall()
            self._changes.on_rollback()  # It is not told of later ones.
            self._changes = self.hasher if rules is SqlRules.STATEMENTS else self._level5_changes

    def take_change_hash(self) -> ChangeHash:
        """Returns the level 5 hash of what the running command has changed."""
        rows = self._level5_changes.take_hash()
        return rows.combine(hash_schema(self.run_internal)) if self._has_changed_schema else rows

    def begin_block(self) -> None:
        """Enters `with self.db:` in a command."""
        self._check_transaction()
        if self._is_recording:
            self.recorder.add_block(Block.BEGIN)
        self.run_internal(f"SAVEPOINT {NODE_TABLE}_block")

    def end_block(self, *, keep: bool) -> None:
        """Leaves `with self.db:` in a command."""
        if self._is_recording:
            self.recorder.add_block(Block.KEEP if keep else Block.ROLL_BACK)
        self._end_savepoint(f"{NODE_TABLE}_block", keep=keep)

    def _end_savepoint(self, name: str, *, keep: bool) -> None:
        self._check_transaction()
        try:
            if not keep:
                self._before_partial_rollback()
                self.run_internal(f"ROLLBACK TO {name}")
            self.run_internal(f"RELEASE {name}")
        except sqlite3.Error as error:
            if name == NODE_TABLE or self._rules is SqlRules.STATEMENTS:
                self._fail(Failure.COMMAND, str(error))
            raise

    def _before_partial_rollback(self) -> None:
        self._changes.on_rollback()
        if self._has_changed_schema:
            # ROLLBACK TO does not clear the buffer of an FTS table that it removes. A savepoint flushes it.
            self.run_internal(f"SAVEPOINT {NODE_TABLE}_flush")
            self.run_internal(f"RELEASE {NODE_TABLE}_flush")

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
        self._internal.close()
        self._replay_cursor.close()
        self._sqlite.close()
        root, self._root = self._root, None
        if root is not None:
            temporary_directory.withdraw(root)
        self._functions.close()
        if self._awaits_move:
            self.set_aside()


def connect_read_only(file: Path) -> sqlite3.Connection:
    """Opens a connection that any one thread at a time may use."""
    uri = f"{file.absolute().as_uri()}?mode=ro"
    return sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)

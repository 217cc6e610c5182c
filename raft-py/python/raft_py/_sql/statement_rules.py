"""Runs the statements of a command from cluster version 6 on: the leader records those that write, and
replicas replay them. Both hash the changes."""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from raft_py._errors import BadRequestError
from raft_py._sql.deferred_keys import DEFER_ALL
from raft_py._sql.errors import MISSING_FUNCTION, SQLITE_ERRORS, portable_error
from raft_py._sql.placeholders import bindable
from raft_py._sql.rules import changes_schema, classify
from raft_py._sql.statement_hash import StatementHasher
from raft_py._sql.statement_record import Block, FunctionResults
from raft_py._sql.statement_recorder import StatementRecorder
from raft_py._sql.writer import SqlRules, Writer

_CANNOT_DEFER = "deferred foreign keys are refused until the cluster version is 7: upgrade all nodes to 0.6"
_NAMES_NEED_DICTIONARY = sys.version_info >= (3, 14)


class StatementRules(SqlRules):
    """The log records the leader's statements."""

    replays_blocks = True

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer)
        self._functions = writer.functions
        self._is_recording = False
        self.hasher = self.triggers = StatementHasher(writer.sqlite, writer.run_internal, writer.find_targets)
        self.recorder = StatementRecorder(self._functions.program, self._has_started)
        self.can_record_deferral: Callable[[], bool] = lambda: True
        """Whether all members can replay a statement that defers foreign keys."""

    def needs_savepoint(self) -> bool:
        # Releasing it flushes the buffer of an FTS table. At the commit, a failure would halt the object.
        return self.hasher.has_virtual_tables()

    def allows_local_reads(self) -> bool:
        return not self._functions.program.is_writing

    def begin_command(self, recorded: FunctionResults | None) -> None:
        self._is_recording = recorded is None
        super().begin_command(recorded)
        self.hasher.begin_command()

    def can_defer_keys(self) -> bool:
        if self._is_recording and not self.can_record_deferral():
            self.writer.failed_statement = self.writer.statement
            raise sqlite3.ProgrammingError(_CANNOT_DEFER)
        return True

    def note_deferral(self) -> None:
        if self._is_recording:
            self.recorder.add_setting(DEFER_ALL)

    def note_block(self, step: Block) -> None:
        if self._is_recording:
            self.recorder.add_block(step)

    def run(self, cursor: sqlite3.Cursor, run: Callable[..., Any], sql: str, parameters: Any) -> list[Any]:
        program = self._functions.program
        was_writing, program.is_writing = program.is_writing, classify(sql).is_write
        try:
            return (self._write if program.is_writing else super().run)(cursor, run, sql, parameters)
        finally:
            program.is_writing = was_writing
            self._functions.must_be_constant = False

    def _write(self, cursor: sqlite3.Cursor, run: Callable[..., Any], sql: str, parameters: Any) -> list[Any]:
        """Runs a statement that belongs to a statement record, on the leader or a replica."""
        kind = classify(sql)
        hasher = self.hasher
        self._update_triggers(sql)
        self._functions.must_be_constant = kind.must_be_constant
        if kind.verb == "rollback":
            self.writer.before_partial_rollback()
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

    def _update_triggers(self, sql: str) -> None:
        if changes_schema(sql):
            self.has_changed_schema = True
            self.hasher.uninstall()
        elif not classify(sql).is_savepoint:
            self.hasher.track(sql)
        else:
            self.hasher.install()

    def _with_triggers(self, sql: str, rows: Iterable[Any]) -> Iterator[Any]:
        """The program's iterator may change the schema between two rows."""
        for row in rows:
            self._update_triggers(sql)
            yield row

    def replay(self, sql: str, may_fail: bool, rows: list[Any]) -> None:
        """Runs a step of a statement record."""
        if _NAMES_NEED_DICTIONARY:
            sql, rows = bindable(sql, rows)
        is_bulk = len(rows) > 1 and classify(sql).is_bulk
        run = sqlite3.Cursor.executemany if is_bulk else sqlite3.Cursor.execute
        for parameters in [rows] if is_bulk else rows:
            declared = set()
            while True:
                try:
                    self.writer.execute(run, sql, parameters)
                except SQLITE_ERRORS as error:
                    missing = MISSING_FUNCTION.search(str(error.__context__ or error))
                    if missing and missing[1] not in declared and not self.writer.compiles(sql):
                        declared.add(missing[1])
                        self._functions.declare_missing(self.writer.sqlite, missing[1])
                        continue
                    if not may_fail:
                        raise
                break

    def replay_plain_change(self, sql: str, rows: list[Any]) -> None:
        """Like `replay`, but faster. It neither translates errors nor declares missing functions."""
        if _NAMES_NEED_DICTIONARY:
            sql, rows = bindable(sql, rows)
        self.hasher.track(sql)
        cursor = self.writer.sqlite.cursor()
        program = self._functions.program
        cursor.row_factory = None
        program.is_writing = True
        try:
            if len(rows) > 1 and classify(sql).is_bulk:
                cursor.executemany(sql, rows)
            else:
                for parameters in rows:
                    cursor.execute(sql, parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:
            self.writer.note_error(error)
            raise
        finally:
            program.is_writing = False
            cursor.close()

    def _has_started(self, sql: str, error: Exception) -> bool:
        """Whether a failed statement was compiled, and had valid parameters."""
        if isinstance(error, sqlite3.IntegrityError):
            return True
        is_misuse = isinstance(error, (sqlite3.ProgrammingError, sqlite3.InterfaceError, sqlite3.Warning))
        if is_misuse or "\0" in sql or isinstance(portable_error(error, ""), BadRequestError):
            return False
        return not str(error).startswith("not authorized") and self.writer.compiles(sql)

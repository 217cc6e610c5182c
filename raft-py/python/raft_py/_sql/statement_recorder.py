"""Records the writing statements of a command as the leader runs them."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from operator import length_hint
from typing import Any

from raft_py._sql.program_functions import ProgramFunctions
from raft_py._sql.statement_record import Block, StepEncoder
from raft_py._sql.values import STORED_TYPES, adapt_parameters

MAX_RECORDED_BYTES = 64 << 20
# Bounds the parameters that are held in memory before their size is known.
_ROWS_PER_STEP = 256
_ROW_TYPES = frozenset({list, tuple})


class Unrecordable(BaseException):
    """Ends a command that a statement record cannot describe. `except Exception` does not catch it."""


class StatementRecorder:
    """The steps of the running command."""

    def __init__(self, functions: ProgramFunctions, has_started: Callable[[str, Exception], bool]) -> None:
        """`has_started` tells whether a statement failed after it began to run. Replicas must then run it
        too: OR FAIL keeps rows, and other failures change `last_insert_rowid()`."""
        self._functions = functions
        self._has_started = has_started
        self._encoder = StepEncoder()
        self.clear()

    def clear(self) -> None:
        """Begins another command."""
        self._encoder.clear()
        self.fallback_reason = ""
        """Why the command cannot be recorded."""
        self._sql = ""
        self._rows: list[Any] = []
        """The parameters with which `_sql` has run since the last step."""

    def finish(self) -> tuple[bytes, bytes]:
        """Returns the encoded steps and their blobs."""
        self._end_step()
        if self._functions.results:
            self._encoder.add(self._functions.results)
        self._check()
        return bytes(self._encoder.steps), bytes(self._encoder.blobs)

    def add_block(self, step: Block) -> None:
        """Records the beginning or end of `with db:`."""
        self._check()
        self._end_step()
        self._encoder.add(step)

    def add_setting(self, sql: str) -> None:
        """Records a pragma that the writer has run itself."""
        self._check()
        self._add(sql, [()])

    def run(self, cursor: sqlite3.Cursor, run: Callable[..., object], sql: str, parameters: Any) -> list[Any]:
        """Runs and records a statement, and returns its rows."""
        self._check()
        if run is sqlite3.Cursor.execute:
            row = adapt_parameters(sql, parameters)
            try:
                rows = cursor.execute(sql, row).fetchall()
            except Exception as error:
                self._add_failure(sql, row, error)
                raise
            self._add(sql, (row,))
            return rows
        if _needs_no_adapter(parameters):
            self._run_list(cursor, sql, parameters)
        else:
            self._run_iterable(cursor, sql, parameters)
        return cursor.fetchall()

    def _run_list(self, cursor: sqlite3.Cursor, sql: str, rows: list[Any]) -> None:
        remaining = iter(rows)
        try:
            cursor.executemany(sql, remaining)
        except Exception as error:
            if count := len(rows) - length_hint(remaining):
                self._add(sql, rows[: count - 1])
                self._add_failure(sql, rows[count - 1], error)
            raise
        else:
            self._add(sql, rows)
        finally:
            self._end_step()  # The program may change its rows afterwards.

    def _run_iterable(self, cursor: sqlite3.Cursor, sql: str, rows: Iterable[Any]) -> None:
        """Records each row after it has run, because the iterator may raise, or run other statements."""
        running = []

        def adapted() -> Iterator[Any]:
            for row in rows:
                running.append(adapt_parameters(sql, row))
                yield running[0]
                self._add(sql, (running.pop(),))

        try:
            cursor.executemany(sql, adapted())
        except Exception as error:
            if running:
                self._add_failure(sql, running[0], error)
            raise

    def _add(self, sql: str, rows: Iterable[Any]) -> None:
        if sql != self._sql or len(self._rows) >= _ROWS_PER_STEP:
            self._end_step()
            self._check()
            self._sql = sql
        self._rows += rows

    def _add_failure(self, sql: str, row: Any, error: Exception) -> None:
        # If `sqlite3` cannot bind a value, it may raise the error of the previous statement.
        is_valid = _needs_no_adapter([[*row.values()] if type(row) is dict else row])
        if is_valid and self._has_started(sql, error):
            self._end_step()
            self._encoder.add_statement(sql, [row], may_fail=True)

    def _end_step(self) -> None:
        if self._rows:
            self._encoder.add_statement(self._sql, self._rows, may_fail=False)
            self._rows = []

    def _check(self) -> None:
        if self._functions.is_running:
            self.fallback_reason = "writes from inside an SQL function"
        elif len(self._encoder.steps) + len(self._encoder.blobs) > MAX_RECORDED_BYTES:
            self.fallback_reason = f"has more than {MAX_RECORDED_BYTES >> 20} MiB of statements"
        elif self._functions.has_too_many_results:
            self.fallback_reason = "calls SQL functions of the program too often to record their results"
        if self.fallback_reason:
            raise Unrecordable


def _needs_no_adapter(rows: Any) -> bool:
    return (
        type(rows) in _ROW_TYPES
        and _ROW_TYPES.issuperset(map(type, rows))
        and STORED_TYPES.issuperset(map(type, chain.from_iterable(rows)))
    )

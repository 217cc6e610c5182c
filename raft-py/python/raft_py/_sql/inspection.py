"""Runs an operator's read-only statement on a `Database`, for `POST /api/inspect`."""

from __future__ import annotations

import contextlib
import shutil
import sqlite3
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from raft_py._errors import BadRequestError
from raft_py._log import escape_controls
from raft_py._objects.inspection import PAGE_ROWS, Page, shorten
from raft_py._sql.files import temporary_directory
from raft_py._sql.readers import Reader, ReaderPool
from raft_py._sql.rules import NODE_TABLE

# The characters of a cell, and of all cells of a row.
_CELL_LENGTH = 1000
_ROW_LENGTH = 20_000
# The characters of a cell that is read alone.
_OPENED_CELL_LENGTH = 1_000_000
_MAX_VALUE_BYTES = 64 << 20
# Seconds between two checks of a running statement. A sort writes a few MB meanwhile.
_CHECK_INTERVAL = 0.01
_LIST_TABLES = (
    "SELECT name, type FROM sqlite_master WHERE type IN ('table', 'view') "
    f"AND name != '{NODE_TABLE}' AND name NOT GLOB 'sqlite_*' ORDER BY name"
)


def read_rows(
    pool: ReaderPool | None,
    path: Sequence[str],
    sql: str | None,
    offset: int,
    column: int | None,
    seconds: float,
) -> Page:
    """Returns a page of a statement's result, of the table in the path, or of the list of tables.

    With `column`, the page has only that cell of its first row.
    """
    if len(path) + bool(sql) > 1:
        raise BadRequestError("a Database takes either the name of one table, or an SQL statement")
    if path:
        sql = 'SELECT * FROM "{}"'.format(path[0].replace('"', '""'))
    reader = None if pool is None else pool.acquire(is_for_inspection=True)
    if pool is None or reader is None:
        raise BadRequestError("the database is not open on this node: retry, or choose another node")
    try:
        with reader.lock, _restricted(pool, reader, seconds) as cursor:
            columns = [
                shorten(it[0], _CELL_LENGTH) for it in cursor.execute(sql or _LIST_TABLES).description or ()
            ]
            if column is not None:
                return _read_cell(cursor, offset, column)
            length = min(_CELL_LENGTH, _ROW_LENGTH // max(1, len(columns)))
            rows = [[_cell(it, length) for it in row] for row in islice(cursor, offset, offset + PAGE_ROWS)]
            following = offset + PAGE_ROWS if cursor.fetchone() else None
    except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
        reader.check()
        reason = reader.refusal or shorten(str(error), _CELL_LENGTH)
        raise BadRequestError(f"the read-only query has failed: {escape_controls(reason)}") from None
    finally:
        pool.release(reader)
    return Page(columns, rows, [None if sql else row[0] for row in rows], following, database=True)


def _read_cell(cursor: sqlite3.Cursor, offset: int, column: int) -> Page:
    row = next(islice(cursor, offset, None), ())
    if column >= len(row):
        raise BadRequestError(f"the result has no column {column} at offset {offset}: read the page again")
    return Page([], [], [], None, _cell(row[column], _OPENED_CELL_LENGTH), database=True)


@contextlib.contextmanager
def _restricted(pool: ReaderPool, reader: Reader, seconds: float) -> Iterator[sqlite3.Cursor]:
    """Returns a cursor whose statement is limited in time and disk space."""
    reader.begin()  # It is never committed.
    sqlite = reader.sqlite
    is_done = threading.Event()
    sqlite.row_factory = None
    sqlite.text_factory = lambda data: data.decode(errors="replace")
    if sys.version_info >= (3, 11):
        sqlite.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, _MAX_VALUE_BYTES)

    deadline = time.monotonic() + seconds
    # Sorts write temporary files, and no checkpoint can reset the WAL while the transaction is open.
    reserves = {it: _free_bytes(it) // 2 for it in (pool.folder, temporary_directory.current())}

    def reason_to_interrupt() -> str:
        if pool.is_closed:
            return "the node has closed the database: retry, or choose another node"
        for folder, reserve in reserves.items():
            if _free_bytes(folder) < reserve:
                return f"half of the free disk space in {folder} was used while it ran. Narrow it"
        if time.monotonic() > deadline:
            return (
                f"it took more than {seconds:.1f} s. Narrow it, or use `client sql` with a longer --timeout"
            )
        return ""

    def interrupt_when_due() -> None:
        while not is_done.wait(
            _CHECK_INTERVAL
        ):  # SQLite ignores an interrupt before the statement has begun.
            if reason := reason_to_interrupt():
                reader.refusal = reader.refusal or reason
                sqlite.interrupt()

    timer = threading.Thread(target=interrupt_when_due, name="raft-sql-timeout", daemon=True)
    timer.start()
    try:
        with contextlib.closing(sqlite.cursor()) as cursor:
            yield cursor
    finally:
        is_done.set()
        timer.join()


def _free_bytes(folder: Path | str) -> int:
    try:
        return shutil.disk_usage(folder).free
    except OSError:  # It does not exist.
        return 0


def _cell(value: object, length: int) -> str | None:
    if isinstance(value, bytes):
        value = f"x'{value[:length].hex()}'"
    return None if value is None else shorten(str(value), length)

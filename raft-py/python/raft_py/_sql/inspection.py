"""Runs an operator's read-only statement on a `Database`, for `POST /api/inspect`."""

from __future__ import annotations

import contextlib
import sqlite3
import sys
import threading
from collections.abc import Iterator, Sequence
from itertools import islice

from raft_py._errors import BadRequestError
from raft_py._log import escape_controls
from raft_py._objects.inspection import PAGE_ROWS, Page, shorten
from raft_py._sql.readers import Reader, ReaderPool
from raft_py._sql.rules import NODE_TABLE

# The characters of a cell, and of all cells of a row.
_CELL_LENGTH, _ROW_LENGTH = 1000, 20_000
_MAX_VALUE_BYTES = 64 << 20
_INTERRUPT_INTERVAL = 0.05
_LIST_TABLES = (
    "SELECT name, type FROM sqlite_master WHERE type IN ('table', 'view') "
    f"AND name != '{NODE_TABLE}' AND name NOT GLOB 'sqlite_*' ORDER BY name"
)


def read_rows(
    pool: ReaderPool | None, path: Sequence[str], sql: str | None, offset: int, seconds: float
) -> Page:
    """Returns a page of a statement's result, of the table in the path, or of the list of tables."""
    if len(path) + bool(sql) > 1:
        raise BadRequestError("a Database takes either the name of one table, or an SQL statement")
    if path:
        sql = 'SELECT * FROM "{}"'.format(path[0].replace('"', '""'))
    if pool is None or (reader := pool.acquire()) is None:
        raise BadRequestError("the database is not open on this node: retry, or choose another node")
    try:
        with reader.lock, _restricted(reader, seconds), contextlib.closing(reader.sqlite.cursor()) as cursor:
            columns = [
                shorten(it[0], _CELL_LENGTH) for it in cursor.execute(sql or _LIST_TABLES).description or ()
            ]
            length = min(_CELL_LENGTH, _ROW_LENGTH // max(1, len(columns)))
            rows = [[_cell(it, length) for it in row] for row in islice(cursor, offset, offset + PAGE_ROWS)]
            following = offset + PAGE_ROWS if cursor.fetchone() else None
    except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
        reader.check()
        reason = reader.refusal or shorten(str(error), _CELL_LENGTH)
        if reason == "interrupted":
            reason = (
                f"it took more than {seconds:.1f} s. Narrow it, or use `client sql` with a longer --timeout"
            )
        raise BadRequestError(f"the read-only query has failed: {escape_controls(reason)}") from None
    finally:
        pool.release(reader)
    return Page(columns, rows, [None if sql else row[0] for row in rows], following, database=True)


@contextlib.contextmanager
def _restricted(reader: Reader, seconds: float) -> Iterator[None]:
    """Limits what a connection may do, and for how long."""
    reader.refusal, reader.is_for_inspection = "", True
    reader.begin()  # It is never committed.
    sqlite, is_done = reader.sqlite, threading.Event()
    sqlite.row_factory, sqlite.text_factory = None, lambda data: data.decode(errors="replace")
    if sys.version_info >= (3, 11):
        sqlite.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, _MAX_VALUE_BYTES)

    def interrupt_when_due() -> None:
        is_done.wait(seconds)
        while not is_done.is_set():  # SQLite ignores an interrupt before the statement has begun.
            sqlite.interrupt()
            is_done.wait(_INTERRUPT_INTERVAL)

    (timer := threading.Thread(target=interrupt_when_due, name="raft-sql-timeout", daemon=True)).start()
    try:
        yield
    finally:
        is_done.set()
        timer.join()


def _cell(value: object, length: int) -> str | None:
    if isinstance(value, bytes):
        value = f"x'{value[:length].hex()}'"
    return None if value is None else shorten(str(value), length)

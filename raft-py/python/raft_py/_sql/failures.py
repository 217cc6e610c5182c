"""Finds the cause of an SQLite error that affects more than its statement.

Before Python 3.11, `sqlite3` exposes no error codes, so these patterns match the text.
"""

from __future__ import annotations

import contextlib
import enum
import errno
import re
import sqlite3
import tempfile
from collections.abc import Callable
from pathlib import Path

_CORRUPT = re.compile(
    "database disk image is malformed|file is not a database|malformed database schema|fts5: corrupt"
)
_HOST_ERROR = re.compile(
    "disk I/O error|unable to open|attempt to write a read|database is locked|locking protocol|"
    "access permission denied|large file support"
)
_COMMAND_ERROR = re.compile(
    "out of memory|database (table|schema) is locked|interrupted|vtable constructor failed"
)
# The other findings of `quick_check` are about the rows, and valid statements can cause them.
_STRUCTURAL_FINDING = "*** in database"
_SQLITE_CORRUPT_VTAB = 267
_PROBE_BYTES = 1 << 16


class Failure(enum.Enum):
    """Why a transaction cannot continue."""

    COMMAND = 1
    """Other commands can succeed after a rollback."""
    DISK_FULL = 2
    CORRUPT_FILE = 3
    HOST = 4
    LOCKED = 5
    """Another connection holds the write lock."""


def diagnose(error: Exception, file: Path, connect: Callable[[], sqlite3.Connection]) -> Failure | None:
    """Returns None if only the statement has failed. `connect` opens the file for reading."""
    text = str(error)
    if _CORRUPT.match(text):
        # SQLite also reports corruption if an index disagrees with its table, as after a missing FTS trigger.
        if getattr(error, "sqlite_errorcode", None) == _SQLITE_CORRUPT_VTAB:
            return None
        return Failure.CORRUPT_FILE if is_corrupt(connect) else Failure.COMMAND
    if text.startswith("database or disk is full"):
        return Failure.DISK_FULL
    if text.startswith("database is locked"):
        return Failure.LOCKED
    if _HOST_ERROR.match(text):
        return Failure.DISK_FULL if _cannot_grow(file) else Failure.HOST
    return Failure.COMMAND if isinstance(error, MemoryError) or _COMMAND_ERROR.match(text) else None


def find_corruption(connection: sqlite3.Connection) -> str:
    """Reads a whole file, and returns the first defect of its structure, or ""."""
    connection.row_factory = None
    connection.text_factory = str
    try:
        # SQLite checks the structure first. With more findings, a later error could hide that one.
        ((finding,),) = connection.execute("PRAGMA quick_check(1)").fetchall()
    except sqlite3.Error as error:
        text = str(error)
        if _HOST_ERROR.match(text):
            raise
        # It also evaluates the schema's expressions, which can fail, and compares virtual tables.
        is_stale_index = getattr(error, "sqlite_errorcode", None) == _SQLITE_CORRUPT_VTAB or "fts5:" in text
        return text if _CORRUPT.match(text) and not is_stale_index else ""
    return finding if finding.startswith(_STRUCTURAL_FINDING) else ""


def is_corrupt(connect: Callable[[], sqlite3.Connection]) -> bool:
    """Whether the structure of the file that `connect` opens is corrupt."""
    try:
        with contextlib.closing(connect()) as connection:
            return bool(find_corruption(connection))
    except sqlite3.Error as error:
        return bool(_CORRUPT.match(str(error)))


def _cannot_grow(file: Path) -> bool:
    """SQLite reports an exceeded quota or file size limit as an I/O error."""
    try:
        size = max((part.stat().st_size for part in file.parent.glob(f"{file.name}*")), default=0)
        with tempfile.TemporaryFile(dir=file.parent) as probe:
            probe.seek(size)
            probe.write(bytes(_PROBE_BYTES))
    except OSError as error:
        return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
    return False

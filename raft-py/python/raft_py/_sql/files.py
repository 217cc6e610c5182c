"""The owner of a database's files, and the location of SQLite's temporary files."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import sys
from pathlib import Path

from raft_py._threads import ProcessLock


def create_for_directory_owner(file: Path) -> None:
    """If root runs in another user's directory, creates a missing file for that user, as the node does with
    its own files. SQLite gives the write-ahead file the owner of the database."""
    if sys.platform != "win32" and os.geteuid() == 0 and (directory := file.parent.stat()).st_uid != 0:
        # In a container, root may not be allowed to change owners.
        with contextlib.suppress(FileExistsError, PermissionError):
            descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
            try:
                os.fchown(descriptor, directory.st_uid, directory.st_gid)
            finally:
                os.close(descriptor)


class _TemporaryDirectory:
    """SQLite has one directory for the temporary files of a process. This keeps it in the data directory of
    the last database that was opened, unless the program has chosen one."""

    def __init__(self) -> None:
        self._candidates: list[Path] = []
        self._chosen = ""
        self._lock = ProcessLock()

    def offer(self, directory: Path) -> None:
        """Adds the directory of a database that opens."""
        with self._lock.here:
            self._candidates.append(directory)
            self._choose()

    def withdraw(self, directory: Path) -> None:
        """Reverses `offer`, because the directory may be deleted."""
        with self._lock.here:
            self._candidates.remove(directory)
            self._choose()

    def current(self) -> str:
        """Returns the directory in use, or "" for SQLite's default."""
        with contextlib.closing(sqlite3.connect(":memory:")) as connection:
            connection.text_factory = os.fsdecode
            (chosen,) = connection.execute("PRAGMA temp_store_directory").fetchone() or ("",)
        return chosen or os.environ.get("SQLITE_TMPDIR", "")

    def _choose(self) -> None:
        wanted = str(self._candidates[-1]) if self._candidates and "SQLITE_TMPDIR" not in os.environ else ""
        if wanted == self._chosen:
            return
        # SQLite keeps its default if it cannot use the directory, or if the path is not UTF-8.
        errors = contextlib.suppress(sqlite3.OperationalError, UnicodeError)
        with errors, contextlib.closing(sqlite3.connect(":memory:")) as connection:
            if connection.execute("PRAGMA temp_store_directory").fetchall() in ([], [(self._chosen,)]):
                quoted = wanted.replace("'", "''")
                connection.execute(f"PRAGMA temp_store_directory = '{quoted}'")
                self._chosen = wanted


temporary_directory = _TemporaryDirectory()

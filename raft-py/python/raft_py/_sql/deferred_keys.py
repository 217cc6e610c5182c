"""Checks deferred foreign keys at the end of each command. SQLite would do so only at the commit of the
batch, when the outcomes of its commands are already in the log.

SQLite counts the open violations, but `sqlite3` cannot read that counter, and `PRAGMA foreign_key_check`
reads whole tables. An insert into a parent table reveals it: SQLite must search the child table for rows that
the new key resolves, and skips that search if the counter is zero. A collation observes the search.
"""

from __future__ import annotations

import sqlite3
import sys

from raft_py._sql.change_hash import RunSql
from raft_py._sql.rules import NODE_TABLE

DEFER_ALL = "PRAGMA defer_foreign_keys = ON"
_PROBE = f"{NODE_TABLE}_keys"
# Only the child column has this value. It refers to the parent 'a'.
_CHILD_KEY = "A"
_SQLITE_CONSTRAINT_FOREIGNKEY = 787


class DeferredKeys:
    """The deferred foreign keys of one connection."""

    def __init__(self, connection: sqlite3.Connection, run: RunSql) -> None:
        self._run = run
        self.is_in_schema: bool | None = None
        """Whether a table may have one. None until the schema was read."""
        self._defers_all = self._has_searched = False
        connection.create_collation(_PROBE, self._compare)

    def _compare(self, left: str, right: str) -> int:
        self._has_searched |= _CHILD_KEY in (left, right)
        return (left.lower() > right.lower()) - (left.lower() < right.lower())

    def defer_all(self) -> None:
        """Defers all foreign keys until the end of the command."""
        self._defers_all = True
        self._run(DEFER_ALL)

    def check(self) -> None:
        """Raises IntegrityError if SQLite would refuse to commit."""
        if self.is_in_schema is None:
            self.is_in_schema = bool(self._run("SELECT 1 FROM sqlite_master WHERE sql LIKE '%deferred%'"))
        if (self.is_in_schema or self._defers_all) and self._has_violations():
            error = sqlite3.IntegrityError("FOREIGN KEY constraint failed")
            if sys.version_info >= (3, 11):
                error.sqlite_errorcode = _SQLITE_CONSTRAINT_FOREIGNKEY
                error.sqlite_errorname = "SQLITE_CONSTRAINT_FOREIGNKEY"
            raise error

    def _has_violations(self) -> bool:
        # A rollback may have removed the table.
        self._run(
            f"CREATE TEMP TABLE IF NOT EXISTS {_PROBE} (id TEXT COLLATE {_PROBE} PRIMARY KEY, "
            f"parent TEXT REFERENCES {_PROBE} DEFERRABLE INITIALLY DEFERRED)"
        )
        self._run(f"INSERT OR IGNORE INTO temp.{_PROBE} VALUES ('a', NULL), ('b', '{_CHILD_KEY}')")
        self._has_searched = False
        self._run(f"INSERT INTO temp.{_PROBE} VALUES ('c', NULL)")
        has_violations = self._has_searched
        self._run(f"DELETE FROM temp.{_PROBE} WHERE id = 'c'")
        return has_violations

    def end_command(self) -> None:
        """Undoes `defer_all`. SQLite then forgets violations, so `check` or a rollback must come first."""
        if self._defers_all:
            self._run("PRAGMA defer_foreign_keys = OFF")
            self._defers_all = False

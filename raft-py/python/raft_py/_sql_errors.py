"""Tells SQLite's errors apart: those that every node has, and those of one machine.

Before Python 3.11, only the text does that.
"""

from __future__ import annotations

import re
import sqlite3

from raft_py._log import warn_in_background

CORRUPT = re.compile(
    "database disk image is malformed|file is not a database|malformed database schema|fts5: corrupt"
)
HOST_FAILURE = re.compile(
    "database or disk is full|disk I/O error|unable to open|attempt to write a read|out of memory|"
    "database (table |schema )?is locked|locking protocol|access permission denied|large file support|"
    "interrupted|vtable constructor failed"
)
UNBOUND = re.compile("binding|parameters are of unsupported type", re.IGNORECASE)
# The statement needs something that this node's tables, `configure` or SQLite do not have.
MISSING = re.compile(r"no such |table .* has (no column named|\d+ columns but)")

# Nodes compare their results, and SQLite's texts vary with its version. These parts are in all versions.
_REASONS = {
    "malformed JSON": "malformed JSON",
    "JSON path": "bad JSON path",
    "integer overflow": "integer overflow",
    "string or blob too big": "a string or blob is too big",
    "syntax error": "syntax error",
    "user-defined": "a function of the program raised an exception",
}
_MAX_QUOTED_LENGTH = 200


class StatementError(sqlite3.OperationalError):
    """SQLite cannot run a statement of a command, for example because a value is malformed JSON. Every node
    undoes the command, and continues. The nodes' logs have SQLite's own words."""


def failed(sql: str, error: Exception) -> StatementError:
    """Returns an exception that is the same with every version of SQLite and Python."""
    known = (reason for part, reason in _REASONS.items() if part in str(error))
    reason = next(known, "the node's log has the reason")
    statement = " ".join(sql.split())[:_MAX_QUOTED_LENGTH]
    text = f"SQLite cannot run `{statement}`: {reason}"
    warn_in_background(f"SQLite cannot run `{statement}`: {str(error)[:_MAX_QUOTED_LENGTH]}", once=text)
    return StatementError(text)

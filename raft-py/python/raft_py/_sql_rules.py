"""The SQL that a `Database` refuses, because its copies would differ or its commands would apply twice.

SQLite's authorizer sees statements, tables and the names of functions. It sees neither arguments, nor default
values, nor conflict clauses: those are found in the text.
"""

from __future__ import annotations

import functools
import re
import sqlite3
from collections.abc import Iterator

NODE_TABLE = "raft_state"
"""The name of the table and of the savepoints that `Database` uses itself."""

COMMITS = "the node commits at each snapshot, and undoes a command that raises. `with self.db:` undoes a part"
_DIFFERS = "it differs between nodes. Pass the value as an argument of the command"

_NONDETERMINISTIC = re.compile(
    r"random(blob)?|current_(date|time|timestamp)|total_changes|sqlite_(version|source_id)"
)
# Pragmas that only read: with any argument, and without one. Virtual tables use the latter.
_DESCRIBING = re.compile(r"(table|index)_(x?info|list)|foreign_key_(list|check)|(integrity|quick)_check")
_SETTINGS = ("data_version", "page_count", "page_size", "user_version")

# Comments, texts and quoted names.
_QUOTED = re.compile(r"""--[^\n]*|/\*.*?\*/|'(?:[^']|'')*'|"[^"]*"|`[^`]*`|\[[^\]]*\]""", re.DOTALL)
_CLOCK_WORDS = ("'now'", "'localtime'", "'utc'")
_IN_TEXT = (
    (r"\bCURRENT_(DATE|TIME|TIMESTAMP)\b|\brandom(blob)?(?=\s*\()", _DIFFERS),
    (r"\b(date|time|datetime|julianday|unixepoch)\s*\(\s*\)|\bstrftime\s*\(\s*(''|\?)\s*\)", _DIFFERS),
    (r"\b(date|time|datetime|julianday|unixepoch|strftime|timediff)\s*\([^()]*'\w+'", _DIFFERS),
    (r"\b(OR\s|CONFLICT\s|RAISE\s*\()\s*ROLLBACK\b", "it would undo earlier commands too. Use ABORT"),
    (r"\bINITIALLY\s+DEFERRED\b", "it would be checked only at the next snapshot. Leave it out"),
    (r"^VACUUM\b", "it would commit. Set PRAGMA auto_vacuum = FULL in the method `configure`"),
)
_TRANSACTION_CONTROL = re.compile(
    r"(BEGIN(\s+(DEFERRED|IMMEDIATE|EXCLUSIVE))?|COMMIT|END)(\s+TRANSACTION)?|"
    r"PRAGMA\s+(defer_)?foreign_keys\s*=\s*(\w+|'')",
    re.IGNORECASE,
)

# Pragmas that the node depends on: the values that `configure` may set, and the reason.
_NEEDED = {
    "journal_mode": (("wal",), "the node needs WAL to undo commands and to copy the database"),
    "locking_mode": (("normal",), "a second connection copies the database"),
    "synchronous": (("normal", "full", "extra", "1", "2", "3"), "a power failure could damage the database"),
    "query_only": ((), "the node sets it around each command"),
}


def refused_setting(pragma: str, value: str) -> str:
    """Returns why `configure` must not set a pragma, or "". Both arguments are in lower case."""
    allowed, reason = _NEEDED.get(pragma, ((value,), ""))
    return "" if value in allowed else f"PRAGMA {pragma} = {value} is refused: {reason}"


def is_transaction_control(sql: str) -> bool:
    """Whether a statement only begins or commits, or switches foreign keys. Dumps and scripts that rebuild
    tables have those, and the node does the same around them."""
    return _TRANSACTION_CONTROL.fullmatch(_bare(sql).rstrip("; \t\n")) is not None


def refused_action(
    action: int, first: str | None, second: str | None, schema: str | None, *, is_command: bool
) -> str:
    """Returns why SQLite must not do something, or "". The arguments are those of an authorizer."""
    name = (first or "").lower()
    if action == sqlite3.SQLITE_TRANSACTION:
        return f"{first} is refused: {COMMITS}"
    if action == sqlite3.SQLITE_SAVEPOINT and (
        not is_command or (second or "").lower().startswith(NODE_TABLE)
    ):
        return f"the savepoint {second} is refused: {COMMITS}"
    if action == sqlite3.SQLITE_ATTACH or (action == sqlite3.SQLITE_INSERT and schema == "temp"):
        return "temporary and attached tables are refused: no snapshot would contain them"
    if action == sqlite3.SQLITE_PRAGMA:
        is_reading = _DESCRIBING.fullmatch(name) or (name in _SETTINGS and second is None)
        return "" if is_reading else f"PRAGMA {first} is refused here: set it in the method `configure`"
    if action == sqlite3.SQLITE_FUNCTION:
        return (
            f"{second}() is refused: {_DIFFERS}"
            if is_command and _NONDETERMINISTIC.fullmatch(second or "")
            else ""
        )
    is_ours = name == NODE_TABLE or (action == sqlite3.SQLITE_ALTER_TABLE and second == NODE_TABLE)
    return f"the table {NODE_TABLE} belongs to the node" if is_ours and action != sqlite3.SQLITE_READ else ""


@functools.lru_cache(maxsize=256)
def refused_text(sql: str) -> str:
    """Returns why a command must not run this statement, or ""."""
    bare = _bare(sql)
    for pattern, reason in _IN_TEXT:
        if found := re.search(pattern, bare, re.IGNORECASE):
            return f"{found[0]} is refused: {reason}"
    return ""


def _bare(sql: str) -> str:
    """Returns a statement without its comments and texts."""
    return _QUOTED.sub(_emptied, sql).strip()


def _emptied(quoted: re.Match[str]) -> str:
    text = quoted[0]
    if text.lower() in _CLOCK_WORDS:
        return text
    return " " if text[0] in "-/" else "''"


def statements(script: str) -> Iterator[str]:
    """Splits a script. A semicolon in a text or a trigger ends no statement."""
    start = 0
    for semicolon in re.finditer(";", script):
        if sqlite3.complete_statement(script[start : semicolon.end()]):
            yield script[start : semicolon.end()]
            start = semicolon.end()
    if script[start:].strip():
        yield script[start:]

"""The SQL that a `Database` refuses, because its replicas would differ or its transactions would break.

SQLite's authorizer sees statements, tables and the names of functions. It sees neither arguments, nor default
values, nor conflict clauses: those are found in the text.

A command without a stamp cannot use time and randomness. It comes from before cluster version 5, so it must
be refused on replay as 0.3.0 refused it, with the same text.
"""

from __future__ import annotations

import functools
import re
import sqlite3
from collections.abc import Iterator
from typing import NamedTuple

from raft_py._objects.execution_context import context
from raft_py._sql.pragmas import refused_pragma

NODE_TABLE = "raft_state"
"""The name of the table and of the savepoints that `Database` uses itself."""

_COMMIT_ADVICE = (
    "the node commits each command, or rolls it back if it raises. `with self.db:` rolls back a part"
)
_LEGACY_COMMIT_ADVICE = (
    "the node commits at each snapshot, and undoes a command that raises. `with self.db:` undoes a part"
)
_NONDETERMINISM_ADVICE = "it differs between nodes. Pass the value as an argument of the command"

_STAMPED_FUNCTIONS = ("random", "randomblob", "current_date", "current_time", "current_timestamp")
_HOST_FUNCTIONS = ("total_changes", "sqlite_version", "sqlite_source_id")

# Comments, texts and quoted names.
QUOTED = re.compile(r"""--[^\n]*|/\*.*?\*/|'(?:[^']|'')*'|"[^"]*"|`[^`]*`|\[[^\]]*\]""", re.DOTALL)
_CLOCK_WORDS = ("'now'", "'localtime'", "'utc'")
_NEEDS_STAMP = (
    r"\bCURRENT_(DATE|TIME|TIMESTAMP)\b|\brandom(blob)?(?=\s*\()",
    r"\b(date|time|datetime|julianday|unixepoch)\s*\(\s*\)|\bstrftime\s*\(\s*(''|\?)\s*\)",
    r"\b(date|time|datetime|julianday|unixepoch|strftime|timediff)\s*\([^()]*'\w+'",
)
_SCHEMA_CHANGE = re.compile(r"[;\s]*(CREATE|ALTER|DROP)\b", re.IGNORECASE)
# Where an expression begins that SQLite evaluates again later, and expects to be constant.
_CONSTANT_EXPRESSION = re.compile(
    r"^CREATE\s+(UNIQUE\s+)?INDEX\b|\b(CHECK|AS)\s*\((?!\s*SELECT)", re.IGNORECASE
)
_DEFINES_TABLE = re.compile(r"(CREATE|ALTER)\s+(TABLE|(UNIQUE\s+)?INDEX)\b", re.IGNORECASE)
_DATE_CALL = re.compile(r"\b(date|time|datetime|julianday|unixepoch|strftime|timediff)\s*\(", re.IGNORECASE)
_PARAMETER = re.compile(r"[:@$?]((?:[\w$]|[^\x00-\x7f])+)")
# `optimize` is a function of FTS4.
_WRITES = re.compile(r"\b(insert|update|delete|replace\s+into)\b|\boptimize\s*\(")
_DEFERRED = r"\bINITIALLY\s+DEFERRED\b"
_DEFERS_KEYS = re.compile(r"\binitially\W+deferred\b|^pragma\s+defer_foreign_keys\s*[=(]")
_DEFER_PRAGMA = re.compile(r"""pragma\s+defer_foreign_keys\s*[=(]\s*['"]?(\w+)['"]?\s*\)?[;\s]*""")
_COUNTER_CALL = re.compile(r"\b(last_insert_rowid|changes)\W*\(", re.IGNORECASE)
_BREAKS_TRANSACTION = (
    (r"\b(OR\s|CONFLICT\s|RAISE\s*\()\s*ROLLBACK\b", "it would undo earlier commands too. Use ABORT"),
    (_DEFERRED, "it would be checked only {when}. Leave it out"),
    (r"^VACUUM\b", "it would commit. Set PRAGMA auto_vacuum = FULL in the method `configure`"),
)
_TRANSACTION_CONTROL = re.compile(
    r"(BEGIN(\s+(DEFERRED|IMMEDIATE|EXCLUSIVE))?|COMMIT|END)(\s+TRANSACTION)?|"
    r"PRAGMA\s+(defer_)?foreign_keys\s*=\s*(\w+|'')",
    re.IGNORECASE,
)

# Pragmas that the node depends on: the values that `configure` may set, and the reason.
_REQUIRED_PRAGMAS = {
    "journal_mode": (("wal",), "the node needs WAL for concurrent reads, and to copy the database"),
    "locking_mode": (("normal",), "a second connection copies the database"),
    "synchronous": (("normal", "full", "extra", "1", "2", "3"), "a power failure could corrupt the database"),
    "query_only": ((), "commands must be able to write"),
}


def commit_advice() -> str:
    """Returns why a program cannot end a transaction itself."""
    return _LEGACY_COMMIT_ADVICE if context.mode == "apply" and context.stamp is None else _COMMIT_ADVICE


def refused_setting(pragma: str, value: str) -> str:
    """Returns why `configure` must not set a pragma, or "". Both arguments are in lower case."""
    allowed, reason = _REQUIRED_PRAGMAS.get(pragma, ((value,), ""))
    return "" if value in allowed else f"PRAGMA {pragma} = {value} is refused: {reason}"


def is_transaction_control(sql: str) -> bool:
    """Whether a statement only begins or commits, or switches foreign keys. Dumps and scripts that rebuild
    tables have those, and the node does the same around them."""
    return _TRANSACTION_CONTROL.fullmatch(_strip_literals(sql).rstrip("; \t\n")) is not None


def refused_action(
    action: int,
    first: str | None,
    second: str | None,
    schema: str | None,
    *,
    is_command: bool,
    has_stamp: bool = False,
    is_compared: bool = False,
) -> str:
    """Returns why SQLite must not do something, or "". The first arguments are those of an authorizer.
    `is_compared` says that every replica runs the command, so the text must never change."""
    name = (first or "").lower()
    if action == sqlite3.SQLITE_TRANSACTION:
        return f"{first} is refused: {commit_advice()}"
    if action == sqlite3.SQLITE_SAVEPOINT and (
        not is_command or (second or "").lower().startswith(NODE_TABLE)
    ):
        return f"the savepoint {second} is refused: {commit_advice()}"
    if action == sqlite3.SQLITE_ATTACH or (action == sqlite3.SQLITE_INSERT and schema == "temp"):
        return "temporary and attached tables are refused: no snapshot would contain them"
    if action == sqlite3.SQLITE_PRAGMA:
        return refused_pragma(first or "", second, is_compared=is_compared)
    if action == sqlite3.SQLITE_FUNCTION:
        differs = second in _HOST_FUNCTIONS or (second in _STAMPED_FUNCTIONS and not has_stamp)
        return f"{second}() is refused: {_NONDETERMINISM_ADVICE}" if is_command and differs else ""
    is_ours = name == NODE_TABLE or (action == sqlite3.SQLITE_ALTER_TABLE and second == NODE_TABLE)
    return f"the table {NODE_TABLE} belongs to the node" if is_ours and action != sqlite3.SQLITE_READ else ""


@functools.lru_cache(maxsize=256)
def refused_text(sql: str, *, has_stamp: bool, can_defer: bool) -> str:
    """Returns why a command must not run this statement, or ""."""
    stripped = _strip_literals(sql)
    if not has_stamp and (found := _find_stamp_use(stripped)):
        return f"{found} is refused: {_NONDETERMINISM_ADVICE}"
    for start, end in _constant_expressions(stripped):
        if found := _find_stamp_use(stripped[start:end]):
            return f"{found} is refused: an index, a CHECK or a generated column must not change over time"
    for pattern, reason in _BREAKS_TRANSACTION:
        if (match := re.search(pattern, stripped, re.IGNORECASE)) and not (
            can_defer and pattern is _DEFERRED
        ):
            when = "after later commands" if has_stamp else "at the next snapshot"
            return f"{match[0]} is refused: {reason.format(when=when)}"
    return ""


def defer_setting(sql: str) -> bool | None:
    """Returns the value that `PRAGMA defer_foreign_keys` sets, or None for any other statement."""
    uncommented = QUOTED.sub(lambda quoted: " " if quoted[0][0] in "-/" else quoted[0], sql)
    match = _DEFER_PRAGMA.fullmatch(uncommented.strip().lower())
    return None if match is None else match[1] in ("1", "on", "true", "yes")


def reads_counters(sql: str) -> bool:
    """Whether SQL may call `last_insert_rowid()` or `changes()`, which reflect earlier statements."""
    return _COUNTER_CALL.search(sql) is not None


@functools.lru_cache(maxsize=256)
def changes_schema(sql: str) -> bool:
    """Whether a statement creates, alters or drops something."""
    return _SCHEMA_CHANGE.match(_strip_literals(sql)) is not None


class StatementKind(NamedTuple):
    """What the text of a statement reveals."""

    verb: str
    is_write: bool
    """Whether replicas must run it."""
    is_bulk: bool
    """Whether `executemany` accepts it in every version of Python."""
    copies_rows: bool
    """Whether it may be CREATE TABLE AS."""
    must_be_constant: bool
    """Whether it evaluates only indexes, CHECKs and generated columns."""
    defers_keys: bool
    """Whether it declares a deferred foreign key, or sets `defer_foreign_keys`."""
    is_savepoint: bool
    """Whether it begins, releases or rolls back a savepoint."""
    is_plain_change: bool
    """Whether it changes only rows, and cannot tell where its command began."""


@functools.lru_cache(maxsize=256)
def classify(sql: str) -> StatementKind:
    """Analyzes a statement."""
    stripped = _strip_literals(sql).lower().lstrip("; \t\r\n\f\ufeff")
    verb = re.split(r"\W", stripped, maxsplit=1)[0]
    is_query = verb in ("select", "values", "with") and not _WRITES.search(stripped)
    is_change = sql.lstrip(" \t\r\n")[:6].lower() in ("insert", "update", "delete", "replac")
    return StatementKind(
        verb,
        is_write=not is_query and verb not in ("", "explain", "pragma"),
        is_bulk=is_change and "returning" not in stripped,
        copies_rows=bool(re.match(r"create\s+table\b[^(]*\bas\b", stripped)),
        must_be_constant=bool(re.match(r"alter\b|reindex\b|create\s+(unique\s+)?index\b", stripped)),
        defers_keys=bool(_DEFERS_KEYS.search(stripped)),
        is_savepoint=verb in ("savepoint", "release", "rollback"),
        is_plain_change=verb in ("insert", "update", "delete", "replace", "with") and not reads_counters(sql),
    )


@functools.lru_cache(maxsize=256)
def parameter_names(sql: str) -> tuple[str, ...]:
    """Returns the keys that a statement reads from a dictionary of parameters."""
    return tuple(dict.fromkeys(_PARAMETER.findall(_strip_literals(sql))))


def constant_date_arguments(definition: str) -> Iterator[str]:
    """Yields the argument list of each date function in an index, CHECK or generated column."""
    masked = QUOTED.sub(lambda quoted: " " * len(quoted[0]), definition)
    for start, end in _constant_expressions(masked):
        for call in _DATE_CALL.finditer(masked, start, end):
            yield definition[call.end() : _end_of_parenthesis(masked, call.end()) - 1]


def _find_stamp_use(stripped: str) -> str:
    matches = (re.search(pattern, stripped, re.IGNORECASE) for pattern in _NEEDS_STAMP)
    return next((match[0] for match in matches if match), "")


def _constant_expressions(stripped: str) -> Iterator[tuple[int, int]]:
    """Locates indexes, CHECKs and generated columns. SQLite rejects 'now' there, but not in overrides."""
    if not _DEFINES_TABLE.match(stripped):
        return
    for start in _CONSTANT_EXPRESSION.finditer(stripped):
        yield start.end(), _end_of_parenthesis(stripped, start.end())


def _end_of_parenthesis(stripped: str, inside: int) -> int:
    end = inside
    depth = 1
    while end < len(stripped) and depth:
        depth += (stripped[end] == "(") - (stripped[end] == ")")
        end += 1
    return end


def _strip_literals(sql: str) -> str:
    """Returns a statement without its comments and texts."""
    return QUOTED.sub(_blank_literal, sql).strip()


def _blank_literal(quoted: re.Match[str]) -> str:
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

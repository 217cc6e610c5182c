"""Hashes the rows that a command changes at level 5, and the whole database for simulations.

Python's `sqlite3` has neither sessions nor update hooks, so temporary triggers copy each changed row to a
temporary table. They call Python only for large values, because each call has to wait for the GIL.

The change hash is stored in the log, so it must not vary with the version of SQLite or of this package.
Versions of SQLite parse and sum the last digits of a real number differently, so there are two hashes: one
with those digits, and one without.
"""

from __future__ import annotations

import abc
import contextlib
import functools
import hashlib
import re
import sqlite3
import zlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raft_py._sql.rules import NODE_TABLE

_CHANGES = f"{NODE_TABLE}_changes"
_CHECKSUM = f"{NODE_TABLE}_checksum"
_PAGE_ROWS = 1000
# Keeps expressions below SQLite's depth limit of 1000.
_COLUMNS_PER_ROW = 200
# The tables behind a text or spatial index. Their layout depends on when SQLite flushed.
_INDEX_SUFFIXES = (
    "data",
    "idx",
    "docsize",
    "config",
    "segments",
    "segdir",
    "stat",
    "node",
    "parent",
    "rowid",
)

# The exact value of a real number, which follows its rounded text.
_EXACT_REAL = re.compile(rb"\x1f-?\d+ -?\d+\x1f")
_TOKEN = re.compile(r"""'(?:[^']|'')*'|--[^\n]*|/\*.*?\*/|\w+|[^\s"`\[\]]""", re.DOTALL)
# The column types that CREATE TABLE AS writes. Versions of SQLite choose them differently.
_DERIVED_TYPES = ("int", "num", "real", "text")

RunSql = Callable[..., list[Any]]


class ChangeHash(NamedTuple):
    """Two 32-bit hashes of the rows that a command has changed."""

    rounded: int = 0
    """Real numbers count with 12 significant digits."""
    exact: int = 0

    def plus(self, number: int) -> ChangeHash:
        """Adds a number to both."""
        return self.combine(ChangeHash(number, number))

    def combine(self, other: ChangeHash) -> ChangeHash:
        """Returns the hash of both sets of changes."""
        return ChangeHash((self.rounded + other.rounded) % (1 << 32), (self.exact + other.exact) % (1 << 32))


class ChangeTriggers(abc.ABC):
    """Triggers that copy changed rows. A connection has those of one subclass at a time."""

    def __init__(self, run: RunSql) -> None:
        self._run = run
        self._is_installed = False
        # Whether a rollback can undo the creation or removal of the triggers.
        self._is_uncommitted = False

    def install(self) -> None:
        """Creates the triggers for the current schema, unless they exist."""
        if self._is_installed:
            return
        self.uninstall()
        self._create_triggers()
        self._is_installed = True

    @abc.abstractmethod
    def _create_triggers(self) -> None:
        """Their names must begin with that of the node's table."""

    def uninstall(self) -> None:
        """Removes the triggers, which would prevent some schema changes."""
        self._is_installed = False
        self._is_uncommitted = True
        for (name,) in self._run("SELECT name FROM sqlite_temp_master WHERE type = 'trigger'"):
            if name.startswith(NODE_TABLE):
                self._run(f"DROP TRIGGER temp.{name}")

    def on_rollback(self) -> None:
        """Notes a rollback of the transaction or of a savepoint."""
        self._is_installed &= not self._is_uncommitted

    def on_commit(self) -> None:
        """Notes a commit."""
        self._is_uncommitted = False


class ChangeTracker(ChangeTriggers):
    """Computes the hash in an `OutcomeRecord`."""

    def __init__(self, connection: sqlite3.Connection, run: RunSql) -> None:
        super().__init__(run)
        sqlite3.Connection.create_function(connection, _CHECKSUM, 1, zlib.crc32, deterministic=True)

    def _create_triggers(self) -> None:
        self._run(f"CREATE TEMP TABLE IF NOT EXISTS {_CHANGES} (row)")
        tables, _ = user_tables(self._run)
        for number, table in enumerate(tables):
            columns = _columns(self._run, table)
            for event, row in (("INSERT", "new"), ("UPDATE", "new"), ("DELETE", "old")):
                self._run(
                    f"CREATE TEMP TRIGGER {NODE_TABLE}_{event}_{number} AFTER {event} "
                    f"ON main.{quote_name(table)} BEGIN {_copy_row(f'{event} {table}', row, columns)} END"
                )

    def take_hash(self) -> ChangeHash:
        """Returns the hash of the changes since the last call. Their order depends on the query planner, and
        does not count."""
        rounded = 0
        exact = 0
        first = 1
        count = _PAGE_ROWS
        while count == _PAGE_ROWS:
            ((count, rows),) = self._run(
                f"SELECT count(*), CAST(group_concat(row, char(30)) AS BLOB) FROM temp.{_CHANGES} "
                "WHERE rowid >= ? AND rowid < ?",
                first,
                first + _PAGE_ROWS,
            )
            rows = rows or b""
            page = _sum_rows(rows)
            exact += page
            rounded += _sum_rows(_EXACT_REAL.sub(b"", rows)) if b"\x1f" in rows else page
            first += count
        if first > 1:
            self._run(f"DELETE FROM temp.{_CHANGES}")
        return ChangeHash(rounded % (1 << 32), exact % (1 << 32))


def hash_schema(run: RunSql) -> ChangeHash:
    """Hashes the definitions in the schema, with their defaults and constraints."""
    ordinary, virtual = user_tables(run)
    # SQLite itself defines the table with the text of an FTS table.
    defined = {*ordinary, *virtual} - {f"{name}_content" for name in virtual}
    rounded = exact = 0
    for kind, name, sql in run("SELECT type, name, sql FROM sqlite_master WHERE sql NOT NULL"):
        if kind == "table" and name not in defined:
            continue
        definition = _hash_definition(sql)
        rounded += definition.rounded
        exact += definition.exact
    return ChangeHash(rounded, exact)


@functools.lru_cache(maxsize=4096)
def _hash_definition(sql: str) -> ChangeHash:
    words = _words(sql)
    untyped = [word for word in words if word not in _DERIVED_TYPES]
    return ChangeHash(zlib.crc32(" ".join(untyped).encode()), zlib.crc32(" ".join(words).encode()))


def _words(sql: str) -> list[str]:
    """Splits SQL without its layout, comments and quotes, which vary with the version of SQLite that renamed
    a table or column."""
    tokens = (token for token in _TOKEN.findall(sql) if not token.startswith(("--", "/*")))
    return [token[1:-1] if token[0] == "'" else token.lower() for token in tokens]


def hash_database(run: RunSql) -> int:
    """Returns 64 bits that depend on all rows."""
    digest = hashlib.blake2b(digest_size=8)
    counters = [name for (name,) in run("SELECT name FROM sqlite_master WHERE name = 'sqlite_sequence'")]
    for table in user_tables(run)[0] + counters:
        rows = sorted(map(repr, run(f"SELECT * FROM {quote_name(table)}")))
        digest.update(repr((table, rows)).encode())
    return int.from_bytes(digest.digest(), "little")


def _sum_rows(rows: bytes) -> int:
    return sum(map(zlib.crc32, rows.split(b"\x1e")))


def user_tables(run: RunSql) -> tuple[list[str], list[str]]:
    """Returns the ordinary and the virtual tables. The ordinary ones include the text of FTS tables."""
    tables = run("SELECT name, rootpage FROM sqlite_master WHERE type = 'table' ORDER BY name")
    virtual = [name for name, root in tables if not root]
    skipped = {NODE_TABLE, *(f"{name}_{suffix}" for name in virtual for suffix in _INDEX_SUFFIXES)}
    ordinary = [name for name, root in tables if root and name not in skipped]
    return [name for name in ordinary if not name.startswith("sqlite_")], virtual


def rowid_name(run: RunSql, table: str) -> str:
    """Returns a name under which queries can read a table's row ID, or ""."""
    columns = {name.lower() for (name,) in run("SELECT name FROM pragma_table_xinfo(?, 'main')", table)}
    for name in (it for it in ("rowid", "_rowid_", "oid") if it not in columns):
        with contextlib.suppress(sqlite3.OperationalError):  # WITHOUT ROWID
            run(f"SELECT {name} FROM main.{quote_name(table)} LIMIT 0")
            return name
    return ""


def _columns(run: RunSql, table: str) -> list[str]:
    return [name for (name,) in run("SELECT name FROM pragma_table_info(?, 'main') ORDER BY cid", table)]


def _copy_row(label: str, row: str, columns: list[str]) -> str:
    """Returns the body of a trigger."""
    values = [_as_text(f"{row}.{quote_name(column)}") for column in columns]
    chunks = (values[at : at + _COLUMNS_PER_ROW] for at in range(0, len(values), _COLUMNS_PER_ROW))
    texts = (" || ',' || ".join([str(zlib.crc32(label.encode())), *chunk]) for chunk in chunks)
    return " ".join(f"INSERT INTO {_CHANGES} VALUES ({text});" for text in texts)


def _as_text(value: str) -> str:
    # Printing all digits would depend on the platform. The integer part and the scaled fraction do not.
    fraction = f"({value} - CAST({value} AS INTEGER)) * {1 << 62}"
    real = f"printf('%.11e\x1f%d %d\x1f', {value}, CAST({value} AS INTEGER), CAST({fraction} AS INTEGER))"
    return (
        f"CASE WHEN typeof({value}) = 'real' THEN {real} "
        f"WHEN length({value}) > 4096 THEN {_CHECKSUM}(CAST({value} AS BLOB)) ELSE quote({value}) END"
    )


def quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'

"""Hashes what the statements of a record change: rows with their row IDs and exact values, and the schema.

Temporary triggers copy each changed row, as in `_sql/change_hash.py`. The hash is stored in the log, so it
must not vary with the version of SQLite or of this package. It therefore leaves out the pages of text and
spatial indexes, and the statistics of ANALYZE.

A schema change removes the triggers, and SQLite would parse them all again at each ALTER TABLE. So a table
gets its triggers only before a statement writes to it.
"""

from __future__ import annotations

import contextlib
import operator
import re
import sqlite3
import struct
import zlib
from collections.abc import Callable

from raft_py._sql.change_hash import ChangeTriggers, RunSql, hash_schema, quote_name, rowid_name
from raft_py._sql.functions import HAS_READ_CLOCK, NOW_IS_REFUSED
from raft_py._sql.rules import NODE_TABLE, constant_date_arguments, reads_counters

_ROWS = f"{NODE_TABLE}_rows"
_BOXES = f"{NODE_TABLE}_boxes"
_CHECKSUM = f"{NODE_TABLE}_value_checksum"
_PAGE_ROWS = 1000
# Keeps expressions below SQLite's depth limit, and a page below its length limit.
_COLUMNS_PER_ROW = 100
_MODULE = re.compile(r"\bUSING\W+(fts5|fts|rtree|geopoly)", re.IGNORECASE)
_RTREE_PAGES = ("node", "parent", "rowid")
_INDEX_PAGES = {
    "fts5": ("data", "idx", "config"),
    "fts": ("segments", "segdir", "stat"),
    "rtree": _RTREE_PAGES,
    "geopoly": _RTREE_PAGES,
}
# The value of `hidden` in `table_xinfo` for a column that is computed at each read.
_VIRTUAL_COLUMN = 2
# Analyzing this many statements takes about as long as creating the triggers of one table.
_STATEMENTS_PER_TABLE = 8

FindTargets = Callable[[str], "set[str] | None"]
"""Returns the tables that a statement can write, also through triggers and foreign keys. None if unknown."""


class StatementHasher(ChangeTriggers):
    """The triggers of one connection, and the hash of the running command."""

    def __init__(self, connection: sqlite3.Connection, run: RunSql, find_targets: FindTargets) -> None:
        super().__init__(run)
        self._find_targets = find_targets
        self._untracked: set[str] = set()
        """The tables that have no triggers yet."""
        self._analyzed: set[str] = set()
        """Statements that write to none of those."""
        sqlite3.Connection.create_function(connection, _CHECKSUM, 1, _checksum, deterministic=True)
        self._reads_counters: bool | None = None
        self._final_queries: list[str] = []
        """They copy what triggers cannot, at the end of a command."""
        self._hashed_rows = 0
        """How many copied rows belong to earlier commands. Deleting them each time would be slower."""
        self._has_rolled_back = False

    def begin_command(self) -> None:
        """Starts another hash. The triggers must be installed."""
        self._sum = 0
        self.has_changed_schema = False
        if self._has_rolled_back or self._hashed_rows >= _PAGE_ROWS:
            self._run(f"DELETE FROM temp.{_ROWS}")
            self._hashed_rows = 0
            self._has_rolled_back = False

    def on_rollback(self) -> None:
        """Notes a rollback of the transaction or of a savepoint."""
        super().on_rollback()
        self._has_rolled_back = True

    def track(self, sql: str) -> None:
        """Creates the triggers that a writing statement needs."""
        self.install()
        if not self._untracked or sql in self._analyzed:
            return
        self._analyzed.add(sql)
        is_worthwhile = len(self._analyzed) <= _STATEMENTS_PER_TABLE * len(self._untracked)
        targets = self._find_targets(sql) if is_worthwhile else None
        tables = set(self._untracked)
        if targets is not None and not targets & self._unknown_modules:
            shadow_prefixes = tuple(f"{table}_" for table in targets & self._virtual)
            tables = {table for table in tables if table in targets or table.startswith(shadow_prefixes)}
        for table in sorted(tables):
            self._is_installed = False
            self._is_uncommitted = True
            self._track_table(table)
            self._refuse_now(table)
            self._untracked.remove(table)
            self._is_installed = True

    def has_virtual_tables(self) -> bool:
        """Whether the schema has any. The triggers must be installed."""
        return bool(self._virtual)

    def schema_reads_counters(self) -> bool:
        """Whether a trigger, view or default may call `last_insert_rowid()` or `changes()`."""
        self.install()
        if self._reads_counters is None:
            definitions = self._run("SELECT sql FROM sqlite_master WHERE sql NOT NULL")
            self._reads_counters = any(reads_counters(sql) for (sql,) in definitions)
        return self._reads_counters

    def end_command(self) -> None:
        """Adds what triggers cannot see."""
        if self.has_changed_schema:
            self._sum += hash_schema(self._run).exact
        self.install()
        for sql in self._final_queries:
            self._run(sql)
        if self._has_rtree or self.has_changed_schema:
            self._run(f"DELETE FROM temp.{_BOXES}")

    def take_hash(self) -> int:
        """Returns the sum of the hashes of the commands that have ended since `begin_command`. The order of
        rows depends on the query plan, and does not count."""
        self._hashed_rows = self._add_rows(f"temp.{_ROWS}", "rowid", "row", self._hashed_rows)
        return self._sum % (1 << 64)

    def table_names(self) -> set[str]:
        """Returns the names of all tables."""
        return {name for (name,) in self._run("SELECT name FROM sqlite_master WHERE type = 'table'")}

    def add_new_table(self, table: str) -> None:
        """Adds the rows of CREATE TABLE AS, which no trigger sees."""
        if rowid := rowid_name(self._run, table):
            for text in _row_texts(table, [rowid], self._columns(table)):
                self._add_rows(f"main.{quote_name(table)}", rowid, text)

    def _add_rows(self, table: str, rowid: str, text: str, skip: int = 0) -> int:
        """Adds a table whose row IDs count from 1, and returns its size. Fetching the rows one by one would
        wait for the GIL each time."""
        sql = f"SELECT CAST(group_concat({text}, ';') AS BLOB) FROM {table} WHERE {rowid} BETWEEN ? AND ?"
        end = skip
        count = _PAGE_ROWS
        while count == _PAGE_ROWS and (page := self._run(sql, end + 1, end + _PAGE_ROWS)[0][0]):
            checksums = list(map(zlib.crc32, page.split(b";")))
            # Squares, because a CRC is linear: a plain sum can miss two rows that have swapped a value.
            self._sum += sum(map(operator.mul, checksums, checksums))
            count = len(checksums)
            end += count
        return end

    def _create_triggers(self) -> None:
        self._run(f"CREATE TEMP TABLE IF NOT EXISTS {_ROWS} (row)")
        self._run(f"CREATE TEMP TABLE IF NOT EXISTS {_BOXES} (tree, id)")
        self._final_queries = []
        self._trigger_count = 0
        self._has_rtree = False
        tables = self._run("SELECT name, rootpage, sql FROM sqlite_master WHERE type = 'table'")
        self._reads_counters = None
        self._untracked = set()
        self._analyzed = set()
        self._virtual = {table for table, root, _ in tables if not root}
        self._unknown_modules = set(self._virtual)
        skipped = {NODE_TABLE}
        for table, root, sql in tables:
            if not root and (module := _MODULE.search(sql)):
                self._unknown_modules.remove(table)
                pages = _INDEX_PAGES[module[1].lower()]
                skipped.update(f"{table}_{suffix}" for suffix in pages)
                if pages is _RTREE_PAGES:
                    self._has_rtree = True
                    self._track_rtree(table)
        for table, root, _ in tables:
            if root and table not in skipped and not table.startswith("sqlite_"):
                self._untracked.add(table)
            elif table == "sqlite_sequence":
                (text,) = _row_texts(table, [], ["name", "seq"])
                self._final_queries.append(f"INSERT INTO temp.{_ROWS} SELECT {text} FROM main.{table}")

    def _create_trigger(self, event: str, table: str, body: str, when: str = "1") -> None:
        self._trigger_count += 1
        try:
            self._run(
                f"CREATE TEMP TRIGGER {NODE_TABLE}_{self._trigger_count} {event} "
                f"ON main.{quote_name(table)} WHEN {when} BEGIN {body}; END"
            )
        except sqlite3.OperationalError as error:
            if "shadow tables" not in str(error):  # SQLITE_DBCONFIG_DEFENSIVE allows no triggers on them.
                raise

    def _track_table(self, table: str) -> None:
        columns = self._columns(table)
        rowid = rowid_name(self._run, table)
        for event, rows in (("INSERT", ["new"]), ("UPDATE", ["old", "new"]), ("DELETE", ["old"])):
            values = [f"{rows[-1]}.{column}" for column in columns]
            if not rowid and event == "UPDATE":
                values[:0] = [f"old.{column}" for column in self._columns(table, "pk")]
            texts = _row_texts(f"{event} {table}", [f"{row}.{rowid}" for row in rows if rowid], values)
            body = "; ".join(f"INSERT INTO {_ROWS} VALUES ({text})" for text in texts)
            self._create_trigger(f"AFTER {event}", table, body)

    def _track_rtree(self, table: str) -> None:
        """Notes the IDs of changed entries, but not of those that only move to another page."""
        ids = f"{table}_rowid"
        tree = zlib.crc32(table.encode())
        is_new = f"NOT EXISTS (SELECT 1 FROM {quote_name(ids)} WHERE rowid = new.rowid)"
        for event, row, when in (
            ("BEFORE INSERT", "new", is_new),
            ("AFTER INSERT", "new", "new.nodeno IS NULL"),
            ("AFTER DELETE", "old", "1"),
        ):
            self._create_trigger(event, ids, f"INSERT INTO {_BOXES} VALUES ({tree}, {row}.rowid)", when)
        self._final_queries += [
            f"INSERT INTO temp.{_ROWS} SELECT {text} FROM temp.{_BOXES} AS box "
            f"LEFT JOIN main.{quote_name(table)} AS entry ON entry.rowid = box.id WHERE box.tree = {tree}"
            for text in _row_texts(table, ["box.id"], [f"entry.{name}" for name in self._columns(table)])
        ]

    def _refuse_now(self, table: str) -> None:
        """Rejects a row that passes 'now' to a date function in an index, CHECK or generated column. SQLite
        does that only for its own date functions."""
        definitions = self._run("SELECT sql FROM sqlite_master WHERE tbl_name = ? AND sql NOT NULL", table)
        for arguments in sorted({it for (sql,) in definitions for it in constant_date_arguments(sql)}):
            row = ", ".join(f"new.{column} AS {column}" for column in self._columns(table, "1"))
            condition = f"AS {quote_name(table)} WHERE 'now' COLLATE NOCASE IN ({arguments})"
            with contextlib.suppress(sqlite3.OperationalError):  # The arguments need more than the columns.
                self._run(f"SELECT 1 FROM (SELECT {row} FROM {quote_name(table)} AS new LIMIT 0) {condition}")
                message = NOW_IS_REFUSED.replace("'", "''")
                body = f"SELECT RAISE(ABORT, '{message}') FROM (SELECT {row}) {condition}"
                for event in ("AFTER INSERT", "AFTER UPDATE"):
                    self._create_trigger(event, table, body, f"{HAS_READ_CLOCK}()")

    def _columns(self, table: str, condition: str = f"hidden != {_VIRTUAL_COLUMN}") -> list[str]:
        sql = f"SELECT name FROM pragma_table_xinfo(?, 'main') WHERE {condition} ORDER BY cid"
        return [quote_name(name) for (name,) in self._run(sql, table)]


def _row_texts(label: str, rowids: list[str], values: list[str]) -> list[str]:
    """Returns the expressions that describe a row: one, unless it has many columns."""
    texts = []
    for at in range(0, len(values), _COLUMNS_PER_ROW):
        chunk = values[at : at + _COLUMNS_PER_ROW]
        pattern = f"{zlib.crc32(f'{label} {at}'.encode()):x}" + ",%d" * len(rowids) + ",%s" * len(chunk)
        texts.append(f"printf('{pattern}', {', '.join([*rowids, *map(_as_text, chunk)])})")
    return texts


def _as_text(value: str) -> str:
    # Printed digits depend on the platform. In this range, the integer part and scaled fraction are exact.
    whole = f"CAST({value} AS INTEGER)"
    real = (
        f"CASE WHEN abs({value}) BETWEEN 1.0 / 1024 AND {1 << 62} OR {value} = 0 "
        f"THEN printf('%d.%d', {whole}, CAST(({value} - {whole}) * {1 << 62} AS INTEGER)) "
        f"ELSE 'r' || {_CHECKSUM}({value}) END"
    )
    data = f"CAST({value} AS BLOB)"
    content = f"CASE WHEN length({data}) > 4096 THEN '#' || {_CHECKSUM}({data}) ELSE hex({value}) END"
    return (
        f"CASE typeof({value}) WHEN 'integer' THEN {value} WHEN 'text' THEN 't' || {content} "
        f"WHEN 'real' THEN {real} WHEN 'blob' THEN 'b' || {content} ELSE '' END"
    )


def _checksum(value: float | bytes) -> int:
    return zlib.crc32(value if isinstance(value, bytes) else struct.pack("<d", value))

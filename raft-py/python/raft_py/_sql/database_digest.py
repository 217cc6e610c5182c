"""Hashes the schema and all rows of a snapshot's database, for the comparison with its replicas.

Intact replicas must agree, also with different versions of SQLite and of this package. So the digest leaves
out the order of rows, implicit row IDs, indexes, statistics, and the last bits of real numbers, which
versions of SQLite parse and sum differently.

SQLite concatenates pages of rows, because fetching each row would wait for the GIL.
"""

from __future__ import annotations

import operator
import sqlite3
import zlib
from collections.abc import Iterator
from typing import Any

from raft_py._sql.change_hash import hash_schema, quote_name, rowid_name, user_tables
from raft_py._sql.rules import NODE_TABLE

_CHECKSUM = f"{NODE_TABLE}_digest_checksum"
_PAGE_ROWS = 1000
# These keep expressions below SQLite's depth limit, and a page small.
_COLUMNS_PER_ROW = 50
_MAX_VALUE_BYTES = 4096
_ROUNDED_BITS = 20
_MIN_ROWID, _MAX_ROWID = -(1 << 63), (1 << 63) - 1


def digest_database(connection: sqlite3.Connection) -> int:
    """Returns 64 bits."""
    connection.row_factory = None
    connection.text_factory = str
    connection.create_function(_CHECKSUM, 1, zlib.crc32, deterministic=True)

    def run(sql: str, *parameters: Any) -> list[Any]:
        return connection.execute(sql, parameters).fetchall()

    digest = hash_schema(run).rounded
    for table in user_tables(run)[0]:
        columns = run("SELECT name, hidden FROM pragma_table_xinfo(?, 'main') ORDER BY cid", table)
        stored = [quote_name(name) for name, is_generated in columns if not is_generated]
        rowid = rowid_name(run, table)
        for first in range(0, len(stored), _COLUMNS_PER_ROW):
            text = " || ',' || ".join(map(_as_text, stored[first : first + _COLUMNS_PER_ROW]))
            weight = zlib.crc32(f"{table} {first}".encode()) | 1
            for page in _pages(connection, f"main.{quote_name(table)}", rowid, text):
                checksums = list(map(zlib.crc32, page.split(b"\x1e")))
                # Squares, because a CRC is linear. The count covers empty texts, whose checksum is 0.
                digest += weight * (len(checksums) + sum(map(operator.mul, checksums, checksums)))
    return digest % (1 << 64)


def _pages(connection: sqlite3.Connection, table: str, rowid: str, text: str) -> Iterator[bytes]:
    page = "CAST(group_concat(text, char(30)) AS BLOB)"
    if not rowid:
        rows = f"SELECT row_number() OVER () / {_PAGE_ROWS} AS page, {text} AS text FROM {table}"
        yield from (it for (it,) in connection.execute(f"SELECT {page} FROM ({rows}) GROUP BY page"))
        return
    rows = f"SELECT {rowid} AS id, {text} AS text FROM {table} WHERE {rowid} >= ? ORDER BY 1"
    sql = f"SELECT max(id), {page} FROM ({rows} LIMIT {_PAGE_ROWS})"
    last = _MIN_ROWID - 1
    while last < _MAX_ROWID:
        ((last, found),) = connection.execute(sql, (last + 1,)).fetchall()
        if last is None:
            return
        yield found


def _as_text(value: str) -> str:
    """Returns an expression that is never NULL or empty. A number equals its text, because the type of an
    added column's default depends on the version of SQLite."""
    # Veltkamp's splitting rounds with exact arithmetic. Printed digits would depend on the platform.
    scaled = f"{value} * {(1 << _ROUNDED_BITS) + 1}"
    rounded = f"coalesce({scaled} - ({scaled} - {value}), {value})"
    fraction = f"CAST(({rounded} - CAST({rounded} AS INTEGER)) * {1 << 62} AS INTEGER)"
    real = f"CAST({rounded} AS INTEGER) || coalesce('.' || nullif({fraction}, 0), '')"
    data = f"CAST({value} AS BLOB)"
    return (
        f"CASE typeof({value}) WHEN 'integer' THEN {value} WHEN 'null' THEN '-' WHEN 'real' THEN {real} "
        f"ELSE CASE WHEN length({data}) > {_MAX_VALUE_BYTES} THEN '#' || {_CHECKSUM}({data}) "
        f"WHEN typeof({value}) = 'blob' THEN 'x' || hex({value}) "
        f"ELSE coalesce(nullif({value} COLLATE BINARY, ''), '\"') END END"
    )

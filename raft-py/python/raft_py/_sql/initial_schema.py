"""Runs `Database.tables`, which may be a dump from `sqlite3 .dump` or `iterdump()`.

A dump does not create a virtual table, such as an FTS index. It writes the table's definition into
`sqlite_master`, and then restores the ordinary tables that hold its data.
"""

from __future__ import annotations

import re
import sqlite3

from raft_py._sql.rules import statements
from raft_py._sql.writer import Writer

_WRITABLE_SCHEMA = re.compile(r"\s*PRAGMA\s+writable_schema\s*=", re.IGNORECASE)
_INSERT = re.compile(r"""\s*INSERT\s+INTO\s+("(?:[^"]|"")*"|\w+)""", re.IGNORECASE)


def load_script(writer: Writer, script: str) -> None:
    """Runs the statements of a script, within a command."""
    virtual_tables: set[str] = set()
    for statement in statements(script):
        insert = _INSERT.match(statement)
        table = insert[1].removeprefix('"').removesuffix('"').replace('""', '"') if insert else None
        if table in ("sqlite_master", "sqlite_schema"):
            writer.run_internal("PRAGMA writable_schema = ON")
            writer.run_internal(statement)
            writer.run_internal("PRAGMA writable_schema = OFF")
            ((name,),) = writer.run_internal(
                "SELECT name FROM sqlite_master WHERE rowid = last_insert_rowid()"
            )
            virtual_tables.add(name)
        # `iterdump` also lists a virtual table's rows, which the ordinary tables already contain.
        elif table not in virtual_tables and not _WRITABLE_SCHEMA.match(statement):
            writer.execute(sqlite3.Cursor.execute, statement, ())
    if virtual_tables:
        writer.run_internal("PRAGMA writable_schema = RESET")  # Reloads the schema.

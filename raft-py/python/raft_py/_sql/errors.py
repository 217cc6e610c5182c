"""Translates the errors of SQL statements to exceptions for the program.

Before Python 3.11, `sqlite3` exposes no error codes, so these patterns match the text.
"""

from __future__ import annotations

import re
import sqlite3

from raft_py._errors import BadRequestError

SQLITE_ERRORS = (sqlite3.Error, sqlite3.Warning, MemoryError, OverflowError, ValueError)
_UNBOUND = re.compile("binding|parameters are of unsupported type", re.IGNORECASE)
MISSING_FUNCTION = re.compile(r"(?:no such|unknown) function: (\w+)")
_MAX_QUOTED_LENGTH = 200


class StatementError(sqlite3.OperationalError):
    """SQLite cannot run a statement of a command, for example because a column does not exist or a value is
    malformed JSON. The command is rolled back."""


def portable_error(error: Exception, refusal: str) -> Exception | None:
    """Translates refusals, constraint violations and bad parameters to the same exception on every Python."""
    if refusal:
        return sqlite3.ProgrammingError(refusal)
    if isinstance(error, sqlite3.IntegrityError):
        return sqlite3.IntegrityError(str(error))
    is_misuse = isinstance(error, (sqlite3.ProgrammingError, sqlite3.InterfaceError, ValueError))
    if isinstance(error, (OverflowError, UnicodeEncodeError)) or (is_misuse and _UNBOUND.search(str(error))):
        return BadRequestError("the number or the types of the values do not fit the SQL statement")
    return None


def with_binding_details(portable: Exception, sql: str, error: Exception) -> Exception:
    """Adds the statement and SQLite's message to an exception about parameters. Returns others unchanged."""
    if not isinstance(portable, BadRequestError):
        return portable
    return BadRequestError(
        f"{portable} {quote_statement(sql)}: {str(error)[:_MAX_QUOTED_LENGTH].rstrip('.')}. SQLite stores "
        "None, int, float, str and bytes: convert a UUID or a Decimal with str()"
    )


def with_error_code(translated: Exception, error: Exception) -> Exception:
    """Copies `sqlite_errorcode` and `sqlite_errorname`, which exist from Python 3.11 on."""
    if isinstance(translated, sqlite3.Error) and isinstance(error, sqlite3.Error):
        vars(translated).update(vars(error))
    return translated


def quote_statement(sql: str) -> str:
    """Shortens a statement for a message."""
    return f"`{' '.join(sql.split())[:_MAX_QUOTED_LENGTH]}`"


def detailed_statement_error(sql: str, error: Exception) -> StatementError:
    """Returns an exception with SQLite's own message."""
    return StatementError(f"SQLite cannot run {quote_statement(sql)}: {str(error)[:_MAX_QUOTED_LENGTH]}")

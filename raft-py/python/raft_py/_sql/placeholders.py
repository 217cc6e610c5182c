"""Binds recorded parameters on Python 3.14 or later, whose `sqlite3` refuses a sequence for placeholders with
names. A leader with an earlier Python accepts and records that."""

from __future__ import annotations

import functools
import re
from typing import Any, NamedTuple

from raft_py._sql.rules import QUOTED

# As in SQLite's tokenizer: a word can contain `$`, a name can have Tcl's forms, and a comment needs no end.
_WORD_CHARACTER = r"[\w$\x80-\U0010ffff]"
_PLACEHOLDER = rf"\?[0-9]*|[:@$#](?:{_WORD_CHARACTER}|::)+(?:\([^\s)]*\))?"
_TOKEN = re.compile(rf"{QUOTED.pattern}|/\*.*|(?P<placeholder>{_PLACEHOLDER})|{_WORD_CHARACTER}+", re.DOTALL)


class _Placeholders(NamedTuple):
    keys: tuple[str, ...]
    """The key in a dictionary for each position of a sequence, or "" if the position has no name."""
    numbered_sql: str
    """The statement with `?NUMBER` for each placeholder."""


def bindable(sql: str, rows: list[Any]) -> tuple[str, list[Any]]:
    """Returns an equivalent statement and rows of parameters that every version of Python accepts."""
    placeholders = _find_named(sql)
    if placeholders is None:
        return sql, rows
    keys = placeholders.keys
    # The text is kept if possible, because a placeholder can give its name to a column of CREATE TABLE AS.
    if all(keys) and len(set(keys)) == len(keys):
        return sql, [row if type(row) is dict else dict(zip(keys, row)) for row in rows]
    sequences = [[row[key] for key in keys] if type(row) is dict else row for row in rows]
    return placeholders.numbered_sql, sequences


@functools.lru_cache(maxsize=256)
def _find_named(sql: str) -> _Placeholders | None:
    """Numbers the placeholders as SQLite does. Returns None if all of them begin with `?`."""
    positions: dict[str, int] = {}
    count = 0

    def number(token: re.Match[str]) -> str:
        nonlocal count
        name = token["placeholder"]
        if name is None:
            return token[0]
        position = count + 1
        if name != "?":
            position = positions.setdefault(name, int(name[1:]) if name[0] == "?" else position)
        count = max(count, position)
        return f"?{position}"

    numbered_sql = _TOKEN.sub(number, sql)
    if all(name[0] == "?" for name in positions):
        return None
    first_names = {position: name for name, position in reversed(positions.items())}
    keys = tuple(first_names.get(position, "?")[1:] for position in range(1, count + 1))
    return _Placeholders(keys, numbered_sql)

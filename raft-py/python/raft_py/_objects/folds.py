"""The text of a `datetime` or `time`, with its `fold`.

When clocks go back, `fold=1` marks the second occurrence of a local time. From cluster version 9 on, the text
of such a value ends with ` fold=1`. Earlier releases refuse that text, so it is never written before.
"""

from __future__ import annotations

import re
from datetime import datetime, time, timezone

FOLD_LEVEL = 9
"""The cluster version from which values keep their `fold`."""
_SUFFIX = " fold=1"
ENCODED_FOLD = b' fold=1"}'
"""Every encoding with a `fold` contains this. Use `find`: `in` first raises and catches a TypeError."""
# Within a JSON string, quotes are escaped. A dictionary with such a key alone is encoded as `$dict`.
_ENCODED_VALUE = re.compile(rb'({"\$(?:datetime|time)":"[^"]*) fold=1"}')


def write(value: datetime | time) -> str:
    """Returns the text of a value, or raises TypeError."""
    if value.tzinfo is not None and type(value.tzinfo) is not timezone:
        raise TypeError(
            f"has a time zone of the type {type(value.tzinfo).__name__}, whose rules may differ between "
            "machines: convert it with .astimezone(timezone.utc)"
        )
    return value.isoformat() + _SUFFIX if value.fold else value.isoformat()


def read(kind: type[datetime | time], text: str) -> datetime | time:
    """Reverses `write`."""
    if text.endswith(_SUFFIX):
        return kind.fromisoformat(text.removesuffix(_SUFFIX)).replace(fold=1)
    return kind.fromisoformat(text)


def without_folds(encoded: bytes) -> bytes:
    """Returns an encoded command or query for a cluster below `FOLD_LEVEL`."""
    return _ENCODED_VALUE.sub(rb'\1"}', encoded)

"""The size limit of a query's result, and how to enforce it before the whole result is in memory."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from operator import length_hint
from typing import Any

from raft_py._errors import TooLargeError
from raft_py._objects.class_traits import SCALAR_TYPES

MAX_QUERY_RESULT_BYTES = 256 << 20
"""The longest encoded result of a query. Clients accept no longer response."""
# Many small items take far more memory than their encoding.
_MAX_ITERATOR_ITEMS = 1_000_000
_VALUE_BYTES = 8
_CONTAINER_BYTES = 24
# A value may contain itself.
_MAX_MEASURED_DEPTH = 4


def result_too_large() -> TooLargeError:
    """Returns the error for a result above the limit."""
    return TooLargeError(
        f"the result of the query has over {MAX_QUERY_RESULT_BYTES >> 20} MiB as JSON: read it in pages"
    )


def check_result_size(size: int) -> None:
    """Raises TooLargeError if a result of this many bytes is above the limit."""
    if size > MAX_QUERY_RESULT_BYTES:
        raise result_too_large()


def row_size(row: Any) -> int:
    """Estimates the encoded bytes of a sequence of numbers, strings and bytes."""
    return _CONTAINER_BYTES + _VALUE_BYTES * len(row) + sum(map(length_hint, row))


def collect_items(items: Iterable[Any]) -> list[Any]:
    """Reads an iterator, and raises TooLargeError as soon as its items are too many or too large."""
    collected: list[Any] = []
    size = 0
    for item in items:
        size += _estimated_size(item, _MAX_MEASURED_DEPTH)
        check_result_size(size)
        if len(collected) == _MAX_ITERATOR_ITEMS:
            raise TooLargeError(f"the result has over {_MAX_ITERATOR_ITEMS} items: read them in pages")
        collected.append(item)
    return collected


def _estimated_size(value: Any, depth: int) -> int:
    kind = type(value)
    if kind in SCALAR_TYPES:
        return _VALUE_BYTES + length_hint(value)
    if isinstance(value, dict):
        parts: Any = value.values()
    elif isinstance(value, (tuple, list, set, frozenset, sqlite3.Row)):
        parts = value
    elif hasattr(kind, "__dataclass_fields__"):
        parts = [getattr(value, name, None) for name in kind.__dataclass_fields__]
    else:
        parts = vars(value).values() if hasattr(kind, "__pydantic_core_schema__") else ()
    if SCALAR_TYPES.issuperset(map(type, parts)):
        return row_size(parts)
    return sum(_estimated_size(part, depth - 1) for part in parts) if depth else 0

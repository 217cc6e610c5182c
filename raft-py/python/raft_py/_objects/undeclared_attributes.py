"""Selects the attributes that a snapshot gets although their dataclass does not declare them.

Programs also keep caches there, and references to parents, neighbours and shared containers, which JSON would
copy without end. So a snapshot gets only plain data: scalars, and built-in containers that consist of plain
data. It gets each container only for one such attribute, which keeps the cost linear.
"""

from __future__ import annotations

from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

UNDECLARED_LEVEL = 9
"""The cluster version from which snapshots have them. 0.12.0 would take them for removed fields, whose
unsupported values fail a snapshot."""
_MAX_DEPTH = 32
_MAX_COPIED_LENGTH = 256
_MAX_COPIED_ITEMS = 16
_NUMBERS = frozenset({type(None), bool, int, float})
_CONVERTED = (datetime, date, time, timedelta, Decimal, UUID, Enum)
_CONTAINERS = frozenset({list, tuple, set, frozenset, dict})


def is_simple(value: Any) -> bool:
    """Whether a value is small and immutable, so that each reference can get a copy."""
    if type(value) in (tuple, frozenset):
        return len(value) <= _MAX_COPIED_ITEMS and all(map(_is_short_scalar, value))
    return _is_short_scalar(value)


def _is_short_scalar(value: Any) -> bool:
    kind = type(value)
    if kind in (str, bytes):
        return len(value) <= _MAX_COPIED_LENGTH
    return kind in _NUMBERS or issubclass(kind, _CONVERTED)


class Selection:
    """The values of undeclared attributes in one snapshot that are not simple."""

    def __init__(self) -> None:
        # Both hold the objects, which keeps their IDs unique.
        self._seen: dict[int, Any] = {}
        self._decisions: dict[tuple[int, str, int], tuple[bool, Any, Any]] = {}

    def includes(self, record: Any, name: str, value: Any) -> bool:
        """Whether the snapshot gets an attribute. The answer is the same for each reference to a record."""
        key = id(record), name, id(value)
        if key not in self._decisions:
            self._decisions[key] = self._is_new_plain_data(value, 0), record, value
        return self._decisions[key][0]

    def _is_new_plain_data(self, value: Any, depth: int) -> bool:
        if is_simple(value):
            return True
        if id(value) in self._seen or depth > _MAX_DEPTH:
            return False
        self._seen[id(value)] = value
        kind = type(value)
        if kind not in _CONTAINERS:
            return kind in (str, bytes)
        # Readers on other threads may change a cache, so this iterates over a copy.
        parts = [*value, *value.values()] if kind is dict else [*value]
        return all(self._is_new_plain_data(part, depth + 1) for part in parts)

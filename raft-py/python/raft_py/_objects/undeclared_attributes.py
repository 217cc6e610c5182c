"""Which attributes a snapshot gets although their dataclass does not declare them.

Programs also keep caches there, and references to parents, neighbours and shared containers. JSON would copy
those without end, and readers on other threads may change them during a snapshot. So a snapshot gets only
scalars. It gets all of a record's attributes or none, because a scalar may say that a cache is filled.
"""

from __future__ import annotations

from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

UNDECLARED_LEVEL = 9
"""The cluster version from which snapshots have them. 0.12.0 would take them for removed fields, whose
unsupported values fail a snapshot."""
_SCALARS = (type(None), int, float, str, bytes, date, time, timedelta, Decimal, UUID, Enum)


def is_scalar(value: Any) -> bool:
    """Whether a value is immutable and has no parts. The codec may still refuse it."""
    return issubclass(type(value), _SCALARS)

"""Which undeclared attributes the view of a snapshot has before cluster version 10.

Only nodes of 0.13.0 need them there, because they cannot read the graph. The view gets only scalars, and all
of a record's attributes or none, because a scalar may say that a cache is filled.
"""

from __future__ import annotations

from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from typing import Any
from uuid import UUID

_MAX_LENGTH = 256
"""Many records may refer to one long text, and each would get a copy."""
_SCALARS = (type(None), int, float, date, time, timedelta, Decimal, UUID, Flag)


def is_scalar(value: Any) -> bool:
    """Whether a value is small, immutable and has no parts. The codec may still refuse it."""
    kind: Any = type(value)
    if kind in (str, bytes):
        return len(value) <= _MAX_LENGTH
    if issubclass(kind, Enum) and not issubclass(kind, Flag):
        # A restore finds a member by its name. One that `_missing_` has made can have any name, or none.
        return kind.__members__.get(getattr(value, "name", "")) is value
    return issubclass(kind, _SCALARS)

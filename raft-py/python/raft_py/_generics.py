"""The type of a value that is read with `model=`, and named tuples that are generic in it."""

from __future__ import annotations

import sys
import typing
from typing import TYPE_CHECKING, Any

__all__ = ["M", "NamedTuple"]

if TYPE_CHECKING:
    from typing import NamedTuple

    from typing_extensions import TypeVar

    M = TypeVar("M", default=Any)
else:

    class _NamedTupleBase:
        """Before Python 3.11, `typing.NamedTuple` refuses `Generic` as a second base class."""

        def __mro_entries__(self, _bases: Any) -> Any:
            return typing.NamedTuple.__mro_entries__((typing.NamedTuple,))

    NamedTuple = typing.NamedTuple if sys.version_info >= (3, 11) else _NamedTupleBase()
    M = typing.TypeVar("M")

"""Selects the attributes that a snapshot gets although their dataclass does not declare them.

Such an attribute never fails a snapshot. Released programs keep caches there, and references to a parent,
which JSON cannot contain.
"""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Collection
from typing import Any

from raft_py import _native
from raft_py._objects.class_registry import fields_of, undeclared_attributes
from raft_py._objects.class_traits import SCALAR_TYPES


class UndeclaredAttributes:
    """Those of one snapshot. The arguments are the methods of its codec."""

    def __init__(self, convert: Callable[[Any], Any], supports_type: Callable[[type], bool]) -> None:
        self.has_saved = False
        """Whether the snapshot has such an attribute."""
        self._convert = convert
        self._supports_type: Callable[[type], bool] = functools.cache(supports_type)
        self._cyclic: set[tuple[type, str, type]] = set()
        """The class, name and type of each attribute that has led to a cycle. Following it from every record
        could take quadratic time."""

    def select(self, record: Any, names: Collection[str]) -> dict[str, Any]:
        """Returns those of a record's attributes with these names that a snapshot can contain."""
        kind = type(record)
        attributes = sorted(vars(record).items())
        saved = {name: it for name, it in attributes if name in names and self._can_save(kind, name, it)}
        self.has_saved |= bool(saved)
        return saved

    def _can_save(self, kind: type, name: str, value: Any) -> bool:
        if callable(getattr(kind, name, None)):  # A snapshot must not replace a method.
            return False
        if type(value) in SCALAR_TYPES:
            return True
        key = kind, name, type(value)
        if key in self._cyclic:
            return False
        try:
            _native.encode(value, self._convert_for_check, True)
        except RecursionError:
            self._cyclic.add(key)
            return False
        except TypeError:
            return False
        return True

    def _convert_for_check(self, value: Any) -> Any:
        """Includes the undeclared attributes of a record without checking each, so that a cycle shows."""
        kind: Any = type(value)
        if not self._supports_type(kind):
            raise TypeError(f"{kind.__name__} is unsupported")
        undeclared = undeclared_attributes(value) if dataclasses.is_dataclass(kind) else []
        if not undeclared:
            return self._convert(value)
        supported = [name for name in undeclared if self._supports_type(type(vars(value)[name]))]
        return f"${kind.__name__}", [getattr(value, it) for it in (*fields_of(kind), *supported)], False, None

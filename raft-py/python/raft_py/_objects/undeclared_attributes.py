"""Arranges the attributes that a snapshot gets although their dataclass does not declare them.

Such an attribute never fails a snapshot, and the cost is linear. Released programs keep caches there, and
references to parents, neighbours and shared containers, which JSON would copy without end. So a record itself
contains only simple values, and shallow ones that nothing else has referred to. Every other value is in a
table, with None in place of each part that the snapshot already has. Links, which are pairs of paths as in
`shared_references.py`, put those parts and the table's values into their places.

Readers on other threads may change a cache during a snapshot. So the snapshot gets copies, in which each link's
path stays valid.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

UNDECLARED_LEVEL = 9
"""The cluster version from which snapshots have them. 0.12.0 would take them for removed fields, whose
unsupported values fail a snapshot."""
TABLE = "[undeclared attributes]"
"""The key of `[values, links]` in the last element of a snapshot."""
_MAX_HEIGHT = 100
"""A value with more levels of items and declared fields is omitted."""
_MAX_INLINE_DEPTH = 32
_MAX_COPIED_LENGTH = 256
_NUMBERS = frozenset({type(None), bool, int, float})
_CONVERTED = (datetime, date, time, timedelta, Decimal, UUID, Enum)
_NO_STEP = object()
"""Leads to a part that has no path, such as an element of a set."""


def is_simple(value: Any) -> bool:
    """Whether a value is small and has no parts, so that each reference can get a copy."""
    kind = type(value)
    if kind in (str, bytes, tuple, frozenset):
        return len(value) <= (_MAX_COPIED_LENGTH if kind in (str, bytes) else 0)
    return kind in _NUMBERS or issubclass(kind, _CONVERTED)


@dataclass
class Abridged:
    """Is encoded as a record or a container of `collections`, with some parts replaced."""

    value: Any
    changes: dict[Any, Any]


def with_changes(container: Any, changes: dict[Any, Any]) -> Any:
    """Returns a copy of a dictionary, list or tuple, with other values at some keys or positions."""
    if isinstance(container, dict):
        return {**container, **changes}
    return type(container)(changes.get(position, it) for position, it in enumerate(container))


class _Place:
    """Where a snapshot has a value."""

    __slots__ = ("has_path", "is_repeated", "parent", "step")

    def __init__(self, parent: _Place | None, step: Any) -> None:
        self.parent = parent
        self.step = step
        self.has_path: bool = step is not _NO_STEP and (parent is None or parent.has_path)
        self.is_repeated = False

    def ancestry(self) -> list[_Place]:
        places = [self]
        while parent := places[-1].parent:
            places.append(parent)
        return places

    def path(self) -> list[Any]:
        return [it.step for it in reversed(self.ancestry())]


class Layout:
    """The places of the undeclared attributes that are not simple, in one snapshot. `convert` is the codec's,
    and `attributes_of` returns those of a value."""

    def __init__(self, convert: Callable[[Any], Any], attributes_of: Callable[[Any], dict[str, Any]]) -> None:
        self.inline: dict[int, dict[str, Any]] = {}
        """What each record contains itself, by its ID."""
        self._convert = convert
        self._attributes_of = attributes_of
        self._values: list[Any] = []
        self._links: list[tuple[_Place, _Place]] = []
        self._table = _Place(_Place(_Place(None, -1), TABLE), 0)
        # Both also hold each value, which keeps its ID unique.
        self._places: dict[int, tuple[_Place, Any]] = {}
        self._heights: dict[int, tuple[float, Any]] = {}
        self._pending: deque[Any] = deque()
        self._repeats = 0

    def arrange(self, elements: list[Any], owners: Iterable[object]) -> list[Any] | None:
        """Fills `inline`, and returns the table, if one is needed. `elements` are those of the snapshot, and
        `owners` the objects whose state they are, which an attribute must not get a copy of."""
        self._heights = {id(it): (math.inf, it) for it in owners}
        self._place_state(elements)
        declared_links = len(self._links)
        while self._pending:
            record = self._pending.popleft()
            for name, value in self._attributes_of(record).items():
                if not is_simple(value):
                    self._place_attribute(record, name, value)
        if len(self._links) == declared_links:
            return None
        return [self._values, [[place.path(), target.path()] for place, target in self._links]]

    def _place_state(self, elements: list[Any]) -> None:
        pending = deque((_Place(None, position), it) for position, it in enumerate(elements))
        while pending:
            place, value = pending.popleft()
            if is_simple(value):
                continue
            if (first := self._visit(value, place)) is None:
                pending.extend((_Place(place, step), part) for step, part in self._parts(value))
            elif place.has_path and type(value) not in (dict, list, str, bytes):
                # A restore copies tuples and frozen records, and only one copy would get the attributes.
                self._links.append((place, first))

    def _visit(self, value: Any, place: _Place) -> _Place | None:
        """Notes a value's place. Returns an earlier one instead, unless only the new one has a path."""
        if (known := self._places.get(id(value))) is None:
            self._pending.append(value)
        else:
            self._repeats += 1
            if known[0].has_path or not place.has_path:
                known[0].is_repeated = True
                return known[0]
        self._places[id(value)] = place, value
        return None

    def _place_attribute(self, record: Any, name: str, value: Any) -> None:
        place = _Place(self._places[id(record)][0], name)
        target = self._places[id(value)][0] if id(value) in self._places else None
        if target is not None and not place.has_path:
            return
        if target is None or not target.has_path:
            if (height := self._height(value)) > _MAX_HEIGHT:
                return
            ancestry = place.ancestry()
            is_copied = place.has_path and any(it.is_repeated for it in ancestry)
            target = _Place(self._table, len(self._values)) if place.has_path else place
            repeats = self._repeats
            abridged = self._abridge(value, target)
            if self._repeats == repeats and not is_copied and len(ancestry) + height <= _MAX_INLINE_DEPTH:
                self.inline.setdefault(id(record), {})[name] = abridged
                target.parent, target.step = place.parent, name
                return
            if place.has_path:
                self._values.append(abridged)
        if place.has_path:
            self._links.append((place, target))

    def _abridge(self, value: Any, place: _Place) -> Any:
        """Places a value's parts. Returns a copy without those that have a place already."""
        if (first := self._visit(value, place)) is not None:
            if not place.has_path:
                return value
            self._links.append((place, first))
            return None
        if isinstance(value, (dict, list, set, deque)) and not is_dataclass(value):
            value = value.copy()
        changes = {}
        for step, part in self._parts(value):
            if not is_simple(part):
                changes[step] = self._abridge(part, _Place(place, step))
        changes.pop(_NO_STEP, None)
        if not changes:
            return value
        is_builtin = type(value) in (dict, list, tuple)
        return with_changes(value, changes) if is_builtin else Abridged(value, changes)

    def _height(self, root: Any) -> float:
        """Counts a value's levels. They are infinite if a part is unsupported, or contains itself."""
        heights = self._heights
        pending: list[tuple[Any, list[Any] | None]] = [(root, None)]
        while pending:
            value, parts = pending.pop()
            if parts is not None:
                heights[id(value)] = 1 + max((heights[id(it)][0] for it in parts), default=0), value
            elif id(value) not in heights:
                heights[id(value)] = math.inf, value
                try:
                    parts = [part for _, part in self._parts(value)]
                except (TypeError, AttributeError, RecursionError):
                    continue
                pending.append((value, parts))
                pending += ((it, None) for it in parts)
        return heights[id(root)][0]

    def _parts(self, value: Any) -> Iterator[tuple[Any, Any]]:
        """Returns the items or declared fields, each with its step. Raises TypeError if it is unsupported."""
        kind = type(value)
        if kind in (dict, list, tuple):
            yield from _items(value)
        elif kind in (set, frozenset):
            yield from ((_NO_STEP, it) for it in list(value))
        elif kind not in _NUMBERS and kind is not str:
            _, content, is_mutable, fields = self._convert(value)
            if fields is not None:
                yield from ((name if name in fields else _NO_STEP, it) for name, it in content.items())
            elif is_mutable:
                yield from _items(content[0])
                yield from ((_NO_STEP, it) for it in content[1:])


def _items(container: Any) -> Iterator[tuple[Any, Any]]:
    if not isinstance(container, dict):
        yield from enumerate(list(container))
        return
    for key, item in list(container.items()):
        yield _NO_STEP, key
        yield key, item

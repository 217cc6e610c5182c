"""Reads one page of an in-memory object's data, for `POST /api/inspect`.

It reads the live object with the methods of built-in classes, so that no property, override or `__repr__` of
the program runs.
"""

from __future__ import annotations

import contextlib
import re
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from itertools import islice
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any, NamedTuple
from uuid import UUID

from raft_py._errors import BadRequestError
from raft_py._objects.collections_codec import StateDefaultDict
from raft_py._objects.sorted_items import SortedItems

PAGE_ROWS = 50
# The characters of a value within another, of one in a row, and of the one at the path.
_NESTED_LENGTH = 40
_ROW_LENGTH = 120
_VALUE_LENGTH = 100_000
_PREVIEW_ITEMS = 4
_MAX_INT_BITS = 2000
# Sets of up to this many strings are sorted, because their order differs between replicas.
_MAX_SORTED_ITEMS = 200
_CONTAINERS = (dict, list, tuple, deque, set, frozenset)
_STRINGS = (str, bytes, bytearray)
_KEY_PARSERS: dict[type, Any] = {str: str, int: int, UUID: UUID, date: date.fromisoformat}
_POSITION = re.compile(r"@([0-9]{1,18})")
_MISSING = object()


class Page(NamedTuple):
    """`DataPage` in `raft-node/src/server/endpoints/inspection.rs` describes the fields."""

    columns: Sequence[str]
    rows: Sequence[Sequence[str | None]]
    steps: Sequence[str | None]
    next: int | None
    value: str | None = None
    database: bool = False


def shorten(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[:length]}…"


def _base_of(value: object, bases: tuple[type, ...]) -> Any:
    """Unlike `isinstance`, this does not evaluate a lazy object."""
    kind = type(value)
    for base in bases:
        if issubclass(kind, base):
            return base
    return None


def _attributes(value: object) -> dict[Any, Any]:
    """Returns the contents of `__dict__` and of the slots."""
    found: dict[Any, Any] = {}
    for base in type(value).__mro__[:-1]:
        members = vars(base)
        for name in list(members) if "__slots__" in members else ["__dict__"]:
            member = members.get(name)
            if type(member) in (GetSetDescriptorType, MemberDescriptorType):
                with contextlib.suppress(AttributeError):  # The slot is not set.
                    content = member.__get__(value)  # type: ignore[union-attr]
                    if not name.startswith("__"):
                        found[name] = content
                    elif type(content) is dict:  # This includes pydantic's extra and private fields.
                        found.update(content)
    return found


def _format_scalar(value: Any, length: int) -> str | None:
    """Returns None if the value is no scalar."""
    kind = type(value)
    if value is None or kind in (bool, date, timedelta, Decimal, UUID):
        return shorten(str(value), length)
    if issubclass(kind, Enum):
        member = _attributes(value)
        return f"{kind.__name__}.{member.get('_name_') or _format_scalar(member.get('_value_'), length)}"
    if base := _base_of(value, _STRINGS):
        start = base.__getitem__(value, slice(length))
        size = base.__len__(value)
        return repr(start) + (f"… (length {size:,})" if size > length else "")
    if base := _base_of(value, (int, float)):
        bits = int.bit_length(value) if base is int else 0
        return f"<int of {bits:,} bits>" if bits > _MAX_INT_BITS else shorten(base.__repr__(value), length)
    if kind in (datetime, time):
        zone = type(value.tzinfo)
        is_builtin = zone in (type(None), timezone) or zone.__module__ == "zoneinfo"
        return str(value) if is_builtin else f"{value.replace(tzinfo=None)} <{zone.__name__}>"
    return None


def _slice(items: object, base: Any, start: int, stop: int) -> Sequence[Any]:
    """Reads a part of a container. Without indexes, it iterates from the nearer end."""
    if base in (list, tuple):
        return list(base.__getitem__(items, slice(start, stop)))
    count = base.__len__(items)
    is_small_set = base in (set, frozenset) and count <= _MAX_SORTED_ITEMS
    if is_small_set and set(map(type, base.__iter__(items))) == {str}:
        return sorted(base.__iter__(items))[start:stop]
    if start > count // 2 and hasattr(base, "__reversed__"):
        return list(islice(base.__reversed__(items), count - stop, count - start))[::-1]
    return list(islice(base.__iter__(items), start, stop))


class _Children:
    """The attributes of a value, followed by its items."""

    def __init__(self, value: Any, modules: set[str]) -> None:
        """Of the classes outside `modules`, only records and batteries show their attributes. The others may
        lead to what no backup contains, such as the node's token."""
        bases = () if type(value) in _CONTAINERS else type(value).__mro__
        is_battery = any(base.__module__ == "raft_py.batteries" for base in bases)
        marks = "__dataclass_fields__", "__pydantic_core_schema__"
        is_record = any(mark in vars(base) for base in bases for mark in marks)
        is_visible = is_battery or is_record or type(value).__module__ in modules
        self.attributes = _attributes(value) if is_visible else {}
        self._items = self.attributes.pop("_data", None) if is_battery else value
        if type(self._items) is SortedItems:
            self._items = list(self._items)
        self.base = _base_of(self._items, _CONTAINERS)
        self._item_count: int = self.base.__len__(self._items) if self.base else 0
        self.count = len(self.attributes) + self._item_count

    def between(self, start: int, stop: int) -> list[tuple[Any, Any]]:
        """Returns the names and values at these positions."""
        first, end = (min(max(0, at - len(self.attributes)), self._item_count) for at in (start, stop))
        items = self._items_between(first, end) if first < end else ()
        return [*islice(self.attributes.items(), start, stop), *items]

    def _items_between(self, start: int, stop: int) -> Iterable[tuple[Any, Any]]:
        if self.base is not dict:
            return enumerate(_slice(self._items, self.base, start, stop), start)
        # An `OrderedDict` is read as a `dict`, because its own iterator calls the `__hash__` of each key.
        items = dict.items(self._items)
        return _slice(items, type(items), start, stop)

    def find(self, step: str) -> Any:
        """Returns the value that a step of a path selects, or `_MISSING`."""
        if position := _POSITION.fullmatch(step):
            return self._at(int(position[1]))
        if step in self.attributes:
            return self.attributes[step]
        if self.base is dict:
            for parse in _KEY_PARSERS.values():
                with contextlib.suppress(ValueError):
                    if (value := dict.get(self._items, parse(step), _MISSING)) is not _MISSING:
                        return value
        else:
            with contextlib.suppress(ValueError, IndexError):
                return self._at(range(len(self.attributes), self.count)[int(step)])
        return _MISSING

    def _at(self, position: int) -> Any:
        return next((value for _, value in self.between(position, position + 1)), _MISSING)

    def step_of(self, position: int, name: Any, value: Any) -> str | None:
        """Returns a name as a step, if it can be typed and selects this value."""
        if self.base is not dict and position >= len(self.attributes):
            return str(name)
        if type(name) not in _KEY_PARSERS:
            return None
        step = shorten(name, _ROW_LENGTH) if type(name) is str else _format_scalar(name, _ROW_LENGTH)
        is_plain = step and step.isprintable() and step == step.strip() and not _POSITION.fullmatch(step)
        return step if is_plain and self.find(str(step)) is value else None


def _summary(value: object, length: int, modules: set[str]) -> str:
    """Describes a value without its children."""
    if (text := _format_scalar(value, length)) is not None:
        return text
    name = type(value).__name__
    children = _Children(value, modules)
    name = "defaultdict" if type(value) is StateDefaultDict else name
    return f"<{name} of {children.count - len(children.attributes):,}>" if children.base else f"<{name}>"


def _preview(value: object, modules: set[str]) -> tuple[str, bool]:
    """Describes a value with its first children. Also returns whether its own page shows more."""
    if (text := _format_scalar(value, _ROW_LENGTH)) is not None:
        return text, len(text) > _ROW_LENGTH
    children = _Children(value, modules)
    parts = []
    for position, (name, child) in enumerate(children.between(0, _PREVIEW_ITEMS)):
        key, text = (_summary(it, _NESTED_LENGTH, modules) for it in (name, child))
        if position < len(children.attributes):
            parts.append(key.strip("'") + f"={text}")
        else:
            parts.append(f"{key}: {text}" if children.base is dict else text)
    parts += ["…"] * (children.count > _PREVIEW_ITEMS)
    return f"{_summary(value, 0, modules)} {', '.join(parts)}".rstrip(), children.count > 0


def _looks_like_another_type(name: object) -> bool:
    """Whether a key is a string that needs quotes, because it reads like a number, a UUID or a date."""
    if type(name) is str:
        for kind, parse in _KEY_PARSERS.items():
            with contextlib.suppress(ValueError):
                if kind is not str and str(parse(name)) == name:
                    return True
    return False


def read_page(parts: Mapping[str, object], path: Sequence[str], offset: int) -> Page:
    """Lists the children of the value at a path. `parts` has the objects of a state machine by name."""
    modules = {type(part).__module__ for part in parts.values()}
    value = parts[""] if list(parts) == [""] else parts
    label = ""
    for step in path:
        children = _Children(value, modules)
        parent, value = value, children.find(step)
        if value is _MISSING:
            raise BadRequestError(
                f"{_summary(parent, _NESTED_LENGTH, modules)} has no attribute, key or index "
                f"{shorten(step, _ROW_LENGTH)!r}: shorten the path to list what it has"
            )
        if match := _POSITION.fullmatch(step):  # A command may have moved another key to this position.
            ((name, _),) = children.between(int(match[1]), int(match[1]) + 1)
            label += f"{_preview(name, modules)[0]}: "
    if (text := _format_scalar(value, _VALUE_LENGTH)) is not None:
        return Page([], [], [], None, label + text)
    children = _Children(value, modules)
    end = offset + PAGE_ROWS
    rows = []
    steps = []
    for position, (name, child) in enumerate(children.between(offset, end), offset):
        named = children.step_of(position, name, child)
        text, has_more = _preview(child, modules)
        shown = repr(name) if named and _looks_like_another_type(name) else named
        rows.append([shown or f"@{position} {_preview(name, modules)[0]}", text])
        steps.append((named or f"@{position}") if has_more else None)
    following = end if end < children.count else None
    return Page(["Name", "Value"], rows, steps, following, label + _summary(value, 0, modules))

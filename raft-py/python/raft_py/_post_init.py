"""Builds a dataclass from stored fields, which its `__post_init__` has already seen before the write."""

from __future__ import annotations

import copy
import dataclasses
import math
import operator
from collections.abc import Callable
from contextvars import ContextVar
from decimal import Decimal
from functools import partial
from typing import Any, cast

from raft_py._records import SCALARS, field_types, field_values, is_pydantic

_NewParts = Callable[[], dict[str, Any]]
# A trial checks no inner dataclasses, which would double the time with each level.
_is_trial = ContextVar("is_trial", default=False)


def build_dataclass(
    kind: Any, value: dict[str, Any], convert_fields: Callable[[Any, dict[str, Any]], dict[str, Any]]
) -> Any:
    """Returns an instance in which the fields that `__post_init__` changes at each call are as stored.
    `convert_fields` builds the records within a value."""
    if not hasattr(kind, "__post_init__"):
        return _construct(kind, convert_fields(kind, value))

    def new_parts() -> dict[str, Any]:
        return convert_fields(kind, _copied(value))  # `__post_init__` can change containers in place.

    parts = new_parts()
    if _is_trial.get():
        return _construct(kind, parts)
    originals: dict[int, Any] = {}
    stored = _copied(parts, originals)
    result = _construct(kind, parts)
    for name in _unstable_fields(result, stored, new_parts):
        object.__setattr__(result, name, _restored(stored[name], originals))
    return result


def _compared_parts(value: Any) -> dict[Any, Any] | None:
    """Returns the items of a dictionary or list, or the compared fields of a dataclass or model."""
    kind = type(value)
    if kind in (dict, list):
        return cast("dict[Any, Any]", value) if kind is dict else dict(enumerate(value))
    if dataclasses.is_dataclass(kind) and not hasattr(kind, "__getattr__"):  # That can fail `copy.copy`.
        names = [it.name for it in dataclasses.fields(kind) if it.compare and hasattr(value, it.name)]
        return {name: getattr(value, name) for name in names}
    return {name: vars(value).get(name) for name in field_types(kind)} if is_pydantic(kind) else None


def _copied(value: dict[str, Any], originals: dict[int, Any] | None = None) -> Any:
    """Copies only `_compared_parts`, because others can be locks. They can form chains and cycles.
    `originals` gets what was copied, by the IDs of the copies."""
    copies: dict[int, Any] = {id(value): value.copy()}
    found: list[tuple[Any, dict[Any, Any]]] = [(value, value)]
    for original, parts in found:  # The list grows meanwhile.
        new = copies[id(original)]
        if originals is not None:
            originals[id(new)] = original
        assign = new.__setitem__ if type(new) in (dict, list) else partial(object.__setattr__, new)
        for key, part in parts.items():
            if type(part) in SCALARS:
                continue
            if id(part) not in copies and (inner := _compared_parts(part)) is not None:
                copies[id(part)] = copy.copy(part)
                found.append((part, inner))
            if id(part) in copies:
                assign(key, copies[id(part)])
    return copies[id(value)]


def _restored(copied: Any, originals: dict[int, Any]) -> Any:
    """Gives the originals the parts of their copies. So they keep their other attributes, and their links."""
    found = [copied] if id(copied) in originals else []
    seen = {id(copied)}
    for source in found:  # The list grows meanwhile.
        parts = {}
        for key, part in (_compared_parts(source) or {}).items():
            parts[key] = originals.get(id(part), part)
            if id(part) in originals and id(part) not in seen:
                seen.add(id(part))
                found.append(part)
        _replace_parts(originals[id(source)], parts)
    return originals.get(id(copied), copied)


def _replace_parts(value: Any, parts: dict[Any, Any]) -> None:
    if type(value) is list:
        value[:] = parts.values()
    elif type(value) is dict:
        value.clear()
        value.update(parts)
    else:
        for name, part in parts.items():
            object.__setattr__(value, name, part)


def _is_equal(first: Any, second: Any, is_close: Callable[[Any, Any], bool] = operator.is_) -> bool:
    """As `==`, but also for chains, cycles and records with `eq=False`. It skips the parts that are close."""
    pairs = [(first, second)]
    seen = set()
    for one, other in pairs:  # The list grows meanwhile.
        if (ids := (id(one), id(other))) in seen or is_close(one, other):
            continue
        seen.add(ids)
        kind: Any = type(one) if type(one) is type(other) else None
        if kind is not None and (parts := _compared_parts(one)) is not None:
            others = _compared_parts(other) or {}
            if parts.keys() != others.keys():
                return False
            pairs += [(it, others[key]) for key, it in parts.items() if it is not others[key]]
        elif (kind is None or kind.__eq__ is not object.__eq__) and one != other:  # Locks are alike.
            return False
    return True


def _was_blank(stored: Any, _: Any) -> bool:
    return stored is None or (type(stored) is str and not stored)


def _is_renormalized(one: Any, other: Any) -> bool:
    """Whether repeated normalization explains a difference. It can round numbers, and reorder items."""
    kind = type(one) if type(one) is type(other) else None
    if kind in (float, Decimal):
        return math.isclose(one, other, abs_tol=1e-9)
    if kind not in (list, str):
        return False
    before = list(map(_summary, one))
    after = list(map(_summary, other))
    return before != after and sorted(before) == sorted(after)


def _summary(item: Any) -> str:
    parts = _compared_parts(item)
    return repr(item if parts is None else [it for it in parts.values() if type(it) in SCALARS])


def _unstable_fields(value: Any, stored: dict[str, Any], new_parts: _NewParts) -> list[str]:
    """Returns the stored fields that `__post_init__` changes at each call, as it did before the write."""
    fields = {it.name: getattr(value, it.name) for it in dataclasses.fields(value) if it.name in stored}
    # A field cannot have got another type before the write, and a blank part cannot have been filled in.
    changed = [
        name
        for name, it in fields.items()
        if type(it) is type(stored[name]) and not _is_equal(stored[name], it, _was_blank)
    ]
    if not changed:
        return []
    unstable = []
    # Computed attributes may depend on a field.
    can_restore = {*getattr(value, "__dict__", ()), *field_values(value)} <= stored.keys()
    for name, (first, second) in _build_twice(type(value), new_parts, changed).items():
        if _is_equal(first, second):
            continue
        is_stable = _is_equal(first, second, _is_renormalized)
        alternates = _is_equal(second, stored[name])
        is_random = not _is_equal(first, fields[name])
        # Otherwise the stored value may still need its first normalization.
        if can_restore and (not is_stable or alternates or is_random):
            unstable.append(name)
        elif not is_stable:
            raise ValueError(
                f"__post_init__ changes {name} at each call: move that to a classmethod, or declare the "
                "field with init=False"
            )
    return unstable


def _build_twice(kind: Any, new_parts: _NewParts, names: list[str]) -> dict[str, tuple[Any, Any]]:
    """Returns these fields after one and after two calls of `__post_init__`. It gets new records, because it
    may link them."""
    token = _is_trial.set(True)
    try:
        parts = new_parts()
    finally:
        _is_trial.reset(token)
    containers = {name: parts[name].copy() for name in names if type(parts[name]) in (list, dict)}
    once = _construct(kind, parts)
    changed = {name: getattr(once, name) for name in names}
    first = _copied(changed)
    filled = {name: it for name, it in field_values(once).items() if not parts.get(name)}  # Such as a new ID.
    try:
        twice = _construct(kind, parts | filled | changed)
    except Exception:
        if _is_equal(parts | containers, parts | changed):  # It changed only what lies deeper.
            return {}  # It may refuse records that have an owner already.
        twice = _construct(kind, parts | changed)  # It may refuse a default that it has converted.
    return {name: (first[name], getattr(twice, name)) for name in names}


def _construct(kind: Any, parts: dict[str, Any]) -> Any:
    computed = {field.name for field in dataclasses.fields(kind) if not field.init}
    result = kind(**{name: part for name, part in parts.items() if name not in computed})
    for name in computed & parts.keys():
        object.__setattr__(result, name, parts[name])
    return result

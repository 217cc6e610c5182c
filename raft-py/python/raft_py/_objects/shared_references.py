"""Preserves shared references in a snapshot.

JSON has a copy for each reference to an object. If a restored replica kept those copies, a later command
would change only one of them, and the replica would diverge. So a snapshot also lists each further
reference with the first one. Both are paths of keys, positions and field names, which stay valid if a class
gains fields.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections import deque
from collections.abc import Iterable
from enum import Enum
from typing import Any

from raft_py._models import is_pydantic
from raft_py._objects.class_registry import fields_of

_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_SEQUENCES = (list, tuple, deque)


def find_shared(state: Any) -> list[list[Any]]:
    """Returns `[path, first path]` for each repeated reference to a mutable object in an encodable state."""
    first_paths: dict[int, tuple[Any, ...]] = {}
    shared = []

    def visit(value: Any, path: tuple[Any, ...]) -> None:
        is_mutable, children = _inspect(value)
        if is_mutable and (first := first_paths.setdefault(id(value), path)) is not path:
            shared.append([list(path), list(first)])
            return
        for step, child in children:
            if type(child) not in _SCALARS:
                visit(child, (*path, step))

    visit(state, ())
    return shared


def restore_shared(state: list[Any], shared: list[list[Any]]) -> None:
    """Replaces the copies in a decoded state by references."""
    for path, first_path in shared:
        with contextlib.suppress(KeyError):  # A key such as NaN does not equal its copy.
            target = state
            for step in first_path:
                target = _child(target, step)
            _replace(state, path, target)


def _inspect(value: Any) -> tuple[bool, Iterable[tuple[Any, Any]]]:
    """Returns whether a value is mutable, and its children with their steps."""
    kind: Any = type(value)
    if isinstance(value, dict):
        return True, value.items()
    if kind in _SEQUENCES:
        return kind is not tuple, enumerate(value)
    if is_pydantic(kind):
        is_frozen, names = kind.model_config.get("frozen"), kind.model_fields
    elif dataclasses.is_dataclass(value) and not isinstance(value, Enum):
        is_frozen, names = kind.__dataclass_params__.frozen, fields_of(kind)
    else:
        return kind is set, ()
    return not is_frozen, [(name, getattr(value, name)) for name in names]


def _child(parent: Any, step: Any) -> Any:
    if isinstance(parent, dict) and step not in parent:
        raise KeyError(step)
    return parent[step] if isinstance(parent, (dict, *_SEQUENCES)) else getattr(parent, step)


def _replace(parent: Any, path: list[Any], target: Any) -> Any:
    """Puts the target at a path. Returns the parent, which is a new object if it is a tuple."""
    if not path:
        return target
    step, *rest = path
    child = _replace(_child(parent, step), rest, target)
    if type(parent) is tuple:
        return (*parent[:step], child, *parent[step + 1 :])
    if isinstance(parent, (dict, list, deque)):
        parent[step] = child
    else:
        object.__setattr__(parent, step, child)
    return parent

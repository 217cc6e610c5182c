"""Preserves shared references in a snapshot.

JSON has a copy for each reference to an object. If a restored replica kept those copies, a later command
would change only one of them, and the replica would diverge. So a snapshot also lists each further
reference with the first one. Both are paths of keys, positions and field names, which stay valid if a class
gains fields. The native encoder finds them.
"""

from __future__ import annotations

import contextlib
from typing import Any

from raft_py._objects.graph_types import CONTAINERS

_CONTAINERS = frozenset({*CONTAINERS.values(), tuple})


def restore_shared(state: list[Any], shared: list[list[Any]]) -> None:
    """Replaces the copies in a decoded state by references."""
    for path, first_path in shared:
        with contextlib.suppress(KeyError):  # A key such as NaN does not equal its copy.
            target = state
            for step in first_path:
                target = _child(target, step)
            _replace(state, path, target)


def _child(parent: Any, step: Any) -> Any:
    if type(parent) not in _CONTAINERS:  # It is a record, even if that extends a container.
        return vars(parent)[step] if _is_attribute(parent, step) else getattr(parent, step)
    if isinstance(parent, dict) and step not in parent:
        raise KeyError(step)
    return parent[step]


def _is_attribute(record: Any, name: str) -> bool:
    """A property of the same name hides a field that was removed."""
    return name in getattr(record, "__dict__", ())


def _replace(parent: Any, path: list[Any], target: Any) -> Any:
    """Puts the target at a path. Returns the parent, which is a new object if it is a tuple."""
    if not path:
        return target
    step, *rest = path
    child = _replace(_child(parent, step), rest, target)
    if type(parent) is tuple:
        return (*parent[:step], child, *parent[step + 1 :])
    if type(parent) in _CONTAINERS:
        parent[step] = child
    elif _is_attribute(parent, step):
        vars(parent)[step] = child
    else:
        object.__setattr__(parent, step, child)
    return parent

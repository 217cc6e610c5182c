"""Decides which parts of an in-memory state the replicas compare at each snapshot."""

from __future__ import annotations

from typing import Any

from raft_py._objects.write_detection import private_caches


def has_canonical_snapshot(part: object) -> bool:
    """Whether equal states give equal snapshots. A program's own `snapshot` need not, as with `list(a_set)`
    or `pickle`."""
    make = getattr(type(part), "snapshot", None)
    return make is None or str(getattr(make, "__module__", "")).startswith("raft_py.")


def uncompared_attributes(part: object) -> list[str] | None:
    """Returns the attributes that a read on one node may fill, as a `cached_property` does. Returns None if
    the whole object is left out."""
    if not has_canonical_snapshot(part):
        return None
    attributes = (item for base in type(part).__mro__ for item in vars(base).items())
    return [name for name, value in attributes if _is_cache(value)] + sorted(private_caches(type(part)))


def _is_cache(value: Any) -> bool:
    kind = type(value)
    is_method = callable(value) or isinstance(value, (classmethod, staticmethod))
    return hasattr(kind, "__get__") and not hasattr(kind, "__set__") and not is_method

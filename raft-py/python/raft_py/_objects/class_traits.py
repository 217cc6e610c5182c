"""Facts about replicated classes, such as how the package's own base classes differ from a plain one."""

from __future__ import annotations

import functools
from typing import NamedTuple

SCALAR_TYPES = frozenset({type(None), bool, int, float, str, bytes})
"""The built-in types that are immutable and contain no other value."""


class ClassTraits(NamedTuple):
    """The defaults are those of a plain class."""

    node_only_methods: tuple[str, ...] = ("restore", "run_version", "snapshot")
    """The public methods that no query can call."""
    private_reads: tuple[str, ...] = ()
    """The private methods that a proxy can query."""
    is_on_disk: bool = False
    leader_stamps: bool = False
    """Whether the leader, instead of the caller, chooses the time and seed of a command."""
    own_attributes: tuple[str, ...] = ()
    """If the base class has a `snapshot`, the attributes that it manages. A subclass can add others."""


_declared: dict[type, ClassTraits] = {object: ClassTraits()}


def declare_traits(kind: type, traits: ClassTraits) -> None:
    """Sets the traits of a class and its subclasses."""
    _declared[kind] = traits


def traits_of(kind: type) -> ClassTraits:
    """Returns the traits of the nearest base class that has declared some."""
    return _declared[next(filter(_declared.__contains__, kind.__mro__))]


@functools.lru_cache(maxsize=1024)
def cached_properties(kind: type) -> frozenset[str]:
    """Returns the attributes that keep what a property has returned, as with `functools.cached_property`."""
    members = {name: member for base in reversed(kind.__mro__) for name, member in vars(base).items()}
    return frozenset(name for name, member in members.items() if _is_cached_property(member))


def _is_cached_property(member: object) -> bool:
    kind = type(member)
    is_method = issubclass(kind, (classmethod, staticmethod)) or callable(member)
    return hasattr(kind, "__get__") and not hasattr(kind, "__set__") and not is_method

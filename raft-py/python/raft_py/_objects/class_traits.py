"""How the package's own base classes differ from a plain replicated class. Their subclasses inherit this."""

from __future__ import annotations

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


_declared: dict[type, ClassTraits] = {object: ClassTraits()}


def declare_traits(kind: type, traits: ClassTraits) -> None:
    """Sets the traits of a class and its subclasses."""
    _declared[kind] = traits


def traits_of(kind: type) -> ClassTraits:
    """Returns the traits of the nearest base class that has declared some."""
    return next(_declared[base] for base in kind.__mro__ if base in _declared)

"""Type arguments of the replicated containers, as in `ReplDict[str, User]`."""

from __future__ import annotations

from types import GenericAlias
from typing import TYPE_CHECKING, Any, get_args, get_origin
from weakref import finalize

from raft_py._objects.class_registry import is_encodable_class
from raft_py._records import field_types

__all__ = ["Generic", "K", "T", "class_of", "copy_type_arguments", "type_arguments"]

# By the object's id. In `vars(self)`, the alias would be part of the replicated state.
_aliases: dict[int, Any] = {}


class _Subscriptable:
    """Replaces `typing.Generic` at run time, which subclasses may already list before the container."""

    def __class_getitem__(cls, arguments: Any) -> GenericAlias:
        return GenericAlias(cls, arguments)

    def _remember_alias(self, alias: Any) -> None:
        _aliases[id(self)] = alias
        finalize(self, _aliases.pop, id(self), None)

    __orig_class__ = property(fset=_remember_alias)


if TYPE_CHECKING:
    from typing import Generic

    from typing_extensions import TypeVar

    K = TypeVar("K", default=Any)
    T = TypeVar("T", default=Any)
else:
    from typing import TypeVar

    Generic = _Subscriptable
    K = TypeVar("K")
    T = TypeVar("T")


def class_of(part: Any) -> type:
    """Returns the class of an object, or the class that is given, without type arguments."""
    part = get_origin(part) or part
    return part if isinstance(part, type) else type(part)


def copy_type_arguments(source: object, target: Any) -> None:
    """Gives a container the type arguments of another."""
    if id(source) in _aliases:
        target._remember_alias(_aliases[id(source)])


def type_arguments(part: Any) -> list[type]:
    """Returns the dataclasses, models and enums in a container's type arguments, and in their fields."""
    bases = [alias for base in class_of(part).__mro__ for alias in vars(base).get("__orig_bases__", ())]
    aliases = [alias for alias in (part, _aliases.get(id(part)), *bases) if get_origin(alias)]
    pending = [alias for alias in aliases if issubclass(class_of(alias), _Subscriptable)]
    found: list[type] = []
    while pending:
        hint = pending.pop()
        pending += get_args(hint)
        kind: Any = get_origin(hint) or hint
        if is_encodable_class(kind) and kind not in found:
            found.append(kind)
            pending += field_types(kind).values()
    return found

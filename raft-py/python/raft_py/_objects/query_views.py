"""Read-only views, which stand for the large parts of an object in a query's copy. See `query_copy.py`.

A view supports lookups and iteration, and returns copies of what it finds. For anything else, it makes the
query start again with a larger copy. It is no subclass of what it stands for, because C code would then read
its empty storage, instead of raising TypeError.
"""

from __future__ import annotations

import functools
import itertools
import warnings
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, Sequence, ValuesView
from types import FunctionType, GetSetDescriptorType, MemberDescriptorType
from typing import Any, NoReturn, Protocol

from raft_py._objects.codec import Placeholder
from raft_py._objects.collections_codec import StateDefaultDict

CONTAINERS = frozenset(
    {dict, Counter, OrderedDict, defaultdict, StateDefaultDict, list, tuple, deque, bytearray, set, frozenset}
)
VIEW_CLASS_NAME = "QueryView"
"""Errors of code that needs a real object contain this."""
_COMPARISONS = ("__eq__", "__ne__", "__lt__", "__le__", "__gt__", "__ge__", "__hash__")
_NEVER_INHERITED = frozenset({*dir(object), "__del__", "__getattr__"} - {*_COMPARISONS})


class Copier(Protocol):
    """What a view needs of the copy that it belongs to."""

    is_finished: bool
    used: set[str]

    def copy(self, value: Any, label: str) -> Any: ...

    def copy_each(self, values: Iterable[Any], label: str) -> Iterator[Any]: ...

    def original(self, value: Any) -> Any: ...

    def current(self, original: Any, label: str) -> Any: ...

    def require(self, original: object) -> None: ...

    def restart(self, original: object) -> NoReturn: ...


class View(Placeholder):
    """The base class of all views. Its members have a prefix, because they hide those of the original."""

    __slots__ = ("_raft_copier", "_raft_label", "_raft_original")
    _raft_copier: Copier
    _raft_label: str
    _raft_original: Any

    def _raft_value(self) -> Any:
        return self._raft_copier.current(self._raft_original, self._raft_label)

    def _raft_read(self) -> Any:
        """Returns the original, and notes that the view has reached code that can use it."""
        self._raft_copier.used.add(self._raft_label)
        return self._raft_original

    def _raft_copy(self, value: Any) -> Any:
        return self._raft_copier.copy(value, self._raft_label)

    def _raft_copy_each(self, values: Iterable[Any]) -> Iterator[Any]:
        return self._raft_copier.copy_each(values, self._raft_label)

    def _raft_restart(self, *_arguments: Any, **_named: Any) -> NoReturn:
        self._raft_copier.restart(self._raft_original)

    __setattr__ = __delattr__ = __reduce_ex__ = __copy__ = __deepcopy__ = _raft_restart

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Code that asks, as `isinstance` does, may go on to need the real object, and hide the error."""
        self._raft_copier.require(self._raft_original)
        return type(self._raft_original)

    def __getattr__(self, name: str) -> Any:
        original = self._raft_read()
        member: Any = next((vars(base)[name] for base in type(original).__mro__ if name in vars(base)), None)
        if isinstance(member, functools.cached_property):
            return member.func(self)
        if hasattr(member, "__get__") and not isinstance(
            member, (MemberDescriptorType, GetSetDescriptorType)
        ):
            return member.__get__(self, type(original))
        if name == "__dict__" or hasattr(type(original), "__getattr__"):
            self._raft_restart()
        return self._raft_copier.copy(getattr(original, name), name if name[:1] == "_" else self._raft_label)

    def __repr__(self) -> str:
        if self._raft_copier.is_finished:
            return repr(self._raft_value())
        # Pydantic calls this to warn about the view, and would print an exception instead of raising it.
        warnings.filterwarnings("ignore", f"(?s)Pydantic serializer warnings.*{VIEW_CLASS_NAME}")
        self._raft_copier.require(self._raft_original)
        return VIEW_CLASS_NAME

    def __format__(self, _specification: str = "") -> str:
        # `json.dumps(…, default=str)` would store the text of a view where the real object needs none.
        return repr(self) if self._raft_copier.is_finished else self._raft_restart()

    __str__ = __format__


class _ContainerReads(View):
    """A container's view gets those of these methods that the container has."""

    __slots__ = ()

    def __len__(self) -> int:
        return len(self._raft_read())

    def __hash__(self) -> int:
        return hash(self._raft_original)

    def __eq__(self, other: Any) -> bool:
        if other is not self and hasattr(type(other), "__len__") and len(other) == len(self):
            self._raft_restart()
        return other is self

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __contains__(self, item: Any) -> bool:
        return self._raft_copier.original(item) in self._raft_read()

    def __iter__(self) -> Iterator[Any]:
        original = self._raft_read()
        if not isinstance(original, (dict, list, tuple)):
            yield from self._raft_copy_each(original)
            return
        # This may be a conversion that the real container would not get, as in `json.dumps(…, default=list)`.
        # So it must not reach the end, and an early restart wastes less.
        yield from self._raft_copy_each(itertools.islice(original, len(original) // 8 + 1))
        self._raft_restart()

    def __reversed__(self) -> Iterator[Any]:
        return self._raft_copy_each(reversed(self._raft_read()))

    def __getitem__(self, key: Any) -> Any:
        original, key = self._raft_read(), self._raft_copier.original(key)
        if type(original) is defaultdict and key not in original:
            return self._raft_copy(StateDefaultDict(original.default_factory)[key])
        if type(key) is slice:
            return type(original)(self._raft_copy_each(original[key]))
        return self._raft_copy(original[key])

    def __and__(self, other: Any) -> Any:
        if not isinstance(other, (set, frozenset)):
            self._raft_restart()
        return type(self._raft_original)(item for item in other if item in self)

    def __rand__(self, other: Any) -> Any:
        return type(other)(self & other)

    def index(self, item: Any, *bounds: Any) -> Any:
        return self._raft_read().index(self._raft_copier.original(item), *bounds)

    def count(self, item: Any, *bounds: Any) -> Any:
        return self._raft_read().count(self._raft_copier.original(item), *bounds)

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self else default  # noqa: SIM401

    def keys(self) -> KeysView[Any]:
        return _Keys(self)

    def values(self) -> ValuesView[Any]:
        return _Values(self)

    def items(self) -> ItemsView[Any, Any]:
        return _Items(self)


class _Keys(KeysView[Any]):
    _mapping: Any

    def __iter__(self) -> Iterator[Any]:
        return iter(self._mapping._raft_copy_each(self._mapping._raft_read()))

    def __reversed__(self) -> Iterator[Any]:
        return iter(reversed(self._mapping))


class _Values(ValuesView[Any]):
    _mapping: View

    def __iter__(self) -> Iterator[Any]:
        return self._mapping._raft_copy_each(self._mapping._raft_read().values())

    def __reversed__(self) -> Iterator[Any]:
        return self._mapping._raft_copy_each(reversed(self._mapping._raft_read().values()))


class _Items(ItemsView[Any, Any]):
    _mapping: Any

    def __iter__(self) -> Iterator[Any]:
        return zip(self._mapping.keys(), self._mapping.values())

    def __reversed__(self) -> Iterator[Any]:
        return zip(reversed(self._mapping), reversed(self._mapping.values()))


@functools.cache
def _view_class(kind: type) -> Any:
    """Python looks special methods up in the class, so each type of original needs one."""
    members: dict[str, Any] = {"__slots__": ()}
    for name in set(dir(kind)) - _NEVER_INHERITED:
        member = getattr(kind, name, None)
        if kind in CONTAINERS and callable(member):
            members[name] = vars(_ContainerReads).get(name, View._raft_restart)
        elif name == "__dataclass_fields__" or (name.startswith("__") and isinstance(member, FunctionType)):
            members[name] = member
    view = type(VIEW_CLASS_NAME, (View,), members)
    for interface in (Mapping, Sequence):  # For `match`.
        if issubclass(kind, interface):
            interface.register(view)
    return view


def create_view(original: Any, copier: Copier, label: str) -> View:
    """Returns the view of a container, or of an instance of a class that is written in Python."""
    kind: Any = type(original)
    view: View = object.__new__(_view_class(kind))
    for slot, value in zip(View.__slots__, (copier, label, original)):
        object.__setattr__(view, slot, value)
    return view

"""Reads and replaces the state of one in-memory object.

The state is the object's *attributes*, and its *extras*: its slots, the items of a built-in base class, and
what a subclass adds to a battery (`added_attributes.py`).

Programs may keep locks and caches in slots and items. So those are omitted if their own type
is unsupported, or if they were unsupported after `__init__`. Otherwise an unsupported value fails the
snapshot, as in an attribute, because the supported values beside it would be lost too.
"""

from __future__ import annotations

import contextlib
import dataclasses
import inspect
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Container, Iterator
from numbers import Number
from typing import Any, NamedTuple

from raft_py._log import warn_in_background, warn_visibly_once
from raft_py._objects.added_attributes import AddedAttributes
from raft_py._objects.class_traits import cached_properties, traits_of
from raft_py._objects.codec import Codec
from raft_py._objects.collections_codec import guard_reads
from raft_py._objects.machine_protocol import has_method, setting

_ITEMS = "[items]"
CONTAINERS = (OrderedDict, dict, list, set, deque, bytearray)
"""The built-in classes whose items belong to the state of a subclass."""

CheckValue = Callable[[Any, str], object]
"""Raises TypeError if a snapshot cannot contain a value, whose name it also gets."""


class Values(NamedTuple):
    """The state of an object at one moment."""

    attributes: Any
    """`vars(self)`, or what the class's own `snapshot` returns."""
    extras: dict[str, Any]
    deleted: list[str]
    """The names that `__init__` has set, and that the object no longer has."""


class ObjectState:
    """The state of one object."""

    def __init__(self, part: Any, codec: Codec) -> None:
        self._part = part
        self._codec = codec
        self._kind: Any = type(part)
        self._has_snapshot = has_method(part, "snapshot")
        self._is_battery = self._has_snapshot and str(self._kind.snapshot.__module__).startswith("raft_py.")
        can_add = self._is_battery and traits_of(self._kind).own_attributes
        self._added = AddedAttributes(part, codec) if can_add else None
        self._slots = {} if self._has_snapshot else _slots_of(self._kind)
        bases = (base for base in CONTAINERS if isinstance(part, base) and not self._has_snapshot)
        self._container: Any = next(bases, None)
        self.has_extras = bool(self._slots or self._container)
        self._initial_names = {*self._attributes(), *self._slot_values()}
        self._set_by_init = {it for it in getattr(part, "__dict__", ()) if not hasattr(self._kind, it)}
        """The attributes that a lone `snapshot` must return. One that the class has too may be a cache."""
        self._class_data = self._hash_class_data()
        self._changed_class_data: set[str] = set()
        self._omitted: set[str] = set()
        """The extras that were last found to be of an unsupported type."""
        self._unsupported_at_first = {name for name, it in self._extras().items() if not codec.try_encode(it)}

    def note_first_start(self) -> None:
        """No command has run yet, so the process itself has set what a battery's subclass has by now."""
        if self._added:
            self._added.take_as_initial()

    def _attributes(self) -> dict[str, Any]:
        return {} if self._has_snapshot else getattr(self._part, "__dict__", {})

    def _slot_values(self) -> dict[str, Any]:
        values = {}
        for name, slot in self._slots.items():
            with contextlib.suppress(AttributeError):  # It is not set.
                values[name] = slot.__get__(self._part)
        return values

    def _extras(self) -> dict[str, Any]:
        extras = self._slot_values()
        base = self._container
        if base in (OrderedDict, dict):
            extras[_ITEMS] = dict(base.items(self._part))
        elif base:
            extras[_ITEMS] = (set if base is set else list)(base.__iter__(self._part))
        return extras

    def uncompared(self) -> list[str] | None:
        """Returns the attributes in which intact replicas may differ. Returns None if that holds for the
        whole snapshot, as it does for a program's own `list(a_set)` or `pickle`."""
        if self._has_snapshot and not self._is_battery:
            return None
        return sorted(cached_properties(self._kind))

    def guard_defaultdicts(self, unshared: Callable[[], Container[int]]) -> None:
        """Keeps reads from inserting keys into the attributes that are a `defaultdict`."""
        attributes = self._attributes()
        if defaultdict in map(type, attributes.values()):
            guard_reads(attributes, unshared)

    @contextlib.contextmanager
    def without_caching(self) -> Iterator[None]:
        """Empties the cached properties that are filled meanwhile."""
        attributes = getattr(self._part, "__dict__", {})
        empty = cached_properties(self._kind).difference(attributes)
        try:
            yield
        finally:
            for name in empty:
                attributes.pop(name, None)

    def reuse_unchanged(self, stored: Values, encode: Callable[[Any], bytes]) -> None:
        """Replaces each value in `stored` by the object's own, if they are equal."""
        for own, values in (
            (self._attributes().copy(), stored.attributes),
            (self._slot_values(), stored.extras),
        ):
            for name, value in own.items():
                with contextlib.suppress(Exception):  # It has changed to an unsupported value.
                    if name in values and encode(value) == encode(values[name]):
                        values[name] = value

    def read(self, check: CheckValue | None) -> Values:
        """Returns the state. It omits the extras and cached properties that fail the check."""
        if self._has_snapshot:
            state = self._part.snapshot()
            if not has_method(self._part, "restore"):
                self._check_consists_of_attributes(state)
            return Values(state, self._added.changed() if self._added else {}, [])
        # Sorted, because a node that has restored a snapshot may have them in another order.
        attributes = dict(sorted(self._attributes().copy().items()))
        extras = self._extras()
        deleted = sorted(self._initial_names - attributes.keys() - extras.keys())
        if check:
            self._omit_unsupported(attributes, attributes.keys() & cached_properties(self._kind), check)
            self._omit_extras(extras, check)
        return Values(attributes, extras, deleted)

    def _check_consists_of_attributes(self, state: object) -> None:
        """Without `restore`, the items of a snapshot replace all attributes, and the others are deleted."""
        needed = self._set_by_init & getattr(self._part, "__dict__", {}).keys()
        if not isinstance(state, dict):
            fault = f"has the type {type(state).__name__}"
        elif missing := needed - state.keys():
            fault = f"lacks {', '.join(sorted(missing))}"
        else:
            return
        raise TypeError(
            f"a restart replaces all attributes with the result of {self._kind.__name__}.snapshot, which "
            f"{fault}: give that method another name, or add restore(self, state)"
        )

    def _omit_extras(self, extras: dict[str, Any], check: CheckValue) -> None:
        names = {name for name, it in extras.items() if not self._codec.supports_type(type(it))}
        names |= self._unsupported_at_first & extras.keys()
        self._omitted = self._omit_unsupported(extras, names, check)

    def _omit_unsupported(self, values: dict[str, Any], names: set[str], check: CheckValue) -> set[str]:
        for name in names:
            where = f"{self._kind.__name__}.{name}"
            try:
                check(values[name], where)
            except TypeError as error:
                del values[name]
                warn_in_background(f"Snapshots omit {where}, because {error}", once=where)
        return names - values.keys()

    def find_unsaved(self, check: CheckValue) -> list[str]:
        """Returns the names of the data that a replay of the log rebuilds, but a snapshot lacks."""
        self._omit_extras(self._extras(), check)
        if not self._changed_class_data:
            self._changed_class_data = {name for name, _ in self._hash_class_data() - self._class_data}
        return sorted(f"{self._kind.__name__}.{name}" for name in self._omitted | self._changed_class_data)

    def _hash_class_data(self) -> set[tuple[str, int]]:
        hashes = set()
        for base in () if self._has_snapshot else self._kind.__mro__:
            for name, value in vars(base).copy().items():
                # `isinstance` would evaluate a lazy object.
                kind = type(value)
                is_data = issubclass(kind, (Collection, Iterator, Number)) or dataclasses.is_dataclass(kind)
                if is_data and not name.startswith("__") and not callable(value):
                    with contextlib.suppress(Exception):  # The program's `__repr__` can raise anything.
                        hashes.add((name, hash(repr(value))))
        return hashes

    def replace(self, stored: Values, initial: Values, version: int) -> None:
        """Replaces the state with one of that version. What it lacks gets its initial value."""
        if has_method(self._part, "restore"):
            self._take_extras({**initial.extras, **stored.extras})
            if self._added:
                self._added.replace(stored.extras)
            self._part.restore(stored.attributes)
            return
        # An edit can turn an attribute into a slot, or the reverse.
        first, state = ({**it.attributes, **it.extras} for it in (initial, stored))
        for name in {*stored.deleted, *self._omitted}:
            first.pop(name, None)
        if version >= (setting(self._part, "version") or 1) or not has_method(self._part, "run_version"):
            self._warn_if_renamed(state.keys() - first.keys(), first.keys() - state.keys())
        new = first | state
        self._take_extras(new)
        if new and not hasattr(self._part, "__dict__"):
            raise TypeError(f"the stored state has {', '.join(new)}: keep it in __slots__")
        attributes = getattr(self._part, "__dict__", {})
        # Other threads may read the object meanwhile, so it never lacks an attribute.
        attributes.update(new)
        for name in attributes.keys() - new.keys():
            del attributes[name]

    def _take_extras(self, values: dict[str, Any]) -> None:
        """Moves the extras from `values` into the object. It calls no override, which may be replicated."""
        part = self._part
        base = self._container
        for name in self._slot_values().keys() - values.keys() - self._omitted:
            self._slots[name].__delete__(part)
        for name in self._slots.keys() & values.keys():
            self._slots[name].__set__(part, values.pop(name))
        if base and _ITEMS in values:
            base.clear(part)
            if base in (OrderedDict, dict):
                for key, value in values.pop(_ITEMS).items():
                    base.__setitem__(part, key, value)
            else:
                (set.update if base is set else base.extend)(part, values.pop(_ITEMS))

    def _warn_if_renamed(self, only_stored: set[str], only_in_code: set[str]) -> None:
        only_stored -= {*cached_properties(self._kind), *self._slots}
        only_in_code -= {_ITEMS, *self._slots}
        if only_stored and only_in_code:
            is_clear = len(only_stored) == len(only_in_code) == 1
            old, new = (min(only_stored), min(only_in_code)) if is_clear else ("OLD", "NEW")
            warn_visibly_once(
                f"The stored state of {self._kind.__name__} has {', '.join(sorted(only_stored))}, which "
                f"__init__ does not set, and lacks {', '.join(sorted(only_in_code))}. If you have renamed an "
                "attribute, its data is still under the old name. Raise `version`, and move it in "
                "run_version(self, version), which also runs on new objects: "
                f'`self.{new} = vars(self).pop("{old}", self.{new})`. If commands have changed {new} since '
                "the edit, merge the two values instead"
            )


def _slots_of(kind: type) -> dict[str, Any]:
    bases = (vars(base) for base in reversed(kind.__mro__) if "__slots__" in vars(base))
    return {name: it for members in bases for name, it in members.items() if inspect.ismemberdescriptor(it)}

"""Runs a query on a copy of an in-memory object, so that no query can change the replicated state.

The copy is lazy. It has real copies of the first values of each attribute, and views of the rest
(`query_views.py`), so a query's cost depends on what it reads. If the query needs a real object in place of a
view, it starts again with a larger copy. Afterwards, the copies show what it has tried to change.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import itertools
import math
import operator
import sys
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from types import SimpleNamespace
from typing import Any, NamedTuple, NoReturn

from raft_py._errors import BadRequestError
from raft_py._log import warn_in_background
from raft_py._models import is_pydantic
from raft_py._objects.class_registry import is_encodable_class
from raft_py._objects.class_traits import SCALAR_TYPES
from raft_py._objects.code_fingerprint import is_library_file
from raft_py._objects.collections_codec import StateDefaultDict
from raft_py._objects.execution_context import context
from raft_py._objects.query_callables import CALLABLES, captured_values, rebind
from raft_py._objects.query_views import CONTAINERS, VIEW_CLASS_NAME, View, create_view
from raft_py._objects.replicated import is_proxy_class
from raft_py._objects.type_arguments import Generic
from raft_py._objects.write_detection import attributes_with_fallback

# How many values are copied at once for an item of a view.
_FIRST_BUDGET = 128
# Attributes get less, because every query pays for all of them.
_ATTRIBUTE_SHARE = 1 / 16
_BUDGET_GROWTH = 16
_ORDER_OF = "the order of "
_MAX_BATCH = 256
_MAX_BATCH_DEPTH = 8
_PLAIN_CONTAINERS = (dict, list, set)
_STORAGE_TYPES = (OrderedDict, dict, list, set, deque, bytearray, tuple, frozenset, SimpleNamespace, object)
# Their classes hold nothing but data.
_DATA_MODULES = ("abc", "collections", "collections.abc", "typing", "raft_py.batteries")


class _Restart(BaseException):
    """Ends an attempt whose copy is too small."""


class _Layout(NamedTuple):
    """Where the instances of a class keep their content."""

    storage: Any
    """The built-in base class."""
    slots: dict[str, Any]
    has_dict: bool

    def attributes(self, value: object) -> dict[str, Any]:
        found: dict[str, Any] = object.__getattribute__(value, "__dict__").copy() if self.has_dict else {}
        for name, slot in self.slots.items():
            with contextlib.suppress(AttributeError):  # It is not set.
                found[name] = slot.__get__(value)
        return found

    def set_attributes(self, value: object, attributes: dict[str, Any]) -> None:
        if self.has_dict and not self.slots:
            object.__getattribute__(value, "__dict__").update(attributes)
            return
        for name, item in attributes.items():
            if name in self.slots:
                self.slots[name].__set__(value, item)
            else:
                object.__getattribute__(value, "__dict__")[name] = item

    def items(self, value: Any) -> Any:
        """Returns the content of a container, as a plain one."""
        if issubclass(self.storage, dict):
            return dict(self.storage.items(value))
        return (set if self.storage is set else list)(self.storage.__iter__(value))


_CALLABLE = _Layout(Callable, {}, False)


@functools.cache
def _layout_of(kind: Any) -> _Layout | None:
    """Returns None for a class that derives from an extension type, whose content is unknown."""
    storage: Any = next(base for base in _STORAGE_TYPES if issubclass(kind, base))
    try:
        storage.__new__(_without_finalizer(kind))
    except TypeError:
        return None
    members = [member for base in reversed(kind.__mro__) for member in vars(base).items()]
    slots = {name: slot for name, slot in members if inspect.ismemberdescriptor(slot) and name != "__dict__"}
    return _Layout(storage, slots, kind.__dictoffset__ != 0)


class QueryRunner:
    """Runs the queries of one state machine. `owners` are the classes with which the program describes it."""

    def __init__(self, owners: Iterable[type]) -> None:
        self._owners = list(owners)
        self._packages = {owner.__module__.partition(".")[0] for owner in self._owners} - {"raft_py"}
        self._layouts: dict[type, _Layout | None] = dict.fromkeys(CALLABLES, _CALLABLE)
        self._constants: dict[int, Any] = {}
        """The instances that modules and classes name in capitals, by id."""
        self._caches: set[Any] = set()
        """The methods with `functools.lru_cache`. Their keys would keep every copy alive."""

    def run(self, part: object, method: str, read: Callable[[Any], Any]) -> Any:
        """Calls `read` with a copy of an object, and returns its result.

        Raises:
            BadRequestError: it has changed the copy of a public attribute that is replicated state.
        """
        kind: Any = type(part)
        # The reads of the batteries change nothing.
        if kind.__module__ == "raft_py.batteries" or (layout := _layout_of(kind)) is None:
            return read(part)
        self._layout(kind)
        budget, needed = _FIRST_BUDGET, set[int]()
        while True:
            copy = context.query_copy = QueryCopy(self._layout, self._constants, budget, needed)
            known, misses = len(needed), {cache: cache.cache_info().misses for cache in self._caches}
            try:
                try:
                    result = read(copy.copy_root(part, layout))
                finally:
                    for name in attributes_with_fallback(kind, method):
                        copy.require_if_unused(layout.attributes(part).get(name), name)
                if not copy.is_too_small:
                    _report(kind, method, copy.finish())
                    return result
            except (Exception, _Restart) as error:
                if not copy.is_too_small and not copy.may_have_caused(error):
                    raise
            finally:
                copy.is_finished, context.query_copy = True, None
                copy.restore_shared()
                for cache in self._caches:
                    if cache.cache_info().misses != misses.get(cache):
                        cache.cache_clear()
            budget *= 2 if len(needed) > known else _BUDGET_GROWTH

    def _layout(self, kind: type) -> _Layout | None:
        """Returns None for a class whose instances are not copied: they are immutable, or resources."""
        try:
            return self._layouts[kind]
        except KeyError:
            layout = self._layouts[kind] = _layout_of(kind) if self._is_data(kind) else None
        if layout is not None and kind not in CONTAINERS:
            self._note_class(kind)
        return layout

    def _note_class(self, kind: type) -> None:
        for member in (it for base in kind.__mro__ for it in vars(base).values()):
            method = member.fget if isinstance(member, property) else member
            if hasattr(type(method), "cache_clear"):
                self._caches.add(method)
        classes = [base for owner in (kind, *self._owners) for base in owner.__mro__]
        for scope in (*classes, *(sys.modules.get(base.__module__) for base in classes)):
            names = getattr(scope, "__dict__", {}).copy()
            self._constants.update(
                {id(it): it for n, it in names.items() if type(it) is kind and n.isupper()}
            )

    def _is_data(self, kind: type) -> bool:
        if kind is object or issubclass(kind, Enum) or hasattr(kind, "__del__") or is_proxy_class(kind):
            return False
        return kind in CONTAINERS or is_encodable_class(kind) or all(map(self._is_data_class, kind.__mro__))

    def _is_data_class(self, base: type) -> bool:
        if base in (*_STORAGE_TYPES, Generic) or base.__module__ in _DATA_MODULES:
            return True
        package = base.__module__.partition(".")[0]
        if package == "raft_py":
            return False
        file = getattr(sys.modules.get(base.__module__), "__file__", None)
        return package in self._packages or (isinstance(file, str) and not is_library_file(file))


@functools.cache
def _without_finalizer(kind: type) -> type:
    """The finalizer of a copy would release the resources of the original."""
    if not hasattr(kind, "__del__"):
        return kind
    return type(kind.__name__, (kind,), {"__slots__": (), "__del__": lambda _: None})


def _report(kind: type, method: str, changed: list[str]) -> None:
    """Private attributes may be caches, and so may any attribute of a class with its own `snapshot`. Reads of
    an LRU cache change the order of its keys."""
    for name in changed:
        if not name.startswith(("_", _ORDER_OF)) and not hasattr(kind, "snapshot"):
            raise BadRequestError(
                f"{method}() would have changed {name} on one replica only, so the change was discarded: "
                "decorate it with @replicated"
            )
    for name in changed:
        message = (
            f"A query of {kind.__name__}.{method}() has changed {name}, and the change was discarded. Only "
            "commands can change an object or fill its caches: decorate the method with @replicated"
        )
        warn_in_background(message, once=message, is_visible=True)


class QueryCopy:
    """The copy for one attempt of a query. A *label* names the attribute under which a value was found: the
    innermost private one, or else that of the object itself."""

    def __init__(
        self,
        layout: Callable[[type], _Layout | None],
        constants: dict[int, Any],
        budget: int,
        needed: set[int],
    ) -> None:
        self.is_finished = self.is_too_small = False
        self.used: set[str] = set()
        """The labels of the views that the query has read."""
        self._viewed: set[str] = set()
        """The labels of all views."""
        self._constants = constants
        self._shared: list[tuple[Any, dict[str, Any], _Layout, str]] = []
        """The instances that are not copied, with their first attributes."""
        self._default_labels: dict[int, str] = {}
        """By the id of the copy of a `defaultdict`."""
        self._needed = needed
        """The ids of the values whose views have ended an attempt. They are copied in full."""
        self._layout, self._budget, self._left = layout, budget, 0.0
        self._has_changes = False
        self._copies: dict[int, Any] = {}
        """By the id of the original. Like the state, the copy has one object for several references."""
        self._originals: dict[int, Any] = {}
        """By the id of the copy."""
        self._unfilled: deque[tuple[Any, Any, _Layout, str]] = deque()
        self._first_items: list[tuple[Any, Any, _Layout | None, str]] = []
        """Each copy with its first content, here and below."""
        self._first_attributes: list[tuple[Any, dict[str, Any], _Layout, str]] = []
        self._first_records: list[tuple[list[Any], list[Any], _Layout, str]] = []

    def copy_root(self, part: object, layout: _Layout) -> Any:
        """Returns the copy of the replicated object."""
        kind: Any = type(part)
        root = self._remember(part, layout.storage.__new__(_without_finalizer(kind)))
        self._fill(part, root, layout, "", functools.partial(self.copy, share=_ATTRIBUTE_SHARE))
        return root

    def copy(self, value: Any, label: str, share: float = 1) -> Any:
        """Returns the copy of a part of the state."""
        if type(value) in SCALAR_TYPES:
            return value
        self._left = self._budget * share
        copy = self._begin(value, label)
        self._fill_all()
        return copy

    def copy_each(self, values: Iterable[Any], label: str) -> Iterator[Any]:
        """Copies the items of a view, in growing batches."""
        values, size = iter(values), 1
        while batch := list(itertools.islice(values, size)):
            self._left = self._budget * len(batch)
            copies = self._begin_all(batch, label)
            self._fill_all()
            yield from copies
            size = min(2 * size, _MAX_BATCH)

    def copy_default(self, container: object, value: Any) -> Any:
        """Returns the value for a missing key of a `defaultdict`, so that a change of it is reported."""
        label = self._default_labels.get(id(container))
        return value if label is None else self.copy(value, label)

    def _fill_all(self) -> None:
        while self._unfilled:
            self._fill(*self._unfilled.popleft(), self._begin)

    def _begin_all(self, values: list[Any], label: str, depth: int = 0) -> list[Any]:
        """As `_begin` for each value, but several times faster. Returns `values` if none needs a copy."""
        kinds = [kind for kind in dict.fromkeys(map(type, values)) if self._layout(kind)]
        if not kinds:
            return values
        known, constants = self._copies, self._constants
        for kind in kinds if depth < _MAX_BATCH_DEPTH else ():
            new = {id(it): it for it in values if type(it) is kind and id(it) not in known}
            for constant in new.keys() & constants.keys():
                del new[constant]
            if new and not _is_frozen(kind):
                self._copy_batch(kind, list(new.values()), label, depth)
        return [
            it if type(it) in SCALAR_TYPES else known[id(it)] if id(it) in known else self._begin(it, label)
            for it in values
        ]

    def _copy_batch(self, kind: type, batch: list[Any], label: str, depth: int) -> None:
        """Copies plain containers or instances of one type. Leaves anything unusual to `_begin`."""
        layout = self._layout(kind)
        is_instance = layout == (object, {}, True)
        if layout is None or not (is_instance or kind in _PLAIN_CONTAINERS):
            return
        first = list(map(vars, batch)) if is_instance else batch
        if (size := sum(map(len, first))) > self._left:
            return
        keys = () if kind is list else itertools.chain(*first)
        if any(map(self._layout, set(map(type, keys)))):
            return
        parts = () if kind is set else first if kind is list else map(dict.values, first)
        children = list(itertools.chain(*parts))
        has_labels = is_instance and any(name[:1] == "_" for name in set().union(*first))
        if has_labels and any(map(self._layout, set(map(type, children)))):
            return
        self._left -= size
        copies = contents = [content.copy() for content in first]
        if is_instance:
            copies = [object.__new__(kind) for _ in batch]
            for copy, content in zip(copies, contents):
                object.__setattr__(copy, "__dict__", content)
        self._copies.update(zip(map(id, batch), copies))
        self._originals.update(zip(map(id, copies), batch))
        if (begun := self._begin_all(children, label, depth + 1)) is not children:
            _replace_children(contents, iter(begun))
            first = [content.copy() for content in contents]
        if is_instance:
            self._first_records.append((copies, first, layout, label))
        else:
            self._first_items.append((copies, first, None, label))

    def existing(self, original: object) -> Any:
        """Returns the copy of an object if it has one, and otherwise the object."""
        return self._copies.get(id(original), original)

    def original(self, value: Any) -> Any:
        """Reverses `copy`, for lookups by identity. Returns any other value as it is."""
        if type(value) is tuple:
            return tuple(map(self.original, value))
        return self._originals.get(id(value), value)

    def current(self, original: Any, label: str) -> Any:
        """Returns the content of a view, as the finished query has left it."""
        layout = self._layout(type(original))
        if not self._has_changes or layout is None:
            return original
        if layout.storage in (tuple, frozenset):
            return type(original)(self.copy(item, label) for item in original)
        copy = layout.storage.__new__(type(original))
        self._fill(original, copy, layout, label, self.copy)
        return copy

    def require(self, original: object) -> None:
        """Discards the result of this attempt. The next one gets a real copy in place of a view."""
        if not self.is_finished:
            self._needed.add(id(original))
            self.is_too_small = True

    def restart(self, original: object) -> NoReturn:
        """Ends this attempt, even if the query catches the exception."""
        if self.is_finished:
            raise TypeError("this part of a replicated object was kept after its query: keep a copy instead")
        self.require(original)
        raise _Restart

    def require_if_unused(self, value: object, label: str) -> None:
        """As `require`, for an attribute that has views, of which the query has read none."""
        if issubclass(type(copy := self.existing(value)), View):
            label = copy._raft_label  # Another attribute may refer to it too.
        if label in self._viewed - self.used and id(value) not in self._needed:
            self.require(value)

    def may_have_caused(self, error: BaseException | None) -> bool:
        """Whether a query may have failed because it got a view. It may have wrapped the error."""
        self.is_finished = True
        seen = set()
        while self._viewed and error is not None and id(error) not in seen:
            if VIEW_CLASS_NAME in str(error):
                return True
            seen.add(id(error))
            error = error.__cause__ or error.__context__
        return False

    def restore_shared(self) -> None:
        """Undoes the changes of the instances that were not copied."""
        for value, first, layout, _ in self._shared:
            if _differs(now := layout.attributes(value), first):
                for name in now.keys() - first.keys():
                    object.__delattr__(value, name)
                layout.set_attributes(value, first)

    def finish(self) -> list[str]:
        """Returns the labels of what the query has changed."""
        changed = sorted(set(self._changes()))
        self._has_changes = bool(changed)
        return changed

    def _changes(self) -> Iterator[str]:
        for copy, first, layout, label in self._first_items:
            if _differs(now := copy if layout is None else layout.items(copy), first):
                yield label or "its items"
            elif type(now) is dict and _differs(list(now), list(first)):
                yield _ORDER_OF + (label or "its items")
        for copies, records, layout, label in self._first_records:
            if _differs(list(map(vars, copies)), records):
                self._first_attributes += [(*pair, layout, label) for pair in zip(copies, records)]
        for copy, first, layout, label in self._first_attributes:
            if not _differs(now := layout.attributes(copy), first):
                continue
            for name in now.keys() | first.keys():
                is_cache = isinstance(getattr(type(copy), name, None), functools.cached_property)
                if not is_cache and _differs([now.get(name, ...)], [first.get(name, ...)]):
                    yield _label_of(name, label)

    def _remember(self, original: Any, copy: Any) -> Any:
        self._copies[id(original)], self._originals[id(copy)] = copy, original
        return copy

    def _begin(self, value: Any, label: str) -> Any:
        """Returns what takes the place of a value. Its children may still have to be copied."""
        kind = type(value)
        if kind in SCALAR_TYPES or (layout := self._layout(kind)) is None:
            return value
        if (copy := self._copies.get(id(value))) is not None:
            return copy
        if layout is _CALLABLE:
            if not self._is_bound_to_data(value):
                return value
            return self._remember(value, rebind(value, lambda it: self._begin(it, label), self._remember))
        if layout.storage is object and self._is_constant(value):
            self._shared.append((value, layout.attributes(value), layout, label))
            self._first_attributes.append(self._shared[-1])
            return self._remember(value, value)
        if id(value) in self._needed:
            self._left = math.inf
        if kind in _PLAIN_CONTAINERS and len(value) <= self._budget and _is_flat(value):
            self._first_items.append((copy := value.copy(), value, None, label))
        elif self._is_over_budget(value, layout):
            self._viewed.add(label)
            copy = create_view(value, self, label)
        else:
            copy = self._begin_real(value, layout, label)
        return value if copy is value else self._remember(value, copy)

    def _is_bound_to_data(self, function: Any) -> bool:
        pending, seen = [function], {id(function)}
        while pending:
            for value in captured_values(pending.pop()):
                if (layout := self._layout(type(value))) is _CALLABLE and id(value) not in seen:
                    seen.add(id(value))
                    pending.append(value)
                elif layout is not None and layout is not _CALLABLE:
                    return True
        return False

    def _is_constant(self, value: Any) -> bool:
        """Whether an instance is frozen or a named constant, and has a few immutable values. Programs compare
        those with `is`, so they are not copied."""
        if id(value) not in self._constants and not _is_frozen(type(value)):
            return False
        pending = [value]
        for item in pending:
            if (layout := self._layout(type(item))) is None:
                continue
            if layout.storage in (tuple, frozenset):
                pending += itertools.islice(item, _FIRST_BUDGET)
            elif item is value or (layout.storage is object and _is_frozen(type(item))):
                pending += layout.attributes(item).values()
            else:
                return False
            if len(pending) > _FIRST_BUDGET:
                return False
        return True

    def _begin_real(self, value: Any, layout: _Layout, label: str) -> Any:
        kind, attributes = type(value), layout.attributes(value)
        if layout.storage in (tuple, frozenset):
            items = [self._begin(item, label) for item in value]
            if all(map(operator.is_, items, value)):
                return value
            copy = layout.storage.__new__(kind, items)
        elif layout.storage is object and SCALAR_TYPES.issuperset(map(type, attributes.values())):
            copy = object.__new__(kind)
            self._first_attributes.append((copy, attributes, layout, label))
        else:
            # In a query, reading a missing key does not insert it.
            copy = layout.storage.__new__(StateDefaultDict if kind is defaultdict else kind)
            self._unfilled.append((value, copy, layout, label))
        layout.set_attributes(copy, attributes)  # Its hash may be needed before it is filled.
        return copy

    def _is_over_budget(self, value: Any, layout: _Layout) -> bool:
        """Records are always copied, so that they have their real type. Only links to more can be endless."""
        kind = type(value)
        if kind in CONTAINERS:
            if len(value) > max(self._left, self._budget if kind in (tuple, frozenset) else 0):
                return True
            self._left -= len(value)
            return False
        self._left -= 1
        if self._left >= 0 or layout.storage is not object or is_pydantic(kind):
            return False
        children = set(map(type, layout.attributes(value).values())) - SCALAR_TYPES - CONTAINERS - CALLABLES
        return any(map(self._layout, children))

    def _fill(self, value: Any, copy: Any, layout: _Layout, label: str, child: Callable[..., Any]) -> None:
        if layout.has_dict or layout.slots:
            attributes = layout.attributes(value)
            for name, item in attributes.items():
                if type(item) not in SCALAR_TYPES:
                    attributes[name] = child(item, _label_of(name, label))
            layout.set_attributes(copy, attributes)
            self._first_attributes.append((copy, attributes, layout, label))
        if layout.storage in (object, SimpleNamespace):
            return
        if type(copy) is StateDefaultDict:
            self._default_labels[id(copy)] = label
        items = layout.items(value)
        if len(items) > _FIRST_BUDGET:  # `child` then finds the copies.
            self._begin_all(list(items.values() if type(items) is dict else items), label)
        if type(items) is dict:
            items = {child(key, label): child(item, label) for key, item in items.items()}
            for key, item in items.items():
                layout.storage.__setitem__(copy, key, item)
        else:
            items = type(items)(child(item, label) for item in items)
            layout.storage.__init__(copy, items, *([value.maxlen] if layout.storage is deque else []))
        self._first_items.append((copy, items, layout, label))


def _replace_children(containers: list[Any], children: Iterator[Any]) -> None:
    for container in containers:
        if type(container) is list:
            container[:] = itertools.islice(children, len(container))
        else:
            container.update(zip(container, children))


def _is_frozen(kind: type) -> bool:
    return bool(getattr(vars(kind).get("__dataclass_params__"), "frozen", False))


def _is_flat(container: Any) -> bool:
    if type(container) is dict and not SCALAR_TYPES.issuperset(map(type, container.values())):
        return False
    return SCALAR_TYPES.issuperset(map(type, container))


def _label_of(attribute: str, parent: str) -> str:
    return attribute if attribute.startswith("_") or not parent else parent


def _differs(now: Any, first: Any) -> bool:
    """Containers compare identical items without calling their `__eq__`, so only a change can raise."""
    try:
        return bool(now != first)
    except (Exception, _Restart):
        return True

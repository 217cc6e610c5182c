"""Decides which slots, and which attributes of a battery's subclass, belong to the process.

Programs keep settings, locks and callbacks there, beside data. If the view of a snapshot omits such a value,
the first matching row applies:

    a graph can contain it                                  saved if it has changed since the first start
    a generator                                             the snapshot fails
    a callback, lock or queue, or a container of those      stays with the process
    a command has assigned it                               the snapshot fails
    no graph could contain it at the first start either     stays with the process
    another container                                       the snapshot fails
    the record of the first start, with other new data      the snapshot fails
    any other                                               stays with the process
"""

from __future__ import annotations

import contextlib
import functools
import gc
import itertools
from collections.abc import Generator, Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from raft_py._log import warn_in_background
from raft_py._objects.collections_codec import CollectionsCodec
from raft_py._objects.graph_decoder import decode_graph
from raft_py._objects.graph_encoder import GraphError, encode_graph
from raft_py._objects.graph_types import CONTAINERS, SCALARS
from raft_py._objects.record_layout import layout_of

_CONTAINER_TYPES = frozenset({*CONTAINERS.values(), tuple, frozenset})
_CONCURRENCY_MODULES = ("_asyncio", "_queue", "_thread", "asyncio", "concurrent", "queue", "threading")
_MAX_HASHED_PARTS = 100_000


class _Initial(NamedTuple):
    """The encodings of a value at the first start. None if that failed."""

    view: bytes | None
    graph: bytes | None


_ABSENT = _Initial(None, b"")


class ProcessValues:
    """Those of one object, by name."""

    def __init__(self, class_name: str, codec: CollectionsCodec, objects: Mapping[str, Any]) -> None:
        self._class_name = class_name
        self._codec = codec
        self._objects = objects
        self._initial: dict[str, _Initial] = {}
        self._originals: dict[str, Any] = {}
        """The values of the first start themselves, or the copies to which a restore has reset them."""
        self.assigned: dict[str, Any] = {}
        """What commands or a restore have last assigned."""
        self._displaced: dict[str, Any] = {}
        """The process's own unsupported values that commands have replaced."""
        self._data_hashes: dict[str, tuple[int, int | None]] = {}
        """The ID and the `_hash_of_data` of each unsupported value at the first start."""

    def take_as_initial(self, values: Mapping[str, Any]) -> None:
        """Lets these values stay with the process, unless they change later."""
        self._initial = {name: _Initial(self._view(it), self._graph(it)) for name, it in values.items()}
        self._originals = {name: values[name] for name in self.initial_names()}
        unsupported = (name for name, it in self._initial.items() if it.graph is None)
        self._data_hashes = {it: (id(values[it]), self._hash_of_data(values[it])) for it in unsupported}

    def note_assignment(self, name: str, value: Any, before: Mapping[str, Any]) -> None:
        """A command has assigned a value. `before` has the earlier values."""
        if name in before and self._is_reserved(name, before[name]):
            self._displaced[name] = before[name]
        self.assigned[name] = value

    def displaced(self, current: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the process's own values, in whose place commands have put data."""
        found = {}
        for name in self._displaced.keys() & current.keys():
            value = current[name]
            if self._is_assigned(name, value) and (self.is_supported(value) or not _serves_threads(value)):
                found[name] = self._displaced[name]
        return found

    def has_unsaved_change(self, name: str, value: Any) -> bool:
        """Whether data is seen to have changed inside an unsupported value of the first start."""
        first_id, first_hash = self._data_hashes.get(name, (None, None))
        if first_id != id(value) or first_hash is None or _serves_threads(value):
            return False
        return self._hash_of_data(value) not in (None, first_hash)

    def _hash_of_data(self, value: Any) -> int | None:
        """Hashes the scalars in containers and in the program's records, but none in a library's objects."""
        knows = functools.cache(self._codec.classes.knows)
        seen = set(map(id, self._objects.values()))
        parts = [value]
        with contextlib.suppress(Exception):  # Another thread may change it, and an override may raise.
            for part in itertools.islice(parts, _MAX_HASHED_PARTS):  # The list grows meanwhile.
                kind: Any = type(part)
                if kind in SCALARS or id(part) in seen:
                    continue
                seen.add(id(part))
                if issubclass(kind, dict):
                    parts += [*part, *part.values()]
                elif issubclass(kind, (*_CONTAINER_TYPES, bytearray)):
                    parts += part
                elif knows(kind):
                    parts += layout_of(kind).read(part).values()
            return hash(tuple(it for it in parts if it is not None and type(it) in SCALARS))
        return None

    def _view(self, value: Any) -> bytes | None:
        # A snapshot has it two levels deep, which counts towards the limit.
        return self._codec.try_encode([[value]])

    def _graph(self, value: Any) -> bytes | None:
        try:
            return encode_graph(value, "it", self._codec, self._objects)
        except GraphError:
            return None

    def is_supported(self, value: Any) -> bool:
        """Whether a graph can contain a value."""
        return self._graph(value) is not None

    def _is_assigned(self, name: str, value: Any) -> bool:
        return name in self.assigned and self.assigned[name] is value

    def _is_reserved(self, name: str, value: Any) -> bool:
        """Whether the process has replaced its own unsupported value, as a closed connection by None."""
        return self._initial.get(name, _ABSENT).graph is None and not self._is_assigned(name, value)

    def has_changed_view(self, name: str, value: Any) -> bool:
        """Whether a value belongs into the view of a battery."""
        if self._is_reserved(name, value):
            return False
        return self._view(value) not in (None, self._initial.get(name, _ABSENT).view)

    def has_changed(self, name: str, value: Any) -> bool:
        """Whether a graph can contain a value, which is no longer that of the first start."""
        if self._is_reserved(name, value):
            return False
        return self._graph(value) not in (None, self._initial.get(name, _ABSENT).graph)

    def is_new(self, name: str, value: Any) -> bool:
        """Whether a graph can contain a value, whose name did not exist at the first start."""
        return name not in self._initial and self.is_supported(value)

    def split(self, omitted: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
        """Of the values that the view omits, returns the changed and the unchanged ones that a graph can
        contain. Raises GraphError if another one is data."""
        changed: dict[str, Any] = {}
        unchanged: dict[str, Any] = {}
        for name, value in omitted.items():
            where = f"{self._class_name}.{name}"
            if isinstance(value, Generator):
                raise GraphError(f"{where} is a generator, whose position cannot be saved: use a number")
            if self._is_reserved(name, value):
                continue
            try:
                graph = encode_graph(value, where, self._codec, self._objects)
            except GraphError as error:
                if self._is_data(name, value):
                    raise
                warn_in_background(f"Snapshots omit {where}, because {error}", once=where)
                continue
            (unchanged if graph == self._initial.get(name, _ABSENT).graph else changed)[name] = value
        return changed, unchanged

    def _is_data(self, name: str, value: Any) -> bool:
        if _serves_threads(value):
            return False
        if type(value) in _CONTAINER_TYPES or self._is_assigned(name, value):
            return True
        return self._originals.get(name) is value and self._has_new_data(name, value)

    def _has_new_data(self, name: str, record: Any) -> bool:
        """Whether a record has changed since the first start, other than by getting callbacks or locks."""
        layout = layout_of(type(record))
        first = layout.read(self._copy_of_initial(name))
        current = layout.read(record)
        if layout.base or layout.is_model or first.keys() - current.keys():
            return True
        for attribute in current.keys() - layout.caches:
            graph = self._graph(current[attribute])
            if graph is None and _serves_threads(current[attribute]):
                continue
            if attribute not in first or graph != self._graph(first[attribute]):
                return True
        return False

    def initial_names(self) -> set[str]:
        """Returns the names that `reset` takes."""
        return {name for name, it in self._initial.items() if it.graph}

    def reset(self, name: str) -> Any:
        """Returns a new copy of the value at the first start, which replaces that value."""
        self._originals[name] = self._copy_of_initial(name)
        return self._originals[name]

    def _copy_of_initial(self, name: str) -> Any:
        graph = self._codec.decode(self._initial[name].graph or b"", is_state=True)
        return decode_graph(graph, self._codec.classes, self._objects, is_snapshot=True)


def _serves_threads(value: Any) -> bool:
    """Whether a value is a callback, lock or queue, or consists of containers with only those."""
    pending = [value]
    seen = set()
    while pending:
        part = pending.pop()
        if type(part) not in _CONTAINER_TYPES:
            if not (callable(part) or type(part).__module__.partition(".")[0] in _CONCURRENCY_MODULES):
                return False
        elif id(part) not in seen:
            seen.add(id(part))
            pending += part.values() if isinstance(part, dict) else part
    return True


class MutableParts:
    """Finds the parts of values that a restore must not duplicate."""

    def __init__(self, codec: CollectionsCodec, objects: Mapping[str, Any]) -> None:
        self._classes = codec.classes
        self._object_ids = set(map(id, objects.values()))
        self._has_identity: dict[type, bool | None] = dict.fromkeys(CONTAINERS.values(), True)
        """By type. None for one whose instances are not searched."""
        self._has_identity |= {tuple: False, frozenset: False, itertools.count: True}

    def _classify(self, kind: Any) -> bool | None:
        if issubclass(kind, Enum) or not self._classes.knows(kind):
            return None
        return not layout_of(kind).is_value

    def of(self, values: Iterable[Any]) -> set[int]:
        """Returns the IDs of the mutable containers and records."""
        known = self._has_identity
        found: dict[int, Any] = {}
        level = list(values)
        while level:
            known |= {kind: self._classify(kind) for kind in set(map(type, level)) - known.keys()}
            new = {id(it): it for it in level if known[type(it)] is not None}
            for key in (new.keys() & found.keys()) | (new.keys() & self._object_ids):
                del new[key]
            found |= new
            level = gc.get_referents(*new.values())
        return {key for key, it in found.items() if known[type(it)]}

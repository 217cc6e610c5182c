"""Copies a value through its graph (`graph_types.py`), so that references lead to the copy's own parts."""

from __future__ import annotations

import contextlib
import itertools
from collections import defaultdict
from enum import Enum
from typing import Any

from raft_py._objects.class_registry import ClassRegistry, is_encodable_class, model_state
from raft_py._objects.collections_codec import CollectionsCodec
from raft_py._objects.graph_decoder import GraphDecoder
from raft_py._objects.graph_encoder import GraphEncoder
from raft_py._objects.graph_types import CONSTANTS, CONTAINERS, OBJECT
from raft_py._objects.record_layout import is_plain_class, layout_of
from raft_py._objects.replicated_members import is_replicated
from raft_py._records import is_record

_COLLECTIONS = frozenset({*CONTAINERS.values(), tuple, frozenset})
_MAX_OUTSIDE_VALUES = 500


def copy_graph(value: Any) -> Any:
    """Returns a copy. It shares the replicated objects, the parts that no graph can contain, and large
    records outside the value's fields. Otherwise, a parent would make each read copy the whole state."""
    classes = _LocalClasses()
    encoder = _Encoder(classes, value)
    graph = encoder.flatten(value, "the value")
    return _Decoder(graph, classes, encoder.shared, is_snapshot=False).build()


def _parts_of(value: Any, *, only_fields: bool, limit: int | None = None) -> list[Any]:
    """Returns the first items of a container, or the attributes of an instance."""
    kind: Any = type(value)
    if kind in _COLLECTIONS:
        items = itertools.chain(value, value.values()) if isinstance(value, dict) else value
        return list(itertools.islice(items, limit))
    if not is_record(kind) and (
        only_fields or not _is_copied_class(kind) or is_replicated(kind) or issubclass(kind, Enum)
    ):
        return []
    layout = layout_of(kind)
    parts = [it for name, it in layout.read(value).items() if name in layout.fields or not only_fields]
    parts += [getattr(value, name) for name in layout.computed_fields]
    parts += model_state(value).values() if layout.is_model else ()
    return [*parts, layout.read_items(value)] if layout.base else parts


def _is_copied_class(kind: type) -> bool:
    has_attributes = bool(kind.__dictoffset__) or hasattr(kind, "__slots__")
    return is_encodable_class(kind) or (has_attributes and is_plain_class(kind))


class _LocalClasses(ClassRegistry):
    """Learns each class that it is asked about, because the graph stays in this process."""

    def __init__(self) -> None:
        super().__init__(())
        self._learned: dict[str, type] = {}

    def knows(self, kind: type) -> bool:
        return _is_copied_class(kind) and self._learned.setdefault(kind.__name__, kind) is kind

    def find_any(self, name: str) -> type | None:
        return self._learned.get(name)


class _Encoder(GraphEncoder):
    def __init__(self, classes: ClassRegistry, root: Any) -> None:
        super().__init__(CollectionsCodec(classes), {}, is_snapshot=False)
        self._copied: dict[int, Any] = {}
        """The parts that are known to be copied, by their IDs."""
        self.shared: dict[Any, Any] = {}
        """The parts that are not copied, by their IDs."""
        self._following: dict[int, list[Any]] = {}
        """What each value outside the fields leads to, by its ID. Many records can refer to one container."""
        self._include(root, is_outside=False)

    def _include(self, start: Any, *, is_outside: bool) -> bool:
        """Adds what a value leads to, unless it is outside the fields and too large."""
        found = [start]
        parts = {}
        for value in found:  # The list grows meanwhile.
            if type(value) in CONSTANTS or id(value) in parts:
                continue
            parts[id(value)] = value
            found += self._outside_parts_of(value) if is_outside else _parts_of(value, only_fields=True)
            if is_outside and len(found) > _MAX_OUTSIDE_VALUES:
                return False
        self._copied |= parts
        return True

    def _outside_parts_of(self, value: Any) -> list[Any]:
        if id(value) not in self._following:
            limit = _MAX_OUTSIDE_VALUES + len(self._copied) * 2
            parts = _parts_of(value, only_fields=False, limit=limit)
            uncopied = [it for it in parts if id(it) not in self._copied]
            self._following[id(value)] = uncopied[:_MAX_OUTSIDE_VALUES]
        return self._following[id(value)]

    def _split(self, value: Any) -> list[Any]:
        is_outside = id(value) not in self._copied and is_record(type(value))
        if not is_outside or self._include(value, is_outside=True):
            with contextlib.suppress(TypeError):
                return super()._split(value)
        self.shared[id(value)] = value
        return [OBJECT, id(value)]

    def _default_of(self, value: defaultdict[Any, Any]) -> tuple[Any, ...]:
        return (value.default_factory,)


class _Decoder(GraphDecoder):
    def _factory_at(self, position: int) -> Any:
        return self._values[position][0]

"""Copies a value through its graph (`graph_types.py`), so that references lead to the copy's own parts."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from raft_py._objects.class_registry import ClassRegistry, is_encodable_class
from raft_py._objects.collections_codec import CollectionsCodec
from raft_py._objects.graph_decoder import GraphDecoder
from raft_py._objects.graph_encoder import GraphEncoder
from raft_py._objects.graph_types import OBJECT
from raft_py._objects.record_layout import is_plain_class


def copy_graph(value: Any) -> Any:
    """Returns a copy. It shares the replicated objects, and the parts that no graph can contain."""
    classes = _LocalClasses()
    encoder = _Encoder(classes)
    graph = encoder.flatten(value, "the value")
    return _Decoder(graph, classes, encoder.shared, is_snapshot=False).build()


class _LocalClasses(ClassRegistry):
    """Learns each class that it is asked about, because the graph stays in this process."""

    def __init__(self) -> None:
        super().__init__(())
        self._learned: dict[str, type] = {}

    def knows(self, kind: type) -> bool:
        has_attributes = bool(kind.__dictoffset__) or hasattr(kind, "__slots__")
        is_copied = is_encodable_class(kind) or (has_attributes and is_plain_class(kind))
        return is_copied and self._learned.setdefault(kind.__name__, kind) is kind

    def find_any(self, name: str) -> type | None:
        return self._learned.get(name)


class _Encoder(GraphEncoder):
    def __init__(self, classes: ClassRegistry) -> None:
        super().__init__(CollectionsCodec(classes), {}, is_snapshot=False)
        self.shared: dict[Any, Any] = {}
        """The parts that are not copied, by their IDs."""

    def _split(self, value: Any) -> list[Any]:
        try:
            return super()._split(value)
        except TypeError:
            self.shared[id(value)] = value
            return [OBJECT, id(value)]

    def _default_of(self, value: defaultdict[Any, Any]) -> tuple[Any, ...]:
        return (value.default_factory,)


class _Decoder(GraphDecoder):
    def _factory_at(self, position: int) -> Any:
        return self._values[position][0]

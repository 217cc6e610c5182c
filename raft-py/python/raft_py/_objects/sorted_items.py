"""The items of a `ReplPriorityQueue`."""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterator
from typing import Any

_TAKEN = object()


class SortedItems:
    """A sorted list whose first item can be removed without moving all others. One thread changes it, and any
    thread can read it.

    A heap would compare other pairs of items. Replicas of all releases must refuse the same ones.
    """

    __slots__ = ("_places", "_size")

    def __init__(self, items: list[Any]) -> None:
        self._places = items
        """The items are the last `_size` of these. All others are `_TAKEN`."""
        self._size = len(items)

    def add(self, item: Any) -> None:
        """Inserts an item after those that are equal."""
        insort(self._places, item, len(self._places) - self._size)
        self._size += 1

    def take_first(self) -> Any:
        """Removes the smallest item, and returns it."""
        first = len(self._places) - self._size
        item = self._places[first]
        self._places[first] = _TAKEN
        self._size -= 1
        if first >= self._size:
            del self._places[: first + 1]
        return item

    def __iter__(self) -> Iterator[Any]:
        return iter([item for item in self._places[:] if item is not _TAKEN])

    def __len__(self) -> int:
        return self._size

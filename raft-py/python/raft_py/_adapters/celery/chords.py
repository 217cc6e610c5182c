"""Collects the results of a chord's header.

Each task has a key in `chords/GROUP/parts/`, so one that is delivered twice counts once. The task whose key
completes the header sends the callback, and then deletes the keys. If its worker dies in between, its
redelivery does both. The keys share a lease, which each task renews.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raft_py._adapters.celery.namespace import Namespace
from raft_py._kv import composite_requests, requests
from raft_py._kv.requests import Key, first_match


class Header(NamedTuple):
    """A complete header."""

    parts: list[str | bytes]
    """The encoded results, in no order."""
    structure: str | bytes | None
    """The encoded `GroupResult`, if it has nested groups."""


class Chord:
    """The state of a chord, which lasts for `ttl` seconds after its last change."""

    def __init__(self, keys: Namespace, group_id: str, ttl: float | None) -> None:
        self._keys = keys
        self._id = str(group_id)
        self._ttl = ttl

    def _key(self, *parts: str) -> str:
        return self._keys.key("chords", self._id, *parts)

    def _renewed_lease(self) -> int | None:
        if not self._ttl:
            return None
        anchor = Key(self._key("lease"))
        create = [anchor.set(None, ttl=self._ttl), anchor.get()]
        done = self._keys.send(requests.transact([anchor.absent], create, [anchor.get()]))
        lease: int = done.results[-1].lease
        if not done:
            self._keys.send(composite_requests.renew_lease(lease))
        return lease

    def set(self, value: Any, *name: str) -> None:
        """Stores `size`, `structure`, or a task that was `added` later."""
        self._keys.send(requests.set_(self._key(*name), value, lease=self._renewed_lease()))

    def add_part(self, task_id: str, result: str | bytes) -> Header | None:
        """Stores the first result of a task. Returns the header if this task has completed it."""
        own = self._key("parts", str(task_id))
        part = Key(own)
        operations = [
            first_match([([part.absent], [part.set(result, lease=self._renewed_lease())])]),
            Key(self._key("size")).get(),
            *(composite_requests.count(self._key(kind, "")) for kind in ("added", "parts")),
        ]
        _, size, added, count = self._keys.send(requests.transact((), operations, ())).results
        if size is None or count < size.value + added:
            return None
        parts = self._keys.items(self._key("parts", ""))
        if not parts or max(parts, key=lambda it: it.created).key != own:
            return None
        structure = self._keys.items(self._key("structure"))
        return Header([it.value for it in parts], structure[0].value if structure else None)

    def delete(self) -> None:
        """Deletes the state."""
        self._keys.run(lambda: self._keys.connection.delete_all(self._key("")))

"""Iterators over keys with their values, which are read in pages."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Generic, NamedTuple, cast

from raft_py import _models
from raft_py._errors import BadRequestError
from raft_py._generics import M
from raft_py._kv import requests
from raft_py._kv.composite_requests import converted
from raft_py._kv.requests import Page, Request
from raft_py._types import KeyValue

_MAX_LIMIT = 2**32 - 1
"""The largest limit that a node accepts. No store has so many keys."""


class Listing(NamedTuple):
    """The keys to read."""

    prefix: str
    after: str
    limit: int

    @staticmethod
    def checked(prefix: str, after: str | None, limit: int | None) -> Listing:
        """Checks the arguments of a call."""
        if not isinstance(after, (str, type(None))):
            raise TypeError(f"after is a {type(after).__name__}: it must be a key, which is a str")
        limit = _MAX_LIMIT if limit is None else int(requests.checked_count("limit", limit))
        return Listing(prefix, after or "", min(limit, _MAX_LIMIT))

    def request(self, previous: Page | None) -> Request[Page]:
        """Returns the request for the next page. The one that reaches the limit is the last."""
        offset = 0 if previous is None else previous.offset + len(previous.items)
        limit = self.limit - offset

        def place(page: Page) -> Page:
            return page._replace(offset=offset, after=page.after if len(page.items) < limit else None)

        return converted(requests.items(self.prefix, previous, limit=limit, after=self.after), place)


def _all(page: Page, read: Callable[[Page | None], Page]) -> Iterator[KeyValue]:
    yield from page.items
    while page.after is not None:
        page = read(page)
        yield from page.items


class Items(Iterator[KeyValue[M]], Generic[M]):
    """Keys with their values, all as of one revision. `RaftNode.items` and `RaftClient.items` return this
    iterator. `dict(items)` maps the keys to their values."""

    __slots__ = ("_by_key", "_items", "_model", "_revision")

    def __init__(self, read: Callable[[Page | None], Page], model: type[M] | None = None) -> None:
        _models.check(model)
        self._model = model
        self._by_key: dict[str, M] = {}
        first = read(None)
        self._items = _all(first, read)
        self._revision = first.revision

    @property
    def revision(self) -> int:
        """The revision of all the items. `watch(since=…)` reports every later change."""
        return self._revision

    def __repr__(self) -> str:
        return f"<Items at revision {self._revision}>"

    def __next__(self) -> KeyValue[M]:
        return cast("KeyValue[M]", _models.load_item(self._model, next(self._items)))

    def keys(self) -> list[str]:
        """Consumes the remaining items, and returns their keys. `dict` calls this."""
        self._by_key = {item.key: item.value for item in self}
        return list(self._by_key)

    def __getitem__(self, key: str) -> M:
        if not self._by_key:
            raise TypeError("items() returns an iterator: convert it with dict() or list() first")
        return self._by_key[key]


class AsyncItems(AsyncIterator[KeyValue[M]], Generic[M]):
    """`Items` for `async for`."""

    __slots__ = ("_model", "_page", "_read", "_ready")

    def __init__(self, read: Callable[[Page | None], Awaitable[Page]], model: type[M] | None = None) -> None:
        _models.check(model)
        self._model = model
        self._read = read
        self._page: Page | None = None
        self._ready: deque[KeyValue] = deque()

    @property
    def revision(self) -> int:
        """As `Items.revision`. It is known once `async for` has begun."""
        if self._page is None:
            raise BadRequestError("nothing was read yet: use `revision` after `async for`")
        return self._page.revision

    async def __anext__(self) -> KeyValue[M]:
        while not self._ready:
            last = self._page
            if last is not None and last.after is None:
                raise StopAsyncIteration
            page = await self._read(last)
            if self._page is last:  # no other task was faster
                self._page = page
                self._ready.extend(page.items)
        return cast("KeyValue[M]", _models.load_item(self._model, self._ready.popleft()))

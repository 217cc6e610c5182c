"""Iterators over keys with their values, which are read in pages."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Generic, NamedTuple, cast

from raft_py import _models
from raft_py._errors import BadRequestError
from raft_py._generics import M
from raft_py._kv import requests
from raft_py._kv.requests import Page, Request
from raft_py._types import KeyValue

_MAX_LIMIT = 2**32 - 1
"""The largest limit that a node accepts. No store has so many keys."""


class Listing(NamedTuple):
    """The keys that remain to be read."""

    prefix: str
    after: str
    limit: int
    last_page: Page | None = None

    @staticmethod
    def checked(prefix: str, after: str | None, limit: int | None) -> Listing:
        """Checks the arguments of a call."""
        if not isinstance(after, (str, type(None))):
            raise TypeError(f"after is a {type(after).__name__}: it must be a key, which is a str")
        limit = _MAX_LIMIT if limit is None else int(requests.checked_count("limit", limit))
        return Listing(prefix, after or "", min(limit, _MAX_LIMIT))

    @property
    def is_complete(self) -> bool:
        """Whether no page remains."""
        return self.last_page is not None and (self.last_page.after is None or self.limit == 0)

    def request(self) -> Request[Page]:
        """Returns the request for the next page."""
        return requests.items(self.prefix, self.last_page, limit=self.limit, after=self.after)

    def following(self, page: Page) -> Listing:
        """Returns what remains after the next page."""
        return self._replace(limit=self.limit - len(page.items), last_page=page)


def _all(listing: Listing, page: Page, read: Callable[[Request[Page]], Page]) -> Iterator[KeyValue]:
    while True:
        yield from page.items
        listing = listing.following(page)
        if listing.is_complete:
            return
        page = read(listing.request())


class Items(Iterator[KeyValue[M]], Generic[M]):
    """Keys with their values, all as of one revision. `RaftNode.items` and `RaftClient.items` return this
    iterator. `dict(items)` maps the keys to their values."""

    __slots__ = ("_by_key", "_items", "_model", "_revision")

    def __init__(
        self, listing: Listing, read: Callable[[Request[Page]], Page], model: type[M] | None = None
    ) -> None:
        _models.check(model)
        self._model = model
        self._by_key: dict[str, M] = {}
        first = read(listing.request())
        self._items = _all(listing, first, read)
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

    __slots__ = ("_listing", "_model", "_read", "_ready")

    def __init__(
        self, listing: Listing, read: Callable[[Request[Page]], Awaitable[Page]], model: type[M] | None = None
    ) -> None:
        _models.check(model)
        self._model = model
        self._read = read
        self._listing = listing
        self._ready: deque[KeyValue] = deque()

    @property
    def revision(self) -> int:
        """As `Items.revision`. It is known once `async for` has begun."""
        page = self._listing.last_page
        if page is None:
            raise BadRequestError("nothing was read yet: use `revision` after `async for`")
        return page.revision

    async def __anext__(self) -> KeyValue[M]:
        while not self._ready:
            listing = self._listing
            if listing.is_complete:
                raise StopAsyncIteration
            page = await self._read(listing.request())
            if self._listing is listing:  # no other task was faster
                self._listing = listing.following(page)
                self._ready.extend(page.items)
        return cast("KeyValue[M]", _models.load_item(self._model, self._ready.popleft()))

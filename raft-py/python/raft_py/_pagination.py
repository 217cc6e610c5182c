"""Iterators over keys with their values, which are read in pages."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

from raft_py._errors import BadRequestError
from raft_py._requests import KeyValue, Page


def _all(page: Page, read: Callable[[Page | None], Page]) -> Iterator[KeyValue]:
    yield from page.items
    while page.after is not None:
        page = read(page)
        yield from page.items


class Items(Iterator[KeyValue]):
    """Keys with their values, all as of one revision. `RaftNode.items` and `RaftClient.items` return this
    iterator."""

    __slots__ = ("_items", "_revision")

    def __init__(self, read: Callable[[Page | None], Page]) -> None:
        first = read(None)
        self._items, self._revision = _all(first, read), first.revision

    @property
    def revision(self) -> int:
        """The revision of all the items. `watch(since=…)` reports every later change."""
        return self._revision

    def __repr__(self) -> str:
        return f"<Items at revision {self._revision}>"

    def __next__(self) -> KeyValue:
        return next(self._items)


class AsyncItems(AsyncIterator[KeyValue]):
    """`Items` for `async for`."""

    __slots__ = ("_page", "_read", "_ready")

    def __init__(self, read: Callable[[Page | None], Awaitable[Page]]) -> None:
        self._read = read
        self._page: Page | None = None
        self._ready: deque[KeyValue] = deque()

    @property
    def revision(self) -> int:
        """As `Items.revision`. It is known once `async for` has begun."""
        if self._page is None:
            raise BadRequestError("nothing was read yet: use `revision` after `async for`")
        return self._page.revision

    async def __anext__(self) -> KeyValue:
        while not self._ready:
            last = self._page
            if last is not None and last.after is None:
                raise StopAsyncIteration
            page = await self._read(last)
            if self._page is last:  # no other task was faster
                self._page = page
                self._ready.extend(page.items)
        return self._ready.popleft()

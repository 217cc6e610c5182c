"""A native node or client, with the event loops that await its calls."""

from __future__ import annotations

import asyncio
import weakref
from typing import Any

from raft_py import _native
from raft_py._errors import NotRunningError
from raft_py._kv.undo_on_close import UndoOnClose
from raft_py._platform import add_reader, after_fork_in_child, call_in_loop


class _LoopBatcher:
    """Batches the calls that start in one iteration of an event loop."""

    __slots__ = ("is_starting", "remove_reader", "results")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_starting = False
        self.results = _native.Results()
        self.remove_reader = add_reader(loop, self.results.fileno(), self.results.settle)


def _fail(future: asyncio.Future[Any]) -> None:
    if not future.done():
        error = NotRunningError("the node or client was closed during the call", maybe_happened=True)
        future.set_exception(error)


class Handle:
    """Blocking calls use `native` directly. Awaited ones run on its background thread."""

    def __init__(self, native: _native.Cluster) -> None:
        self.native = native
        self.undo_on_close = UndoOnClose(native)
        self._batchers: dict[asyncio.AbstractEventLoop, _LoopBatcher] = {}
        self._waiting: set[asyncio.Future[Any]] = set()

    async def call(self, name: str, *arguments: Any) -> Any:
        """Awaits a native method. It needs all arguments except `wait`."""
        loop = asyncio.get_running_loop()
        batcher = self._batchers.get(loop) or self._enter(loop)
        future: asyncio.Future[Any] = loop.create_future()
        self._waiting.add(future)
        task = None
        try:
            task = getattr(self.native, name)(*arguments, (batcher.results, future))
            if not batcher.is_starting:
                batcher.is_starting = True
                loop.call_soon(self._start_batch, batcher)
            return await future
        except BaseException:
            if task is None:
                future.cancel()  # `close` may have seen it.
            else:
                task.cancel()
            raise
        finally:
            self._waiting.discard(future)

    def _enter(self, loop: asyncio.AbstractEventLoop) -> _LoopBatcher:
        for known in list(self._batchers):
            if known.is_closed() and (unused := self._batchers.pop(known, None)):
                unused.remove_reader()
        _awaited.add(self)
        batcher = self._batchers[loop] = _LoopBatcher(loop)
        return batcher

    def _start_batch(self, batcher: _LoopBatcher) -> None:
        batcher.is_starting = False
        self.native.start_batch()

    def close(self) -> None:
        """Fails the calls in flight, once the background thread has ended."""
        for loop, batcher in list(self._batchers.items()):
            call_in_loop(loop, batcher.results.settle)  # Calls whose results have arrived do not fail.
        for future in list(self._waiting):
            call_in_loop(future.get_loop(), _fail, future)
        self._leave_loops()

    def _leave_loops(self) -> None:
        for batcher in list(self._batchers.values()):
            batcher.remove_reader()
        self._batchers.clear()

    def __del__(self) -> None:
        if hasattr(self, "_batchers"):  # Ctrl-C may have interrupted `__init__`.
            self._leave_loops()


_awaited: weakref.WeakSet[Handle] = weakref.WeakSet()


def _forget_loops() -> None:
    """What a forked child removed from an event loop would be missing in the parent, too."""
    for handle in list(_awaited):
        handle._batchers.clear()
        handle._waiting.clear()


after_fork_in_child(_forget_loops)

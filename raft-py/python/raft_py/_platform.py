"""What differs between operating systems."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import os
import select
import socket
import sys
import threading
import time
from collections.abc import Callable


def _lease_clock() -> Callable[[], float]:
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))  # Linux, macOS
    if sys.platform == "win32" or clock is None:
        return time.perf_counter
    return functools.partial(time.clock_gettime, clock)


now = _lease_clock()
"""Returns the seconds since an arbitrary moment, including the time that the host has slept."""


def after_fork_in_child(callback: Callable[[], object]) -> None:
    """Registers a function that forked children call. Windows has no fork."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=callback)


def call_in_loop(loop: asyncio.AbstractEventLoop, what: Callable[..., object], *arguments: object) -> None:
    """Calls something in an event loop, unless that is closed. Any thread may call this."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(what, *arguments)


def add_reader(
    loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callable[[], object]
) -> Callable[[], object]:
    """Calls `callback` in the loop whenever a socket is readable. Returns the function that ends this, which
    any thread may call."""
    try:
        # The loop keeps the context as long as the reader, and the present one may refer to the caller.
        contextvars.Context().run(loop.add_reader, descriptor, callback)
    except NotImplementedError:
        return _ReaderThread(loop, descriptor, callback).stop
    return functools.partial(call_in_loop, loop, loop.remove_reader, descriptor)


class _ReaderThread:
    """Replaces `add_reader` in the default loop of Windows. A task would not do: programs cancel or await all
    tasks before they close their clients."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callable[[], object]
    ) -> None:
        self._callback = callback
        self._may_select = threading.Semaphore(0)
        self._stop_sender, stopped = socket.socketpair()
        arguments = (loop, descriptor, stopped)
        threading.Thread(target=self._run, args=arguments, name="raft-results", daemon=True).start()

    def _run(self, loop: asyncio.AbstractEventLoop, descriptor: int, stopped: socket.socket) -> None:
        with stopped:
            while stopped.fileno() not in select.select([descriptor, stopped.fileno()], [], [])[0]:
                call_in_loop(loop, self._read)
                self._may_select.acquire()

    def _read(self) -> None:
        try:
            self._callback()
        finally:
            self._may_select.release()

    def stop(self) -> None:
        """Ends the thread."""
        self._stop_sender.close()
        self._may_select.release()

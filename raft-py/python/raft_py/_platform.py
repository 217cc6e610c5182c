"""What differs between operating systems and application servers."""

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
from pathlib import Path

from raft_py import _native
from raft_py._errors import ConfigError
from raft_py._log import LOG, warn_visibly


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


def around_fork(before: Callable[[], None], parent: Callable[[], None], child: Callable[[], None]) -> None:
    """Registers functions that run before a fork, and after it in each process."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=parent, after_in_child=child)


# Hooks that are registered later run earlier before a fork, so they can still wait for a node.
around_fork(_native.before_fork, _native.after_fork_in_parent, _native.after_fork_in_child)

if sys.platform == "win32":

    def _is_locked(descriptor: int) -> bool:
        import ctypes
        import msvcrt

        # The byte that `try_lock` of raft-platform locks.
        region = ctypes.c_void_p(msvcrt.get_osfhandle(descriptor)), 1 << 30, 1 << 30, 1, 0
        if not ctypes.windll.kernel32.LockFile(*region):
            return True
        ctypes.windll.kernel32.UnlockFile(*region)
        return False

else:
    import fcntl

    def _is_locked(descriptor: int) -> bool:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # Closing would leave it to a child that was forked meanwhile.
        return False


# The lock files that this process, or its parent, was allowed to test.
_accessible_locks: set[Path] = set()


def is_locked(path: Path) -> bool:
    """Whether a node holds this lock file. The test itself holds it for a moment. To a process that has
    dropped its privileges since an earlier test, it stays locked."""
    try:
        with path.open("rb", buffering=0) as file:
            is_held = _is_locked(file.fileno())
    except PermissionError:
        if path not in _accessible_locks:
            return False
        _warn_once(
            f"process {os.getpid()} may no longer open {path}. It can still call the node, but cannot take "
            "it over: to allow that, start the node as the user that the workers run as"
        )
        return True
    except OSError:
        is_held = False
    _accessible_locks.add(path)
    return is_held


def check_uwsgi() -> None:
    """Raises ConfigError if this process belongs to a uWSGI without threads, and warns if its workers may
    hang."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "has_threads"):
        return
    if not uwsgi.has_threads:
        raise ConfigError(
            "uWSGI runs without threads, so the node could never call Python: start it with --enable-threads"
        )
    will_fork = uwsgi.worker_id() == uwsgi.mule_id() == 0 and (uwsgi.masterpid() or uwsgi.numproc > 1)
    if will_fork and "py-call-uwsgi-fork-hooks" not in uwsgi.opt:
        _warn_once(
            "uWSGI will fork its workers while the node's threads run, so a worker can hang forever: start "
            "it with --lazy-apps or --py-call-uwsgi-fork-hooks"
        )


@functools.cache
def _warn_once(message: str) -> None:
    warn_visibly(LOG, message)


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

"""Lets other greenlets run while one of them waits for the cluster.

gevent and eventlet switch greenlets only in the functions that they have patched, so a native call stops all
greenlets of its thread. Both have a pool of native threads, which can make the call instead. Neither package
is imported unless the program has patched its sockets with it.
"""

from __future__ import annotations

import functools
import importlib
import sys
from collections.abc import Callable
from typing import Any, TypeVar, cast

from raft_py import _native

T = TypeVar("T")
_RunInPool = Callable[[Callable[[], Any]], Any]


def yielding(call: Callable[[], T]) -> T:
    """Makes a native call, and yields to other greenlets meanwhile if it can. If one of them interrupts the
    caller, as `gevent.Timeout` does, the call still completes, and its result is discarded."""
    if (run_in_pool := _gevent_pool() or _eventlet_pool()) is None:
        return call()

    def outcome() -> tuple[T | None, Exception | None]:
        try:
            return call(), None
        except Exception as error:  # The pool would print it, even if the caller catches it.
            return None, error

    result, error = run_in_pool(outcome)
    if error is not None:
        raise error
    return cast(T, result)


def _can_yield_to(hub: object) -> bool:
    """The hub is the greenlet of a thread's event loop. A thread without one has no other greenlets. The hub
    itself must not wait, and it is the caller if a signal handler runs while all other greenlets wait."""
    return hub is not None and hub is not sys.modules["greenlet"].getcurrent()


def _gevent_pool() -> _RunInPool | None:
    if not (monkey := sys.modules.get("gevent.monkey")) or not monkey.is_module_patched("socket"):
        return None
    hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
    if not _can_yield_to(hub):
        return None
    # The hub of another thread ends with that thread, and would leave a separate pool's threads behind.
    pool = _separate_gevent_pool(hub) if hub.main_hub else hub.threadpool
    # A forked child must replace the pool's threads. gevent does that at once only for the hub's own pool.
    pool._on_fork()
    return cast(_RunInPool, pool.apply)


@functools.cache
def _separate_gevent_pool(hub: Any) -> Any:
    """gevent resolves host names in the hub's own pool. In an outage, requests would take all its threads."""
    return importlib.import_module("gevent.threadpool").ThreadPool(hub.threadpool.maxsize, hub)


def _eventlet_pool() -> _RunInPool | None:
    if not (patcher := sys.modules.get("eventlet.patcher")) or not patcher.is_monkey_patched("socket"):
        return None
    # eventlet has a single pool, which can serve only one thread, and has no threads in a forked child.
    threading = patcher.original("threading")
    if threading.get_ident() != threading.main_thread().ident:
        return None
    hub = sys.modules["eventlet.hubs"].get_hub()
    if not (hub.running and _can_yield_to(hub.greenlet) and _eventlet_pool_owner().is_here()):
        return None
    return cast(_RunInPool, importlib.import_module("eventlet.tpool").execute)


@functools.cache
def _eventlet_pool_owner() -> _native.Process:
    """Returns the process that first used the pool."""
    return _native.Process()

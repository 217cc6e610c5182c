"""Releases leases, stops nodes and ends waiting calls when the interpreter exits."""

from __future__ import annotations

import atexit
import functools
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Protocol

from raft_py import _native
from raft_py._platform import after_fork_in_child
from raft_py._threads import run_concurrently


class Closable(Protocol):
    """A node or client."""

    @property
    def is_open(self) -> bool:
        """Whether calls are possible."""

    def close_at_exit(self) -> None:
        """Revokes its leases and ends its threads. Any thread may call this."""


nodes: weakref.WeakSet[Closable] = weakref.WeakSet()
"""The nodes that were started in this process."""
clients: weakref.WeakSet[Closable] = weakref.WeakSet()
exiting_thread: int | None = None
before_calls_end: list[Callable[[], None]] = []
before_nodes_stop: list[Callable[[], None]] = []
after_nodes_stop: list[Callable[[], None]] = []


def has_running_node() -> bool:
    """Whether a node runs in this process."""
    return any(node.is_open for node in list(nodes))


@functools.cache
def register_process(_pid: int) -> None:
    """Makes a forked `multiprocessing` child release its leases. It skips inherited `atexit` handlers."""
    module = sys.modules.get("multiprocessing")
    if (
        module
        and hasattr(module, "util")
        and module.parent_process()
        and module.get_start_method(True) != "spawn"
    ):
        module.util.Finalize(None, _on_child_exit, exitpriority=-sys.maxsize)


def _on_child_exit() -> None:
    # The process has yet to wait for its other threads, which may rely on their locks.
    if all(thread.daemon or thread is threading.current_thread() for thread in threading.enumerate()):
        _on_exit()


@atexit.register
def _on_exit() -> None:
    global exiting_thread
    if exiting_thread is not None:
        return
    exiting_thread = threading.get_ident()
    for step in before_calls_end:
        step()
    _native.leave()
    # Clients come first, because they may need the nodes.
    run_concurrently([client.close_at_exit for client in list(clients)])
    for step in before_nodes_stop:
        step()
    run_concurrently([node.close_at_exit for node in list(nodes)])
    for step in after_nodes_stop:
        step()
    _native.end()


# `__del__` can make calls after the interpreter has ended all imports.
_native.import_helpers()
# A forked child must not stop the parent's nodes.
after_fork_in_child(nodes.clear)

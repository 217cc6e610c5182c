"""Releases leases, stops nodes and ends waiting calls when the interpreter exits."""

from __future__ import annotations

import atexit
import contextlib
import functools
import sys
import threading
import time
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from raft_py import _native
from raft_py._errors import RaftError
from raft_py._kv import requests
from raft_py._platform import after_fork_in_child

if TYPE_CHECKING:
    from raft_py._kv.lease import Lease
    from raft_py._node.async_client import AsyncRaftClient
    from raft_py._node.client import RaftClient
    from raft_py._node.node import RaftNode

_REVOKE_SECONDS = 1.0

_nodes: weakref.WeakSet[RaftNode] = weakref.WeakSet()
_clients: weakref.WeakSet[RaftClient | AsyncRaftClient] = weakref.WeakSet()
_leases: weakref.WeakValueDictionary[int, Lease] = weakref.WeakValueDictionary()
exiting_thread: int | None = None
before_nodes_stop: list[Callable[[], None]] = []


def register_node(node: RaftNode) -> None:
    """Registers a node to be stopped at exit."""
    _nodes.add(node)


def has_running_node() -> bool:
    """Whether a node runs in this process."""
    return any(node.is_running for node in list(_nodes))


def register_client(client: RaftClient | AsyncRaftClient) -> None:
    """Registers a client whose leases are revoked at exit."""
    _clients.add(client)


def register_lease(lease: Lease) -> None:
    """Registers a lease whose thread the exit may interrupt."""
    _leases[id(lease)] = lease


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
    leases = [lease for reference in _leases.valuerefs() if (lease := reference()) is not None]
    exiting_thread = threading.get_ident()
    _native.leave()
    # Clients come first, because they may need the nodes.
    _run_concurrently([client._release_at_exit for client in list(_clients)])
    _finish_revocations(leases)
    for step in before_nodes_stop:
        step()
    _run_concurrently([node._stop_at_exit for node in list(_nodes)])
    _native.end()


def _finish_revocations(leases: list[Lease]) -> None:
    """Revokes the leases whose daemon threads have stopped the keep-alive, but can make no more calls."""
    until = time.monotonic() + _REVOKE_SECONDS
    for lease in leases:
        kept, left = lease._keep_alive, until - time.monotonic()
        if kept and lease._process.is_here() and kept.is_over and not lease._is_revoked and left > 0:
            with contextlib.suppress(RaftError):
                lease._store._send(requests.revoke(lease.id), left)


def _run_concurrently(steps: list[Callable[[], None]]) -> None:
    """Runs steps that may each wait for the cluster."""
    threads = [threading.Thread(target=step, daemon=True) for step in steps]
    # From Python 3.12 on, no threads can be started here. The steps then run sequentially below.
    with contextlib.suppress(RuntimeError):
        for thread in threads[1:]:
            thread.start()
    for step, thread in zip(steps, threads):
        if thread.ident is None:
            step()
        else:
            thread.join()


def _forget() -> None:
    _nodes.clear()
    for client in list(_clients):
        client._forget()


# `__del__` can make calls after the interpreter has ended all imports.
_native.import_helpers()
# A forked child must not stop the parent's nodes, and its clients have connections of their own.
after_fork_in_child(_forget)

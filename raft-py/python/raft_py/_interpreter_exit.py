"""Stops nodes and ends waiting calls when the interpreter exits."""

from __future__ import annotations

import atexit
import contextlib
import threading
import weakref
from typing import TYPE_CHECKING

from raft_py import _native
from raft_py._platform import after_fork_in_child

if TYPE_CHECKING:
    from raft_py._async_client import AsyncRaftClient
    from raft_py._node import RaftNode

_nodes: weakref.WeakSet[RaftNode] = weakref.WeakSet()
_clients: weakref.WeakSet[AsyncRaftClient] = weakref.WeakSet()


def register_node(node: RaftNode) -> None:
    """Registers a node to be stopped at exit."""
    _nodes.add(node)


def has_running_node() -> bool:
    """Whether a node runs in this process."""
    return any(node.is_running for node in list(_nodes))


def register_client(client: AsyncRaftClient) -> None:
    """Registers a client to be closed at exit."""
    _clients.add(client)


@atexit.register
def _on_exit() -> None:
    _native.leave()
    for client in list(_clients):
        client._native.close()
    _stop(list(_nodes))
    _native.end()


def _stop(nodes: list[RaftNode]) -> None:
    if len(nodes) == 1:
        nodes[0]._stop_at_exit()
        return
    # Each node may have to transfer leadership, so stop them at the same time, if threads can still be
    # started.
    threads = [threading.Thread(target=node._stop_at_exit, daemon=True) for node in nodes]
    # From Python 3.12 on, no threads can be started here. The nodes are then stopped sequentially below.
    with contextlib.suppress(RuntimeError):
        for thread in threads:
            thread.start()
    for node, thread in zip(nodes, threads):
        if thread.ident is None:
            node._stop_at_exit()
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

"""Keeps started nodes alive, even if the program has no reference to them.

The program cannot stop such a node. So a new node replaces it if it needs its port, directory or objects.
"""

from __future__ import annotations

import gc
import ipaddress
import os
import socket
import weakref
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from raft_py._log import LOG, warn_visibly
from raft_py._threads import ProcessLock

if TYPE_CHECKING:
    from raft_py._node.local_node import LocalNode


class _Resources(NamedTuple):
    """What a running node occupies."""

    node_id: str
    host: str
    port: int
    directory: str | None
    addresses: frozenset[str]
    """Its own and those of its peers."""

    @classmethod
    def of(cls, node: LocalNode) -> _Resources:
        config = node.config
        data_dir = node.config.settings.data_dir
        directory = None if data_dir is None else os.path.realpath(data_dir)
        return cls(config.node_id, config.host, config.port, directory, frozenset(config.addresses))

    def conflicts_with(self, other: _Resources) -> bool:
        return (self.directory is not None and self.directory == other.directory) or self.has_port_of(other)

    def has_port_of(self, other: _Resources) -> bool:
        return self.port == other.port != 0 and _hosts_overlap(self.host, other.host)

    def has_data_of(self, other: _Resources) -> bool:
        if self.directory is None or self.directory != other.directory:
            return False
        try:
            return any(Path(self.directory).iterdir())
        except OSError:
            return False


def _hosts_overlap(first: str, second: str) -> bool:
    try:
        one, other = ipaddress.ip_address(first), ipaddress.ip_address(second)
    except ValueError:  # A host name may resolve to any address.
        return True
    return one == other or one.is_unspecified or other.is_unspecified


def _start_blocker(wanted: _Resources, running: list[_Resources]) -> str | None:
    """Returns why a node could not start even after replacing the running ones."""
    conflicting = [used for used in running if wanted.conflicts_with(used)]
    for used in conflicting:
        if wanted.has_data_of(used) and wanted.node_id != used.node_id:
            return f"{used.directory} has the data of {used.node_id}: give {wanted.node_id} its own data_dir"
    if conflicting and not any(wanted.has_port_of(used) for used in conflicting):
        try:
            family, *_, address = socket.getaddrinfo(wanted.host.strip("[]"), wanted.port)[0]
            socket.create_server(address, family=family).close()
        except OSError as error:
            return f"{wanted.node_id} cannot listen on {wanted.host}:{wanted.port}: {error.strerror}"
    return None


class _NodeRegistry:
    def __init__(self) -> None:
        self._nodes: dict[LocalNode, _Resources] = {}
        self._owners: dict[LocalNode, object] = {}
        # Makes a start wait until another thread has stopped the nodes that it replaces.
        self._lock = ProcessLock()

    def add(self, node: LocalNode) -> None:
        """Keeps a node and its owner alive."""
        self._nodes[node], self._owners[node] = _Resources.of(node), node.owner()

    def remove(self, node: LocalNode) -> None:
        """Unregisters a node that has stopped."""
        self._nodes.pop(node, None)
        self._owners.pop(node, None)

    def has_directory_of(self, node: LocalNode) -> bool:
        """Whether a node that runs in this process uses the data directory of this one."""
        directory = _Resources.of(node).directory
        return any(used.directory == directory and it.is_running for it, used in self._nodes.copy().items())

    def replace_conflicting(self, node: LocalNode) -> str | None:
        """Stops the unreferenced nodes that have the port or directory of this one. If its start is bound to
        fail, stops none and returns the reason."""
        wanted = _Resources.of(node)
        with self._lock.here:
            others = [(weakref.ref(other), used) for other, used in self._nodes.copy().items()]
            if blocker := _start_blocker(wanted, [used for _, used in others]):
                return blocker
            for other, used in others:
                is_replaced = wanted.conflicts_with(used) and self.stop_if_unreferenced(other)
                if is_replaced and not wanted.has_data_of(used):
                    # The program starts a new cluster, which must not get the data of the old one.
                    for peer, of_peer in others:
                        if used.addresses & of_peer.addresses:
                            self.stop_if_unreferenced(peer)
        return None

    def stop_if_unreferenced(self, reference: weakref.ref[LocalNode]) -> bool:
        """Stops a node if only this registry keeps it alive. Returns whether it did."""
        with self._lock.here:
            node = reference()
            used = None if node is None else self._nodes.get(node)
            if node is None or used is None or not node.is_running:
                return False
            name = f"{used.node_id} at {node.config.settings.address}"
            try:
                # The destructor of the native node stops it, and waits for its threads.
                with node.timers.paused():
                    self.remove(node)
                    node = None
                    if reference() is not None:
                        gc.collect()
            finally:
                node = reference()
                if node is not None and node.is_running:
                    self._nodes[node], self._owners[node] = used, node.owner()
        if node is None:
            warn_visibly(LOG, f"stopped {name}, which the program no longer references, to start a new node")
        return node is None


running_nodes = _NodeRegistry()

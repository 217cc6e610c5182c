"""`RaftNode(workers=True)`: the processes of an application share one node.

The process that holds the lock of the data directory hosts the node, and the others poll that lock. All of
them call the cluster through a client, so their sessions, leases and watches survive a takeover.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import os
import threading
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from raft_py._errors import ConfigError, NotRunningError, RaftError
from raft_py._kv.recipe_io import start_thread
from raft_py._log import warn_visibly
from raft_py._node import interpreter_exit
from raft_py._node.client import RaftClient
from raft_py._objects.execution_context import context
from raft_py._objects.remote_objects import bind, instances, make_proxy
from raft_py._objects.replicated import check_unclaimed, parts_of
from raft_py._objects.shared_objects import machines_by_name
from raft_py._objects.type_arguments import copy_type_arguments
from raft_py._platform import around_fork

if TYPE_CHECKING:
    from raft_py._node.node import RaftNode

_LOG = logging.getLogger("raft_py")
_POLL_SECONDS = 0.05
_MAX_BACKOFF_SECONDS = 10.0
# How long a process that has forked leaves a takeover to the others, if its next fork would stop the node.
_PARENT_DELAY_SECONDS = 1.0


class SharedNode:
    """One process's part of a shared node."""

    def __init__(self, create: Callable[..., RaftNode], arguments: Mapping[str, Any]) -> None:
        if arguments["ephemeral"]:
            raise ConfigError(
                "workers=True needs a data directory, from which the next worker continues: remove "
                "ephemeral=True"
            )
        self._machines = machines_by_name(arguments["state_machine"], arguments["shared"])
        parts = [part for machine in self._machines.values() for part in instances(machine).values()]
        replicas = {id(part): _create_replica(part) for part in parts}
        shared = {on: _substitute(machine, replicas) for on, machine in self._machines.items()}
        self.node = create(
            **{**arguments, "workers": False, "state_machine": shared.pop(None), "shared": shared}
        )
        """The actual node. It runs only in the hosting process."""
        self.node._is_shared = True
        for part in parts:
            make_proxy(part).replica = replicas[id(part)]
        self.clients: tuple[RaftClient, RaftClient] | None = None
        """While started: a client of all members, and one of this node only."""
        # Held during a start or fork. Reentrant, because a signal handler may call `stop`.
        self._lock = threading.RLock()
        self._takeover_delay = 0.0

    def start(self, timeout: float | None) -> None:
        """Hosts the node, or becomes a standby if another process does."""
        with self._lock:
            self.node.start(timeout=timeout)
            if self.clients is not None:
                return
            node = self.node
            try:
                members = [node.address, *(node._join or node.peers.values())]
                self.clients = node._connect(members), node._connect([node.address])
            except BaseException:
                node.stop()
                raise
            bind(self.clients[0], self._machines)
            _started.add(self)
            self._start_standby()

    def stop(self, timeout: float | None) -> None:
        """Releases this process's leases, and then the node."""
        clients, self.clients = self.clients, None
        _started.discard(self)
        for client in clients or ():
            client.close()
        self.node.stop(timeout=timeout)  # This also interrupts a takeover.
        with self._lock:
            self.node.stop(timeout=timeout)  # One may have been about to begin.

    def client(self, *, local: bool = False) -> RaftClient:
        """Returns the client of all members, or that of this node."""
        if (clients := self.clients) is None:
            raise NotRunningError(f"{self.node.node_id} does not run: call start()")
        return clients[local]

    def _start_standby(self) -> None:
        clients = self.clients
        start_thread(lambda: self._stand_by(lambda: self.clients is clients and self in _started))

    def _stand_by(self, is_wanted: Callable[[], bool]) -> None:
        node, pause, last_hosted = self.node, _POLL_SECONDS, time.monotonic()
        while is_wanted():
            time.sleep(pause)
            if node.is_running or node._is_directory_locked():
                pause, last_hosted = _POLL_SECONDS, time.monotonic()
                for host in node._hosts if node.is_running else ():
                    node._report(host, None)
            elif time.monotonic() - last_hosted >= self._takeover_delay:
                try:
                    self._take_over(is_wanted)
                except Exception as error:
                    pause = min(max(1.0, 2 * pause), _MAX_BACKOFF_SECONDS)
                    warn_visibly(_LOG, f"cannot take over {node.node_id}, retrying in {pause:g} s: {error}")

    def _take_over(self, is_wanted: Callable[[], bool]) -> None:
        with self._lock, contextlib.suppress(NotRunningError):
            if is_wanted() and self.node.start().is_running:
                _LOG.info("process %d has taken over %s", os.getpid(), self.node.node_id)

    def _before_fork(self) -> None:
        self._lock.acquire()
        # A child that inherits open SQLite connections, and their mutexes, can never use that database.
        if any(host.is_on_disk for host in self.node._hosts):
            self._takeover_delay = _PARENT_DELAY_SECONDS
            with contextlib.suppress(RaftError):
                self.node.stop()

    def _continue_in_child(self) -> None:
        self._lock = threading.RLock()
        if self._takeover_delay and self.node._node is not None:
            return  # The node did not stop in time, so this process remains a client.
        self._takeover_delay = 0.0
        self.node._leave_to_parent()
        _started.add(self)
        self._start_standby()


def _create_replica(part: Any) -> object:
    """Returns a second instance that takes over the initial state of an object."""
    check_unclaimed(part)
    kind: Any = type(part)
    try:
        replica = kind.__new__(kind)
    except TypeError:  # It has parameters.
        replica = object.__new__(kind)
    for name, value in getattr(part, "__dict__", {}).items():
        if name != "db" or type(vars(replica).get(name)) is not type(value):  # See `Database.__new__`.
            vars(replica)[name] = value
    for _, slot in inspect.getmembers(kind, inspect.ismemberdescriptor):
        with contextlib.suppress(AttributeError):  # It is not set.
            slot.__set__(replica, slot.__get__(part))
    copy_type_arguments(part, replica)
    return replica


def _substitute(machine: object, replicas: Mapping[int, object]) -> object:
    parts = {name: replicas.get(id(part), part) for name, part in parts_of(machine).items()}
    return parts if parts_of(machine) is machine else parts[""]


_started: set[SharedNode] = set()
# The nodes that each thread has locked for its fork.
_forking = threading.local()


def _before_fork() -> None:
    _forking.nodes = []
    # A state machine cannot wait for its own node, and its children are no workers.
    for shared in [] if context.mode else sorted(_started, key=id):
        _forking.nodes.append(shared)
        shared._before_fork()


def _after_fork_in_parent() -> None:
    for shared in vars(_forking).pop("nodes", ()):
        shared._lock.release()


def _after_fork_in_child() -> None:
    _started.clear()
    for shared in vars(_forking).pop("nodes", ()):
        shared._continue_in_child()


def _end_takeovers() -> None:
    while _started:
        with _started.pop()._lock:  # The exit has interrupted a takeover in progress.
            pass


around_fork(_before_fork, _after_fork_in_parent, _after_fork_in_child)
interpreter_exit.before_nodes_stop.append(_end_takeovers)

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
from typing import Any

from raft_py import _interpreter_exit, _threads
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError, NotRunningError, RaftError
from raft_py._kv.handle import Handle
from raft_py._log import warn_visibly
from raft_py._node.client_backend import ClientBackend
from raft_py._node.local_node import LocalNode
from raft_py._node.node_backend import NodeBackend, NodeConfig
from raft_py._objects.execution_context import context
from raft_py._objects.remote_objects import bind, instances, make_proxy
from raft_py._objects.replicated import check_unclaimed, parts_of
from raft_py._objects.shared_objects import create_hosts, machines_by_name
from raft_py._objects.type_arguments import copy_type_arguments
from raft_py._platform import around_fork

_LOG = logging.getLogger("raft_py")
_POLL_SECONDS = 0.05
_MAX_BACKOFF_SECONDS = 10.0
# How long a process that has forked leaves a takeover to the others, if its next fork would stop the node.
_PARENT_DELAY_SECONDS = 1.0


class SharedNode(NodeBackend):
    """One process's part of a shared node."""

    def __init__(
        self, config: NodeConfig, state_machine: object | None, shared: Mapping[str, object] | None
    ) -> None:
        if config.settings.data_dir is None:
            raise ConfigError(
                "workers=True needs a data directory, from which the next worker continues: remove "
                "ephemeral=True"
            )
        self._machines = machines_by_name(state_machine, shared)
        parts = [part for machine in self._machines.values() for part in instances(machine).values()]
        replicas = {id(part): _create_replica(part) for part in parts}
        own: dict[Any, object] = {
            on: _substitute(machine, replicas) for on, machine in self._machines.items()
        }
        self.node = LocalNode(config, create_hosts(own.pop(None), own), owner=self, is_shared=True)
        """The actual node. It runs only in the hosting process."""
        super().__init__(config, self.node.protocols)
        for part in parts:
            make_proxy(part).replica = replicas[id(part)]
        self.clients: tuple[ClientBackend, ClientBackend] | None = None
        """While started: a client of all members, and one of this node only."""
        # Held during a start or fork. Reentrant, because a signal handler may call `stop`.
        self._lock = _threads.ProcessLock()
        self._takeover_delay = 0.0

    def start(self, timeout: float | None) -> None:
        """Hosts the node, or becomes a standby if another process does."""
        with self._lock.here:
            self.node.start(timeout)
            if self.clients is not None:
                return
            try:
                self.clients = self.connect(self.config.addresses), self.connect(self.config.addresses[:1])
            except BaseException:
                self.node.stop()
                raise
            bind(self.clients[0], self._machines)
            _started.add(self)
            self._start_standby()

    def stop(self, timeout: float | None = None) -> None:
        """Releases this process's leases, and then the node."""
        clients, self.clients = self.clients, None
        _started.discard(self)
        for client in clients or ():
            client.close()
        self.node.stop(timeout)  # This also interrupts a takeover.
        with self._lock.here:
            self.node.stop(timeout)  # One may have been about to begin.

    @property
    def is_running(self) -> bool:
        return self.clients is not None

    @property
    def is_open(self) -> bool:
        return self.is_running

    @property
    def is_hosting(self) -> bool:
        return self.node.is_running

    def handle(self) -> Handle:
        return self._handle_for("")

    def _handle_for(self, name: str) -> Handle:
        if context.mode and context.host in self.node.hosts:
            return self.node.handle()
        if (clients := self.clients) is None:
            raise NotRunningError(f"{self.config.node_id} does not run: call start()")
        return clients[name == "status" and not context.mode].handle()

    def _start_standby(self) -> None:
        clients = self.clients
        _threads.start_thread(lambda: self._stand_by(lambda: self.clients is clients and self in _started))

    def _stand_by(self, is_wanted: Callable[[], bool]) -> None:
        node, pause, last_hosted = self.node, _POLL_SECONDS, time.monotonic()
        while is_wanted():
            _threads.sleep(pause)
            if node.is_running or node.is_directory_locked():
                pause, last_hosted = _POLL_SECONDS, time.monotonic()
                for host in node.hosts if node.is_running else ():
                    run_blocking(node.report(Mode.BLOCKING, host, None))
            elif time.monotonic() - last_hosted >= self._takeover_delay:
                try:
                    self._take_over(is_wanted)
                except Exception as error:
                    pause = min(max(1.0, 2 * pause), _MAX_BACKOFF_SECONDS)
                    warn_visibly(
                        _LOG, f"cannot take over {self.config.node_id}, retrying in {pause:g} s: {error}"
                    )

    def _take_over(self, is_wanted: Callable[[], bool]) -> None:
        with self._lock.here, contextlib.suppress(NotRunningError):
            if is_wanted():
                self.node.start(None)
                if self.node.is_running:
                    _LOG.info("process %d has taken over %s", os.getpid(), self.config.node_id)

    def _before_fork(self) -> None:
        self._lock.here.acquire()
        # A child that inherits open SQLite connections, and their mutexes, can never use that database.
        if any(host.is_on_disk for host in self.node.hosts):
            self._takeover_delay = _PARENT_DELAY_SECONDS
            with contextlib.suppress(RaftError):
                self.node.stop()

    def _continue_in_child(self) -> None:
        if self._takeover_delay and self.node.native is not None:
            return  # The node did not stop in time, so this process remains a client.
        self._takeover_delay = 0.0
        self.node.leave_to_parent()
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
        shared._lock.here.release()


def _after_fork_in_child() -> None:
    _started.clear()
    for shared in vars(_forking).pop("nodes", ()):
        shared._continue_in_child()


def _end_takeovers() -> None:
    while _started:
        with _started.pop()._lock.here:  # The exit has interrupted a takeover in progress.
            pass


around_fork(_before_fork, _after_fork_in_parent, _after_fork_in_child)
_interpreter_exit.before_nodes_stop.append(_end_takeovers)

"""A node in this process."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import socket
import threading
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, cast

from raft_py import _native
from raft_py._errors import (
    RETRY_DELAY,
    ConfigError,
    DataDirectoryError,
    FailedError,
    ForkedError,
    ListenError,
    NoLeaderError,
    NotRunningError,
    OutcomeUnknownError,
    RaftError,
    RaftTimeoutError,
)
from raft_py._kv.store import Store, addresses
from raft_py._log import warn_visibly
from raft_py._node import interpreter_exit
from raft_py._node.client import RaftClient
from raft_py._node.registry import running_nodes
from raft_py._node.shared_node import SharedNode
from raft_py._node.startup_replay import first_failure, wait_for_replay
from raft_py._objects.divergence import DivergenceDetector
from raft_py._objects.execution_context import context
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.machine_protocol import NO_DETAILS, ProtocolsByObject
from raft_py._objects.replicated import connect
from raft_py._objects.shared_objects import RestrictedNode, check_folder_names, create_hosts
from raft_py._platform import is_locked
from raft_py._types import Tls

if TYPE_CHECKING:
    from typing_extensions import Self

# How long a call waits for its report, which others can send as well.
_REPORT_TIMEOUT = 1.0
# How long `stop` waits for a start in progress. A node that has started can be stopped, and a start cannot.
_GRACE_SECONDS = 1.0
# The default timeout of `stop`.
_STOP_TIMEOUT = 10.0
# How long an abandoned start may keep the port and the data directory before that is an error.
_ABANDONED_SECONDS = 10.0
# How long `start` waits for another process by default. gunicorn kills a worker that needs 30 s to boot.
_PREDECESSOR_SECONDS = 25.0
# How long `start` waits for the objects of a single node by default.
_REPLAY_SECONDS = 5.0
# A node that starts or stops holds its port for a moment without the lock of its data directory.
_HANDOVER_SECONDS = 3.0
_USE_WORKERS = "If another worker of this application runs the node, pass workers=True to share it"


class RaftNode(Store):
    """A Raft node that runs on separate threads. It serves HTTP and the other nodes on its port.

    Nodes started from Python, from C and from the command line can form a cluster together.

    >>> from raft_py import RaftNode
    >>> node = RaftNode("solo", 12000, peers={"solo": "127.0.0.1:12000"}, ephemeral=True).start()
    >>> _ = node.set("name", "Raft Cluster")
    >>> node.get("name")
    'Raft Cluster'
    >>> node.delete("name")
    True
    >>> node.get("name", "nobody")
    'nobody'
    >>> node.status()["state"]
    'leader'
    >>> node.stop()

    A started node runs until `stop` is called or the interpreter exits. If the program no longer references
    it, a new node with the same port or data directory replaces it.
    """

    def __init__(
        self,
        node_id: str,
        port: int,
        *,
        peers: Mapping[str, str] | None = None,
        join: Iterable[str] | None = None,
        single: bool = False,
        host: str | None = None,
        advertise: str | None = None,
        data_dir: str | os.PathLike[str] | None = None,
        ephemeral: bool = False,
        election_timeout_min: float | None = None,
        election_timeout_max: float | None = None,
        heartbeat_interval: float | None = None,
        request_timeout: float | None = None,
        max_value_bytes: int | None = None,
        insecure: bool = False,
        tls: Tls | None = None,
        token_file: str | os.PathLike[str] | None = None,
        token_mode: str = "required",
        io_threads: int | None = None,
        record_mib: int | None = None,
        snapshot_mib: int | None = None,
        history_mib: int | None = None,
        allow_origin: Iterable[str] | None = None,
        max_connections: int | None = None,
        max_requests: int | None = None,
        max_buffer_mib: int | None = None,
        max_head_bytes: int | None = None,
        head_timeout: float | None = None,
        body_timeout: float | None = None,
        max_watchers: int | None = None,
        max_txn_ops: int | None = None,
        max_keys: int | None = None,
        max_store_mib: int | None = None,
        log_slow: float | None = None,
        metrics_address: str | None = None,
        max_cluster_version: int | None = None,
        replace: str | None = None,
        state_machine: object | None = None,
        shared: Mapping[str, object] | None = None,
        workers: bool = False,
    ) -> None:
        """Configures a node; `start` starts it. The parameters have the same meaning as the options of
        `raft-server`.

        Args:
            node_id: its name, which `peers` must contain: 1 to 64 characters of A-Z a-z 0-9 _ . -
            port: the port to listen on, for clients and peers.
            peers: the names of all members including this one, each with the `HOST:PORT` at which the others
                reach it. The default cluster is node_0 to node_2 at 127.0.0.1:12000 to 12002.
            join: `HOST:PORT` of members of a running cluster that should add this node, instead of `peers`.
            single: start a cluster of only this node, instead of `peers`. Others can `join` it later.
            host: the address to listen on; 127.0.0.1 by default.
            advertise: the `HOST:PORT` at which others reach this node, if it differs from the address to
                listen on.
            data_dir: the directory for its log; `./raft-data/<node_id>` by default.
            ephemeral: keep the log in memory. When the node stops, it loses its data.
            election_timeout_min: the shortest time without contact to a leader before an election, in
                **milliseconds** like the two below; 150 by default. Unless one of the three is given, the
                timeouts grow on slow links and overloaded hosts.
            election_timeout_max: the longest; each timeout is a random time between the two; 300 by default.
            heartbeat_interval: how often an idle leader sends heartbeats; 50 by default.
            request_timeout: the timeout of calls that have none, in **seconds**; 5 by default.
            max_value_bytes: the largest value that clients can set; 1.5 MiB by default, at most 8 MiB.
            insecure: allow a `host` that other machines can reach, without authentication.
            tls: the node's TLS certificates.
            token_file: a file with the root token, the same on every node. Clients
                then need this token or one created with it.
            token_mode: "required", or "optional": also accept clients without a token.
            io_threads: the number of threads for sockets, 0 to 256. With 0, the default, sockets use the
                node's own thread.
            record_mib: the size of the recording of the node's input, which includes keys and values, in MiB;
                64 by default. 0 disables it.
            snapshot_mib: how much the log grows before the next snapshot, which replaces the older part of
                the log, in MiB; 64 by default. 0 disables automatic snapshots.
            history_mib: memory for the latest changes, which watches and reads of earlier revisions need, in
                MiB; 64 by default.
            allow_origin: web pages of other servers that may use the node, such as `http://localhost:5173`.
                `*` allows all pages.
            max_connections: the maximum number of open connections; 16384 by default.
            max_requests: the maximum number of requests that wait for the store, or for one object; 32768 by
                default.
            max_buffer_mib: memory for large in-flight requests, in MiB; 256 by default.
            max_head_bytes: the largest request line and headers together; 32768 by default.
            head_timeout: the time for the request line and headers to arrive, in **seconds**; 5 by default.
            body_timeout: the time for the body of a request to arrive, in seconds; 60 by default.
            max_watchers: the maximum number of watchers; 10000 by default.
            max_txn_ops: the maximum number of operations in a transaction of the etcd API; 128 by default.
            max_keys: the maximum number of keys in the store, the same on every node; no limit by default.
            max_store_mib: the largest size of all keys and values in MiB, the same on every node; no limit by
                default.
            log_slow: log requests, writes and disk syncs that take at least this many seconds; 1 by default.
                0 logs none.
            metrics_address: a `HOST:PORT` that serves only health checks and metrics, without TLS and tokens.
            max_cluster_version: holds the cluster version, so that an upgrade can be rolled back.
            replace: with `join`, the failed voter whose place this node takes.
            state_machine: an object that the cluster replicates beside the key-value store, from bootstrap.
                It has a method `apply(self, command)`, or `@replicated` methods. A dictionary of objects with
                `@replicated` methods counts as one object. Each node needs an object of its own, with the
                same initial state.
            shared: such objects by name. Each applies its commands on a thread of its own, so a slow one
                delays no other. To add one, deploy it with a rolling restart.
            workers: share the node between all processes that start it with this data directory, and their
                forked children. One hosts it, and another takes over when that one exits. The objects become
                proxies, as with a `RaftClient`.

        Raises:
            ConfigError: the configuration is invalid. The message says what to change.
            TypeError: the state of the state machine has a type that cannot be sent.
        """
        given = dict(locals())  # The native module picks the settings by their names.
        if not (peers is None or isinstance(peers, Mapping)):
            raise TypeError('peers must be a dictionary, such as {"node_0": "127.0.0.1:12000"}')
        if isinstance(allow_origin, str):
            raise TypeError('allow_origin must be a list, such as ["http://localhost:5173"], not a string')
        self._shared: SharedNode | None = None
        self._is_shared = False  # Whether this is the node inside a `SharedNode`.
        given.update(join=addresses("join", join), allow_origin=list(allow_origin or ()))
        converted = {
            "peers": None if peers is None else list(peers.items()),
            "single": str(single),
            "allow_origin": ",".join(given["allow_origin"]),
        }
        self._settings = _native.Settings({**given, **converted})
        self._timeout = 5.0 if request_timeout is None else request_timeout
        if workers:
            del given["self"]
            self._shared = SharedNode(RaftNode, given)
        self._hosts: list[MachineHost] = [] if workers else create_hosts(state_machine, shared)
        hosts = self._hosts if self._shared is None else self._shared.node._hosts
        self._protocols = ProtocolsByObject({host.on: host.protocol for host in hosts})
        self._was_started = False
        for hosted in self._hosts:
            hosted.detector = DivergenceDetector(hosted.protocol.owners)
            connect(self, hosted)
        self._tls, self._token_file = tls, token_file
        self._node_id = node_id
        self._port = port
        self._listen_host = host or "127.0.0.1"
        self._join: list[str] | None = given["join"]
        self._node: _native.Node | None = None
        # Allows one start or stop at a time. Calls on the store do not need it. It is reentrant, because a
        # signal handler may stop the node that its own thread is starting or stopping.
        self._lock = threading.RLock()
        self._is_wanted = False
        self._grace_until = self._abandoned_until = 0.0
        self._process = _native.Process()

    def start(self, *, timeout: float | None = None) -> Self:
        """Starts the node and returns it. Does not wait for a leader, but the first calls do. A node that is
        the only voter waits until its objects have replayed the log, and warns if that fails or times out.

        Does nothing if the node runs. A node that was stopped, has failed or has a failed object starts again
        with the same data directory.

        If another process has the data directory, as during a reload, this waits for it to stop. With
        `workers=True`, it uses that process's node instead.

        Args:
            timeout: the timeout in seconds. By default, 25 for another process, a day to read the log, and 5
                for the replay.

        Raises:
            ConfigError: the `tables` of a `Database` have changed since the data directory was created, or
                it was migrated to a later `version`.
            ListenError: the port is in use, or the address does not belong to this machine.
            DataDirectoryError, DamagedError: the log cannot be used.
            RaftTimeoutError: the start took too long.
            NotRunningError: `stop` was called meanwhile.
            ForkedError: the node runs in the parent of this process.

        After an error, nothing keeps running in this process. Only the reading of the log cannot be
        interrupted: after Ctrl-C, a timeout or `stop`, it keeps the port and the data directory until it
        ends. The next `start` waits up to 10 seconds for that, or raises ListenError if the node has objects.
        """
        if self._shared is not None:
            self._shared.start(timeout)
            return self
        self._check_process()
        began, node = time.monotonic(), None
        with self._lock:
            if self._node is not None and self._has_ended(self._node):
                self.stop()  # Its threads may still use the port and the data directory.
            if self._node is None:
                self._is_wanted = True
                self._node = node = self._open_when_free(timeout)
                if self._node is None:
                    return self
                for host in self._hosts:
                    host.has_run = True
                interpreter_exit.register_node(self)
                running_nodes.add(self)
                if not self._is_wanted:
                    self.stop()
                    raise NotRunningError("stop() was called during the start")
        if node is not None and self.data_dir is not None and not self._is_shared:
            deadline = time.monotonic() + _REPLAY_SECONDS if timeout is None else began + timeout
            try:
                wait_for_replay(node, self._hosts, deadline)
            except BaseException:
                with contextlib.suppress(RaftTimeoutError):
                    self.stop(timeout=_GRACE_SECONDS)
                raise
        return self

    def _open_when_free(self, timeout: float | None) -> _native.Node | None:
        """Starts the native node once no other process runs it. Returns None if another worker hosts it."""
        began = time.monotonic()
        if not self._is_shared and (began < self._abandoned_until or running_nodes.has_directory_of(self)):
            return self._open(timeout)
        deadline = began + (_PREDECESSOR_SECONDS if timeout is None else timeout)
        retry_until, has_waited = began + _HANDOVER_SECONDS * self._is_shared, False
        while self._is_wanted:
            now, is_taken = time.monotonic(), self._is_directory_locked()
            if is_taken and self._is_shared and self._is_port_open():
                return None
            if is_taken and now < deadline:
                if not has_waited:
                    self._log_wait(deadline - now)
                retry_until, has_waited = now + _HANDOVER_SECONDS, True
            else:
                try:
                    return self._open(
                        max(deadline - now, _GRACE_SECONDS) if timeout and has_waited else timeout
                    )
                except (ListenError, DataDirectoryError) as error:
                    if now >= deadline or (now >= retry_until and not self._is_directory_locked()):
                        if not self._is_shared and (is_taken or self._is_port_open()):
                            error.message += f". {_USE_WORKERS}"
                        raise
            time.sleep(RETRY_DELAY)
        raise NotRunningError("stop() was called during the start")

    def _log_wait(self, seconds: float) -> None:
        log = logging.getLogger("raft_py")
        message = f"another process uses {self.data_dir}: waiting up to {seconds:.0f} s for it to stop"
        if self._is_shared:
            log.info("%s", message)
        else:
            warn_visibly(log, f"{message}. {_USE_WORKERS}")

    def _is_directory_locked(self) -> bool:
        return (directory := self.data_dir) is not None and is_locked(directory / "lock")

    def _is_port_open(self) -> bool:
        host = self._listen_host.strip("[]")
        address = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), self._port
        with contextlib.suppress(OSError), socket.create_connection(address, timeout=1):
            return True
        return False

    def _open(self, timeout: float | None) -> _native.Node:
        """Starts the native node. Tries again while an earlier start may have its port or data directory."""
        began = time.monotonic()
        self._prepare_hosts()
        blocker = running_nodes.replace_conflicting(self)
        while True:
            try:
                return _native.Node(self._settings, self._may_start, timeout, self._hosts)
            except (ListenError, DataDirectoryError) as error:
                if blocker:
                    error.message += f". No running node was replaced, because {blocker}"
                if self._hosts:  # The earlier start may change the objects until it ends.
                    raise
                is_late = timeout is not None and time.monotonic() - began >= timeout
                if is_late or not self._is_wanted or time.monotonic() >= self._abandoned_until:
                    raise
            except BaseException as error:
                if isinstance(error, (NotRunningError, RaftTimeoutError)) or not isinstance(error, RaftError):
                    self._abandoned_until = time.monotonic() + _ABANDONED_SECONDS
                raise
            time.sleep(RETRY_DELAY)

    def _may_start(self) -> bool:
        return self._is_wanted or time.monotonic() < self._grace_until

    def _has_ended(self, node: _native.Node) -> bool:
        """Whether the node or one of its objects has failed, or it was told to stop."""
        try:
            if not self._is_wanted or any(host.failure for host in self._hosts):
                return True
            return first_failure(node.status(1)) is not None
        except RaftTimeoutError:  # It is busy.
            return False

    def _prepare_hosts(self) -> None:
        check_folder_names(self._hosts, self.data_dir)
        for host in self._hosts:
            host.check_start(self.data_dir)
            connect(self, host)
            if self._was_started:
                host.reset()
        self._was_started = True

    def stop(self, *, timeout: float | None = None) -> None:
        """Releases the locks, elections and leases held through this node. Transfers leadership if
        this node leads, stops the node, and waits until its threads have ended. With `workers=True`, this
        affects only the calling process, and another one takes over.

        Does nothing if the node does not run. If it is being started, `start` raises NotRunningError. This
        waits up to a second for the start: a longer log is read to its end in the background.

        Signal handlers can call this at any time. If the handler has interrupted `start`, this returns at
        once, and `start` waits instead.

        Args:
            timeout: the timeout in seconds; 10 by default.

        Raises:
            RaftTimeoutError: the threads have not ended in time. The node is still stopping, and `stop` can
                be called again.
        """
        if self._shared is not None:
            self._shared.stop(timeout)
            return
        self._check_process()
        began = time.monotonic()
        limit = min(timeout, threading.TIMEOUT_MAX) if timeout and timeout > 0 else _STOP_TIMEOUT
        if self._is_wanted and self._node is None:
            self._grace_until = began + min(_GRACE_SECONDS, limit / 2)
        self._is_wanted = False
        if not self._lock.acquire(timeout=limit):
            raise RaftTimeoutError(f"another call is still starting or stopping {self._node_id}")
        try:
            node = self._node
            if node is not None:
                # The native module checks an invalid timeout.
                node.stop(max(began + limit - time.monotonic(), limit / 4) if limit == timeout else timeout)
                if self._node is node:
                    self._node = None
                    running_nodes.remove(self)
        finally:
            self._lock.release()

    def _check_process(self) -> None:
        if self._process.is_here():
            return
        if self._node is not None:
            raise ForkedError(
                f"{self._node_id} runs in the parent of this process, and not here: create a new node here. "
                f"A program that becomes a daemon must start its node after that. {_USE_WORKERS}"
            )
        # In a forked child, the lock may be held by a thread that does not exist there.
        self._lock, self._process = threading.RLock(), _native.Process()

    def _leave_to_parent(self) -> None:
        """Lets a forked child start this node later."""
        self._node = None
        running_nodes.remove(self)
        self._check_process()

    def _stop_at_exit(self) -> None:
        node = self._node
        if node is not None and self._process.is_here():
            self._is_wanted = False
            with contextlib.suppress(RaftError):  # a hung disk must not prevent the exit
                node.stop_at_exit()

    def _calls(self) -> _native.Node | _native.Client:
        if (shared := self._shared) is not None:
            is_inside = context.mode and context.host in shared.node._hosts
            return (shared.node if is_inside else shared.client())._calls()
        if self._node is None:
            raise NotRunningError(f"{self._node_id} does not run: call start()")
        self._check_process()
        if context.mode and context.host in self._hosts:
            return cast("_native.Node", RestrictedNode(self._node))
        return self._node

    async def _call(self, name: str, *arguments: Any) -> Any:
        if self._shared is not None and name == "status" and not context.mode:
            return self._shared.client(local=True)._calls().status(*arguments)
        return getattr(self._calls(), name)(*arguments)

    @property
    def _is_open(self) -> bool:
        return self._is_wanted if self._shared is None else self.is_running

    def propose(self, command: Any, *, on: str | None = None, timeout: float | None = None) -> Any:
        """As `RaftClient.propose`. If the command makes its object fail, the error says why."""
        hosts = [host for host in self._hosts if on in (host.on, host.name)]
        try:
            response = super().propose(command, on=on, timeout=timeout)
            for host in hosts:
                self._report(host, timeout)
            return response
        except (NoLeaderError, OutcomeUnknownError, RaftTimeoutError) as error:
            failure = next((host.failure for host in hosts if host.failure), "")
            if failure and isinstance(error, OutcomeUnknownError):
                message = (
                    f"the object has failed on this node, and the command may still be applied: {failure}"
                )
                raise FailedError(message, maybe_happened=True) from None
            if self._hosts:
                error.message = self._with_peer_failures(error.message)
            raise

    def _exception_details(self, query: bytes, on: str | None, timeout: float | None) -> bytes:
        """Falls back to the leader, whose result the caller has. This node may run other code."""
        details = super()._exception_details(query, on, timeout)
        with contextlib.suppress(RaftError):
            if details == NO_DETAILS and (leader := self.status(timeout=timeout)["leader_address"]):
                with self._connect([leader]) as client:
                    return client._exception_details(query, on, timeout)
        return details

    def _connect(self, members: list[str]) -> RaftClient:
        """Returns a client of these addresses, with this node's credentials."""
        tls = None if self._tls is None or self._tls.mode == "off" else self._tls
        endpoints = [f"{'https' if tls else 'http'}://{address}" for address in dict.fromkeys(members)]
        token = None if self._token_file is None else _first_token(Path(self._token_file))
        client = RaftClient(endpoints, timeout=self._timeout, tls=tls, token=token)
        client._protocols = self._protocols
        return client

    def _with_peer_failures(self, message: str) -> str:
        """Adds why peers are unreachable: they may have stopped because their copies of an object differ."""
        with contextlib.suppress(RaftError):
            reasons = self.explain(timeout=_REPORT_TIMEOUT)["reasons"]
            details = [reason["detail"] for reason in reasons if reason["code"] == "peer_unreachable"]
            return ". ".join([message, *(detail for detail in details if detail not in message)])
        return message

    def _report(self, host: MachineHost, timeout: float | None) -> None:
        """Lets the other nodes compare what a command has done here with what it did there."""
        report = None if host.detector is None else host.detector.report()
        if report is not None:
            with contextlib.suppress(RaftError):  # The caller's own command has succeeded.
                self._calls().propose(report, min(_REPORT_TIMEOUT, timeout or _REPORT_TIMEOUT), host.on)

    @property
    def node_id(self) -> str:
        """The node's name."""
        return self._node_id

    @property
    def port(self) -> int:
        """The port that the node listens on."""
        return self._port

    @property
    def address(self) -> str:
        """The `HOST:PORT` at which others reach the node."""
        return self._settings.address

    @property
    def peers(self) -> dict[str, str]:
        """All members with their addresses."""
        return dict(self._settings.peers)

    @property
    def data_dir(self) -> Path | None:
        """The directory of the log, or None if the log is in memory."""
        return self._settings.data_dir

    @property
    def is_running(self) -> bool:
        """Whether the node was started in this process and not stopped. `status` and `explain` tell
        whether it works."""
        return self.is_hosting if self._shared is None else self._shared.clients is not None

    @property
    def is_hosting(self) -> bool:
        """Whether the node's threads run in this process. With `workers=True`, they run in only one."""
        if self._shared is not None:
            return self._shared.node.is_hosting
        return self._node is not None and self._process.is_here()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # A child that was forked within the block leaves the block too, but the node belongs to the parent.
        if self._node is None or self._process.is_here():
            self.stop()

    def __repr__(self) -> str:
        return (
            f"<RaftNode {self._node_id} at {self.address}, {'running' if self.is_running else 'not running'}>"
        )


def _first_token(file: Path) -> str:
    try:
        data = file.read_bytes()
        return data.decode(json.detect_encoding(data)).strip().partition("\n")[0].strip()
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise ConfigError(f"token_file cannot be read: {reason}") from None

"""The connections of a client, which its blocking and async calls share."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterable, Mapping

from raft_py import _interpreter_exit, _native
from raft_py._errors import NotRunningError, RaftError
from raft_py._kv.backend import Backend
from raft_py._kv.handle import Handle
from raft_py._kv.store import addresses
from raft_py._objects.machine_protocol import MachineProtocol, ProtocolsByObject
from raft_py._objects.remote_objects import bind
from raft_py._objects.shared_objects import machines_by_name
from raft_py._types import Consistency, Tls


class ClientBackend(Backend):
    """A client. In a forked child, the native module connects anew."""

    def __init__(
        self, settings: _native.ClientSettings, timeout: float, protocols: ProtocolsByObject
    ) -> None:
        super().__init__(timeout, protocols)
        self._settings = settings
        self._connect()
        self._is_closed = False
        _interpreter_exit.clients.add(self)

    def _connect(self) -> None:
        self.native = _native.Client(self._settings)
        self._handle = Handle(self.native)
        self._is_released = False

    @property
    def is_open(self) -> bool:
        return not self._is_closed

    def handle(self) -> Handle:
        if _interpreter_exit.exiting_thread is not None and not self._is_closed:
            if threading.get_ident() != _interpreter_exit.exiting_thread:
                raise SystemExit  # A daemon thread must not campaign again. `threading` ignores this.
            if self._is_released:  # Destructors and later `atexit` handlers can still make calls.
                self._connect()
        return self._handle

    def close(self) -> None:
        """Revokes the leases, and closes all connections."""
        try:
            self._handle.undo_on_close.run()
        finally:
            self._is_closed = True
            self.native.close()
            self._handle.close()

    def crash(self) -> None:
        """Closes all connections, and leaves the leases to expire."""
        self._is_closed = True
        self.native.crash()
        self._handle.close()

    async def close_async(self) -> None:
        """As `close`, but also waits for the cleanups of cancelled calls."""
        loop = asyncio.get_running_loop()
        self._is_closed = True
        try:
            with contextlib.suppress(RaftError):
                for arguments in self._handle.undo_on_close.calls():
                    await self._handle.call("request", *arguments)
            if self.native.has_thread:
                with contextlib.suppress(NotRunningError):  # Another call has closed it.
                    await self._handle.call("close_leases")
                if here := {work for work in self.cleanups.copy() if work.get_loop() is loop}:
                    await asyncio.wait(here, timeout=self.timeout)
        finally:
            self.close()

    def close_at_exit(self) -> None:
        """Revokes the leases."""
        self.native.close()
        self._is_released = True


def create_client(
    endpoints: Iterable[str] | None,
    timeout: float,
    consistency: Consistency,
    state_machine: object | None,
    shared: Mapping[str, object] | None,
    tls: Tls | None,
    token: str | None,
) -> ClientBackend:
    """Returns the backend for a client's arguments, and turns its objects into proxies."""
    machines = machines_by_name(state_machine, shared)
    protocols = ProtocolsByObject({name: MachineProtocol(machine) for name, machine in machines.items()})
    settings = _native.ClientSettings(addresses("endpoints", endpoints), timeout, consistency, tls, token)
    client = ClientBackend(settings, timeout, protocols)
    bind(client, protocols, machines)
    return client

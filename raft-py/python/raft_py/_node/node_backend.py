"""What a node of one process and a node that workers share have in common."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Any, NamedTuple

from raft_py import _native
from raft_py._coroutines import Mode
from raft_py._errors import RaftError
from raft_py._kv.backend import Backend
from raft_py._node.client_backend import ClientBackend
from raft_py._objects.machine_protocol import NO_DETAILS, ProtocolsByObject
from raft_py._types import Tls


class NodeConfig(NamedTuple):
    """The validated arguments of a `RaftNode`, without its objects."""

    settings: _native.Settings
    node_id: str
    host: str
    port: int
    join: list[str] | None
    timeout: float
    tls: Tls | None
    token_file: str | os.PathLike[str] | None

    @property
    def addresses(self) -> list[str]:
        """The node's own address, and those of the members that it knows."""
        return [self.settings.address, *(self.join or dict(self.settings.peers).values())]


class NodeBackend(Backend):
    """What `RaftNode` delegates to."""

    def __init__(self, config: NodeConfig, protocols: ProtocolsByObject) -> None:
        super().__init__(config.timeout, protocols)
        self.config = config

    def start(self, timeout: float | None) -> None:
        """Implements `RaftNode.start`."""
        raise NotImplementedError

    def stop(self, timeout: float | None = None) -> None:
        """Implements `RaftNode.stop`."""
        raise NotImplementedError

    def crash(self) -> None:
        """Implements `RaftCluster.crash`."""
        raise NotImplementedError

    @property
    def is_running(self) -> bool:
        """Whether it was started in this process, and has not stopped."""
        raise NotImplementedError

    @property
    def is_hosting(self) -> bool:
        """Whether the node's threads run in this process."""
        return self.is_running

    @property
    def is_inherited(self) -> bool:
        """Whether only the parent of this process can use it."""
        return False

    def connect(self, members: list[str], *, is_first_local: bool = False) -> ClientBackend:
        """Returns a client of these addresses, with this node's credentials. With `is_first_local`, its
        reads can begin at the first one."""
        tls = self.config.tls
        token_file = self.config.token_file
        tls = None if tls is None or tls.mode == "off" else tls
        endpoints = [f"{'https' if tls else 'http'}://{address}" for address in dict.fromkeys(members)]
        token = None if token_file is None else _native.root_token(Path(token_file))
        settings = _native.ClientSettings(endpoints, self.timeout, None, tls, token, is_first_local)
        return ClientBackend(settings, self.timeout, self.protocols)

    async def exception_details(self, mode: Mode, query: bytes, on: str | None, timeout: float | None) -> Any:
        """Falls back to the leader, whose result the caller has. This node may run other code."""
        details = await super().exception_details(mode, query, on, timeout)
        with contextlib.suppress(RaftError):
            if details == NO_DETAILS and (
                leader := (await self.call(mode, "status", timeout))["leader_address"]
            ):
                with contextlib.closing(self.connect([leader])) as client:
                    return await client.exception_details(mode, query, on, timeout)
        return details

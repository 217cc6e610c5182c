"""Finds the address at which the processes of a host reach its node."""

from __future__ import annotations

import _socket
import contextlib

from raft_py._node.node_backend import NodeConfig


def accepts_connections(host: str, port: int) -> bool:
    """Whether anything listens there."""
    # gevent patches `socket`, but not `_socket`.
    with contextlib.suppress(OSError):
        for family, kind, *_, address in _socket.getaddrinfo(host, port, 0, _socket.SOCK_STREAM):
            with contextlib.closing(_socket.socket(family, kind)) as probe:
                probe.settimeout(1)
                if probe.connect_ex(address) == 0:
                    return True
    return False


def own_address(config: NodeConfig) -> str:
    """Returns the running node's advertised address, unless it can be reached only on loopback. Workers then
    still reach it, so their errors and `explain` name that mistake."""
    advertised = config.settings.address
    host = config.host.strip("[]")
    known_as, _, port = advertised.rpartition(":")
    known_as = known_as.strip("[]")
    if not _is_loopback(host) or _is_loopback(known_as) or accepts_connections(known_as, int(port)):
        return advertised
    return f"[{host}]:{config.port}" if ":" in host else f"{host}:{config.port}"


def _is_loopback(host: str) -> bool:
    return host in ("localhost", "::1") or host.startswith("127.")

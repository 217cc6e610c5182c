"""Validates the `state_machine` and `shared` arguments of nodes and clients."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NoReturn

from raft_py import _native
from raft_py._errors import ConfigError
from raft_py._objects.class_checks import OBJECT_NAME
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.on_disk import create_host
from raft_py._objects.replicated import guard_attributes, take_from_clients
from raft_py._objects.replicated_members import parts_of

_NO_STORE = (
    "a replicated object cannot use its node's store: each applies the log independently, so the replicas "
    "would differ. Pass the value as an argument"
)


def create_hosts(state_machine: object | None, shared: Mapping[str, object] | None) -> list[MachineHost]:
    """Returns a host for each object of a node."""
    for machine in machines_by_name(state_machine, shared).values():
        for part in parts_of(machine).values():
            take_from_clients(part)
    hosts = [] if state_machine is None else [create_host(state_machine)]
    hosts += [create_host(machine, name) for name, machine in _checked(shared).items()]
    if hosts and hosts[0].on is None and hosts[0].name in (shared or ()):
        raise ConfigError(f"shared has the name of state_machine, {hosts[0].name!r}: choose another one")
    parts = [part for host in hosts for part in parts_of(host.machine).values()]
    for machine in (shared or {}).values():
        if sum(part is machine for part in parts) > 1:
            raise ConfigError(
                f"one {type(machine).__name__} has two names: give each name an object of its own"
            )
    for part in parts if len(hosts) > 1 else ():
        guard_attributes(part)
    return hosts


def check_folder_names(hosts: list[MachineHost], data_dir: Path | None) -> None:
    """Refuses objects that would share a folder on macOS and Windows, unless each has its own already."""
    folders = [f"database-{host.name}" for host in hosts if host.is_on_disk]
    for pair in itertools.combinations(folders, 2):
        if data_dir is None or pair[0].lower() != pair[1].lower():
            continue
        if not {path.name for path in data_dir.glob("database-*")}.issuperset(pair):
            raise ConfigError(
                f"the folders {pair[0]} and {pair[1]} differ only in case, which some file systems ignore: "
                f"rename one object. If the cluster already has both, create the folders in {data_dir}"
            )


def machines_by_name(
    state_machine: object | None, shared: Mapping[str, object] | None
) -> dict[str | None, object]:
    """Returns the shared objects, and `state_machine` under None."""
    return dict([(None, state_machine), *_checked(shared).items()])


class RestrictedNode:
    """The node as seen from inside its own state machines: only status, diagnostics and the member list."""

    def __init__(self, node: _native.Cluster) -> None:
        self.status = node.status
        self.explain = node.explain
        self._node = node

    def request(self, method: str, path: str, *more: Any) -> Any:
        """Lists the members."""
        if (method, path) != ("GET", "/api/members"):
            raise RuntimeError(_NO_STORE)
        return self._node.request(method, path, *more)

    def __getattr__(self, name: str) -> NoReturn:
        raise RuntimeError(_NO_STORE)


def _checked(shared: Mapping[str, object] | None) -> Mapping[str, object]:
    if shared is None:
        return {}
    if not isinstance(shared, Mapping) or parts_of(shared) is not shared:
        raise TypeError('shared must be a dictionary of objects, such as {"users": ReplDict()}')
    for name, machine in shared.items():
        if not (isinstance(name, str) and OBJECT_NAME.fullmatch(name)):
            raise ConfigError(
                f"a shared object cannot be named {name!r}: use 1 to 64 letters of A-Z a-z, digits, dots, "
                "underscores and hyphens"
            )
        if parts_of(machine) is machine:
            raise ConfigError(f"shared[{name!r}] is a plain dictionary: use raft_py.batteries.ReplDict")
    return shared

"""Runs a `Database` without a node, for unit tests."""

from __future__ import annotations

import contextlib
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TypeVar

from raft_py._errors import ConfigError
from raft_py._objects.graph_types import GRAPH_LEVEL
from raft_py._objects.on_disk import OnDisk, create_host
from raft_py._objects.replicated import (
    Binding,
    MethodSignature,
    NodeBinding,
    binding_of,
    bound,
    check_unclaimed,
)
from raft_py._sql.database_host import DatabaseHost
from raft_py._sql.outcome_record import ReplicaRequest, Step

_Database = TypeVar("_Database", bound=OnDisk)


class _StandaloneBinding(NodeBinding):
    """Sends the host the requests that a leader would."""

    is_standalone = True

    def __init__(self, host: DatabaseHost) -> None:
        Binding.__init__(self, host.protocol, None, "", host.version)
        self.node = lambda: None  # type: ignore[assignment]
        self.host = host
        self._lock = threading.Lock()
        self.is_prepared = True

    def route(self) -> tuple[Binding, Any]:
        return self, self

    async def reads_graphs(self, _mode: object, timeout: float | None) -> tuple[bool, float | None]:
        return True, timeout

    async def commit(self, _mode: object, command: bytes, *_: object) -> bytes:
        return self.apply(command, is_upgrade=False)

    def decode(self, _method: MethodSignature, result: bytes) -> Any:
        """Adds no advice about other nodes to an error."""
        return self.protocol.decode_result(result)

    def apply(self, command: bytes, *, is_upgrade: bool) -> bytes:
        """Prepares and commits a command, and returns its result."""
        with self._lock:
            index = self.host.index + 1
            response = b""
            for step in (Step.PREPARE_STATEMENTS, Step.COMMIT):
                request = ReplicaRequest(index, step, is_upgrade, response, command)
                (response,) = self.host.apply([(index, request.encode())])
            return response


@contextlib.contextmanager
def open_database(database: _Database, *, version: int | None = None) -> Iterator[_Database]:
    """Opens a `Database` in a temporary directory, without a node. Its `@replicated` methods run in the
    calling thread, with the same transactions, rules and exceptions as on a leader.

    >>> from raft_py import replicated
    >>> from raft_py.database import Database
    >>> from raft_py.testing import open_database
    >>> class Notes(Database):
    ...     tables = "CREATE TABLE notes (text TEXT)"
    ...     @replicated
    ...     def add(self, text):
    ...         return self.db.execute("INSERT INTO notes VALUES (?)", (text,)).lastrowid
    >>> with open_database(Notes()) as notes:
    ...     notes.add("first")
    1

    Args:
        database: a new object.
        version: how far to migrate it; to the `version` of its class by default.

    Raises:
        ConfigError: the class is invalid, a migration has failed, or the object is in use.
    """
    host = None
    if isinstance(database, OnDisk):
        check_unclaimed(database)
        host = create_host(database)
    if not isinstance(host, DatabaseHost):
        raise TypeError(f"open_database needs an instance of Database, and got {database!r}")
    with tempfile.TemporaryDirectory(prefix="raft-database-") as root, contextlib.closing(host):
        folder = Path(root, "current")
        folder.mkdir()
        host.level_raised(GRAPH_LEVEL)
        host.open(folder)
        with bound(database, _StandaloneBinding(host)):
            migrate(database, version)
            yield database


def migrate(database: OnDisk, version: int | None = None) -> None:
    """Runs the migrations of a database from `open_database`, by default up to the `version` of its class.

    Raises:
        ConfigError: the version is out of range, or a migration has failed and was rolled back.
    """
    binding = binding_of(database)
    if not isinstance(binding, _StandaloneBinding):
        raise ConfigError("migrate needs a database from open_database: a cluster migrates by itself")
    host = binding.host
    version = host.version if version is None else version
    if not host.running <= version <= host.version:
        raise ConfigError(
            f"{host.name} can migrate to versions {host.running} to {host.version}, not {version}"
        )
    if version > host.running:
        reason = binding.apply(version.to_bytes(4, "little"), is_upgrade=True)
        if reason:
            raise ConfigError(f"{host.name} stays at version {host.running}: {reason.decode()}")

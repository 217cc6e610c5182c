"""A cluster of `order_program.py` processes, whose members can be stopped, paused and blocked."""

import sqlite3
import sys
from pathlib import Path
from typing import Any
from xmlrpc.client import ServerProxy

from raft_harness.cluster import Cluster, Node
from raft_harness.ports import free_ports
from raft_harness.waiting import TIMEOUT


def lock_database(data_dir: Path, name: str) -> sqlite3.Connection:
    """Takes the write lock of a replica's file, as a SQLite tool would, until the result is closed."""
    tool = sqlite3.connect(data_dir / f"database-{name}/current/state.sqlite3", timeout=TIMEOUT)
    tool.execute("BEGIN IMMEDIATE")
    return tool


class OrderNode(Node):
    def __init__(self, cluster: Cluster, node_id: str, port: int, control_port: int) -> None:
        super().__init__(cluster, node_id, port)
        self.control_port, self.release = control_port, "first"
        self.is_ephemeral = False
        self._tool: sqlite3.Connection | None = None

    def command(self) -> list[str | Path]:
        program = [sys.executable, "-m", "raft_harness.order_program"]
        place = [self.node_id, str(self.port), self.cluster.peers, "" if self.is_ephemeral else self.data]
        return [*program, *place, str(self.control_port), self.release]

    @property
    def program(self) -> Any:
        """The program's `Control`."""
        return ServerProxy(f"http://127.0.0.1:{self.control_port}", allow_none=True)

    def deploy(self, release: str) -> None:
        """Restarts the program with a release, and waits until it knows a leader."""
        assert self.stop() == 0
        self.release = release
        self.start().wait_healthy()

    def block(self) -> None:
        """Locks the file of its `Database`."""
        self._tool = self._tool or lock_database(self.data, "ledger")

    def unblock(self) -> None:
        if self._tool:
            self._tool.close()
        self._tool = None


class OrderCluster(Cluster):
    def __init__(self, directory: Path, size: int = 3) -> None:
        env = {"PYTHONPATH": str(Path(__file__).parents[1]), "TMPDIR": str(directory)}
        super().__init__(directory, size, env=env)

    def _make_nodes(self, size: int) -> list[Node]:
        ports = free_ports(2 * size)
        return [OrderNode(self, f"node_{n}", ports[n], ports[size + n]) for n in range(size)]

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            assert isinstance(node, OrderNode)
            node.unblock()

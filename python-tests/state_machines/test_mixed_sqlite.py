"""A rolling upgrade of SQLite loses no acknowledged write. The newer SQLite comes from conda-forge."""

import contextlib
import logging
import signal
import sqlite3
import sys
from pathlib import Path
from typing import Any

import pytest
from raft_harness import Cluster, MakeCluster, Node, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment
from raft_harness.releases import newest_sqlite
from raft_py import RaftClient, RaftError, RaftNode, replicated
from raft_py.database import Database, StatementError

# ORDER BY in an aggregate needs SQLite 3.44.
NEEDS_NEW = "INSERT INTO reports (text) SELECT group_concat(id ORDER BY id) FROM reports"
WORKS_EVERYWHERE = (
    "INSERT INTO reports (text) VALUES (julianday('now') / 7), (0.1 + 0.2), (json_array(1, 'a'))"
)


class Reports(Database):
    tables = "CREATE TABLE reports (id INTEGER PRIMARY KEY, text, at DEFAULT CURRENT_TIMESTAMP)"

    @replicated
    def run(self, sql: str) -> None:
        self.db.execute(sql)

    def read(self) -> Any:
        return sqlite3.sqlite_version, self.db.execute("SELECT * FROM reports").fetchall()


class ReportsNode(Node):
    library = ""

    def command(self) -> list[str | Path]:
        variables = [f"PYTHONPATH={environment()['PYTHONPATH']}", f"LD_PRELOAD={self.library}"]
        return [
            "env",
            *variables,
            sys.executable,
            "-B",
            __file__,
            self.node_id,
            str(self.port),
            self.cluster.peers,
        ]

    def upgrade(self) -> None:
        self.kill()
        self.library = str(newest_sqlite())
        self.start().wait_healthy()


class ReportsCluster(Cluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [ReportsNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


def _rows(client: RaftClient) -> Any:
    with contextlib.suppress(RaftError):
        return client.query({"call": "read"}, consistency="stale")[1]


def _lead(client: RaftClient, node: Node) -> None:
    def leads() -> bool:
        node.http.post("/api/transfer", {"node_id": node.node_id})
        return client.status()["leader_id"] == node.node_id

    eventually(leads, f"{node} leads", 60)


@pytest.mark.long
@pytest.mark.skipif(
    sqlite3.sqlite_version_info >= (3, 44), reason="the system's SQLite is not older than 3.44"
)
def test_a_rolling_upgrade_of_sqlite_changes_no_outcome(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=ReportsCluster).start(60)
    first, *others = nodes = [node for node in cluster if isinstance(node, ReportsNode)]
    first.upgrade()
    with RaftClient([first.address], timeout=60, state_machine=Reports) as client:
        _lead(client, others[0])
        client.propose({"call": "run", "args": [WORKS_EVERYWHERE]})
        with pytest.raises(StatementError, match="syntax error"):
            client.propose({"call": "run", "args": [NEEDS_NEW]})
        assert "succeeded on the leader" not in first.log_text(), "both versions compute the same hash"
        _lead(client, first)
        client.propose({"call": "run", "args": [WORKS_EVERYWHERE]})
        client.propose({"call": "run", "args": [NEEDS_NEW]})
        version, rows = client.query({"call": "read"})
        assert rows[-1][:2] == (7, "1,2,3,4,5,6")
        for node in others:
            advice = f"The leader had SQLite {version}, and this node has {sqlite3.sqlite_version}"
            with RaftClient([node.address], timeout=60) as own:
                eventually(lambda own=own: _rows(own) == rows, f"{node} repairs itself", 90)
            assert advice in node.log_text()
        client.set("the store", "works")
    for node in nodes:
        node.upgrade()
    for node in nodes:
        with RaftClient([node.address], timeout=60) as client:
            assert client.query({"call": "read"}) == (version, rows)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    peers = dict(peer.split("=") for peer in sys.argv[3].split(","))
    with RaftNode(sys.argv[1], int(sys.argv[2]), peers=peers, state_machine=Reports()):
        signal.pause()

"""A ledger in SQLite, and a cluster of them. As a program: `NODE_ID PORT PEERS`."""

import logging
import os
import re
import signal
import sys
import time
import uuid
import zlib
from pathlib import Path
from typing import Any

from raft_py import RaftNode, latest, replicated
from raft_py.database import Database

from raft_harness.cluster import Cluster, Node
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment
from raft_harness.waiting import eventually


class Ledger(Database):
    """Has no uniqueness constraint, so that a payment that is applied twice shows."""

    tables = "CREATE TABLE payments (number INTEGER, name TEXT, amount INTEGER)"
    applied = 0
    """How many payments this process has applied."""

    @replicated
    def pay(self, payments: list[list[Any]]) -> None:
        self.db.executemany("INSERT INTO payments VALUES (?, ?, ?)", payments)
        self.applied += len(payments)

    @replicated
    def pay_anonymously(self, number: int) -> None:
        self.pay([[number, uuid.uuid4().hex, number % 100]])

    def checksum(self) -> int:
        return zlib.crc32(repr(self.db.execute("SELECT rowid, * FROM payments").fetchall()).encode())

    def audit(self) -> Any:
        sql = "SELECT count(*), count(DISTINCT number), min(number), max(number), sum(amount) FROM payments"
        return list(self.db.execute(sql).fetchone())


class LedgerNode(Node):
    """A process with a ledger."""

    package: Path | None = None
    """The directory of another raft_py."""

    def command(self) -> list[str | Path]:
        path = f"PYTHONPATH={environment()['PYTHONPATH']}" + (f":{self.package}" if self.package else "")
        return [
            "env",
            path,
            sys.executable,
            "-Bm",
            __name__,
            self.node_id,
            str(self.port),
            self.cluster.peers,
        ]

    def caught_up(self) -> tuple[float, int]:
        """Waits until it has all payments. Returns the seconds that took, and how many it has applied."""
        found = eventually(
            lambda: re.search(r"caught up: (\S+) (\d+)\n", self.log_text()), f"{self} catches up", 90
        )
        return float(found[1]), int(found[2])

    def has_unpacked(self) -> bool:
        return "unpacking the snapshot" in self.log_text()


class LedgerCluster(Cluster):
    """A cluster of such processes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [LedgerNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    @property
    def ledgers(self) -> list[LedgerNode]:
        return [node for node in self.nodes if isinstance(node, LedgerNode)]


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    node_id, port, peers = sys.argv[1:]
    members = dict(peer.split("=") for peer in peers.split(","))
    ledger = Ledger()
    began = time.monotonic()
    token_file = os.environ.get("LEDGER_TOKEN_FILE")
    with RaftNode(node_id, int(port), peers=members, state_machine=ledger, token_file=token_file):
        applied = latest(ledger, timeout=90).applied
        sys.stdout.write(f"caught up: {time.monotonic() - began} {applied}\n")
        sys.stdout.flush()
        signal.pause()


if __name__ == "__main__":
    main()

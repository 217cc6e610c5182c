"""A program with a node, an object in memory and a `Database`, which a test controls through XML-RPC.

raft_harness.order_cluster runs it with the arguments `NODE_ID PORT PEERS DATA_DIR CONTROL_PORT RELEASE`.
With an empty DATA_DIR, the log is in memory.
"""

import contextlib
import logging
import signal
import socketserver
import sys
import threading
import time
from pathlib import Path
from typing import Any
from xmlrpc.server import SimpleXMLRPCServer

from raft_py import CompactedError, RaftError, RaftNode, latest, replicated
from raft_py.database import Database

from raft_harness.waiting import TIMEOUT

FAIL_ONCE = threading.Event()


class Orders:
    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.cache: object = None

    @replicated
    def add(self, number: int) -> None:
        if FAIL_ONCE.is_set():
            FAIL_ONCE.clear()
            raise OSError("a fault of this host")
        self.numbers.append(number)

    @replicated
    def cancel(self, number: int) -> None:
        self.numbers.remove(number)


class FaultyOrders(Orders):
    @replicated
    def add(self, number: int) -> None:
        self.numbers = [number]


class MigratedOrders(Orders):
    version = 2

    def run_version(self, _version: int) -> None:
        self.numbers.sort()


class Ledger(Database):
    tables = "CREATE TABLE orders (number INTEGER)"

    @replicated
    def add(self, number: int) -> None:
        self.db.execute("INSERT INTO orders (number) VALUES (?)", (number,))

    def numbers(self) -> list[int]:
        return [number for (number,) in self.db.execute("SELECT number FROM orders ORDER BY rowid")]


class MigratedLedger(Ledger):
    """Its migration creates the file `migrating`, and then waits for the file `continue`."""

    version = 2

    def run_version(self, _version: int) -> None:
        self.db.execute("ALTER TABLE orders ADD COLUMN note TEXT")
        Path("migrating").touch()
        while not Path("continue").exists():
            time.sleep(0.05)


RELEASES = {
    "first": (Orders, Ledger),
    "faulty": (FaultyOrders, Ledger),
    "migrated": (MigratedOrders, MigratedLedger),
}


class Control:
    """The calls of the test."""

    def __init__(self, node: RaftNode, orders: Orders, ledger: Ledger) -> None:
        self._node, self._orders, self._ledger = node, orders, ledger
        self._changes: list[Any] = []
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        watch = None
        while True:
            try:
                watch = watch or self._node.watch(key="last", since=0)
                self._changes.append(next(watch).value)
            except CompactedError:
                return self._changes.append("compacted")
            except (RaftError, StopIteration):
                time.sleep(0.1)

    def changes(self) -> list[Any]:
        """What a watch on this node has delivered, from the cluster's first change on."""
        return self._changes

    def order(self, number: int) -> None:
        self._orders.add(number)
        self._ledger.add(number)
        self._node.set("last", number)

    def state(self) -> list[list[int]]:
        return [latest(self._orders).numbers, latest(self._ledger).numbers()]

    def snapshot(self) -> None:
        self._node.snapshot()

    def raise_undeclared(self) -> None:
        with contextlib.suppress(ValueError):
            self._orders.cancel(-1)

    def fail_next_command(self) -> None:
        FAIL_ONCE.set()

    def make_snapshots_fail(self, fails: bool) -> None:
        self._orders.cache = object() if fails else None

    def corrupt(self) -> None:
        latest(self._orders).numbers.append(-2)


class _Server(socketserver.ThreadingMixIn, SimpleXMLRPCServer):
    daemon_threads = True


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    node_id, port, peers, data_dir, control_port, release = sys.argv[1:]
    orders, ledger = (kind() for kind in RELEASES[release])
    node = RaftNode(
        node_id,
        int(port),
        peers=dict(peer.split("=") for peer in peers.split(",")),
        data_dir=data_dir or None,
        ephemeral=not data_dir,
        shared={"orders": orders, "ledger": ledger},
        request_timeout=TIMEOUT,
        # A busy host should not change the leader.
        election_timeout_min=500,
        election_timeout_max=1000,
    )
    with _Server(("127.0.0.1", int(control_port)), allow_none=True, logRequests=False) as server, node:
        server.register_instance(Control(node, orders, ledger))
        server.serve_forever()


if __name__ == "__main__":
    main()

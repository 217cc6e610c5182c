"""examples/python/shop under load, through good and faulty releases and an upgrade of SQLite.

The operator follows the manual: restart one host at a time, wait for /readyz, and roll a faulty release back.
"""

import itertools
import json
import signal
import sqlite3
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from raft_harness import Process, eventually
from raft_harness.cli import raft_server
from raft_harness.database_host import dump
from raft_harness.releases import newest_sqlite
from raft_harness.shop import EXAMPLE, HOSTS, ShopHosts, gunicorn
from raft_harness.web_servers import fetch
from raft_py import RaftClient

TIMEOUT = 240
PLACED = '        return self.db.execute("SELECT amount'
METHODS = "    def totals("
MIGRATIONS = "        # Later migrations\n"
# Tells the customer whether an order was definitely rejected.
REPORT_REJECTIONS = """
import uuid

def place(order, amount):
    try:
        return orders.place(order, amount)
    except Exception as error:
        if getattr(error, "maybe_happened", False):
            raise
        return repr(error)
"""


class Release(NamedTuple):
    name: str
    edits: dict[str, str]
    symptom: str = ""
    """What shows in a response or a log if it is faulty."""


def in_place(*lines: str) -> dict[str, str]:
    """Adds code to `Orders.place`, after its INSERT."""
    return {PLACED: "".join(f"        {line}\n" for line in lines) + PLACED}


def bug(line: str) -> dict[str, str]:
    """Only the orders that `Shop.provoke` places reach it."""
    return in_place(f"if amount == 0: {line}")


def update(assignment: str, *values: str) -> str:
    return (
        f'self.db.execute("UPDATE orders SET {assignment} WHERE id = ?", [{", ".join([*values, "order"])}])'
    )


def member(*lines: str) -> dict[str, str]:
    return {METHODS: "".join(f"    {line}\n" for line in lines) + METHODS}


def migration(version: int, script: str) -> dict[str, str]:
    return {
        f"version = {version - 1}": f"version = {version}",
        MIGRATIONS: f'        if version == {version}: self.db.executescript("{script}")\n{MIGRATIONS}',
    }


def configure(line: str) -> dict[str, str]:
    return member(f"def configure(self, connection): connection.{line}")


ENDLESS = "WITH RECURSIVE n(n) AS (SELECT 1 UNION ALL SELECT n FROM n) SELECT count(*) FROM n"
SEARCH = (
    "CREATE VIRTUAL TABLE search USING fts5(id, content=orders); INSERT INTO search(search) SELECT 'rebuild'"
)
RELEASES = [
    Release("an edit without a version", {"shipped = 1 WHERE": "shipped = 2 WHERE"}),
    Release("a missing key", bug("{}['discount']"), "KeyError('discount')"),
    Release(
        "new columns",
        member("version = 1", f"def run_version(self, version):\n{MIGRATIONS}")
        | migration(2, "ALTER TABLE orders ADD note; ALTER TABLE orders ADD at; ALTER TABLE orders ADD tax"),
    ),
    Release("a typo in SQL", bug(update("nite = 1")), "no such column: nite"),
    Release("the clock and UUIDs", in_place(update("at = ?, note = ?", "time.time()", "uuid.uuid4().hex"))),
    Release("a typo in a migration", migration(3, "ALTER TABLE oders ADD paid"), "no such table: oders"),
    Release("duplicates", migration(3, "CREATE UNIQUE INDEX one ON orders(shipped)"), "UNIQUE constraint"),
    Release("a text index", migration(3, SEARCH)),
    Release(
        "a stale text index",
        bug("""self.db.execute("INSERT INTO search(search, rank) VALUES ('integrity-check', 1)")"""),
        "INSERT INTO search(search, rank)",
    ),
    Release("an edited migration", {"ADD note;": "ADD note DEFAULT 'none';"}),
    Release("a large result", bug("return [time.time(), 'debug ' * 20_000]"), "debug debug"),
    Release("a cursor as the result", bug("return self.db.execute('SELECT 1')"), "has the type Cursor"),
    Release(
        "a new SQL function",
        configure("create_function('token', 0, lambda: uuid.uuid4().hex)")
        | in_place(update("note = token()")),
    ),
    Release("edited tables", {"DEFAULT 0)": "DEFAULT 0, paid)"} | bug(update("paid = 1")), "column: paid"),
    Release(
        "a collation before its deploy",
        {"connection): ": "connection): connection.create_collation('loose', lambda a, b: 0); "}
        | in_place(update("tax = id < 'x' COLLATE loose")),
        "no such collation sequence: loose",
    ),
    Release(
        "SQLAlchemy",
        in_place(
            "with self.db.engine.begin() as connection:",
            "    connection.exec_driver_sql('UPDATE orders SET tax = 0 WHERE id = ?', (order,))",
        ),
    ),
    Release("a crash", bug("os.kill(os.getpid(), 9)"), "died twice"),
    Release(
        "an endless query",
        member("command_timeout = 3") | bug(f"self.db.execute('{ENDLESS}')"),
        "exceeded the command_timeout",
    ),
    Release("a typo in configure", configure("execute('PRAGMA journal_mode = OFF')"), "cannot be used"),
    # Versions of SQLite round these differently.
    Release("taxes", in_place(update("tax = round((amount + 0.35) / 2, 2)"))),
]


class Shop(ShopHosts):
    """Three hosts, and what their customers were told."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.sources: dict[str, str] = {}
        self.env = {"PEERS": json.dumps(self.peers), "HOME": str(directory), "PYTHONDONTWRITEBYTECODE": "1"}
        self.numbers = itertools.count(1)
        self.acknowledged: dict[str, int] = {}
        self.rejected: set[str] = set()

    def start(self, host: str, source: str) -> None:
        if host in self.servers:
            with suppress(ProcessLookupError):
                self.servers[host].send(signal.SIGTERM)
            self.servers[host].wait(TIMEOUT)
        folder = self.directory / host
        folder.mkdir(exist_ok=True)
        (folder / "app.py").write_text(source)
        command = gunicorn(self.ports[host], "--workers=1", "--timeout=120", f"--pythonpath={folder}")
        self.servers[host] = Process(command, folder / "log", folder, {**self.env, "NODE": host})
        self.sources[host] = source

    def ask(self, host: str, path: str) -> Any:
        with suppress(OSError, HTTPException, AssertionError):
            return fetch(self.node_ports[host], path)

    def deploy(self, host: str, source: str) -> bool:
        """Returns whether the host becomes ready."""
        self.start(host, source)
        server = self.servers[host]
        eventually(lambda: not server.running or self.ask(host, "/readyz"), f"{host} is ready", TIMEOUT, 0.2)
        if host == "a" and server.running:
            # Some faults show only while the leader has newer code than its followers.
            transfer = ("client", "transfer", host, "--endpoints", self.peers[host])
            eventually(lambda: raft_server(*transfer).code == 0, f"{host} leads", TIMEOUT, 0.2)
        target = len(self.acknowledged) + 3
        eventually(lambda: len(self.acknowledged) >= target, "orders succeed", TIMEOUT)
        return server.running

    def order(self, host: str, amount: int) -> str:
        order = f"order{next(self.numbers)}"
        try:
            charged = fetch(self.ports[host], f"/orders/{order}?amount={amount}", "PUT")["charged"]
        except (OSError, HTTPException, AssertionError) as error:
            return repr(error)  # The outcome is unknown.
        if isinstance(charged, str):
            self.rejected.add(order)
        else:
            self.acknowledged[order] = amount
        return str(charged)

    def place_orders(self, host: str) -> None:
        while not self.is_over.wait(0.3):
            self.order(host, next(self.numbers))

    def provoke(self, symptom: str) -> None:
        def shows() -> bool:
            logs = [server.output() for server in self.servers.values()]
            return symptom in "".join([self.order("b", 0), str(self.ask("b", "/api/why")), *logs])

        eventually(shows, f"the fault shows as {symptom}", TIMEOUT, 1)

    def release(self, release: Release) -> None:
        earlier = source = self.sources["a"]
        for old, new in release.edits.items():
            assert old in source, release.name
            source = source.replace(old, new)
        is_complete = all(self.deploy(host, source) for host in HOSTS)
        if release.symptom:
            self.provoke(release.symptom)
            is_complete = all(self.deploy(host, earlier) for host in HOSTS if self.sources[host] != earlier)
        assert is_complete
        print(f"{release.name}: {len(self.acknowledged)} orders, {len(self.rejected)} rejected", flush=True)

    def replica(self, host: str) -> closing[sqlite3.Connection]:
        file = self.directory / host / "raft-data" / host / "database-orders/current/state.sqlite3"
        return closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True))

    def are_identical(self) -> bool:
        with suppress(sqlite3.Error), self.replica("a") as a, self.replica("b") as b, self.replica("c") as c:
            return dump(a) == dump(b) == dump(c)
        return False

    def check_results(self) -> None:
        with RaftClient(self.peers.values(), timeout=TIMEOUT) as client:
            client.query({"call": "totals"}, on="orders")
        eventually(self.are_identical, "the replicas are identical", TIMEOUT, 1)
        for host in HOSTS:
            eventually(lambda it=host: not self.ask(it, "/api/why")["reasons"], "it is healthy", TIMEOUT, 1)
        with self.replica("a") as replica:
            stored = dict(replica.execute("SELECT id, amount FROM orders"))
        assert self.acknowledged.items() <= stored.items()
        assert self.rejected
        assert self.rejected.isdisjoint(stored)


@pytest.mark.long
@pytest.mark.deadline(3600)
def test_no_release_needs_more_than_a_rollback(tmp_path: Path) -> None:
    library = newest_sqlite()
    source = (EXAMPLE / "app.py").read_text().replace("orders.place(", "place(") + REPORT_REJECTIONS
    with Shop(tmp_path) as shop:
        for host in HOSTS:
            shop.start(host, source)
        with shop.under_load():
            eventually(lambda: all(shop.ask(host, "/readyz") for host in HOSTS), "it starts", TIMEOUT, 0.2)
            for release in RELEASES:
                shop.release(release)
            shop.env["LD_PRELOAD"] = str(library)
            shop.release(Release("another SQLite", {}))
        shop.check_results()

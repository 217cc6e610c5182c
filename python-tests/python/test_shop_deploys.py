"""examples/python/shop under load, through good and faulty releases, an upgrade of SQLite and corruption.

The operator follows the manual: restart one host at a time, wait for /readyz, and roll a faulty release back.
"""

import hashlib
import itertools
import json
import os
import shutil
import signal
import sqlite3
import sys
import threading
import time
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
from raft_harness.web_servers import fetch, kill_group
from raft_py import RaftClient

TIMEOUT = 240
MEGABYTES = int(os.environ.get("RAFT_SHOP_MB", "200"))
MIGRATION_SECONDS = int(os.environ.get("RAFT_MIGRATION_SECONDS", "60"))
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


def edited(source: str, edits: dict[str, str]) -> str:
    for old, new in edits.items():
        assert old in source, old
        source = source.replace(old, new)
    return source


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

    def stop(self, host: str) -> None:
        if host in self.servers and self.servers[host].running:
            with suppress(ProcessLookupError):
                self.servers[host].send(signal.SIGTERM)
            self.servers[host].wait(TIMEOUT)

    def lead(self, host: str) -> None:
        transfer = ("client", "transfer", host, "--endpoints", self.peers[host])
        eventually(lambda: raft_server(*transfer).code == 0, f"{host} leads", TIMEOUT, 0.2)

    def start(self, host: str, source: str) -> None:
        self.stop(host)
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
            self.lead(host)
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
        earlier = self.sources["a"]
        source = edited(earlier, release.edits)
        is_complete = all(self.deploy(host, source) for host in HOSTS)
        if release.symptom:
            self.provoke(release.symptom)
            is_complete = all(self.deploy(host, earlier) for host in HOSTS if self.sources[host] != earlier)
        assert is_complete
        print(f"{release.name}: {len(self.acknowledged)} orders, {len(self.rejected)} rejected", flush=True)

    def database_directory(self, host: str) -> Path:
        return self.directory / host / "raft-data" / host / "database-orders"

    def replica(self, host: str, mode: str = "ro") -> closing[sqlite3.Connection]:
        file = self.database_directory(host) / "current/state.sqlite3"
        return closing(sqlite3.connect(f"{file.as_uri()}?mode={mode}", uri=True, isolation_level=None))

    def are_identical(self) -> bool:
        with suppress(sqlite3.Error), self.replica("a") as a, self.replica("b") as b, self.replica("c") as c:
            return dump(a) == dump(b) == dump(c)
        return False

    def check_results(self) -> None:
        def is_healthy(host: str) -> bool:
            # Each test ends with replicas that diverge and heal, which their nodes report for an hour.
            assert {it["code"] for it in self.ask(host, "/api/why")["reasons"]} <= {"replica_replaced"}
            return True

        with RaftClient(self.peers.values(), timeout=TIMEOUT) as client:
            client.query({"call": "totals"}, on="orders")
        eventually(self.are_identical, "the replicas are identical", TIMEOUT, 1)
        for host in HOSTS:
            eventually(lambda it=host: is_healthy(it), "it is healthy", TIMEOUT, 1)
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


FILL = (
    "WITH RECURSIVE n(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n LIMIT 1000) "
    "INSERT INTO invoices SELECT randomblob(1000) FROM n"
)
LARGE_SHOP = {
    "orders.place(": "place(",
    "DEFAULT 0)": "DEFAULT 0); CREATE TABLE invoices (body)",
    # Only the background worker ships, and a busy host causes no election.
    "(ship_next_order, run_scheduler)": "[run_scheduler]",
    "workers=True": "workers=True, election_timeout_min=2000, election_timeout_max=4000",
} | member("@replicated", f"def add_megabyte(self): self.db.execute({FILL!r})")
# It rewrites every invoice, and logs the period in which it ran.
LONG_MIGRATION = member(
    "version = 2",
    "def run_version(self, version):",
    "    began = time.monotonic()",
    "    with open(os.path.expanduser('~/migrations'), 'a') as log: print(began, file=log)",
    "    self.db.execute('ALTER TABLE invoices ADD prefix')",
    "    self.db.execute('UPDATE invoices SET prefix = hex(substr(body, 1, 8))')",
    "    self.db.execute('CREATE INDEX by_prefix ON invoices (prefix)')",
    f"    while time.monotonic() < began + {MIGRATION_SECONDS}: time.sleep(0.1)",
)


class Read(NamedTuple):
    host: str
    began: float
    ended: float
    missing_orders: int


class ShopWithWorkers(Shop):
    """Each host also has a reader, and a background worker that keeps the first release."""

    def __init__(self, directory: Path, source: str) -> None:
        super().__init__(directory)
        self.reads: list[Read] = []
        self.workers: dict[str, Process] = {}
        self.first_source = source

    def start_with_worker(self, host: str) -> None:
        """The worker starts first, so it hosts the node."""
        folder = self.directory / host
        folder.mkdir()
        (folder / "app.py").write_text(self.first_source)
        command = [sys.executable, str(shutil.copy(EXAMPLE / "worker.py", folder))]
        self.workers[host] = Process(command, folder / "worker.log", folder, {**self.env, "NODE": host})
        eventually(lambda: self.ask(host, "/api/status"), "the worker hosts the node", TIMEOUT, 0.2)
        self.start(host, self.first_source)
        threading.Thread(target=self.read_totals, args=[host], daemon=True).start()

    def read_totals(self, host: str) -> None:
        while not self.is_over.wait(0.3):
            began, acknowledged = time.monotonic(), len(self.acknowledged)
            with suppress(OSError, HTTPException, AssertionError):
                missing = acknowledged - fetch(self.ports[host])["orders"]
                self.reads.append(Read(host, began, time.monotonic(), missing))

    def migrate(self) -> None:
        self.release(Release("a long migration", LONG_MIGRATION))
        for host in HOSTS:
            eventually(
                lambda it=host: self.version(it) == 2, "it is migrated", TIMEOUT + MIGRATION_SECONDS, 1
            )
        (began,) = map(float, (self.directory / "migrations").read_text().split())
        assert any("run_version(2) has reached statement" in it.output() for it in self.servers.values())
        for host in HOSTS:
            during = [it for it in self.reads if it.host == host and 0 < it.began - began < MIGRATION_SECONDS]
            assert any(began + MIGRATION_SECONDS / 2 < it.ended < began + MIGRATION_SECONDS for it in during)
            longest = max(it.ended - it.began for it in during)
            print(f"{host} served {len(during)} reads during the migration, the slowest in {longest:.2f} s")

    def version(self, host: str) -> int:
        return status["objects"][0]["version"] if (status := self.ask(host, "/api/status")) else 0

    def corrupt_and_lead(self, host: str) -> None:
        """Changes an order that no command touches again, so only the comparison at a snapshot finds it."""
        self.stop(host)
        with self.replica(host, "rw") as replica:
            change = "UPDATE orders SET amount = -1 WHERE id = (SELECT min(id) FROM orders WHERE shipped)"
            assert replica.execute(change).rowcount == 1
        assert self.deploy(host, self.sources[host])
        self.lead(host)
        assert self.ask(host, "/api/status")["state"] == "leader"
        snapshot = ("client", "snapshot", "--endpoints", self.peers[host])
        eventually(
            lambda: raft_server(*snapshot, timeout=TIMEOUT).code == 0, "a snapshot is taken", TIMEOUT, 1
        )
        eventually((self.database_directory(host) / "replaced").exists, "the leader heals", TIMEOUT, 1)
        assert [it for it in HOSTS if (self.database_directory(it) / "replaced").exists()] == [host]

    def has_shipped_all(self) -> bool:
        with self.replica("a") as replica:
            shipped = {order for (order,) in replica.execute("SELECT id FROM orders WHERE shipped")}
        return self.acknowledged.keys() <= shipped

    def are_identical(self) -> bool:
        digests = set()
        for host in HOSTS:
            digest = hashlib.sha256()
            try:
                with self.replica(host) as replica:
                    for table in ("orders", "invoices"):
                        for row in replica.execute(f"SELECT rowid, * FROM {table}"):
                            digest.update(repr(row).encode())
            except sqlite3.Error:
                return False
            digests.add(digest.digest())
        return len(digests) == 1

    def __exit__(self, *details: object) -> None:
        for worker in self.workers.values():
            kill_group(worker)
        super().__exit__(*details)


@pytest.mark.long
@pytest.mark.deadline(3600)
def test_a_long_migration_a_rollback_and_a_corrupt_leader_lose_nothing(tmp_path: Path) -> None:
    source = edited((EXAMPLE / "app.py").read_text(), LARGE_SHOP) + REPORT_REJECTIONS
    with ShopWithWorkers(tmp_path, source) as shop:
        for host in HOSTS:
            shop.start_with_worker(host)
        with shop.under_load():
            eventually(lambda: all(shop.version(host) for host in HOSTS), "it starts", TIMEOUT, 0.2)
            with RaftClient(shop.peers.values(), timeout=TIMEOUT) as client:
                for _ in range(MEGABYTES):
                    client.propose({"call": "add_megabyte"}, on="orders")
            shop.migrate()
            shop.release(Release("a missing key", bug("{}['discount']"), "KeyError('discount')"))
            assert shop.order("a", 0) == "0", "the rollback has taken effect"
            shop.corrupt_and_lead("c")
        eventually(shop.has_shipped_all, "the workers ship every order", TIMEOUT, 1)
        shop.check_results()
        assert all(worker.running for worker in shop.workers.values())
        assert not [read for read in shop.reads if read.missing_orders > 0]
        print(f"{len(shop.acknowledged)} orders, {len(shop.reads)} reads")

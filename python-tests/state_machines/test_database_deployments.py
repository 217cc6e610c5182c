"""Faulty versions of a `Database` on real clusters: outcomes never change, and the store stays available."""

import shutil
import sqlite3
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, Http, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import make_leader, solo
from raft_py import ConfigError, FailedError, Lock, RaftClient, RaftNode, latest, replicated
from raft_py.database import Database


class Shop(Database):
    tables = "CREATE TABLE orders (item, price, at DEFAULT CURRENT_TIMESTAMP, token DEFAULT (random()))"
    prices: Any = {"shoes": 10}  # noqa: RUF012
    executions = 0

    @replicated
    def order(self, item: str) -> int | None:
        self.executions += 1
        number = self.db.execute("INSERT INTO orders (item) VALUES (?)", (item,)).lastrowid
        self.db.execute("UPDATE orders SET price = ? WHERE rowid = ?", (self.prices[item], number))
        return number

    @replicated
    def clear(self) -> None:
        self.db.execute("DELETE FROM orders")

    def rows(self) -> list[Any]:
        return self.db.execute("SELECT rowid, * FROM orders").fetchall()


WITH_HATS = {"prices": {"shoes": 10, "hat": 5}}


class Deployment:
    """Three nodes in this process, each of which can be restarted with other members of its class."""

    def __init__(self, directory: Path, level: int | None) -> None:
        self.level = level
        self.directory, self.ports = directory, free_ports(3)
        self.peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(self.ports)}
        self.nodes: dict[int, RaftNode] = {}
        self.shops: dict[int, Shop] = {}

    def deploy(self, n: int, **members: Any) -> None:
        if n in self.nodes:
            self.nodes[n].stop()
        self.shops[n] = type("Shop", (Shop,), members)()
        self.nodes[n] = RaftNode(
            f"n{n}",
            self.ports[n],
            peers=self.peers,
            data_dir=self.directory / str(n),
            shared={"shop": self.shops[n]},
            election_timeout_min=1000,
            election_timeout_max=2000,
            request_timeout=TIMEOUT,
            max_cluster_version=self.level,
        ).start()

    def roll_out(self, **members: Any) -> None:
        for n in range(3):
            self.deploy(n, **members)
            latest(self.shops[n])

    def lead(self, n: int) -> None:
        make_leader(self.nodes[n], f"n{n}")

    def problem(self, n: int, code: str) -> str:
        return " ".join(it["detail"] for it in self.nodes[n].explain()["reasons"] if it["code"] == code)

    def versions(self) -> set[int]:
        return {node.status()["objects"][0]["version"] for node in self.nodes.values()}

    def agreed_rows(self) -> list[Any]:
        first, *others = [latest(shop).rows() for shop in self.shops.values()]
        assert others == [first, first]
        assert not any("failed" in node.status() for node in self.nodes.values())
        return first


# Replicas run the methods, and are not repaired automatically.
at_level_5 = pytest.mark.parametrize("cluster", [5], indirect=True)


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Deployment]:
    deployment = Deployment(tmp_path, getattr(request, "param", None))
    try:
        for n in range(3):
            deployment.deploy(n)
        assert deployment.shops[0].order("shoes") == 1
        yield deployment
    finally:
        for node in deployment.nodes.values():
            node.stop()


@pytest.mark.full
def test_a_rolling_fix_under_load_changes_no_outcome(cluster: Deployment) -> None:
    stop, refused = threading.Event(), threading.Event()

    def load(item: str) -> list[int | None]:
        outcomes: list[int | None] = []
        with RaftClient(cluster.peers.values(), timeout=90) as client:
            while not stop.wait(0.005):
                try:
                    outcomes.append(client.propose({"call": "order", "args": [item]}, on="shop"))
                except KeyError:
                    outcomes.append(None)
                    refused.set()
        return outcomes

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(load, item) for item in ("shoes", "hat", "hat")]
        try:
            eventually(lambda: len(cluster.shops[0].rows()) > 5, "the load runs", 60)
            assert refused.wait(60), "the old code refuses hats"
            cluster.roll_out(**WITH_HATS)
            eventually(lambda: any(row[1] == "hat" for row in cluster.shops[0].rows()), "hats are sold", 60)
        finally:
            stop.set()
    outcomes = [outcome for done in loads for outcome in done.result()]
    assert None in outcomes
    assert [row[0] for row in cluster.agreed_rows()] == sorted([1, *filter(None, outcomes)])


@pytest.mark.full
def test_a_follower_is_ready_while_a_command_hangs_on_the_leader(cluster: Deployment) -> None:
    entered, release = threading.Event(), threading.Event()

    def prices(_: Shop) -> Any:
        entered.set()
        release.wait()
        return Shop.prices

    cluster.deploy(0, prices=property(prices))
    cluster.lead(0)
    latest(cluster.shops[2])
    with ThreadPoolExecutor(1) as pool, closing(Http("127.0.0.1", cluster.ports[2])) as http:
        try:
            order = pool.submit(cluster.shops[1].order, "shoes")
            assert entered.wait(TIMEOUT)
            # A probe has 800 ms, and needs 500 of them to see that the object is idle.
            eventually(lambda: http.get("/readyz").ok(), "n2 is ready")
            assert not order.done()
        finally:
            release.set()
    assert order.result() == len(cluster.agreed_rows()) == 2


@at_level_5
def test_a_faulty_follower_is_isolated_and_a_restart_repairs_it(cluster: Deployment) -> None:
    cluster.deploy(2, prices={})
    cluster.lead(0)
    cluster.shops[0].order("shoes")
    why = eventually(lambda: cluster.problem(2, "object_failed"), "n2 isolates the object")
    assert "shop.order() at log index" in why
    assert "succeeded on the leader, but here it raises KeyError: 'shoes'" in why
    with pytest.raises(FailedError, match="halted the object shop") as refused:
        cluster.shops[2].order("shoes")
    assert not refused.value.maybe_happened
    cluster.nodes[1].stop()
    with Lock(cluster.nodes[2], "lock", TIMEOUT):
        assert cluster.shops[0].order("shoes") == 3, "n2 still counts towards the quorum"
    cluster.deploy(1)
    cluster.deploy(2)
    assert len(cluster.agreed_rows()) == 3


@at_level_5
@pytest.mark.full
def test_an_isolated_leader_transfers_leadership(cluster: Deployment) -> None:
    cluster.deploy(2, prices={})
    cluster.lead(0)
    cluster.shops[0].order("shoes")
    eventually(lambda: cluster.problem(2, "object_failed"), "n2 isolates the object")
    assert cluster.nodes[0].transfer_leadership("n2") == "n2"
    assert cluster.shops[0].order("shoes") == 3


@at_level_5
@pytest.mark.full
def test_a_replica_that_cannot_reproduce_the_log_is_rebuilt_from_a_snapshot(cluster: Deployment) -> None:
    cluster.deploy(0, prices={"shoes": 11})
    cluster.lead(0)
    cluster.shops[0].order("shoes")
    for n in (1, 2):
        assert "changes other data" in eventually(lambda n=n: cluster.problem(n, "object_failed"), "it fails")
    cluster.deploy(0)
    cluster.lead(0)
    cluster.nodes[0].snapshot()
    cluster.nodes[0].snapshot()
    for n in (1, 2):
        cluster.nodes[n].stop()
        shutil.rmtree(cluster.directory / str(n))
        cluster.deploy(n)
        latest(cluster.shops[n])
        eventually(lambda n=n: not cluster.nodes[n].status().get("problems"), "it votes again")
    assert [row[2] for row in cluster.agreed_rows()] == [10, 11]


@pytest.mark.full
def test_replicas_follow_an_edited_method_and_recover_from_other_settings(
    cluster: Deployment, caplog: pytest.LogCaptureFixture
) -> None:
    def order(shop: Shop, item: str) -> None:
        shop.db.execute("INSERT INTO orders (item, price) VALUES (?1, ?1 LIKE 'HAT')", (item,))

    cluster.deploy(2, configure=lambda _, sqlite: sqlite.execute("PRAGMA case_sensitive_like = ON"))
    cluster.deploy(0, order=replicated(order))
    cluster.lead(0)
    cluster.shops[1].order("hat")
    eventually(lambda: "changes other data" in caplog.text, "n2 detects the difference")
    # The failure is logged before the status shows it.
    eventually(lambda: not cluster.nodes[2].status()["objects"][0]["waiting"], "n2 passes the command")
    eventually(lambda: not cluster.problem(2, "object_failed"), "n2 is healthy")
    assert [row[2] for row in cluster.agreed_rows()] == [10, 1]
    assert caplog.text.count("has failed, and is halted") == 1


@pytest.mark.full
def test_a_record_can_exceed_a_log_entry(cluster: Deployment) -> None:
    cluster.deploy(0, prices={"large": bytes(5 << 20)})
    cluster.lead(0)
    with ThreadPoolExecutor() as pool:
        assert set(pool.map(cluster.shops[1].order, ["large"] * 3)) == {2, 3, 4}
    assert len(cluster.agreed_rows()) == 4


@pytest.mark.full
def test_a_failed_migration_keeps_the_cluster_on_the_old_version(cluster: Deployment) -> None:
    def migration(sql: str) -> dict[str, Any]:
        return {"version": 2, "run_version": lambda self, _: self.db.execute(sql)}

    cluster.shops[0].order("shoes")
    cluster.roll_out(**migration("ALTER TABLE oders ADD note"))
    for n in range(3):
        why = eventually(lambda n=n: cluster.problem(n, "upgrade_failed"), "the migration fails")
        assert "no such table: oders, in `ALTER TABLE oders ADD note`" in why
    with closing(Http("127.0.0.1", cluster.nodes[0].port)) as http:
        (listed,) = http.get("/api/dashboard/objects").ok()["objects"]
    assert listed["health"] == "upgrade_failed"
    assert "no such table: oders" in listed["detail"]
    assert (cluster.shops[1].order("shoes"), cluster.versions()) == (3, {1})

    cluster.roll_out()
    assert not cluster.problem(0, "upgrade_failed"), "the earlier code is still accepted"

    cluster.roll_out(**migration("CREATE UNIQUE INDEX one ON orders (item)"))
    eventually(lambda: "UNIQUE constraint" in cluster.problem(0, "upgrade_failed"), "there are duplicates")
    cluster.shops[0].clear()
    eventually(lambda: cluster.versions() == {2}, "the leader retries", 90)
    eventually(lambda: not cluster.problem(0, "upgrade_failed"), "n0 has migrated too")
    cluster.shops[0].order("shoes")
    with pytest.raises(sqlite3.IntegrityError):
        cluster.shops[0].order("shoes")
    assert len(cluster.agreed_rows()) == 1
    with pytest.raises(ConfigError, match="shop was migrated to version 2"):
        cluster.deploy(0)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.full
def test_a_restart_with_other_code_changes_no_outcome(tmp_path: Path, has_snapshot: bool) -> None:
    first = Shop()
    with solo(data_dir=tmp_path, state_machine=first, request_timeout=30) as node:
        first.order("shoes")
        if has_snapshot:
            node.snapshot()
            node.snapshot()
        with pytest.raises(KeyError):
            first.order("hat")
        first.order("shoes")
        rows = first.rows()

    def restarted(**members: Any) -> tuple[RaftNode, Shop]:
        shop = type("Shop", (Shop,), members)()
        settings: dict[str, Any] = {"peers": node.peers, "data_dir": tmp_path, "request_timeout": 30}
        return RaftNode("solo", node.port, state_machine=shop, **settings), shop

    again, shop = restarted(prices={"shoes": 11, "hat": 5})
    with again:
        assert (latest(shop).rows(), shop.executions) == (rows, 0)
    shutil.rmtree(tmp_path / "database-Shop/current")
    again, shop = restarted(prices={"shoes": 11, "hat": 5})
    with again:
        assert (latest(shop).rows(), shop.executions) == (rows, 0)


@pytest.mark.full
def test_edited_tables_are_refused_without_a_snapshot(tmp_path: Path) -> None:
    shop = Shop()
    with solo(data_dir=tmp_path, state_machine=shop, max_cluster_version=5) as node:
        shop.order("shoes")
    shop.tables = "CREATE TABLE orders (item)"
    (tmp_path / f"snapshot-{5:020}.part").touch()
    with pytest.raises(ConfigError, match=r"Shop\.tables has changed"):
        node.start()


@pytest.mark.full
def test_a_slow_query_sees_one_state_and_blocks_no_command() -> None:
    entered, release = threading.Event(), threading.Event()

    class Reporting(Shop):
        def report(self) -> Any:
            before = len(self.rows())
            entered.set()
            return before, release.wait(TIMEOUT), len(self.rows())

    shop = Reporting()
    with solo(state_machine=shop, request_timeout=90) as node, ThreadPoolExecutor() as pool:
        shop.order("shoes")
        report = pool.submit(node.query, {"call": "report"})
        assert entered.wait(TIMEOUT)
        shop.order("shoes")
        assert len(node.query({"call": "rows"})) == 2
        release.set()
        assert report.result() == (1, True, 1)


@pytest.mark.long
def test_a_full_backlog_does_not_hold_back_the_record_that_it_waits_for() -> None:
    entered, release = threading.Event(), threading.Event()

    class Slow(Shop):
        @replicated
        def wait(self) -> bool:
            entered.set()
            return release.wait(120)

    slow = Slow()
    settings = {"request_timeout": 120, "max_value_bytes": 8 << 20, "snapshot_mib": 0, "history_mib": 4}
    with solo(shared={"slow": slow}, **settings) as node, ThreadPoolExecutor() as pool:
        waiting = pool.submit(slow.wait)
        assert entered.wait(60)
        writes = pool.submit(lambda: [node.set("large", bytes(8 << 20)) for _ in range(34)])
        try:
            eventually(lambda: "store_waits" in str(node.explain()), "the backlog is full", 120)
        finally:
            release.set()
        assert waiting.result()
        assert len(writes.result()) == 34

"""Outcome records: every replica and every replay has the leader's outcome, or fails with the reason."""

import asyncio
import contextlib
import contextvars
import json
import random
import sqlite3
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from raft_harness.database_host import OpenDatabase, encode_call
from raft_py import BadRequestError, ConfigError, ConflictError, deterministic, replicated
from raft_py._objects.machine_host import MachineFailure
from raft_py._objects.on_disk import create_host
from raft_py._sql.outcome_record import OutcomeRecord, Step
from raft_py.database import Database, StatementError

Open = Callable[..., OpenDatabase]


class Undeclared(Exception):
    pass


MISTAKES: dict[str, tuple[Callable[[Any], object], type[Exception], str]] = {
    "missing row": (lambda db: db.execute("SELECT 1 WHERE 0").fetchone()[0], TypeError, "not subscriptable"),
    "missing key": (lambda _: {}["sku"], KeyError, "sku"),
    "missing table": (lambda db: db.execute("DELETE FROM oders"), StatementError, "no such table: oders"),
    "missing function": (lambda db: db.execute("SELECT lost(1)"), StatementError, "no such function"),
    "undeclared": (lambda _: exec("raise Undeclared(object())"), ConflictError, "raised Undeclared"),
    "exit": (lambda _: exec("raise SystemExit(3)"), ConflictError, "raised SystemExit"),
    "empty iterator": (lambda _: next(iter(())), ConflictError, "raised StopIteration"),
    "cursor as result": (lambda db: db.execute("SELECT 1"), TypeError, "has the type Cursor"),
    "UUID as value": (
        lambda db: db.execute("SELECT ?", (uuid.UUID(int=1),)),
        BadRequestError,
        "`SELECT .`.*str",
    ),
    "huge message": (lambda _: {}["x" * 100_000], BadRequestError, "KeyError: 'xxx"),
}


class Shop(Database):
    tables = """
        CREATE TABLE orders (item, price, at DEFAULT CURRENT_TIMESTAMP, token DEFAULT (hex(randomblob(8))));
        CREATE VIRTUAL TABLE notes USING fts5(body);
    """
    price: Any = 10
    has_bug = True

    @replicated
    def order(self, item: Any) -> Any:
        self.db.execute("INSERT INTO orders (item, price) VALUES (?, ?)", (item, self.price))
        return MISTAKES[item][0](self.db) if self.has_bug and item in MISTAKES else item

    @replicated
    def run(self, *statements: str) -> Any:
        return [self.db.execute(sql, {"price": self.price}).fetchall() for sql in statements][-1]

    @replicated
    def store(self, source: str) -> None:
        self.order(str(eval(source, {"uuid": uuid, "time": time, "random": random, "d": deterministic})))


@pytest.fixture(params=[5, 6])
def level(request: pytest.FixtureRequest) -> int:
    return request.param


# Only at this level do replicas run the methods.
at_level_5 = pytest.mark.parametrize("level", [5])


@pytest.fixture
def open_shop(tmp_path: Path, level: int) -> Iterator[Open]:
    opened: list[OpenDatabase] = []

    def open_one(folder: str = "", **members: Any) -> OpenDatabase:
        shop = type("Shop", (Shop,), members)()
        opened.append(OpenDatabase(shop, tmp_path / (folder or str(len(opened))), level))
        return opened[-1]

    yield open_one
    for shop in opened:
        shop.host.close()


def rows(shop: OpenDatabase) -> list[Any]:
    return shop.db.execute("SELECT * FROM orders").fetchall()


@pytest.mark.parametrize("mistake", MISTAKES)
def test_an_exception_rolls_back_and_stays_refused_after_the_fix(open_shop: Open, mistake: str) -> None:
    leader, fixed = open_shop(), open_shop(has_bug=False)
    _, kind, text = MISTAKES[mistake]
    with pytest.raises(kind, match=text):
        leader.call("order", mistake)
    leader.call("order", "shoes")
    assert leader.column("item", "orders") == ["shoes"]
    assert fixed.replay(*leader.log) == open_shop().replay(*leader.log)
    assert rows(fixed) == rows(leader)


def test_the_caller_gets_the_traceback(open_shop: Open) -> None:
    with pytest.raises(TypeError) as raised:
        open_shop().call("order", "missing row")
    assert "fetchone()[0]" in str(raised.value.__cause__)


@at_level_5
def test_a_replica_that_raises_fails_and_continues_after_the_fix(open_shop: Open) -> None:
    leader, follower = open_shop(has_bug=False), open_shop("follower")
    leader.call("order", "shoes")
    leader.call("order", "missing key")
    with pytest.raises(MachineFailure, match=r"Shop.order\(\) at log index 2 succeeded .* raises KeyError"):
        follower.request(Step.COMMIT, *leader.log)
    assert follower.column("item", "orders") == ["shoes"]
    follower.host.close()
    assert follower.host.can_resume(follower.folder)
    # It would differ if it ran the first command again.
    fixed = open_shop("follower", has_bug=False, price=11)
    fixed.replay(leader.log[0])
    fixed.host.machine.price = 10
    fixed.replay(leader.log[1])
    assert rows(fixed) == rows(leader)


@pytest.mark.parametrize(
    "statements",
    [
        ["INSERT INTO orders (price) VALUES (:price)"],
        ["INSERT INTO orders (price) VALUES (:price / 7.0)"],
        ["INSERT INTO orders (price) VALUES (1800000000 + :price / 1000000.0)"],
        ["INSERT INTO orders (price) VALUES (zeroblob(5000 + :price))"],
        ["UPDATE orders SET price = :price"],
        ["DELETE FROM orders WHERE rowid = :price"],
        ["INSERT INTO notes VALUES (:price)"],
        ["CREATE TABLE later (a)", "INSERT INTO later VALUES (:price)"],
        ["ALTER TABLE orders RENAME price TO cost", "UPDATE orders SET cost = :price WHERE rowid = 1"],
    ],
)
@at_level_5
@pytest.mark.full
def test_other_data_is_detected_although_the_result_is_equal(open_shop: Open, statements: list[str]) -> None:
    leader, same, other = open_shop(), open_shop(), open_shop(price=11)
    fill = "WITH RECURSIVE n(n) AS (VALUES (1) UNION SELECT n + 1 FROM n LIMIT 1500)"
    leader.call("run", f"{fill} INSERT INTO orders (item) SELECT n FROM n")
    with pytest.raises(StatementError):
        leader.call("run", "CREATE TABLE undone (a)", "INSERT INTO undone VALUES (1)", "SELEKT")
    leader.call("run", *statements)
    same.replay(*leader.log)
    with pytest.raises(MachineFailure, match="index 3 succeeded on the leader, but changes other data"):
        other.replay(*leader.log)
    assert len(open_shop(price=11, verify_changes=False).replay(*leader.log)) == 3


@pytest.mark.parametrize(("divisor", "is_accepted"), [(1e15, True), (1e6, False)])
@at_level_5
def test_another_sqlite_may_round_real_numbers_differently(
    open_shop: Open, divisor: float, is_accepted: bool
) -> None:
    insert = encode_call("run", f"INSERT INTO orders (price) VALUES (1 + :price / {divisor})")
    *entry, record = open_shop().prepare(insert)
    record = OutcomeRecord.decode(record)._replace(sqlite_version=bytes([3, 99, 0])).encode()
    with contextlib.nullcontext() if is_accepted else pytest.raises(MachineFailure, match="other data"):
        open_shop(price=11).replay((*entry, record))


def test_another_result_with_the_same_data_is_harmless(open_shop: Open) -> None:
    leader = open_shop()
    leader.call("run", "SELECT :price")
    assert open_shop(price=11).replay(*leader.log) == [b'[{"$tuple":[10]}]']


@at_level_5
def test_a_result_too_long_for_the_log_is_computed_again(open_shop: Open) -> None:
    leader = open_shop()
    leader.host.save("mark")
    (row,) = leader.call("run", "SELECT hex(zeroblob(40000 + :price))")
    assert len(row[0]) == 80_020
    assert len(leader.log[0][3]) < 100
    assert len(open_shop().replay(*leader.log)[0]) > 80_000
    with pytest.raises(MachineFailure, match="has another result"):
        open_shop(price=11).replay(*leader.log)
    assert open_shop(price=11, verify_changes=False).replay(*leader.log)
    assert leader.reopen() is None, "the node unpacks its snapshot"


@at_level_5
def test_the_failure_names_both_versions_of_sqlite(open_shop: Open) -> None:
    index, is_upgrade, _, record = open_shop().prepare(encode_call("run", "SELECT 1"))
    record = OutcomeRecord.decode(record)._replace(sqlite_version=bytes([3, 99, 0])).encode()
    with pytest.raises(MachineFailure, match=f"SQLite 3.99.0, and this node has {sqlite3.sqlite_version}"):
        open_shop().replay((index, is_upgrade, encode_call("run", "SELECT newer()"), record))


def test_a_deposed_leader_takes_the_outcome_of_the_new_one(open_shop: Open) -> None:
    deposed, leader = open_shop(), open_shop()
    deposed.prepare(encode_call("order", "shoes"))
    assert rows(deposed) == [], "nobody reads an outcome that is not in the log"
    leader.call("order", "shoes")
    deposed.replay(*leader.log)
    assert rows(deposed) == rows(leader)


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_a_file_from_another_history_is_quarantined(open_shop: Open, lost: int) -> None:
    stale, leader = open_shop(), open_shop()
    for _ in range(lost):
        stale.call("order", "lost")
    leader.call("order", "first")
    leader.call("order", "second")
    stale.reopen()
    with pytest.raises(MachineFailure, match="commands that are not in the log"):
        stale.replay(*leader.log)
    assert not stale.host.can_resume(stale.folder)
    stale.host.close()
    with contextlib.closing(sqlite3.connect(stale.folder.parent / "set-aside.sqlite3")) as kept:
        assert kept.execute("SELECT item FROM orders").fetchall() == [("lost",)] * lost


def test_a_snapshot_never_has_later_commands(open_shop: Open, tmp_path: Path) -> None:
    shop = open_shop()
    shop.call("order", "later")
    shop.reopen()
    shop.host.save("before the command")
    with pytest.raises(MachineFailure, match="already has later commands"):
        shop.host.copy(tmp_path)


@pytest.mark.parametrize("source", ["uuid.uuid4()", "time.time_ns()", "random.random()"])
@at_level_5
def test_a_nondeterministic_command_is_rejected_every_time(open_shop: Open, source: str) -> None:
    shop = open_shop()
    for _ in range(5):
        with pytest.raises(BadRequestError, match=r"store\(\) is not deterministic.*raft_py.deterministic"):
            shop.call("store", source)
    assert rows(shop) == []
    assert "store() would make the copies of Shop differ" in shop.host.complaint


def test_time_and_randomness_are_the_same_on_every_replica(open_shop: Open) -> None:
    leader, follower = open_shop(), open_shop()
    before = datetime.now(UTC).replace(microsecond=0, tzinfo=None)
    for source in ("d.now()", "d.uuid()", "d.uuid()", "d.random().random()"):
        leader.call("store", source)
    values = "random()", "julianday('NOW')", "strftime('%f')", "datetime('now', '+1 day')", "CURRENT_TIME"
    for value in values:
        leader.call("run", f"INSERT INTO orders (item) VALUES ({value})")
    follower.replay(*leader.log)
    assert rows(follower) == rows(leader)
    assert len(set(leader.column("item", "orders"))) == len(set(leader.column("token", "orders"))) == 9
    item, _, at, _ = rows(leader)[0]
    assert item.startswith(at)
    assert before <= datetime.fromisoformat(at) <= datetime.now(UTC).replace(tzinfo=None)


@at_level_5
def test_a_stored_record_gives_the_same_values_in_every_release(open_shop: Open) -> None:
    head = "01010040204648470600" + "00" * 16
    insert = encode_call("run", "INSERT INTO orders (item, price) VALUES (random(), 1.5)")
    shop = open_shop()
    results = shop.replay(
        (1, False, insert, bytes.fromhex(head + "caad922f0c0160b30328015b5d")),
        (2, False, encode_call("store", "d.uuid()"), bytes.fromhex(head + "5bb5f11b5bb5f11b0328016e756c6c")),
    )
    assert results == [b"[]", b"null"]
    assert rows(shop) == [
        (-9102593765631161860, 1.5, "2026-01-01 00:00:00", "EB5102CFF7CB5BDE"),
        ("fc89dea0-3217-4d81-bb94-12350954368b", 10, "2026-01-01 00:00:00", "EB5102CFF7CB5BDE"),
    ]


@pytest.mark.parametrize(
    "sql",
    [
        "CREATE INDEX recent ON orders (item) WHERE at > datetime('now', '-1 day')",
        "CREATE TABLE t (a CHECK (a < date()))",
        "CREATE TABLE t (a, age AS (julianday('now') - a))",
        "SELECT datetime('now', 'localtime')",
    ],
)
def test_what_would_still_differ_is_refused(open_shop: Open, sql: str) -> None:
    with pytest.raises(sqlite3.ProgrammingError, match="is refused"):
        open_shop().call("run", sql)


def test_date_functions_still_work_in_indexes(open_shop: Open) -> None:
    shop = open_shop()
    shop.call("run", "CREATE INDEX by_day ON orders (date(at))", "INSERT INTO orders (at) VALUES (2461041.5)")
    assert shop.db.execute("SELECT count(*) FROM orders WHERE date(at) = '2026-01-01'").fetchone() == (1,)


@pytest.mark.parametrize(
    ("migration", "reason"),
    [
        ("ALTER TABLE oders ADD note", "no such table: oders, in `ALTER TABLE oders ADD note`"),
        ("CREATE UNIQUE INDEX one ON orders (item)", "orders.item, in `CREATE UNIQUE INDEX one"),
    ],
)
def test_a_failed_migration_keeps_the_old_version(open_shop: Open, migration: str, reason: str) -> None:
    def migrate(self: Shop, version: int) -> None:
        self.db.execute("ALTER TABLE orders ADD paid" if version == 2 else migration)

    def corrected(self: Shop, version: int) -> None:
        self.db.execute(f"ALTER TABLE orders ADD since_{version}")
        self.db.execute(f"UPDATE orders SET since_{version} = random()")

    leader = open_shop(version=3, run_version=migrate)
    leader.call("order", "shoes")
    leader.call("order", "shoes")
    assert reason in leader.upgrade(3)
    leader.call("order", "hat")
    assert (leader.host.running, leader.host.machine.cluster_version, len(rows(leader)[0])) == (1, 1, 4)
    fixed, follower = (open_shop(version=3, run_version=corrected) for _ in range(2))
    fixed.replay(*leader.log)
    assert fixed.host.running == 1
    assert fixed.upgrade(3) == fixed.upgrade(3) == ""
    follower.replay(*fixed.log)
    assert (follower.host.running, len(rows(fixed)[0]), rows(follower)) == (3, 6, rows(fixed))


@pytest.mark.parametrize(
    ("statement", "is_same"),
    [
        ("alter table \"orders\"\n  add currency TEXT /* ISO */ default 'EUR' check (currency != '')", True),
        ("ALTER TABLE orders ADD currency TEXT DEFAULT 'USD' CHECK (currency != '')", False),
        ("ALTER TABLE orders ADD currency TEXT DEFAULT 'EUR'", False),
        ("ALTER TABLE orders ADD currency INT DEFAULT 'EUR' CHECK (currency != '')", False),
    ],
)
@at_level_5
def test_a_migration_must_define_the_same_schema(open_shop: Open, statement: str, is_same: bool) -> None:
    original = "ALTER TABLE orders ADD currency TEXT DEFAULT 'EUR' CHECK (currency != '')"
    leader = open_shop(version=2, run_version=lambda shop, _: shop.db.execute(original))
    follower = open_shop(version=2, run_version=lambda shop, _: shop.db.execute(statement))
    assert leader.upgrade(2) == ""
    with contextlib.nullcontext() if is_same else pytest.raises(MachineFailure, match="changes other data"):
        follower.replay(*leader.log)


@at_level_5
def test_a_table_named_like_part_of_a_text_index_is_compared_too(open_shop: Open) -> None:
    leader = open_shop(version=2, run_version=lambda shop, _: shop.db.execute("CREATE TABLE notes_tags (a)"))
    follower = open_shop(
        version=2, run_version=lambda shop, _: shop.db.execute("CREATE TABLE notes_tags (b)")
    )
    assert leader.upgrade(2) == ""
    with pytest.raises(MachineFailure, match="changes other data"):
        follower.replay(*leader.log)


@at_level_5
def test_a_command_that_ignores_the_cluster_version_gets_advice_that_works(open_shop: Open) -> None:
    leader = open_shop()
    leader.call("order", "shoes")
    upgraded = {"version": 2, "run_version": lambda *_: None}
    with pytest.raises(MachineFailure, match=r"`if self\.cluster_version <= 1`"):
        open_shop(**upgraded, price=20).replay(*leader.log)
    corrected = open_shop(**upgraded, price=property(lambda shop: 10 if shop.cluster_version <= 1 else 20))
    corrected.replay(*leader.log)
    assert rows(corrected) == rows(leader)


@at_level_5
def test_a_stored_float_timestamp_is_rejected(open_shop: Open) -> None:
    with pytest.raises(BadRequestError, match="is not deterministic"):
        open_shop(price=property(lambda _: time.time())).call("order", "shoes")


@at_level_5
def test_a_nondeterministic_migration_fails(open_shop: Open) -> None:
    def migrate(self: Shop, _version: int) -> None:
        self.order(str(uuid.uuid4()))

    assert "run_version(2) is not deterministic" in open_shop(version=2, run_version=migrate).upgrade(2)


def test_a_read_streams_one_state_while_commands_continue(open_shop: Open) -> None:
    shop = open_shop()
    fill = "WITH RECURSIVE n(n) AS (VALUES (1) UNION SELECT n + 1 FROM n LIMIT 1000)"
    shop.call("run", f"{fill} INSERT INTO orders (item) SELECT n FROM n")
    cursor = shop.db.execute("SELECT item FROM orders")
    assert cursor.fetchone() == (1,)
    assert len(cursor._rows) < 100
    with shop.db:
        shop.call("run", "DELETE FROM orders")
        assert len(rows(shop)) == 1000
    assert rows(shop) == [], "an unfinished cursor holds back no other read"
    assert len(cursor.fetchmany(128)) + len(cursor.fetchall()) == 999


def test_a_read_block_does_not_hold_back_other_tasks(open_shop: Open) -> None:
    shop = open_shop()

    async def report(ordered: asyncio.Event) -> int:
        with shop.db:
            await ordered.wait()
            return len(rows(shop))

    async def main() -> tuple[int, int]:
        ordered = asyncio.Event()
        reporting = asyncio.create_task(report(ordered))
        await asyncio.sleep(0)
        shop.call("order", "shoes")
        ordered.set()
        return len(rows(shop)), await reporting

    assert asyncio.run(main()) == (1, 0)


def test_a_read_block_in_a_streamed_response_does_not_hold_back_its_pool_thread(open_shop: Open) -> None:
    shop = open_shop()

    def export() -> Iterator[Any]:
        with shop.db:
            yield rows(shop)

    stream = export()
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(contextvars.copy_context().run, next, stream).result() == []
        shop.call("order", "shoes")
        assert len(pool.submit(contextvars.copy_context().run, rows, shop).result()) == 1
    assert list(stream) == [], "the block can end on another thread"


DUMPS = {
    "sqlite3 .dump": "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES",
    "iterdump": "INSERT INTO sqlite_master(type,name,tbl_name,rootpage,sql)VALUES",
}


@pytest.mark.parametrize("tool", DUMPS)
def test_a_dump_with_a_text_index_works_as_tables(open_shop: Open, tool: str) -> None:
    create = "CREATE VIRTUAL TABLE notes USING fts5(body)"
    lines = ["BEGIN TRANSACTION", "PRAGMA writable_schema=ON"]
    lines += [f"{DUMPS[tool]}('table','notes','notes',0,'{create}')"]
    lines += ["""INSERT INTO "notes" VALUES('a raft')"""] * (tool == "iterdump")
    with contextlib.closing(sqlite3.connect(":memory:")) as source:
        source.executescript(f"{create}; INSERT INTO notes VALUES ('a raft')")
        for name, sql in source.execute("SELECT name, sql FROM sqlite_master WHERE rootpage").fetchall():
            values = " || ',' || ".join(
                f"quote({row[1]})" for row in source.execute(f"PRAGMA table_info({name})")
            )
            found = source.execute(f"SELECT {values} FROM {name}")
            lines += [sql, *(f"INSERT INTO {name} VALUES({row})" for (row,) in found)]
    shop = open_shop(tables=";\n".join([*lines, "PRAGMA writable_schema=OFF", "COMMIT;"]))
    shop.call("run", "INSERT INTO notes VALUES ('another raft')")
    assert shop.db.execute("SELECT count(*) FROM notes('raft')").fetchone() == (2,)


def test_a_database_without_commands_is_read_only(tmp_path: Path) -> None:
    class Prices(Database):
        tables = "CREATE TABLE prices AS SELECT 10 AS amount"

    prices = OpenDatabase(Prices(), tmp_path)
    assert prices.column("amount", "prices") == [10]
    prices.discard()


def test_a_simulation_compares_the_text_of_an_index(open_shop: Open) -> None:
    digests = []
    for price in (1, 1, 2):
        shop = open_shop(price=price)
        shop.call("run", "INSERT INTO notes VALUES (:price)")
        digests.append(shop.host.digest())
    assert digests[0] == digests[1] != digests[2]


def test_a_caller_cannot_choose_the_stamp_of_a_released_command(open_shop: Open) -> None:
    shop = open_shop()
    command = json.dumps({"call": "store", "args": ["d.now()"], "stamp": [1, "00"]}).encode()
    assert b"no timestamp" in shop.request(Step.DIRECT, (1, False, command, b""))[0]


async def _asynchronous(_self: Any, _argument: Any) -> None:
    pass


@pytest.mark.parametrize(
    ("members", "why"),
    [
        ({"save": lambda self, order: self.order(order)}, "Shop.save replaces the method"),
        (
            {"close": lambda self, order: self.order(order)},
            r"Shop.close clashes with the method close\(self\)",
        ),
        ({"configure": _asynchronous}, "without async"),
        ({"run_version": _asynchronous, "version": 2}, "without async"),
        ({"run_version": lambda _: None, "version": 2}, "Shop.run_version clashes"),
        ({"__init__": lambda self: setattr(self, "db", {})}, "Shop.db belongs to Database"),
    ],
)
def test_members_that_clash_are_refused(members: dict[str, Any], why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        create_host(type("Shop", (Shop,), members)())


def test_an_override_that_calls_the_base_is_accepted(tmp_path: Path) -> None:
    class Counting(Shop):
        def open(self, folder: Path) -> str | None:
            self.folder = folder
            return super().open(folder)

    shop = OpenDatabase(Counting(), tmp_path)
    assert shop.host.machine.folder == shop.folder
    shop.discard()

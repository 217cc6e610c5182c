"""Statement records: replicas do not depend on the leader's code, and one bad command harms no other."""

import contextlib
import sqlite3
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT
from raft_harness.database_host import OpenDatabase, dump, encode_call
from raft_py import BadRequestError, DiskFullError, replicated
from raft_py._objects.machine_host import MachineFailure
from raft_py._sql.outcome_record import Step
from raft_py._sql.readers import Reader
from raft_py._sql.statement_record import StatementRecord
from raft_py.database import Database, StatementError

Open = Callable[..., OpenDatabase]
TEXT_INDEX = "CREATE VIRTUAL TABLE f USING fts5(v, content=t); INSERT INTO f(f) VALUES ('rebuild');"


class Store(Database):
    tables = "CREATE TABLE t (v)"

    @replicated
    def run(self, script: str) -> Any:
        return self.db.executescript(script).fetchall()

    @replicated
    def add(self, source: str) -> Any:
        value = eval(source, {"time": time, "uuid": uuid})
        with contextlib.suppress(Exception), self.db:
            self.db.execute("INSERT INTO t VALUES (?)", (value,))
        return value


@pytest.fixture
def open_store(tmp_path: Path) -> Iterator[Open]:
    opened: list[OpenDatabase] = []

    def open_one(level: int = 6, **members: Any) -> OpenDatabase:
        opened.append(OpenDatabase(type("Store", (Store,), members)(), tmp_path / str(len(opened)), level))
        return opened[-1]

    yield open_one
    for store in opened:
        store.host.close()


def check_replay(leader: OpenDatabase, follower: OpenDatabase) -> None:
    follower.replay(*leader.log)
    assert dump(follower.db) == dump(leader.db)


def with_function(function: Callable[..., Any], **options: Any) -> dict[str, Any]:
    return {"configure": lambda _, connection: connection.create_function("slug", -1, function, **options)}


def test_a_replica_needs_neither_the_method_nor_the_migration(open_store: Open) -> None:
    leader = open_store(version=2, run_version=lambda store, _: store.add("uuid.uuid4().hex"))
    values = [leader.call("add", source) for source in ("time.time()", "uuid.uuid4().bytes")]
    assert (leader.column("v", "t"), leader.upgrade(2)) == (values, "")
    follower = open_store(version=2, run_version=lambda *_: 1 / 0, add=None)
    check_replay(leader, follower)
    assert follower.host.machine.cluster_version == 2


@pytest.mark.parametrize("deterministic", [False, True])
@pytest.mark.parametrize("members", [{}, with_function(str.upper)], ids=["missing", "edited"])
def test_a_replica_uses_the_results_of_the_leaders_functions(
    open_store: Open, members: Any, deterministic: bool
) -> None:
    leader = open_store(**with_function(str.lower, deterministic=deterministic))
    leader.call("run", "CREATE TABLE u (v DEFAULT (slug('Cd'))); INSERT INTO u DEFAULT VALUES")
    leader.call("run", "INSERT INTO t VALUES (slug('Ab')), (2); UPDATE t SET v = v || SLUG('Ef')")
    check_replay(leader, open_store(**members))


def test_a_rejection_for_a_full_disk_needs_no_space(open_store: Open) -> None:
    store = open_store(configure=lambda _, sqlite: sqlite.execute("PRAGMA max_page_count = 50"))
    before = (store.folder / "state.sqlite3-wal").stat().st_size
    with pytest.raises(DiskFullError):
        store.call("add", "bytes(1_000_000)")
    assert (store.folder / "state.sqlite3-wal").stat().st_size == before


def test_reads_and_rejected_commands_record_no_statements(open_store: Open) -> None:
    store = open_store()
    store.call("run", "WITH x AS (SELECT 'insert') SELECT replace('a', 'a', 'b') FROM x")
    with pytest.raises(StatementError):
        store.call("run", "INSERT INTO t VALUES (1); SELEKT")
    assert [StatementRecord.decode(entry[3]).steps for entry in store.log] == [b"", b""]


def test_a_large_result_is_in_the_record(open_store: Open) -> None:
    store = open_store()
    result = store.call("add", "uuid.uuid4().hex * 5000")
    assert store.host.can_resume(store.folder)
    assert open_store().replay(*store.log) == [f'"{result}"'.encode()]


def test_a_batch_ends_after_four_mebibytes(open_store: Open) -> None:
    store = open_store()
    entries = store.prepare_batch(1, [encode_call("add", "'x' * 1_500_000")] * 4)
    assert [bool(entry[3]) for entry in entries] == [True, True, False, False]
    store.request(Step.COMMIT, *entries[:2])
    assert store.column("rowid", "t") == [1, 2]


def test_an_oversize_command_runs_on_every_replica(open_store: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft_py._sql.statement_recorder.MAX_RECORDED_BYTES", 1000)
    leader, sources = open_store(), ["time.time()", "'x' * 70_000", "uuid.uuid4().hex * 99", "time.time()"]
    leader.log = leader.prepare_batch(1, [encode_call("add", source) for source in sources])
    assert [entry[3][0] for entry in leader.log] == [6, 1, 0, 6]
    with pytest.raises(BadRequestError, match=r"not deterministic.* MiB of statements"):
        leader.host.protocol.decode_result(leader.request(Step.COMMIT, *leader.log)[2])
    check_replay(leader, open_store())
    assert leader.host.can_resume(leader.folder)


def test_a_function_that_writes_runs_on_every_replica(open_store: Open) -> None:
    def configure(store: Store, connection: sqlite3.Connection) -> None:
        connection.create_function("note", 0, lambda: store.db.execute("INSERT INTO t VALUES (7)").lastrowid)

    leader = open_store(configure=configure)
    leader.call("run", "INSERT INTO t VALUES (note())")
    assert leader.column("v", "t") == [7, 1]
    check_replay(leader, open_store(configure=configure))


@pytest.mark.parametrize(
    "script",
    [
        "INSERT INTO t(rowid) VALUES (111)",
        "INSERT INTO t VALUES (1 + 111e-17)",
        "INSERT INTO t VALUES (1e-30 + 111e-47)",
        "INSERT INTO t VALUES (1e30 + 111e13)",
        "INSERT INTO t VALUES (CASE 111 % 2 WHEN 1 THEN 1 ELSE 1.0 END)",
        "INSERT INTO t VALUES ('a' || char(0) || 111)",
        "INSERT INTO t VALUES (CASE 111 % 2 WHEN 1 THEN zeroblob(5000) ELSE zeroblob(5000) || '' END)",
        "INSERT INTO t VALUES (0), (0); UPDATE t SET rowid = 9 WHERE rowid = 1 + 111 % 2",
        "CREATE TABLE u (k PRIMARY KEY) WITHOUT ROWID; INSERT INTO u VALUES (0), (1);"
        "UPDATE u SET k = 9 WHERE k = 111 % 2",
        "CREATE TABLE u AS SELECT 111 AS v",
        "ALTER TABLE t ADD w DEFAULT 111",
        "CREATE TABLE u (k INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO sqlite_sequence VALUES ('u', 111)",
        "CREATE VIRTUAL TABLE u USING rtree(id, a, b); INSERT INTO u VALUES (1, 0, 111)",
        "CREATE VIRTUAL TABLE u USING rtree(id, a, b); INSERT INTO u VALUES (NULL, 0, 111)",
        "CREATE VIRTUAL TABLE u USING fts5(v); INSERT INTO u VALUES (111)",
        "CREATE VIRTUAL TABLE u USING fts5(v, content=''); INSERT INTO u(rowid, v) VALUES (111, 'a')",
        "CREATE VIRTUAL TABLE u USING fts5(v); CREATE TABLE u_stat (v); INSERT INTO u_stat VALUES (111)",
    ],
)
def test_a_replica_that_computes_other_data_fails(open_store: Open, script: str) -> None:
    *entry, encoded = open_store().prepare(encode_call("run", script))
    record, follower = StatementRecord.decode(encoded), open_store()
    other = record._replace(steps=record.steps.replace(b"111", b"222"), sqlite_version=bytes([3, 99, 0]))
    with pytest.raises(MachineFailure, match=r"changes other data here.* The leader had SQLite 3\.99\.0"):
        follower.replay((*entry, other.encode()))
    follower.reopen()
    assert follower.replay((*entry, encoded)) == [b"[]"]


def test_a_stored_record_gives_the_same_rows_in_every_release(open_store: Open) -> None:
    steps = (
        b'["INSERT INTO t VALUES (?)",false,[[1.5],[1e-30],["\xc3\xa9"],[{"":[0,2]}],[null]]],'
        b'0,[0,true,[[7]]],2,["CREATE TABLE u AS SELECT random() a, date() b, slug(:v) c",false,[{"v":1}]],'
        b'["UPDATE t SET v = 3 WHERE v IS NULL",false,[[]]],["DELETE FROM t WHERE v = 3",false,[[]]],'
        b'{"1cb5cb1031dbcb8f":["one"]}'
    )
    head = bytes.fromhex("06010040204648470600" + "00" * 16 + "eee574236773c491" + "032801" + "04000000")
    record, store = head + len(steps).to_bytes(4, "little") + b"null" + steps + b"\0\xff", open_store()
    assert store.replay((1, False, b"", record)) == [b"null"]
    assert store.column("v", "t") == [1.5, 1e-30, "é", b"\0\xff"]
    assert store.db.execute("SELECT * FROM u").fetchall() == [(-7735288959672529343, "2026-01-01", "one")]


@pytest.mark.parametrize("level", [5, 6])
def test_a_migration_can_build_a_text_index(open_store: Open, level: int) -> None:
    members = {"version": 2, "run_version": lambda store, _: store.run(TEXT_INDEX)}
    leader = open_store(level, **members)
    leader.call("add", "'tea'")
    with pytest.raises(StatementError, match="typo"):
        leader.call("run", f"{TEXT_INDEX} SELECT typo")
    assert (leader.upgrade(2), leader.column("v", "f('tea')")) == ("", ["tea"])
    check_replay(leader, open_store(**members))


@pytest.mark.parametrize("level", [5, 6])
@pytest.mark.parametrize("has_error_codes", [True, False])
@pytest.mark.parametrize(
    ("script", "kind"),
    [
        ("INSERT INTO f(f, rowid, v) VALUES ('delete', 5, 'never in the index')", StatementError),
        ("INSERT INTO t VALUES (zeroblob(1000000))", DiskFullError),
    ],
)
def test_a_failure_of_sqlite_rejects_only_its_command(
    open_store: Open,
    monkeypatch: pytest.MonkeyPatch,
    level: int,
    has_error_codes: bool,
    script: str,
    kind: Any,
) -> None:
    if not has_error_codes:
        monkeypatch.setattr("raft_py._sql.failures._SQLITE_CORRUPT_VTAB", -1)
    leader = open_store(level, configure=lambda _, sqlite: sqlite.execute("PRAGMA max_page_count = 50"))
    leader.call("run", TEXT_INDEX)
    calls = [encode_call("add", "1"), encode_call("run", script), encode_call("add", "2")]
    leader.log += leader.prepare_batch(2, calls)
    with pytest.raises(kind):
        leader.host.protocol.decode_result(leader.request(Step.COMMIT, *leader.log[1:])[1])
    leader.call("run", "INSERT INTO f(rowid, v) VALUES (9, 'stale')")
    with pytest.raises(sqlite3.DatabaseError):
        leader.column("v", "f('stale')")
    assert leader.column("v", "t") == [1, 2]
    check_replay(leader, open_store())


@pytest.mark.parametrize(
    "definition",
    [
        "CREATE INDEX i ON t(datetime(v))",
        "CREATE INDEX i ON t(v) WHERE strftime('%Y)', trim(t.\"v\")) > '2000'",
        "ALTER TABLE t ADD day AS (date(v, '+1 day'))",
        "ALTER TABLE t ADD w CHECK (julianday(v) > 0)",
    ],
)
def test_the_text_now_cannot_reach_a_constant_expression(open_store: Open, definition: str) -> None:
    store = open_store()
    store.call("run", f"ALTER TABLE t ADD note; {definition}")
    store.call("run", "INSERT INTO t(v, note) VALUES (datetime('now'), 'now')")
    for sql in (
        "INSERT INTO t(v) VALUES ('Now')",
        "UPDATE t SET v = note",
        "CREATE INDEX j ON t(date(note))",
    ):
        with pytest.raises(sqlite3.DatabaseError, match="'now' is refused"):
            store.call("run", sql)
    check_replay(store, open_store())


def test_text_can_be_read_as_bytes(open_store: Open, tmp_path: Path) -> None:
    store = open_store(configure=lambda _, connection: setattr(connection, "text_factory", bytes))
    assert store.call("run", "INSERT INTO t VALUES ('a'); SELECT v FROM t") == [(b"a",)]
    store.host.save("mark")
    store.host.copy(tmp_path)
    assert store.reopen() == "mark"


@pytest.mark.parametrize("name", ["row_factory", "text_factory"])
def test_a_factory_cannot_be_assigned_to_db(open_store: Open, name: str) -> None:
    with pytest.raises(AttributeError, match=rf"set connection\.{name} in the method configure"):
        setattr(open_store().db, name, sqlite3.Row)


def test_a_snapshot_ends_the_reads_of_the_old_file(open_store: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    def revoke(reader: Reader, original: Callable[[Reader], None] = Reader.revoke) -> None:
        # The grace period also limits the wait for the interrupted thread.
        monkeypatch.setattr("raft_py._sql.readers._GRACE_SECONDS", TIMEOUT)
        original(reader)

    monkeypatch.setattr(Reader, "revoke", revoke)
    monkeypatch.setattr("raft_py._sql.readers._GRACE_SECONDS", 0.1)
    running = threading.Event()
    store = open_store(**with_function(running.set))
    store.call("add", "1")
    monkeypatch.setattr(store.host, "_is_node_running", lambda: True)
    endless = "WITH RECURSIVE n(n) AS (SELECT {} FROM t UNION ALL SELECT n FROM n LIMIT 1e9) SELECT {} FROM n"
    cursor = store.db.execute(endless.format("v", "n"))
    with ThreadPoolExecutor(1) as pool, store.db:
        busy = pool.submit(store.db.execute, endless.format("slug()", "count(n)"))
        assert running.wait(TIMEOUT)
        store.host.close()
        for read in (cursor.fetchall, busy.result, lambda: store.column("v", "t")):
            with pytest.raises(sqlite3.OperationalError, match="a snapshot has replaced the database"):
                read()
        assert [file.name for file in store.folder.iterdir()] == ["state.sqlite3"], "no connection remains"

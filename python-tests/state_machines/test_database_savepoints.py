"""The first command of a transaction has no savepoint. Its outcome does not depend on that."""

import contextlib
import itertools
import random
import sqlite3

import pytest
from raft_harness.catalog import WAYS, Catalog, expected_numbers
from raft_harness.database_host import OpenDatabase, dump, encode_call
from raft_harness.seeds import seed
from raft_py import replicated
from raft_py._sql.outcome_record import Step
from raft_py.database import Database, StatementError


@pytest.fixture
def open_database(tmp_path):
    folders = (tmp_path / str(number) for number in itertools.count())
    with contextlib.ExitStack() as stack:

        def open_one(kind=Catalog):
            database = OpenDatabase(kind(), next(folders))
            stack.callback(database.host.close)
            return database

        yield open_one


def lead(leader, calls):
    entries = leader.prepare_batch(leader.host.index + 1, [encode_call("add", *it) for it in calls])
    leader.request(Step.COMMIT, *entries)
    return entries


def trace(database):
    statements = []
    database.host.writer.sqlite.set_trace_callback(statements.append)
    return statements


def test_an_outcome_does_not_depend_on_the_position_in_a_batch(open_database):
    chance = random.Random(seed())
    leader, alone, regrouped = open_database(), open_database(), open_database()
    numbers = itertools.count(1)
    calls, entries = [], []
    for first, fails in itertools.product(WAYS, (False, True)):
        batch = [(next(numbers), first, fails)]
        batch += [(next(numbers), way, chance.random() < 0.3) for way in ("undo", chance.choice(WAYS))]
        calls += batch
        entries += lead(leader, batch)
    alone.replay(*entries)
    for start in range(0, len(entries), 4):
        regrouped.request(Step.COMMIT, *entries[start : start + 4])
    assert leader.ask("numbers") == expected_numbers(calls)
    assert dump(alone.db) == dump(regrouped.db) == dump(leader.db)


def test_failing_commands_do_not_repeat_the_cleanup_after_a_bulk_insert(open_database):
    leader = open_database()
    lead(leader, [(1, "bulk", False)])
    writer = leader.host.writer.sqlite
    before = writer.total_changes
    for number in range(2, 12):
        lead(leader, [(number, "plain", True)])
    assert writer.total_changes - before < 3 * 1500


def test_a_failed_rollback_leaves_nothing_of_the_command(open_database):
    leader = open_database()
    writer = leader.host.writer
    run = writer.run_internal

    def interrupt_once(sql, *parameters):
        if sql == "ROLLBACK":
            writer.run_internal = run
            raise sqlite3.OperationalError("interrupted")
        return run(sql, *parameters)

    writer.run_internal = interrupt_once
    calls = [(1, "plain", True), (2, "plain", False)]
    lead(leader, calls)
    assert writer.run_internal == run
    assert leader.ask("numbers") == expected_numbers(calls)


class Plain(Database):
    tables = "CREATE TABLE t (v)"

    @replicated
    def run(self, sql, attempt="SELECT 1"):
        self.db.executescript(sql)
        with contextlib.suppress(sqlite3.Error):
            self.db.execute(attempt)

    @replicated
    def insert(self, count):
        self.db.executemany("INSERT INTO t VALUES (?)", [(1,)] * count)


CORRUPT_INDEX = "CREATE VIRTUAL TABLE words USING fts5(word, content='', columnsize=0); DROP TABLE words_idx"
INDEX_A_WORD = "INSERT INTO words (rowid, word) VALUES (1, 'a')"


def test_a_bulk_insert_runs_outside_a_savepoint(open_database):
    leader, follower = open_database(Plain), open_database(Plain)
    traces = trace(leader), trace(follower)
    leader.call("insert", 100)
    follower.replay(*leader.log)
    assert [sql for statements in traces for sql in statements if sql.startswith("SAVEPOINT")] == []
    assert dump(follower.db) == dump(leader.db)


@pytest.mark.parametrize("is_one_command", [False, True])
def test_a_text_index_that_cannot_be_flushed_rejects_only_its_command(open_database, is_one_command):
    database = open_database(Plain)
    if not is_one_command:
        database.call("run", CORRUPT_INDEX)
    with pytest.raises(StatementError, match="was rolled back"):
        database.call("run", f"{CORRUPT_INDEX}; {INDEX_A_WORD}" if is_one_command else INDEX_A_WORD)
    database.call("insert", 1)
    assert database.column("v", "t") == [1]


def test_a_follower_repeats_a_flush_whose_failure_the_command_has_caught(open_database):
    leader, follower = open_database(Plain), open_database(Plain)
    leader.call("run", CORRUPT_INDEX)
    leader.call("run", INDEX_A_WORD, "SAVEPOINT flush")
    assert follower.replay(*leader.log) == [b"null", b"null"]

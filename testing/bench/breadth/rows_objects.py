"""Replicated objects and databases, on an embedded node and through the proxies of another worker."""

import pickle
import sqlite3
import threading
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from raft_harness import eventually
from raft_py import Batch, latest
from raft_py.batteries import ReplDict, ReplList, ReplPriorityQueue, ReplSet

from breadth.classes import INSERT, SCHEMA, Company, Rows, User, Users
from breadth.model import Call, Setup, Size, Table, chunks
from breadth.rows_store import VALUE, record, sqlite
from breadth.trial import Trial, embedded_node

ITEMS, TABLE_ROWS = Size(10_000, "items"), Size(10_000, "rows")


class PlainRows:
    """The same methods on `sqlite3`."""

    def __init__(self, trial: Trial) -> None:
        self.db = sqlite(trial)
        self.db.executescript(SCHEMA)

    def insert(self, rows: list[Any]) -> int:
        with self.db:
            return self.db.executemany(INSERT, rows).rowcount

    def insert_each(self, rows: list[Any]) -> int:
        with self.db:
            return sum(self.db.execute(INSERT, row).rowcount for row in rows)

    def change(self, statement: str) -> int:
        with self.db:
            return self.db.execute(statement).rowcount

    select = Rows.select


KINDS = {kind.__name__: kind for kind in (ReplDict, ReplList, ReplSet, ReplPriorityQueue, Users, Rows)}


def host(directory: str, port: int, kind: str) -> None:
    """Runs the worker that hosts the node."""
    with embedded_node(Path(directory), port, shared={"it": KINDS[kind]()}, workers=True):
        print("hosting", flush=True)
        threading.Event().wait()


def shared(kind: type, trial: Trial, is_proxy: bool = False) -> SimpleNamespace:
    """Returns the object as `it`, with its node and the trial."""
    if is_proxy:
        arguments = (str(trial.directory), trial.port, kind.__name__)
        process = trial.python(f"from breadth.rows_objects import host; host{arguments}")
        eventually(lambda: "hosting" in process.output(), "the other worker hosts the node")
    it = kind()
    return SimpleNamespace(it=it, node=trial.node(shared={"it": it}, workers=is_proxy), trial=trial)


def subject(make: Setup, parts: Callable[[int], list[Any]], method: str, is_filled: bool = True) -> Setup:
    """Returns a setup that adds `parts` to the subject, and `fill`, which passes each to the method."""

    def setup(trial: Trial) -> SimpleNamespace:
        made = make(trial)
        made.parts = parts(trial.size)
        made.fill = lambda: [getattr(made.it, method)(part) for part in made.parts]
        if is_filled:
            made.fill()
        return made

    return setup


def plain(kind: Callable[[], Any]) -> Setup:
    return lambda _: SimpleNamespace(it=kind())


def dicts(count: int) -> list[Any]:
    return [{f"user {n}": record(n) for n in part} for part in chunks(range(count))]


def lists(count: int) -> list[Any]:
    return [[record(n) for n in part] for part in chunks(range(count))]


def sets(count: int) -> list[Any]:
    return [{f"user {n}" for n in part} for part in chunks(range(count))]


def users(count: int) -> list[Any]:
    return [[User(**record(n)) for n in part] for part in chunks(range(count))]


def table_rows(count: int) -> list[Any]:
    return chunks([(n, f"name {n}", n / 7, VALUE) for n in range(count)], 5000)


def container(kind: type, builtin: type, parts: Any, method: str, is_filled: bool = True) -> Table:
    ours = subject(partial(shared, kind), parts, method, is_filled)
    return Table(
        "embedded", ours, "pickle", subject(plain(builtin), parts, method, is_filled), reads=is_filled
    )


def proxied(table: Table, kind: type, parts: Any, method: str) -> Table:
    return replace(
        table, interface="proxy", ours=subject(partial(shared, kind, is_proxy=True), parts, method)
    )


def fill(s: Any, _count: int) -> int:
    s.fill()
    return len(s.it)


def pickled(value: Any) -> Any:
    return pickle.loads(pickle.dumps(value))


def fill_pickled(s: Any, count: int) -> int:
    s.parts = map(pickled, s.parts)
    return fill(s, count)


def hundred_gets(s: Any, _count: int) -> int:
    return sum(s.it.get("user 0") is not None for _ in range(100))


def priorities(count: int) -> list[int]:
    return [n * 7919 % count for n in range(count)]


def in_batches(method: Any, arguments: list[tuple[Any, ...]]) -> list[Any]:
    results = []
    for part in chunks(arguments):
        batch = Batch()
        for one in part:
            batch.add(method, *one)
        results += batch.execute()
    return results


def put_all(s: Any, count: int) -> int:
    return sum(in_batches(s.it.put, [(it,) for it in priorities(count)]))


def full_queue(trial: Trial) -> SimpleNamespace:
    made = shared(ReplPriorityQueue, trial)
    put_all(made, trial.size)
    return made


def get_all(s: Any, count: int) -> int:
    return sum(it is not None for it in in_batches(s.it.get, [()] * count))


def snapshot(s: Any, count: int) -> int:
    """Even compressed, each item takes a few bytes."""
    return min(count, s.node.snapshot().bytes // 4)


def stopped(setup: Setup) -> Setup:
    def both(trial: Trial) -> Any:
        made = setup(trial)
        made.node.snapshot()
        made.node.stop()
        return made

    return both


def restart(s: Any) -> Any:
    return latest(shared(type(s.it), s.trial).it)


def pickled_users(trial: Trial) -> bytes:
    return pickle.dumps([user for part in users(trial.size) for user in part])


def pickled_company(trial: Trial) -> bytes:
    return pickle.dumps(with_graph.theirs(trial).it)


def database(is_filled: bool = True, method: str = "insert") -> Table:
    ours = subject(partial(shared, Rows), table_rows, method, is_filled)
    theirs = subject(lambda t: SimpleNamespace(it=PlainRows(t), trial=t), table_rows, method, is_filled)
    return Table("Database", ours, "sqlite3", theirs)


def selects_by_key(s: Any, _count: int) -> list[Any]:
    return [s.it.db.execute("SELECT * FROM t WHERE id = ?", (0,)).fetchone()[0] for _ in range(1000)]


def single_inserts(s: Any, count: int) -> int:
    return sum(s.it.insert([(count + n, "name", 0, VALUE)]) for n in range(100))


def changing(statement: str) -> Call:
    return lambda s, _: s.it.change(statement)


def sqlite_backup(s: Any, _count: int) -> Any:
    s.it.db.backup(target := sqlite3.connect(s.trial.directory / "backup.sqlite3"))
    return lambda: target.execute("SELECT count(*) FROM t").fetchone()[0]


full_dict = container(ReplDict, dict, dicts, "update")
full_list = container(ReplList, list, lists, "extend")
dict_proxy = proxied(full_dict, ReplDict, dicts, "update")
with_users = Table(
    "embedded", subject(partial(shared, Users), users, "add"), "pickle", subject(plain(list), users, "extend")
)
with_graph = Table(
    "embedded",
    subject(partial(shared, Company), users, "add"),
    "pickle",
    subject(plain(Company), users, "add"),
)
filled = database()
reading = replace(filled, reads=True)

ROWS = [
    container(ReplDict, dict, dicts, "update", False).row("ReplDict.update", ITEMS, fill, fill_pickled),
    container(ReplSet, set, sets, "update", False).row("ReplSet.update", ITEMS, fill, fill_pickled),
    container(ReplList, list, lists, "extend", False).row("ReplList.extend", ITEMS, fill, fill_pickled),
    full_dict.row(
        "ReplDict.items", ITEMS, lambda s, _: s.it.items(), lambda s, _: pickled(list(s.it.items()))
    ),
    full_dict.row("100 × ReplDict.get", ITEMS, hundred_gets, count=100),
    Table("embedded", partial(shared, ReplPriorityQueue)).row(
        "Batch of ReplPriorityQueue.put", ITEMS, put_all
    ),
    Table("embedded", full_queue).row("Batch of ReplPriorityQueue.get", ITEMS, get_all),
    with_users.row("snapshot of dataclasses", ITEMS, snapshot, lambda s, n: min(n, len(pickle.dumps(s.it)))),
    replace(with_users, ours=stopped(with_users.ours), theirs=pickled_users).row(
        "restart with dataclasses", ITEMS, lambda s, _: restart(s).users, lambda data, _: pickle.loads(data)
    ),
    with_graph.row("snapshot with a graph", ITEMS, snapshot, lambda s, n: min(n, len(pickle.dumps(s.it)))),
    replace(with_graph, ours=stopped(with_graph.ours), theirs=pickled_company).row(
        "restart with a graph", ITEMS, lambda s, _: restart(s).users, lambda data, _: pickle.loads(data).users
    ),
    dict_proxy.row(
        "ReplDict.items", ITEMS, lambda s, _: s.it.items(), lambda s, _: pickled(list(s.it.items()))
    ),
    dict_proxy.row("dict(ReplDict)", Size(500, "items"), lambda s, _: dict(s.it), lambda s, _: pickled(s.it)),
    dict_proxy.row("100 × ReplDict.get", ITEMS, hundred_gets, count=100),
    proxied(full_list, ReplList, lists, "extend").row(
        "iterate a ReplList", ITEMS, lambda s, _: list(s.it), lambda s, _: pickled(s.it)
    ),
    database(False).both("executemany", TABLE_ROWS, lambda s, _: sum(s.fill())),
    database(False, "insert_each").both("execute in a loop", Size(500, "rows"), lambda s, _: sum(s.fill())),
    reading.both("select and fetchall", TABLE_ROWS, lambda s, _: s.it.select()),
    reading.both("select and iterate", TABLE_ROWS, lambda s, _: list(s.it.db.execute("SELECT * FROM t"))),
    reading.both("1,000 selects by key", TABLE_ROWS, selects_by_key, count=1000),
    proxied(reading, Rows, table_rows, "insert").both(
        "select and fetchall", TABLE_ROWS, lambda s, _: s.it.select()
    ),
    filled.both("100 commands of one insert", TABLE_ROWS, single_inserts, count=100),
    filled.both("UPDATE of all rows", TABLE_ROWS, changing("UPDATE t SET price = price + 1")),
    filled.both("DELETE of all rows by a condition", TABLE_ROWS, changing("DELETE FROM t WHERE price >= 0")),
    filled.row("snapshot", TABLE_ROWS, snapshot, sqlite_backup),
    replace(filled, ours=stopped(filled.ours)).row("restart", TABLE_ROWS, lambda s, _: restart(s).select),
]

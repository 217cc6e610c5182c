"""Objects that are given to a client, or to a node with `workers=True`, behave as on a node or raise."""

import asyncio
import contextlib
import copy
import functools
import os
import runpy
import sqlite3
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pydantic
import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncRaftClient,
    BadRequestError,
    ConfigError,
    NotRunningError,
    RaftClient,
    TooLargeError,
    call_async,
    latest,
    replicated,
)
from raft_py._objects import remote_objects
from raft_py.batteries import ReplCounter, ReplDict, ReplList, ReplLockManager, ReplQueue, ReplSet
from raft_py.database import Database
from raft_py.deterministic import uuid


@dataclass
class User:
    age: int


class Payment(pydantic.BaseModel):
    amount: int


class Taken(Exception):
    pass


class Undeclared(Exception):
    pass


class Seats:
    errors = (Taken, pydantic.ValidationError)
    ROWS = 20
    last = None

    def __init__(self):
        self.taken = {}

    @replicated
    def take(self, number, *, name="ann"):
        if number in self.taken:
            raise Taken(number)
        self.taken[number] = self.last = name
        return uuid()

    @replicated
    def validate(self, amount):
        Payment(amount=amount)

    def take_all(self, numbers, record):
        record(os.getpid())
        return [self._take_if_free(number) for number in numbers]

    def _take_if_free(self, number):
        return number not in self.numbers() and self.take(number)

    def take_next(self):
        return self.take(len(self.taken))

    def numbers(self):
        return self.taken.keys()

    def endless(self):
        while True:
            yield 0

    def fail(self):
        raise Undeclared("no", 1)

    @property
    def count(self):
        return len(self.taken)

    @functools.cached_property
    def cached(self):
        return len(self.taken)

    @property
    def _secret(self):
        return self.taken


class Users(ReplDict[str, User]):
    def set(self, key, value):
        super().set(key.lower(), value)

    def register(self, name):
        self[name] = User(0)


class Ledger(Database):
    tables = "CREATE TABLE payments (id PRIMARY KEY)"
    errors = (pydantic.ValidationError,)
    version = 2

    def run_version(self, _version):
        self.db.execute("ALTER TABLE payments ADD amount")

    @replicated
    def pay(self, number, amount):
        self.db.execute("INSERT INTO payments VALUES (?, ?)", (number, Payment(amount=amount).amount))

    def rows(self):
        return self.db.execute("SELECT id, amount FROM payments")


def create_objects() -> dict:
    batteries = {
        "list": ReplList[User](),
        "set": ReplSet(),
        "queue": ReplQueue(1),
        "locks": ReplLockManager(9),
    }
    return {"seats": Seats(), "users": Users(), "ledger": Ledger(), **batteries}


@pytest.fixture(scope="module", params=["client", "workers"])
def app(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SimpleNamespace]:
    objects = create_objects()
    if request.param == "workers":
        directory = tmp_path_factory.mktemp("node")
        with solo(shared=objects, workers=True, data_dir=directory) as node:
            yield SimpleNamespace(store=node, **objects)
        return
    with (
        solo(shared=create_objects()) as node,
        RaftClient([node.address], shared=objects, timeout=TIMEOUT) as client,
    ):
        yield SimpleNamespace(store=client, **objects)


def test_a_database_is_migrated_before_the_first_call(app) -> None:
    app.ledger.pay(1, amount=5)
    with pytest.raises(sqlite3.IntegrityError):
        app.ledger.pay(1, 5)
    assert list(latest(app.ledger).rows()) == [(1, 5)]
    assert app.ledger.cluster_version == 2


def test_containers(app) -> None:
    users = app.users
    assert not users
    users["ann"] = User(30)
    users.set("BOB", User(40))
    users.register("eve")
    del users["eve"]
    assert app.store.query({"call": "keys"}, on="users") == list(users) == ["ann", "bob"]
    assert (users["ann"], len(users), "bob" in users, "eve" in users) == (User(30), 2, True, False)
    assert users == dict(users) == {"ann": User(30), "bob": User(40)}
    assert isinstance(users, Users)
    with pytest.raises(KeyError, match="eve"):
        users["eve"]
    app.list.extend([User(1), User(2), User(3)])
    assert (app.list[1:], next(reversed(app.list))) == ([User(2), User(3)], User(3))
    app.set.add((1, 2))
    assert app.set == {(1, 2)}
    assert (app.queue.put(1), app.queue.put(2), app.queue.full(), app.queue.get()) == (True, False, True, 1)


def test_methods_properties_and_exceptions(app) -> None:
    seats, callers = app.seats, []
    assert seats.cached == 0
    assert seats.take(1, name="bob").version == 4
    assert list(map(bool, seats.take_all(range(3), callers.append))) == [True, False, True]
    assert (seats.count, seats.cached, seats.ROWS, callers) == (3, 3, 20, [os.getpid()])
    with pytest.raises(Taken):
        seats.take(1)
    with pytest.raises(Undeclared, match="'no', 1"):
        seats.fail()
    with pytest.raises(TypeError, match="colour"):
        seats.numbers(colour=1)
    with pytest.raises(TooLargeError):
        seats.endless()


@pytest.mark.parametrize(
    "use",
    [
        "seats.taken",
        "seats.last",
        "seats.taken = {}",
        "del seats.taken",
        "getattr(seats, 'taken', None)",
        "seats.take_next()",
        "seats._secret",
        "copy.copy(seats)",
        "ledger.db",
        "locks.try_acquire('a')",
        "locks.is_acquired('a')",
    ],
)
@pytest.mark.full
def test_local_state_is_never_used(app, use: str) -> None:
    with pytest.raises(BadRequestError, match="is not in this process"):
        exec(use, {"copy": copy, **vars(app)})


@pytest.mark.parametrize("name", ["_secret", "_take_if_free", "__init__", "take", "taken"])
def test_a_query_reaches_only_public_reads(app, name: str) -> None:
    with pytest.raises(BadRequestError, match=r"no method|not a method that reads"):
        app.store.query({"call": name, "proxy": "read"}, on="seats")


@pytest.mark.full
def test_an_unknown_field_is_refused(app) -> None:
    with pytest.raises(BadRequestError, match="no field 'kwargs'"):
        app.store.propose({"call": "take", "args": [9], "kwargs": {"name": "eve"}}, on="seats")
    with pytest.raises(BadRequestError, match="no field 'kwargs'"):
        app.store.query({"call": "get", "args": ["x"], "kwargs": {"default": 1}}, on="users")
    assert 9 not in app.seats.numbers()


@pytest.mark.full
def test_a_validation_error_reaches_the_caller(app) -> None:
    with pytest.raises(pydantic.ValidationError, match="for Payment") as raised:
        app.ledger.pay(2, "much")
    assert [(line["type"], line["loc"]) for line in raised.value.errors()] == [("int_parsing", ("amount",))]
    with pytest.raises(pydantic.ValidationError):
        app.seats.validate("much")


@pytest.mark.full
def test_methods_can_be_patched(app) -> None:
    for target in (app.store, app.users, solo(), AsyncRaftClient(["127.0.0.1:9"])):
        with mock.patch.object(target, "get") as patched:
            assert target.get is patched
        assert target.get is not patched
    assert app.users.get("nobody", 1) == 1


@pytest.mark.full
def test_an_object_uses_its_node_or_else_its_first_open_client() -> None:
    own, remote = ReplCounter(), ReplCounter()
    early = RaftClient(["127.0.0.1:9"], state_machine={"hits": own})

    async def use_async_client() -> None:
        async with AsyncRaftClient([node.address], state_machine={"hits": remote}, timeout=TIMEOUT):
            assert (await call_async(remote.inc), await call_async(remote.get)) == (3, 3)

    with early, solo(state_machine={"hits": own}) as node:
        RaftClient([node.address], state_machine={"hits": own}).close()
        assert (own.inc(), own._value) == (1, 1)
        first = RaftClient([node.address], state_machine={"hits": remote})
        with RaftClient([node.address], state_machine={"hits": remote}, timeout=TIMEOUT):
            first.close()
            assert remote.inc() == 2
        asyncio.run(use_async_client())
        for call in (remote.inc, remote.get):
            with pytest.raises(NotRunningError, match="closed"):
                call()
        with (
            RaftClient([node.address], timeout=TIMEOUT) as plain,
            pytest.warns(RuntimeWarning, match="kwargs"),
            pytest.raises(BadRequestError, match="a call has no field 'kwargs'"),
        ):
            plain.propose({"call": "inc", "on": "hits", "kwargs": {}})


@pytest.mark.full
def test_a_command_can_reach_its_object_through_a_variable(tmp_path: Path) -> None:
    class Twice(ReplCounter):
        @replicated
        def twice(self):
            hits.inc()
            hits._value += 1
            return hits.get()

    hits = Twice()
    with solo(state_machine=hits, workers=True, data_dir=tmp_path):
        assert (hits.twice(), hits.get()) == (2, 2)
        with pytest.raises(ConfigError, match="belongs to another RaftNode"):
            solo(state_machine=hits)


@pytest.mark.full
def test_a_query_is_retried_if_its_node_closes_the_database(tmp_path: Path) -> None:
    replica, ledger, has_arrived = Ledger(), Ledger(), threading.Event()
    node = solo(state_machine=replica, data_dir=tmp_path)
    query = node._backend.hosts[0].query

    def delayed_query(question: bytes) -> bytes:
        if b"rows" in question and not has_arrived.is_set():
            has_arrived.set()
            eventually(lambda: replica.db._readers is None, "the database is closed", interval=0.001)
        return query(question)

    node._backend.hosts[0].query = delayed_query
    with (
        node,
        RaftClient([node.address], state_machine=ledger, timeout=TIMEOUT),
        ThreadPoolExecutor() as pool,
    ):
        ledger.pay(1, 5)
        rows = pool.submit(ledger.rows)
        assert has_arrived.wait(TIMEOUT)
        node.stop()
        node.start()
        assert list(rows.result()) == [(1, 5)]


@pytest.mark.full
def test_a_forked_child_cannot_read_the_state_at_the_fork() -> None:
    done = run("""
        from raft_py.batteries import ReplDict
        users = ReplDict()
        with solo(shared={"users": users}, request_timeout=30) as node:
            users["ann"] = 1
            if os.fork() == 0:
                for read in (lambda: users["ann"], lambda: users._data, users.clear, node.keys):
                    try:
                        read()
                    except ForkedError as error:
                        print("workers=True" in str(error))
                RaftClient([node.address], shared={"users": users}, timeout=30)
                users["ann"] += 1
                os._exit(0)
            os.wait()
            print(latest(users)["ann"])
    """)
    assert done.stdout.split() == ["True"] * 4 + ["2"], done.stderr


class Forgetful(Seats):
    def assign(self):
        self.last = "bob"

    def insert(self):
        self.taken[1] = "bob"

    def read_cached(self):
        return self.cached

    def memoize(self):
        self._memo = 1
        return self._memo


@pytest.mark.full
def test_a_write_without_the_decorator_is_reported() -> None:
    seats = Forgetful()
    with (
        solo(state_machine=Forgetful()) as node,
        RaftClient([node.address], state_machine=seats, timeout=TIMEOUT),
    ):
        assert (seats.read_cached(), seats.memoize()) == (0, 1)
        for method, attribute in [(seats.assign, "last"), (seats.insert, "taken")]:
            with pytest.raises(BadRequestError, match=f"changed {attribute} on one replica only"):
                method()


calls: list[str] = []


def register(users, name):
    users[name] = 0


class Accounts(ReplDict):
    """Each method notes the thread in which it runs."""

    def _note(self):
        calls.append("caller" if threading.current_thread() is threading.main_thread() else "node")

    def statement(self):
        self._note()
        result = {}
        for name in self:
            result[name] = self[name]
        return result

    def summary(self):
        self._note()
        result = {}
        result["total"] = sum(self[name] for name in self)
        result.update(count=len(self))
        del result["count"]
        return result

    def open(self, name):
        self._note()
        self.__open(name)

    def __open(self, name):
        if name not in self:
            self[name] = 0

    def close(self, name):
        self._note()
        super().pop(name)

    def open_elsewhere(self, name):
        self._note()
        with contextlib.suppress(Exception):
            register(self, name)


@pytest.mark.full
def test_a_method_runs_on_a_node_unless_it_writes() -> None:
    accounts = Accounts()
    with (
        solo(state_machine=Accounts()) as node,
        RaftClient([node.address], state_machine=accounts, timeout=TIMEOUT),
    ):
        for call, result, places in [
            (lambda: accounts.open("ann"), None, ["caller"]),
            (lambda: accounts.open("eve"), None, ["caller"]),
            (lambda: accounts.close("eve"), None, ["caller"]),
            (lambda: accounts.open_elsewhere("bob"), None, ["node", "caller"]),
            (accounts.statement, {"ann": 0, "bob": 0}, ["node"]),
            (accounts.summary, {"total": 0}, ["node"]),
        ]:
            calls.clear()
            assert (call(), calls) == (result, places)


@pytest.mark.full
def test_a_method_can_be_called_after_its_file_was_replaced(tmp_path: Path) -> None:
    (file := tmp_path / "deployed.py").write_text("def one(self):\n    return 1\n")
    kind = type("Deployed", (ReplDict,), {"one": runpy.run_path(str(file))["one"]})
    file.write_text("text = (\n")
    with (
        solo(state_machine=kind()) as node,
        RaftClient([node.address], state_machine=(remote := kind()), timeout=TIMEOUT),
    ):
        assert remote.one() == 1


@pytest.mark.full
def test_a_method_without_source_code_can_write() -> None:
    done = run("""
        from raft_py.batteries import ReplDict
        class Users(ReplDict):
            def register(self, name):
                self[name] = len(self)
        users = Users()
        with solo(state_machine=Users()) as node, RaftClient([node.address], state_machine=users, timeout=30):
            users.register("ann")
            print(users.copy())
    """)
    assert done.stdout == "{'ann': 0}\n", done.stderr


@pytest.mark.full
def test_reading_many_values_after_their_keys_warns_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_objects, "_MANY_SINGLE_READS", 10)
    monkeypatch.setattr(remote_objects, "warn_visibly_once", (warnings := []).append)
    with (
        solo(state_machine=(own := ReplDict())) as node,
        RaftClient([node.address], state_machine=(proxy := ReplDict()), timeout=TIMEOUT),
    ):
        own.update(dict.fromkeys(range(9)))
        assert dict(proxy) == own
        own.update(dict.fromkeys(range(30)))
        assert [proxy[key] for key in proxy.copy()] == own.values()
        assert not warnings
        assert dict(proxy) == own
    assert ["copy()" in warning for warning in warnings] == [True]

"""`client inspect`, `client sql` and `POST /api/inspect` show an object's data, and never change it."""

import enum
import json
import sqlite3
import sys
import threading
from collections import OrderedDict, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import date, datetime, tzinfo
from uuid import UUID

import pytest
from raft_harness import TIMEOUT, Http
from raft_harness.cli import run_client
from raft_harness.embedded_nodes import CEmbeddedNode
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import BadRequestError, RaftError, latest, replicated
from raft_py._objects.inspection import read_page
from raft_py.batteries import ReplDict
from raft_py.database import Database

CONTROLS = "a\x1b[2J\n\t\x9b\u202e"
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n) "
BEGUN, RELEASE = threading.Event(), threading.Event()


@dataclass
class Order:
    buyer: str
    seats: list[int]


class Shop:
    def __init__(self):
        self.sold, self._orders = 0, {}

    @replicated
    def sell(self, buyer):
        self.sold += 1
        self._orders[buyer] = Order(buyer, list(range(60)))

    @replicated
    def halt(self):
        self.sold += 1
        raise OSError("the printer has failed")

    @replicated
    def reserve_and_cancel(self):
        self.sold += 1
        BEGUN.set()
        RELEASE.wait(TIMEOUT)
        self.sold -= 1


class Ledger(Database):
    tables = """
        CREATE TABLE payments (name, amount); INSERT INTO payments VALUES ('ann', 30), (NULL, x'00ff');
        CREATE VIEW "a ""view" AS SELECT twice(amount) AS twice FROM payments LIMIT 1
    """

    def configure(self, connection):
        connection.row_factory = lambda _, row: {"row": row}
        connection.create_function("twice", 1, lambda it: 2 * it)

    @replicated
    def add(self, name):
        self.db.execute("INSERT INTO payments VALUES (?, 0)", (name,))


@pytest.fixture(scope="module")
def node():
    shop, users = Shop(), ReplDict()
    with solo(state_machine=shop, shared={"ledger": Ledger(), "users": users}) as node:
        shop.sell("ann")
        users.update({"ann": {"age": 31}, CONTROLS: CONTROLS})
        yield node


def output(node, *arguments):
    done = run_client(node.address, *arguments)
    assert done.code == 0, done
    return done.out


def post(node, query, **body):
    with closing(Http("127.0.0.1", int(node.address.rpartition(":")[2]))) as http:
        return http.post(f"/api/inspect?{query}", body)


def page_of(value, *path, offset=0):
    return read_page({"it": value, "shop": Shop()}, ["it", *path], offset)


def test_the_cli_browses_an_object(node):
    assert (
        output(node, "inspect", "Shop") == "Name     Value\nsold     1\n_orders  <dict of 1> 'ann': <Order>\n"
    )
    assert "ann   <Order> buyer='ann', seats=<list of 60>\n" in output(node, "inspect", "Shop", "_orders")
    assert output(node, "inspect", "users", "ann", "age") == "31\n"
    seats = "inspect", "Shop", "_orders", "ann", "seats"
    assert output(node, *seats, "-1") == "59\n"
    assert "--offset 50" in run_client(node.address, *seats).err
    last = json.loads(output(node, *seats, "--offset", "58", "-o", "json"))
    assert (last["rows"], last["next"]) == ([["58", "58"], ["59", "59"]], None)


def test_the_cli_runs_sql(node):
    assert output(node, "sql", "ledger") == 'name      type\na "view   view\npayments  table\n'
    assert (
        output(node, "sql", "ledger", "SELECT * FROM payments") == "name  amount\nann   30\nNULL  x'00ff'\n"
    )
    assert output(node, "inspect", "ledger", 'a "view') == "twice\n60\n"


@pytest.mark.full
@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["inspect", "Shop", "sell"], "<Shop> has no attribute, key or index 'sell'"),
        (["inspect", "Shop", "sold", "0"], "1 has no attribute"),
        (["inspect", "nothing"], "Shop, ledger, users"),
        (["inspect", "Shop", "--node", "nobody"], 'no member "nobody"'),
        (["inspect", "ledger", "payments", "0"], "one table"),
        (["sql", "Shop"], "not a Database"),
        (["sql", "ledger", "SELECT nope"], "no such column: nope"),
    ],
)
def test_errors_say_what_is_wrong(node, arguments, error):
    assert error in run_client(node.address, *arguments).one_line_error()


@pytest.mark.full
@pytest.mark.parametrize("form", ["text", "json"])
def test_no_control_character_is_printed(node, form):
    for command in (
        ["inspect", "users"],
        ["inspect", "users", "@1"],
        ["sql", "ledger", f"SELECT '{CONTROLS}' AS [{CONTROLS}], CAST(x'ff' AS TEXT)"],
        ["sql", "ledger", f"SELECT [{CONTROLS}]"],
    ):
        done = run_client(node.address, *command, "-o", form)
        text = done.out + done.err
        assert "[2J\\" in text
        assert text.replace("\n", "").isprintable()


def test_sql_changes_neither_the_database_nor_the_connections_of_the_program(tmp_path):
    with solo(state_machine=(ledger := Ledger())) as node:
        for sql, reason in {
            "DELETE FROM payments": "readonly",
            "DROP TABLE payments": "readonly",
            "SELECT 1; DELETE FROM payments": "one statement",
            f"VACUUM INTO '{tmp_path}/copy'": "cannot VACUUM",
            f"ATTACH '{tmp_path}/other' AS other": "refused",
            "CREATE TEMP VIEW payments AS SELECT 1": "refused",
            "PRAGMA hard_heap_limit = 1000000000000": "refused",
            "PRAGMA journal_mode = OFF": "refused",
            "COMMIT": "refused",
            f"SELECT LOAD_EXTENSION('{tmp_path}/none')": "native code",
            "SELECT '\0'": "null character",
        }.items():
            response = post(node, "", sql=sql)
            assert (response.status, reason in response.json()["detail"]) == (400, True), response
        ledger.add("bob")
        assert post(node, "", sql="SELECT count(*) FROM payments").ok()["rows"] == [["3"]]
        assert latest(ledger).db.execute("SELECT count(*) FROM payments").fetchall() == [{"row": (3,)}]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.full
def test_sql_is_limited_in_rows_size_and_time(node):
    page = post(node, "on=ledger", sql=ENDLESS + "SELECT i, zeroblob(9999) FROM n", offset=50).ok()
    assert ([row[0] for row in page["rows"]], page["next"]) == ([str(n) for n in range(50, 100)], 100)
    assert len(page["rows"][0][1]) == 1001
    if sys.version_info >= (3, 11):  # noqa: UP036
        assert b"too big" in post(node, "on=ledger", sql="SELECT zeroblob(70000000)").body
    # If they continued after their timeout, they would leave no thread for the last query.
    for _ in range(4):
        response = post(node, "on=ledger&timeout_ms=500", sql=ENDLESS + "SELECT count(*) FROM n")
        assert b"it took more than" in response.body or response.code == "timeout"
    assert post(node, "on=ledger", sql="SELECT 1").ok()["rows"] == [["1"]]


@pytest.mark.full
def test_a_running_command_is_not_visible():
    with solo(state_machine=(shop := Shop())) as node, ThreadPoolExecutor(1) as pool:
        pool.submit(shop.reserve_and_cancel)
        try:
            assert BEGUN.wait(TIMEOUT)
            assert post(node, "consistency=stale&timeout_ms=200", path=["sold"]).code == "timeout"
        finally:
            RELEASE.set()
        assert post(node, "", path=["sold"]).ok()["value"] == "0"


@pytest.mark.full
def test_each_replica_can_be_read_after_it_has_diverged_halted_or_lost_its_quorum(tmp_path):
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(shop=Shop)
        first, command = cluster.nodes[0], ("inspect", "shop", "sold", "--node")
        cluster.objects[0]["shop"].sell("ann")
        for n in range(3):
            latest(cluster.objects[n]["shop"]).sold = 10 * n
        assert [output(first, *command, f"n{n}") for n in range(3)] == ["0\n", "10\n", "20\n"]
        assert b"send the request to n1" in post(first, "on=shop&node_id=n1").body
        with pytest.raises(RaftError):
            cluster.objects[0]["shop"].halt()
        halted = run_client(first.address, *command, "n2")
        assert (halted.out, "halted on n2" in halted.err) == ("21\n", True)
        assert b"choose a replica" in post(first, "on=shop").body
        for n in (1, 2):
            cluster.nodes[n].stop()
        assert output(first, *command, "n0", "--consistency", "stale") == "1\n"


@pytest.mark.full
@pytest.mark.parametrize("cause", ["Order", "the layout has changed"])
def test_an_unreadable_snapshot_is_not_shown_as_an_empty_object(tmp_path, cause):
    class Edited(Shop):
        def restore(self, _state):
            self.sold = 1
            raise ValueError(cause)

    with ObjectCluster(tmp_path, 1) as cluster, pytest.MonkeyPatch.context() as patch:
        cluster.restart_all(shop=Shop)
        cluster.objects[0]["shop"].sell("ann")
        cluster.nodes[0].snapshot()
        if cause == "Order":
            patch.delitem(globals(), "Order")
        node = cluster.deploy(0, shop=Shop if cause == "Order" else Edited)
        error = run_client(node.address, "inspect", "shop", "--node", "n0").err
        assert "the stored data is unchanged, but this node has not loaded it" in error
        assert cause in error
        patch.undo()
        assert "'ann'" in output(cluster.deploy(0, shop=Shop), "inspect", "shop")


@pytest.mark.full
def test_a_halted_database_can_be_read(monkeypatch):
    def fail(*_):
        raise sqlite3.OperationalError("disk I/O error")

    with solo(state_machine=(ledger := Ledger())) as node:
        ledger.add("bob")
        monkeypatch.setattr("raft_py._sql.database_host.DatabaseHost.apply", fail)
        with pytest.raises(RaftError):
            ledger.add("cyd")
        page = post(node, "node_id=solo", sql="SELECT max(name) FROM payments").ok()
        assert (page["halted"], page["rows"]) == (True, [["bob"]])


@pytest.mark.full
def test_an_object_in_another_language_says_that_it_cannot_be_browsed(make_cluster):
    cluster = make_cluster(1)
    node = cluster.nodes[0] = CEmbeddedNode(cluster, cluster[0].node_id, cluster[0].port)
    node.start()
    assert "Echo cannot be browsed" in run_client(node.address, "inspect", "Echo").one_line_error()


@pytest.mark.parametrize("kind", [list, tuple, deque, set, dict, OrderedDict])
def test_the_pages_have_each_item_once(kind):
    value = kind(enumerate(range(170))) if issubclass(kind, dict) else kind(range(170))
    pages = [page_of(value, offset=offset) for offset in range(0, 250, 50)]
    assert [row for page in pages for row in page.rows] == [[str(n), str(n)] for n in range(170)]
    assert [page.next for page in pages] == [50, 100, 150, None, None]


def test_a_string_key_that_reads_like_a_number_has_quotes():
    assert [name for name, _ in page_of({"1": 0, 2: 0, "a": 0}).rows] == ["'1'", "2", "a"]


def test_every_key_can_be_opened():
    typed = ["1", 2, "a b", UUID(int=1), date(2027, 1, 2)]
    keys = [*typed, 1, "@0", "", " a", "\ud800", "x" * 500, 10**5000, (1, 2), b"a", None, float("nan")]
    value = {key: [n] for n, key in enumerate(keys)}
    steps = page_of(value).steps
    assert steps == [*map(str, typed), *(f"@{n}" for n in range(len(typed), len(keys)))]
    assert [page_of(value, step).rows for step in steps] == [[["0", str(n)]] for n in range(len(keys))]


def test_previews_are_short_and_other_libraries_are_opaque():
    value = ["x" * 5000, threading.Event()]
    value.append(value)
    page = page_of(value)
    assert (page.steps, max(len(text) for _, text in page.rows) < 150) == (["0", None, "2"], True)
    assert page_of(value, "2", "0").value == repr(value[0])
    with pytest.raises(BadRequestError):
        page_of(value, "1", "_flag")


def test_no_code_of_the_program_runs():
    calls = []

    def record(*_):
        calls.append("called")
        return 0

    hooks = ["getattribute", "repr", "str", "len", "iter", "reversed", "getitem", "hash", "eq", "bool"]
    members = {**{f"__{name}__": record for name in hooks}, "items": record, "total": property(record)}
    samples = {"a": 1}, OrderedDict(a=1), [1], (1,), {1}, deque([1]), "a", b"a", 1, 1.5
    values = [type("Sub", (type(it),), members)(it) for it in samples]
    slotted = type("Slotted", (), {**members, "__slots__": ("set", "unset")})()
    slotted.set = 1
    zone = type("Zone", (tzinfo,), {"utcoffset": record})()
    colour = enum.Enum("Colour", ["RED"])
    colour.__str__ = colour.__repr__ = record
    values += slotted, colour.RED, datetime(2027, 1, 2, tzinfo=zone), defaultdict(record)
    values.append(OrderedDict.fromkeys([slotted]))
    calls.clear()
    assert [text for _, text in page_of(values).rows[9:12]] == ["1.5", "<Slotted> set=1", "Colour.RED"]
    for index in map(str, range(len(values))):
        page_of(values, index)
        with pytest.raises(BadRequestError):
            page_of(values, index, "total")
    assert calls == []


def test_a_position_names_the_key_that_it_has_selected():
    assert page_of({(1, 2): {None: 5}}, "@0", "@0").value == "<tuple of 2> 1, 2: None: 5"


def test_replicas_list_a_small_set_of_strings_in_the_same_order():
    assert [row[1] for row in page_of(set("abcdefghij")).rows] == [repr(it) for it in "abcdefghij"]

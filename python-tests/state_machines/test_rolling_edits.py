"""Adding a parameter, and renaming or removing a field, in a rolling deploy."""

import sys
import types
from dataclasses import make_dataclass
from decimal import Decimal

import pytest
from raft_harness import TIMEOUT
from raft_harness.python_binding import make_leader, solo
from raft_harness.skip_report import require_packages
from raft_harness.tiers import full
from raft_py import BadRequestError, Batch, ConfigError, latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.replicated_members import signature_of
from raft_py.database import Database


class Hall:
    def __init__(self):
        self.seats = []

    @replicated
    def hold(self, seat, *, note=""):  # noqa: ARG002
        self.seats.append([seat, None])

    def held(self):
        return self.seats


class CouponHall(Hall):
    version = 2

    @replicated(added={"coupon": 2})
    def hold(self, seat, coupon=None, *, note=""):  # noqa: ARG002
        self.seats.append([seat, coupon])


class SqlHall(Database):
    tables = "CREATE TABLE seats (seat INTEGER, coupon TEXT)"

    @replicated
    def hold(self, seat, *, note=""):  # noqa: ARG002
        self.db.execute("INSERT INTO seats VALUES (?, NULL)", (seat,))

    def held(self):
        return [list(row) for row in self.db.execute("SELECT * FROM seats")]


class SqlCouponHall(SqlHall):
    version = 2

    @replicated(added={"coupon": 2})
    def hold(self, seat, coupon=None, *, note=""):  # noqa: ARG002
        self.db.execute("INSERT INTO seats VALUES (?, ?)", (seat, coupon))


def assert_nothing_halted(cluster, caplog):
    assert "is halted" not in caplog.text
    codes = {reason["code"] for node in cluster for reason in node.explain()["reasons"]}
    assert not codes & {"copies_differ", "replica_replaced", "object_failed"}


@pytest.mark.parametrize(
    ("old", "new"), [(Hall, CouponHall), pytest.param(SqlHall, SqlCouponHall, marks=pytest.mark.full)]
)
def test_a_new_parameter_waits_for_the_last_node(raft_cluster, tmp_path, caplog, old, new):
    cluster = raft_cluster(shared={"hall": old}, data_dir=tmp_path, request_timeout=TIMEOUT)
    cluster.restart(0, shared={"hall": new})
    hall = cluster.shared[0]["hall"]
    for leader in ("node_0", "node_1"):
        make_leader(cluster[0], leader)
        hall.hold(1, None)
        batch = Batch()
        batch.add(hall.hold, 2, coupon=None, note="aisle")
        batch.execute()
        with pytest.raises(
            BadRequestError, match=r"without coupon\. Pass only the default until .* version 2"
        ):
            hall.hold(3, "half")
        with pytest.raises(BadRequestError, match=r"do not fit hold\(seat, note\)"):
            cluster[0].propose({"call": "hold", "args": [4], "named": {"coupon": None}}, on="hall")
    for position in (1, 2):
        cluster.restart(position, shared={"hall": new})
    hall.hold(5, coupon="half")
    expected = [[1, None], [2, None], [1, None], [2, None], [5, "half"]]
    assert [latest(objects["hall"]).held() for objects in cluster.shared] == [expected] * 3
    assert_nothing_halted(cluster, caplog)


@pytest.mark.parametrize("attributes", [{}, {"undeclared": 1}])
@pytest.mark.parametrize("method", ["hold", "redeem"])
def test_a_refused_call_with_a_new_class_has_the_same_result_with_earlier_code(method, attributes):
    coupon = make_dataclass("Coupon", ["code"])("half")
    vars(coupon).update(attributes)

    class NewHall(CouponHall):
        types = (type(coupon),)

        @replicated(since=2)
        def redeem(self, seat, coupon):
            self.seats.append([seat, coupon])

    old, new = MachineHost(Hall()), MachineHost(NewHall())
    call = {"call": method, "args": [1, coupon]}
    batch = [(1, new.protocol.encode_request(call, "the command", reads_graphs=bool(attributes)))]
    old.level_raised(9)
    assert b"the command cannot be read" in old.apply(batch)[0]
    for host in (old, new):
        host.level_raised(10)
    assert old.apply(batch) == new.apply(batch)
    assert not new.machine.seats


@replicated(added={"count": 2, "price": 3, "gift": 2})
def order(_self, item, count=0, price=Decimal("1.0"), *, gift=None):
    pass


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ((("tea", 0, Decimal("1.0")), {"gift": None}), (("tea",), {})),
        ((("tea", 0, Decimal("1.00")), {}), (("tea", 0, Decimal("1.00")), {})),
        ((("tea", False), {"price": Decimal("1.0")}), (("tea", False), {})),
        (((), {"item": None, "count": 0, "gift": 0}), ((), {"item": None, "gift": 0})),
    ],
)
def test_only_the_exact_default_is_omitted(given, sent):
    assert repr(signature_of(order).added.without_defaults(*given)) == repr(sent)


def test_a_keyword_can_be_added_after_variable_arguments():
    hold = replicated(added={"gift": 2})(lambda _self, _user, *seats, gift=None: (seats, gift))
    arguments = ("ann", 1, None)
    assert signature_of(hold).added.without_defaults(arguments, {"gift": None}) == (arguments, {})


def test_each_version_has_its_own_parameters():
    added = signature_of(order).added
    assert added.earlier_signature(1).names == ["item"]
    assert added.earlier_signature(2).names == ["item", "count", "gift"]
    assert added.earlier_signature(3) is None


@pytest.mark.parametrize(
    ("parameters", "added", "problem"),
    [
        ("new=0", ["new"], "give each version"),
        ("new=0", {"typo": 2}, "not one of its parameters"),
        ("new=0", {"new": 1}, "whose version is 1"),
        ("new=0", {"new": "2"}, "whose version is '2'"),
        ("new", {"new": 2}, "needs a default"),
        ("new=([],)", {"new": 2}, "is mutable"),
        ("new=0, old=0", {"new": 2}, "put it last"),
        ("new=0, *rest", {"new": 2}, "put it last"),
        ("new=0, **rest", {"new": 2}, "accepts any name"),
    ],
)
def test_a_mark_that_cannot_work_is_refused(parameters, added, problem):
    with pytest.raises(TypeError, match=problem):
        replicated(added=added)(eval(f"lambda self, {parameters}: None"))


def test_a_new_parameter_needs_a_version():
    with pytest.raises(ConfigError, match="give the class version = 2"):
        solo(state_machine=type("Hall", (CouponHall,), {"version": 1})())


RELEASE = """
from dataclasses import dataclass, field
from typing import Annotated
from raft_py import replicated
{header}
    seat: int
{fields}

class Hall:
    version = {version}

    def __init__(self):
        self.bookings = []
        self.field = {field!r}

    def run_version(self, version):
        for booking in self.bookings:
            booking.customer = booking.user
            booking.user = None
            getattr(booking, "model_fields_set", set()).discard("user")
        self.field = "customer"

    @replicated
    def hold(self, name):
        self.bookings.append(Booking(seat=len(self.bookings), **{{self.field: name}}))
        return self.bookings[0], self.bookings[-1]
"""
RECORDS = {
    "dataclass": (
        "@dataclass\nclass Booking:",
        '    {}: str | None = field(default=None, metadata={{"raft_py": "added"}})',
    ),
    "pydantic": (
        "from pydantic import BaseModel\nclass Booking(BaseModel):",
        '    {}: Annotated[str | None, "raft_py:added"] = None',
    ),
}


@pytest.mark.parametrize("record", [full("dataclass"), full("pydantic")])
def test_a_field_of_a_result_is_renamed_in_two_releases(raft_cluster, tmp_path, caplog, monkeypatch, record):
    def release(name, fields, version, field):
        module = types.ModuleType(name)
        monkeypatch.setitem(sys.modules, name, module)
        exec(
            RELEASE.format(header=header, fields="\n".join(fields), version=version, field=field),
            vars(module),
        )
        return {"hall": module.Hall}

    def hold_on_each_node():
        for objects in cluster.shared:
            objects["hall"].hold("ann")

    require_packages("pydantic")
    header, marked = RECORDS[record]
    first = release("first", ["    user: str"], 1, "user")
    second = release("second", [marked.format("user"), marked.format("customer")], 2, "user")
    third = release("third", [marked.format("customer")], 2, "customer")
    cluster = raft_cluster(shared=first, data_dir=tmp_path, request_timeout=TIMEOUT)
    hold_on_each_node()
    for classes in (second, third):
        for position in range(3):
            cluster.restart(position, shared=classes)
            hold_on_each_node()
        cluster[0].snapshot()
    for objects in cluster.shared:
        bookings = [vars(booking) for booking in latest(objects["hall"]).bookings]
        assert bookings == [{"seat": seat, "customer": "ann"} for seat in range(21)]
    assert "no longer a field" not in caplog.text
    assert_nothing_halted(cluster, caplog)

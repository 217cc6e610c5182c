"""Models round-trip or are refused, and `model=` works wherever values are returned."""

import asyncio
import random
import threading
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any

import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    Field,
    PlainSerializer,
    RootModel,
    SecretBytes,
    SecretStr,
    create_model,
)
from raft_harness import TIMEOUT
from raft_harness.python_binding import solo
from raft_py import AsyncElection, AsyncRaftClient, BadRequestError, Election, Key, Prefix, Queue, RaftNode


@dataclass
class Point:
    x: int = 0


@dataclass
class Point2(Point):
    y: int = 0


class Aliased(BaseModel, extra="forbid"):
    written: int = Field(0, serialization_alias="Written")
    read: int = Field(0, validation_alias="Read")
    either: int = Field(0, validation_alias=AliasChoices("a", "b"))


ALIASED = Aliased(written=1, Read=2, b=3)


def model(hint: Any, value: Any, field: Any = ...) -> BaseModel:
    return create_model("Box", field=(hint, field)).model_construct(field=value)


def record(hint: Any, value: Any) -> Any:
    return make_dataclass("Box", [("field", hint)])(value)


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.mark.parametrize(
    "value",
    [
        ALIASED,
        model(dict[str, list[Aliased | None]], {"k": [ALIASED, None]}),
        model(tuple[Decimal, set[int], datetime, bytes], (Decimal("1.10"), {1, 2}, datetime.now(UTC), b"x")),
        model(Annotated[SecretStr, PlainSerializer(lambda it: it.get_secret_value())], SecretStr("hunter2")),
        model(dict[int, float], {1: 2}),
        model(int, 0, Field(0, exclude=True)),
        RootModel[list[int]]([1]),
        record(Aliased, ALIASED),
        record(Point | Point2, Point2(1, 2)),
        record(list[Point] | list[Point2], [Point2(1, 2)]),
    ],
)
def test_a_model_round_trips(node: RaftNode, value: Any) -> None:
    node["value"] = value
    assert node.get("value", model=type(value)) == value


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (model(SecretStr, SecretStr("hunter2")), "Box.field would be stored as asterisks"),
        ({"k": [record(Any, model(SecretStr, SecretStr("hunter2")))]}, "asterisks"),
        (model(list[SecretBytes], [SecretBytes(b"hunter2")]), r"Box.field\[0\] .* asterisks"),
        (model(int, 1, Field(0, exclude=True)), "another value"),
        (model(int, 1, Field(0, validation_alias=AliasPath("a", 0))), "another value"),
        (model(Annotated[int, AfterValidator(lambda n: n + 1)], 1), "another value"),
        (model(Any, date(2020, 1, 2)), "is a date, but would be read as a str"),
        ([record(Any, (1,))], r'value\[0\]\["field"\] is a tuple'),
    ],
)
def test_a_model_that_would_change_is_refused(node: RaftNode, value: Any, why: str) -> None:
    for write in (lambda it: node.set("refused", it), Key("refused").set, Queue(node, "refused").put):
        with pytest.raises(BadRequestError, match=why) as caught:
            write(value)
        assert "hunter2" not in str(caught.value)
    assert node.keys("refused") == []


@pytest.mark.parametrize(
    ("value", "field", "why"),
    [
        (record(Point, Point2(1, 2)), {"x": 1, "y": 2}, "is a Point2, but would be read as a Point"),
        (record(int, "text"), "text", "could not be read back"),
        (record(str, None), None, "could not be read back"),
    ],
)
def test_a_mistyped_dataclass_is_stored_with_one_warning(
    node: RaftNode, caplog: pytest.LogCaptureFixture, value: Any, field: Any, why: str
) -> None:
    for _ in range(2):
        node["mistyped"] = value
    assert node["mistyped"] == {"field": field}
    assert sum(why in message for message in caplog.messages) == 1


def test_only_the_first_dataclasses_of_a_value_are_read_back(node: RaftNode) -> None:
    created: list[int] = []
    kind = make_dataclass("Box", [("point", Point)], namespace={"__post_init__": lambda _: created.append(1)})
    boxes = [kind(Point(n)) for n in range(100)]
    for _ in range(2):
        created.clear()
        node["boxes"] = boxes
        assert len(created) == 16
    assert node["boxes"] == [{"point": {"x": n}} for n in range(100)]


@pytest.mark.parametrize("wrap", [lambda it: it, make_dataclass("Box", [("field", Any)])])
def test_every_pydantic_model_of_a_value_is_read_back(node: RaftNode, wrap: Any) -> None:
    secret = model(SecretStr, SecretStr("hunter2"))
    with pytest.raises(BadRequestError, match="asterisks"):
        node["refused"] = [wrap(type(secret)(field=""))] * 100 + [wrap(secret)]


def test_identity_and_private_attributes_are_not_compared(node: RaftNode) -> None:
    class Private(Aliased):
        _cached: int = 0

    private = Private(written=1)
    private._cached = 5
    node["value"] = [private, make_dataclass("Box", ["x"], eq=False)(1)]
    assert node["value"] == [{"Written": 1, "read": 0, "either": 0}, {"x": 1}]


def test_a_dataclass_ignores_added_fields_but_not_another_type(node: RaftNode) -> None:
    node["newer"], node["other"] = Point2(1, 2), ALIASED
    assert node.get("newer", model=Point) == Point(1)
    with pytest.raises(ValueError, match="expected the fields"):
        node.get("other", model=Point)


def test_every_read_takes_a_model(node: RaftNode) -> None:
    async def read() -> list[Point]:
        async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
            return [
                (await client.item("p/a", model=Point)).value,
                (await anext(client.items("p/", model=Point))).value,
                (await anext(await client.watch("p/", since=revision - 1, model=Point))).value,
                await AsyncElection(client, "e").leader(model=Point),
            ]

    election = Election(node, "e", TIMEOUT)
    election.campaign(Point(1))
    revision = node.set("p/a", Point(1))
    one, [other] = node.txn([], [Key("p/a").get(model=Point), Prefix("p/").get(model=Point)]).results
    found = [one.value, other.value, node.item("p/a", model=Point).value, election.leader(model=Point)]
    assert found == asyncio.run(read()) == [Point(1)] * 4
    assert dict(node.items("p/", model=Point)) == {"p/a": Point(1)}
    assert (dict(node.items("p/")), dict(node.items("none/"))) == ({"p/a": {"x": 1}}, {})
    election.resign()


def test_a_watch_continues_after_a_value_that_does_not_match(node: RaftNode) -> None:
    with node.watch("w/", previous=True, model=Point) as watch:
        node.txn([], [Key("w/a").set("text"), Key("w/b").set(Point(1))])
        del node["w/b"]
        with pytest.raises(ValueError, match="'w/a' as Point"):
            next(watch)
        written, deleted = next(watch), next(watch)
        assert (written.value, deleted.value, deleted.previous.value) == (Point(1), None, Point(1))


@dataclass
class Price:
    amount: int

    def __post_init__(self) -> None:
        self.amount *= 100


@dataclass
class Trail:
    steps: list[str]

    def __post_init__(self) -> None:
        self.steps.append("created")


@dataclass
class Normalized:
    email: str
    tags: list[int]

    def __post_init__(self) -> None:
        self.email = self.email.lower()
        self.tags.sort()


@dataclass
class Prices:
    amounts: list[int]

    def __post_init__(self) -> None:
        self.amounts = [it * 100 for it in self.amounts]


class Offer(BaseModel):
    price: float


@dataclass
class Cart:
    offers: list[Offer]

    def __post_init__(self) -> None:
        for it in self.offers:
            it.price = round(it.price * 100)


_SHUFFLER = random.Random(1)


@dataclass
class Deck:
    cards: list[int]

    def __post_init__(self) -> None:
        _SHUFFLER.shuffle(self.cards)


@pytest.mark.parametrize(
    "value", [Price(3), Trail([]), Prices([3]), Cart([Offer(price=5.5)]), Deck(list(range(52)))]
)
def test_a_field_that_changes_at_each_read_keeps_its_stored_value(node: RaftNode, value: Any) -> None:
    node["it"] = value
    assert node.get("it", model=type(value)) == value


@dataclass
class Taxed(Price):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.tax = self.amount // 5


class Summed(Prices):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.total = sum(self.amounts)


@pytest.mark.parametrize("value", [Taxed(3), Summed([3])])
def test_such_a_field_is_refused_if_the_dataclass_computes_attributes(node: RaftNode, value: Any) -> None:
    node["it"] = value
    with pytest.raises(ValueError, match=r"__post_init__ changes amounts? at each call"):
        node.get("it", model=type(value))


def test_a_dataclass_can_normalize_its_fields(node: RaftNode) -> None:
    node["it"] = {"email": "Ann@example.com", "tags": [2, 1]}
    assert vars(node.get("it", model=Normalized)) == {"email": "ann@example.com", "tags": [1, 2]}


@dataclass
class Unordered:
    members: list[int]
    weights: dict[str, float]
    letters: str = "abc"
    share: float = 0.7

    def __post_init__(self) -> None:
        self.letters = self.letters[::-1]  # As the order of a set can differ.
        self.share = self.share * 3 / 3 + 1e-15
        self.members = list(set(self.members))
        total = sum(self.weights.values())
        self.weights = {name: weight / total for name, weight in self.weights.items()}


class Counted(Unordered):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.size = len(self.members)


@pytest.mark.parametrize("kind", [Unordered, Counted])
def test_a_dataclass_can_reorder_and_round_its_fields(node: RaftNode, kind: Any) -> None:
    numbers = random.Random(1)
    for _ in range(50):
        written = kind(numbers.sample(range(1000), 4), {name: numbers.random() for name in "abcde"})
        node["it"] = written
        found = node.get("it", model=kind)
        assert (set(found.members), found.weights) == (set(written.members), pytest.approx(written.weights))


@dataclass(eq=False)
class Folder:
    children: list["Folder"]
    parent: Any = None

    def __post_init__(self) -> None:
        for child in self.children:
            child.parent = self
            child.siblings = self.children


@dataclass
class Guarded:
    point: Point

    def __post_init__(self) -> None:
        self.lock = threading.Lock()


def test_a_post_init_gets_records_that_cannot_be_compared(node: RaftNode) -> None:
    node["it"] = {"children": [{"children": [{"children": []}]}]}
    root = node.get("it", model=Folder)
    (child,) = root.children
    assert (child.parent, child.children[0].parent) == (root, child)
    assert child.siblings is root.children


def test_a_post_init_gets_records_that_cannot_be_copied(node: RaftNode) -> None:
    kind = make_dataclass("Box", [("content", Guarded)], namespace={"__post_init__": lambda _: None})
    node["it"] = written = kind(Guarded(Point(1)))
    assert node.get("it", model=kind) == written


@dataclass
class Bill:
    prices: list[Prices]

    def __post_init__(self) -> None:
        for it in self.prices:
            it.amounts.append(0)


def test_a_nested_field_that_changes_at_each_read_keeps_its_stored_value(node: RaftNode) -> None:
    node["it"] = written = Bill([Prices([3])])
    assert node.get("it", model=Bill) == written


@dataclass
class Step:
    weight: float
    following: Any = None


@dataclass
class Plan:
    steps: list[Step]
    options: dict[str, Any]

    def __post_init__(self) -> None:
        total = sum(it.weight for it in self.steps)
        for step, following in zip(self.steps, [*self.steps[1:], None], strict=True):
            step.weight /= total
            step.following = following
        self.options.update(all=self.options, lock=threading.Lock())


class CountedPlan(Plan):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.size = len(self.steps)


@pytest.mark.parametrize("kind", [Plan, CountedPlan])
def test_a_post_init_can_link_and_normalize_what_a_dictionary_has_stored(node: RaftNode, kind: Any) -> None:
    outer = make_dataclass("Box", [("plan", kind)], namespace={"__post_init__": lambda _: None})
    numbers = random.Random(1)
    for size in [5] * 20 + [1000]:
        node["it"] = {"plan": {"steps": [{"weight": numbers.random()} for _ in range(size)], "options": {}}}
        plan = node.get("it", model=outer).plan
        assert sum(it.weight for it in plan.steps) == pytest.approx(1)
        assert plan.steps[0].following is plan.steps[1]
        assert plan.options["all"] is plan.options


@dataclass
class Task:
    name: str
    weight: float

    def __post_init__(self) -> None:
        self.projects: set[Any] = set()
        self.before: list[Task] = []


@dataclass(eq=False)
class Project:
    tasks: list[Task]

    def __post_init__(self) -> None:
        total = sum(it.weight for it in self.tasks)
        for task in self.tasks:
            task.weight /= total
            task.projects.add(self)
            task.before.append(self.tasks[0])


def test_a_post_init_that_normalizes_links_its_parts_once(node: RaftNode) -> None:
    numbers = random.Random(1)
    for _ in range(20):
        tasks = [Task(name, numbers.random()) for name in "abcde"]
        node["new"] = {"tasks": [{"name": it.name, "weight": it.weight} for it in tasks]}
        node["normalized"] = Project(tasks)
        for key in ("new", "normalized"):
            project = node.get(key, model=Project)
            assert all(it.projects == {project} for it in project.tasks)
            assert [list(map(id, it.before)) for it in project.tasks] == [[id(project.tasks[0])]] * 5


@dataclass
class Position:
    number: int = 0
    invoice_id: str | None = None

    def __eq__(self, other: Any) -> bool:
        return self.number == other.number

    __hash__ = None


@dataclass
class Invoice:
    positions: list[Position]
    id: str | None = None

    def __post_init__(self) -> None:
        self.id = self.id or uuid.uuid4().hex
        for it in self.positions:
            it.invoice_id = self.id


class OwningInvoice(Invoice):
    def __post_init__(self) -> None:
        super().__post_init__()
        for it in self.positions:
            assert not hasattr(it, "invoice")
            it.invoice = self


class NumberingInvoice(Invoice):
    def __post_init__(self) -> None:
        for it in self.positions:
            it.number += 1
            it.invoice = self


@pytest.mark.parametrize("kind", [Invoice, OwningInvoice])
@pytest.mark.parametrize("stored", [{}, {"id": None}])
def test_a_post_init_can_pass_a_new_id_to_its_parts(node: RaftNode, kind: Any, stored: Any) -> None:
    node["it"] = {"positions": [{}], **stored}
    invoice = node.get("it", model=kind)
    assert invoice.positions[0].invoice_id == invoice.id


@pytest.mark.parametrize("position", [{}, {"invoice_id": ""}])
def test_a_post_init_that_only_fills_in_its_parts_runs_once(node: RaftNode, position: Any) -> None:
    numbers = iter("123")
    id_field = "id", str, field(init=False, default_factory=lambda: next(numbers))
    kind = make_dataclass("NumberedInvoice", [id_field], bases=(Invoice,))
    node["it"] = {"positions": [position]}
    invoices = [node.get("it", model=kind) for _ in range(3)]
    assert [it.id + it.positions[0].invoice_id for it in invoices] == ["11", "22", "33"]


@dataclass
class Connection:
    host: str
    timeout: Any = 30

    def __post_init__(self) -> None:
        self.host = self.host.rstrip("/")
        self.timeout = timedelta(seconds=self.timeout)


@pytest.mark.parametrize("stored", [{}, {"timeout": 0}])
def test_a_post_init_can_normalize_a_field_and_convert_a_default(node: RaftNode, stored: Any) -> None:
    node["it"] = {"host": "db/", **stored}
    assert node.get("it", model=Connection) == Connection("db", **stored)


@dataclass
class Ranking:
    tasks: list[Task]

    def __post_init__(self) -> None:
        self.tasks = sorted(self.tasks, key=lambda it: it.weight)[::-1]  # Each call reverses the ties.


def test_a_post_init_that_reorders_ties_still_sorts(node: RaftNode) -> None:
    node["it"] = written = Ranking([Task("a", 1), Task("b", 1)])
    assert node.get("it", model=Ranking) == written
    written.tasks.append(Task("c", 9))
    node["it"] = written
    assert node.get("it", model=Ranking).tasks[0].name == "c"


class LimitedPrices(Prices):
    def __post_init__(self) -> None:
        if self.amounts[0] > 100_000:
            raise ValueError("too much")
        self.amounts[0] *= 100


def test_a_list_is_not_converted_twice_if_a_third_conversion_fails(node: RaftNode) -> None:
    node["it"] = LimitedPrices([50])
    with pytest.raises(ValueError, match="too much"):
        node.get("it", model=LimitedPrices)


def test_a_part_that_keeps_its_stored_value_keeps_its_links_too(node: RaftNode) -> None:
    node["it"] = NumberingInvoice([Position()])
    invoice = node.get("it", model=NumberingInvoice)
    assert invoice.positions[0].number == 1
    assert invoice.positions[0].invoice is invoice


@dataclass
class Settings:
    values: dict[str, int]

    def __getattr__(self, name: str) -> int:
        return self.values[name]


def test_a_post_init_gets_records_that_forward_attributes(node: RaftNode) -> None:
    kind = make_dataclass("Box", [("content", Settings)], namespace={"__post_init__": lambda _: None})
    node["it"] = {"content": {"values": {"port": 1}}}
    assert node.get("it", model=kind).content.port == 1


def test_an_annotation_is_resolved_once_its_module_defines_the_name(node: RaftNode, monkeypatch: Any) -> None:
    @dataclass
    class Route:
        stops: list["Stop"]  # noqa: F821

    node["route"] = {"stops": [{"x": 1}]}
    assert node.get("route", model=Route) == Route([{"x": 1}])
    monkeypatch.setitem(globals(), "Stop", Point)
    assert node.get("route", model=Route) == Route([Point(1)])


def test_a_union_prefers_its_first_member_to_the_type_of_a_scalar(node: RaftNode) -> None:
    sku = RootModel[str]
    order = make_dataclass("Order", [("sku", sku | str), ("note", int | str | None)])
    node["order"] = {"sku": "a-1", "note": "1"}
    assert node.get("order", model=order) == order(sku("a-1"), "1")

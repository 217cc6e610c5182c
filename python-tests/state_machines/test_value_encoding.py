"""Commands, results and states as JSON: every value keeps its type, and equal states give equal bytes."""

import datetime as dt
import enum
import math
import os
import subprocess
import sys
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from raft_py._objects.class_registry import ClassRegistry
from raft_py._objects.codec import MAX_DEPTH, Codec, DecodeError


class Colour(enum.Enum):
    RED = (255, 0, 0)
    BLUE = "blue"


class Rank(enum.IntEnum):
    LOW = 1


class Right(enum.Flag):
    READ = enum.auto()
    WRITE = enum.auto()


@dataclass(frozen=True)
class Point:
    x: Any
    y: Any = 0


@dataclass
class Shape:
    colour: Colour
    points: list[Point] = field(default_factory=list)
    area: float = field(init=False, default=0.0)


class Machine:
    types = (Decimal,)  # an odd one does no harm


CODEC = Codec(ClassRegistry([Machine]))
BERLIN = dt.timezone(dt.timedelta(hours=1))
VALUES: list[Any] = [
    *(None, True, False, 0, -1, 2**70, -(10**5000), 1.5, -0.0, 1e300, math.inf, -math.inf),
    *("", 'é 🦀 \u0000 " \\', "half \ud800", b"", b"\x00\xff", [], [1, [2.0, None]], (), (1, (2,)), ((),)),
    *(set(), {1, 2}, {(1, "a"), (1, "b")}, frozenset({b"x"}), {frozenset({1}), frozenset()}),
    *({}, {"a": 1, "b": [2]}, {"b": 1, "a": 2}, {1: "int", "1": "str", None: 0, (1, 2): 3, 1.5: 4}),
    *({"$set": [1]}, {"$x": 1}, {"$": 1}, {"$a": 1, "$b": 2}, {"a": {"$dict": []}}, {"$error": 1}),
    *(dt.date(2026, 1, 2), dt.time(1, 2, 3, 4), dt.time(1, tzinfo=BERLIN), dt.timedelta(-1, 5, 7)),
    *(dt.datetime(2026, 1, 2, 3, 4), dt.datetime(2026, 1, 2, 3, 4, 5, 6, dt.UTC)),
    *(Decimal("1.10"), Decimal("-0"), Decimal("1E+5"), Decimal("Infinity"), UUID(int=7)),
    *(Colour.RED, Colour.BLUE, Rank.LOW, Right.READ, Right.READ | Right.WRITE, Right(0)),
    *(Point(1, (2, Point(b"", {1}))), Shape(Colour.RED, [Point(1, 2)]), {Point(1): Rank.LOW}),
]


def repeated(value: Any) -> Any:
    return CODEC.decode(CODEC.encode(value, "the value"))


@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
def test_a_value_round_trips(value: Any) -> None:
    found = repeated(value)
    assert found == value
    assert type(found) is type(value)
    if not isinstance(value, (set, frozenset, int)):
        assert repr(found) == repr(value), "the same types all the way down, in the same order"
    assert CODEC.encode(found, "it") == CODEC.encode(value, "it")


def test_nan() -> None:
    assert math.isnan(repeated([math.nan])[0])


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"op": "add", "n": [1, 2.5, None]}, '{"op":"add","n":[1,2.5,null]}'),
        ("é", '"é"'),
        (b"\x00\xff", '{"$base64":"AP8="}'),
        ((1,), '{"$tuple":[1]}'),
        ({1: 2}, '{"$dict":[[1,2]]}'),
        ({"$x": 1}, '{"$dict":[["$x",1]]}'),
        ({"b", "a"}, '{"$set":["a","b"]}'),
        (Point(1, 2), '{"$Point":{"x":1,"y":2}}'),
        (Colour.RED, '{"$Colour":"RED"}'),
        (math.inf, '{"$float":"inf"}'),
    ],
)
def test_the_text_is_that_of_the_manual(value: Any, text: str) -> None:
    assert CODEC.encode(value, "it").decode() == text


@pytest.mark.full
def test_equal_sets_give_equal_bytes_in_every_process() -> None:
    program = (
        "import sys; from raft_py._objects.codec import *;"
        "from raft_py._objects.class_registry import ClassRegistry;"
        "print(Codec(ClassRegistry([])).encode({str(n) for n in range(100)}, 'it').decode())"
    )
    printed = {
        subprocess.run(
            [sys.executable, "-c", program],
            env={**os.environ, "PYTHONHASHSEED": seed},
            check=True,
            capture_output=True,
        ).stdout
        for seed in ("1", "2", "3")
    }
    assert len(printed) == 1


def _local() -> Any:
    @dataclass
    class Local:
        x: int

    return Local(1)


def _endless() -> Any:
    endless: list[Any] = []
    endless.append(endless)
    return endless


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (object(), "the command has the type object, which nodes cannot send"),
        ([make_dataclass("Point", "x")(1)], r"\[0\] belongs to another class Point than .* defined again"),
        ({"a": [1, object()]}, r"the command\['a'\]\[1\] has the type object"),
        ({(1, object()): 1}, r"the command has a key that\[1\] has the type object"),
        (Point(1, bytearray()), r"the command\.y has the type bytearray"),
        ([_local()], r"\[0\] has the type .*Local, .* dataclasses and enums of the state machine's module"),
        ({"a": {5: [object()]}}, r"^the command\['a'\]\[5\]\[0\] has the type object, "),
        ({Point(1): object()}, r"^the command\[…\] has the type object, "),
        ({b"", (1, object()), (Machine(),)}, r"^the command has an element that\[0\] has the type Machine, "),
        (type("Text", (str,), {})("x"), "has the type .*Text"),
        (
            dt.datetime(2026, 1, 2, tzinfo=type("Zone", (dt.tzinfo,), {"utcoffset": lambda *_: None})()),
            "has a time zone of the type Zone, whose rules may differ",
        ),
        (_endless(), f"deeper than {MAX_DEPTH} levels, or contains itself"),
    ],
)
def test_what_cannot_be_sent(value: Any, why: str) -> None:
    with pytest.raises(TypeError, match=why):
        CODEC.encode(value, "the command")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "not JSON"),
        ("{", "not JSON"),
        ("\ufeff1", "not JSON"),
        ("NaN", "NaN is not JSON"),
        ("9" * 5000, "over 600 digits"),
        ("[" * 5000 + "]" * 5000, f"deeper than {MAX_DEPTH}"),
        ('{"$Nobody": {}}', "unknown type"),
        ('{"$error": {}}', "unknown type"),
        ('{"$Point": {}}', "not valid"),
        ('{"$Point": {"x": 1, "z": 1}}', "not valid"),
        ('{"$Point": 5}', "not valid"),
        ('{"$Colour": "GREEN"}', "not valid"),
        ('{"$Right": "READ"}', "not valid"),
        ('{"$set": 5}', "not valid"),
        ('{"$set": [[1]]}', "not valid"),
        ('{"$dict": [1]}', "not valid"),
        ('{"$base64": "AP8"}', "not valid"),
        ('{"$uuid": 5}', "not valid"),
        ('{"$decimal": "1_0"}', "not valid"),
        ('{"$datetime": "20260102"}', "not valid"),
        ('{"$timedelta": ["x"]}', "not valid"),
        ('{"$timedelta": [1e300]}', "not valid"),
    ],
    ids=lambda text: text[:20],
)
def test_what_cannot_be_read(text: str, why: str) -> None:
    with pytest.raises(DecodeError, match=why):
        CODEC.decode(text.encode())


def test_a_string_may_contain_many_brackets_and_digits() -> None:
    for text in ("[" * 5000, "9" * 5000, '\\"[' * 300):
        assert repeated([text]) == [text]


def test_a_client_may_leave_out_what_has_a_default() -> None:
    assert CODEC.decode(b'{"$Point": {"x": 1}}') == Point(1, 0)
    assert CODEC.decode(b'{"$Shape": {"colour": {"$Colour": "RED"}}}') == Shape(Colour.RED)

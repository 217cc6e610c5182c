"""Random values and random texts for the codec of Python objects."""

import datetime as dt
import enum
import random
import struct
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any
from uuid import UUID

from pydantic import BaseModel, ConfigDict, PrivateAttr

ADDED = {"raft_py": "added"}


class Colour(enum.Enum):
    RED = (255, 0, 0)


class Right(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True)
class Point:
    x: Any
    y: Any = field(default=1, metadata=ADDED)


@dataclass
class Job:
    tags: Any = field(default_factory=list, metadata=ADDED)
    item: Any = None


class Model(BaseModel):
    model_config = ConfigDict(extra="allow")
    item: Any = None
    _cache: Any = PrivateAttr(default=None)


class Owner:
    """Stands for a state machine, whose module has the classes."""


CHARACTERS = [*'ab$"\\/[{09 \n\t\x00\x08\x0c\x1f\x7f\x80é\u2028\uffff🦀', "\ud800", "\udc00"]
SCALARS = [
    *(None, True, False, 0, -1, 2**63 - 1, 2**63, -(2**63) - 1, 10**600 - 1, 10**600, -(10**600)),
    *(-0.0, 1e16, 1e-5, float("inf"), float("nan"), b"", b"\x00\xff", Decimal("1.10"), UUID(int=7)),
    *(
        dt.date(2026, 1, 2),
        dt.time(1, 2),
        dt.datetime(2026, 1, 2, tzinfo=dt.timezone(dt.timedelta(hours=1))),
        dt.timedelta(-1, 5),
    ),
    *(Colour.RED, Right.READ | Right.WRITE, "$set", "$", ""),
]
UNSUPPORTED = [object(), type("Text", (str,), {})("x"), 1j]
TOKENS = [
    *(bytes([byte]) for byte in b'[]{},:"\\ \t\n\r\x00\x0b\x1f\x7f\x80\xff-+.eE019$'),
    *(b"null", b"true", b"false", b"NaN", b"Infinity", b"-Infinity", b"1e999", b"-0", b"\xef\xbb\xbf"),
    *(rb"\u0024", rb"\ud800", rb"\uDC00", rb"\u+123", rb"\u12", rb"\/", rb"\x", b"\\\n", b"\xed\xa0\x80"),
    *(
        b'{"$set":',
        b'{"$dict":',
        b'{"$Job":',
        b'{"$Point":{',
        b'{"$nobody":1}',
        b'"$tuple":[],',
        b'"item":1,',
    ),
    *(b"[" * 100, b"[" * 200, b"]" * 200, b"9" * 300, b"9" * 601, b" " * 200),
]


class Values:
    """Makes values in which some containers occur several times."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._reusable: list[Any] = []

    def scalar(self) -> Any:
        chance = self._chance
        kind = chance.random()
        if kind < 0.01:
            return chance.choice(UNSUPPORTED)
        if kind < 0.1:
            return struct.unpack("d", chance.randbytes(8))[0]
        return (
            self.text() if kind < 0.4 else chance.randint(-9, 999) if kind < 0.6 else chance.choice(SCALARS)
        )

    def text(self) -> str:
        alphabet = CHARACTERS if self._chance.random() < 0.2 else CHARACTERS[:-2]
        return "".join(self._chance.choices(alphabet, k=self._chance.randrange(5)))

    def hashable(self, depth: int) -> Any:
        if depth <= 0 or self._chance.random() < 0.7:
            return self.scalar()
        items = [self.hashable(depth - 1) for _ in range(self._chance.randrange(3))]
        return self._chance.choice([tuple, frozenset, lambda items: Point(tuple(items))])(items)

    def value(self, depth: int = 4) -> Any:
        chance = self._chance
        if depth <= 0 or chance.random() < 0.25:
            return self.scalar()
        if self._reusable and chance.random() < 0.15:
            return chance.choice(self._reusable)
        made = self._container([self.value(depth - 1) for _ in range(chance.randrange(4))], depth)
        if chance.random() < 0.3:
            self._reusable.append(made)
        return made

    def _container(self, items: list[Any], depth: int) -> Any:
        chance = self._chance
        names = {self.text(): item for item in items}
        pairs = {self.hashable(depth - 1): item for item in items}
        common = [list(items), tuple(items), names, pairs, set(pairs), frozenset(pairs), Job(*items[:2])]
        if chance.random() < 0.9:
            return chance.choice([*common, Point(*(items[:2] or [0]))])
        model = Model(**dict(zip(["item", "more"], items)))  # noqa: B905
        model._cache = items[-1:]
        factory = chance.choice([None, list, lambda: deque(maxlen=3)])
        collections = [
            deque(items, chance.choice([None, 5])),
            OrderedDict(pairs),
            defaultdict(factory, names),
        ]
        return chance.choice([*collections, Counter(dict.fromkeys(pairs, 1)), model])


def mutate(text: bytes, chance: random.Random) -> bytes:
    """Inserts, replaces, removes or repeats a few parts of a text."""
    for _ in range(chance.randint(1, 3)):
        start = chance.randint(0, len(text))
        end = start + chance.choice([0, 0, 1, 1, 5, len(text)])
        new = chance.choice([b"", text[start:end] * 2, *chance.choices(TOKENS, k=4)])
        text = text[:start] + new + text[end:]
    return text

"""Generates the classes and the state of a replicated object from a seed, and describes states exactly."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import inspect
import itertools
import random
import re
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any, NamedTuple

import pydantic
from raft_py import replicated
from raft_py.batteries import ReplDict, ReplPriorityQueue, ReplQueue, ReplSet


class Colour(enum.Enum):
    RED = 1
    BLUE = 2


class Tally:
    """A plain class."""

    def __init__(self) -> None:
        self.value: Any = 0


class Position(NamedTuple):
    """No snapshot can contain it."""

    offset: int


class Cents:
    """A descriptor that converts what it is given."""

    def __get__(self, record: Any, kind: type) -> int:
        return 0 if record is None else record._cents

    def __set__(self, record: Any, value: int) -> None:
        vars(record)["_cents"] = value * 100


class Slotted:
    __slots__ = ("inherited",)


class Model(pydantic.BaseModel, extra="allow"):
    number: int
    content: Any = None
    _private: Any = None


_SCALARS = (
    *(None, True, 0, 2**70, -0.0, "", "$a", b"\0", Decimal("1.10"), Colour.RED),
    datetime(2026, 11, 1, 1, 30, fold=1),
    datetime(2027, 1, 6, tzinfo=timezone(timedelta(0))),
    datetime(2027, 1, 6, tzinfo=timezone(timedelta(hours=1), "CET")),
)
_UNDECLARED_ONLY = (Fraction(1, 3), Path("a/b"), re.compile("a", re.IGNORECASE))
_RECORD_BASES = (object,) * 6 + (Slotted, list, dict, set, deque, OrderedDict, Exception)
_OWNER_BASES = (object, object, dict, list, ReplDict, ReplQueue, ReplPriorityQueue, ReplSet)
_OWNER_ATTRIBUTES = ("first", "second", "tally", "ids", "position")


class GeneratedState:
    """A class, and the one command that fills an object of it."""

    def __init__(self, seed: int) -> None:
        self._chance = random.Random(seed)
        self.values: list[Any] = []
        """What the command has generated."""
        self._records: list[Any] = []
        self._keys: list[Any] = []
        self._kinds = [self._record_class(f"Record{number}") for number in range(3)]
        self.types = (*self._kinds, Colour, Model, Tally)
        self.is_supported = True
        """False once the command has stored a value that no snapshot can contain."""
        self.kind = self._owner_class()

    def _happens(self, probability: float) -> bool:
        return self._chance.random() < probability

    def _record_class(self, name: str) -> type:
        members: dict[str, Any] = {}
        fields: list[Any] = [("number", int), ("content", Any)]
        if self._happens(0.15):
            fields.append(("price", int, Cents()))
        if is_keyed := self._happens(0.15):
            members["__hash__"] = lambda it: hash(it.number)
        return dataclasses.make_dataclass(
            name,
            fields,
            bases=(self._chance.choice(_RECORD_BASES),),
            namespace=members,
            eq=is_keyed or self._happens(0.6),
            frozen=self._happens(0.2),
        )

    def _owner_class(self) -> type:
        base: Any = self._chance.choice(_OWNER_BASES)
        has_slots = base in (object, dict, list) and self._happens(0.5)
        has_helpers = has_slots or base in (ReplQueue, ReplPriorityQueue, ReplSet)

        def initialize(owner: Any) -> None:
            base.__init__(owner)
            owner.first = []
            owner.second = {"nested": []}
            owner.tally = Tally() if has_helpers else None
            owner.ids = itertools.count() if has_helpers else None
            owner.position = Position(0) if has_helpers else None

        def fill(owner: Any) -> None:
            self._fill(owner)

        members = {
            "__init__": initialize,
            "__module__": __name__,
            "fill": replicated(fill),
            "types": self._kinds,
        }
        if has_slots:
            members["__slots__"] = (*_OWNER_ATTRIBUTES, "__weakref__")
        return type("Owner", (base,), members)

    def _value(self) -> Any:
        return self._chance.choice(self.values if self._happens(0.7) else _SCALARS)

    def _key(self) -> Any:
        return self._chance.choice(self._keys) if self._keys and self._happens(0.6) else self._chance.random()

    def _new_container(self) -> Any:
        items = [self._value() for _ in range(self._chance.randrange(3))]
        pairs = {self._key(): it for it in items}
        if self._happens(0.03):
            pairs[float("nan")] = self._value()
        sequences = (items, tuple(items), deque(items, maxlen=5), set(pairs), frozenset(pairs))
        return self._chance.choice(
            (*sequences, pairs, OrderedDict(pairs), Counter(pairs), defaultdict(list, pairs))
        )

    def _new_record(self) -> Any:
        number = len(self._records)
        if self._happens(0.1):
            model = Model(number=number, content=self._value(), more=self._value())
            model._private = self._value()
            return model
        kind = self._chance.choice(self._kinds)
        record = kind(number, self._value(), *([3] if hasattr(kind, "price") else []))
        self._records.append(record)
        is_hashed_by_content = kind.__dataclass_params__.frozen and kind.__dataclass_params__.eq
        if not isinstance(record, (list, dict, set, deque)) and not is_hashed_by_content and kind.__hash__:
            self._keys.append(record)
        return record

    def _undeclared_value(self, owner: Any) -> Any:
        if self._happens(0.03):
            self.is_supported = False
            return self._chance.choice([1j, [object()], len])
        tally = Tally()
        tally.value = self._value()
        others = (owner, tally, owner.tally, self._chance.choice(self._records), *_UNDECLARED_ONLY)
        return self._value() if self._happens(0.6) else self._chance.choice(others)

    def _extend(self, record: Any, owner: Any) -> None:
        """Gives a record what its fields do not show."""
        if self._happens(0.25):
            vars(record)["undeclared"] = self._undeclared_value(owner)
        if isinstance(record, Slotted):
            object.__setattr__(record, "inherited", self._undeclared_value(owner))
        elif isinstance(record, (list, deque)):
            record.append(self._undeclared_value(owner))
        elif isinstance(record, dict):
            record[self._key()] = self._undeclared_value(owner)
        elif isinstance(record, set):
            record.add(self._key())

    def _fill(self, owner: Any) -> None:
        self.values = [owner.first, owner.second["nested"]]
        for _ in range(self._chance.randrange(1, 10)):
            self.values.append(self._new_record() if self._happens(0.5) else self._new_container())
        for record in self._records:
            self._extend(record, owner)
        for value in self.values[-3:]:
            self._add_item(owner, value)
        if self._happens(0.5):
            owner.first = self.values[-1]
        if self._happens(0.5):
            owner.second["new"] = self._value()
        elif self._happens(0.2):
            del owner.second
        self._change_helpers(owner)

    def _change_helpers(self, owner: Any) -> None:
        if owner.tally and self._happens(0.4):
            owner.tally.value = self._value()
        if owner.ids and self._happens(0.3):
            next(owner.ids)
        if owner.position and self._happens(0.05):
            self.is_supported = False
            owner.position = Position(1)
        elif owner.position and self._happens(0.1):
            owner.position = self._value()

    def _add_item(self, owner: Any, value: Any) -> None:
        if isinstance(owner, (dict, ReplDict)):
            owner[self._key()] = value
        elif isinstance(owner, list):
            owner.append(value)
        elif isinstance(owner, ReplSet):
            owner.add(self._key())
        elif isinstance(owner, (ReplQueue, ReplPriorityQueue)):
            owner.put((self._chance.random(), value))


def describe(value: Any, seen: dict[int, tuple[int, Any]]) -> Any:
    """Returns all that a program can tell of a value: its types, its content, and which parts are shared."""
    kind = type(value)
    options = getattr(kind, "__dataclass_params__", None)
    if kind in (tuple, frozenset):
        return kind.__name__, _describe_items(value, seen)
    if (
        not isinstance(value, (list, dict, set, deque, Tally, Model))
        and not options
        and kind.__name__ != "Owner"
    ):
        return repr(value)
    if id(value) in seen:
        return "the same as", seen[id(value)][0]
    attributes = _attributes(value)
    # A frozen record that is only its fields is a value, like a tuple.
    is_value = options and options.frozen and options.eq and kind.__base__ is object and len(attributes) == 2
    if not is_value:
        seen[id(value)] = (len(seen), value)
    described = [(name, describe(attributes[name], seen)) for name in sorted(attributes)]
    name = "defaultdict" if isinstance(value, defaultdict) else kind.__name__
    return name, described, _describe_items(value, seen)


def _attributes(value: Any) -> dict[str, Any]:
    found = dict(getattr(value, "__dict__", {}))
    for name in dir(type(value)):
        if inspect.ismemberdescriptor(getattr(type(value), name, None)) and name != "default_factory":
            with contextlib.suppress(AttributeError):
                found[name] = getattr(value, name)
    return found | {name: getattr(value, name) for name in ("maxlen", "args") if hasattr(value, name)}


def _describe_items(value: Any, seen: dict[int, tuple[int, Any]]) -> list[Any]:
    if isinstance(value, dict):
        return [(describe(key, seen), describe(it, seen)) for key, it in value.items()]
    if isinstance(value, (set, frozenset)):
        return [describe(it, seen) for it in sorted(value, key=lambda it: repr(getattr(it, "number", it)))]
    return [describe(it, seen) for it in value] if isinstance(value, (list, tuple, deque)) else []

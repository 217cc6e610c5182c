"""Encodes commands, results and states as JSON, and keeps their types.

Plain JSON values stay as they are. Each other type is an object with one key that begins with `$`, such as
`{"$tuple": [1, 2]}`. A dictionary that looks like that, or whose keys are not all strings, is written as
`{"$dict": [[key, value], …]}`. So every value has exactly one encoding, and equal states give equal bytes.

Nodes can run different versions of Python, but must refuse the same input. So the checks here do not depend
on what a parser of the standard library accepts, and their messages are fixed.
"""

from __future__ import annotations

import base64
import itertools
import json
import math
import re
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from raft_py._log import warn_in_background
from raft_py._models import is_pydantic
from raft_py._objects.class_registry import (
    ClassRegistry,
    SchemaMismatch,
    added_fields,
    fields_of,
    model_state,
    undeclared_attributes,
)

MAX_DEPTH = 200
"""How deeply the JSON of a command or a result can be nested."""
# Python refuses to print or read longer integers, and programs can change that limit.
_MAX_DIGITS = 600
_MAX_PLAIN_INT: int = 10**_MAX_DIGITS

_STRING = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"')
# Translates brackets to the signed bytes 1 and -1.
_DEPTH_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NO_BRACKETS = bytes(byte for byte in range(256) if byte not in b"[{]}")
_LONG_NUMBER = re.compile(rb"[0-9]{%d}" % (_MAX_DIGITS + 1))

_encoder = json.JSONEncoder(ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":"))
_ascii_encoder = json.JSONEncoder(check_circular=False, allow_nan=False, separators=(",", ":"))


class DecodeError(ValueError):
    """Data that is not the encoding of any value. The text can be a command's result, so it must be the same
    on all nodes and in all releases."""

    mismatch = ""
    """Which class does not match, and why. This may differ between nodes."""


class Placeholder:
    """Is encoded as the value that it stands for."""

    __slots__ = ()

    def _raft_value(self) -> Any:
        raise NotImplementedError


def _check_time_zone(value: datetime | time, text: str) -> str:
    if value.tzinfo is None or type(value.tzinfo) is timezone:
        return text
    raise TypeError(
        f"has a time zone of the type {type(value.tzinfo).__name__}, whose rules may differ between "
        "machines: convert it with .astimezone(timezone.utc)"
    )


def _read_base64(text: str) -> bytes:
    return base64.b64decode(text, validate=True)


# The types whose encoding is a string. A string is accepted only if it is the one that the type writes.
_STRING_ENCODINGS: dict[type, tuple[str, Callable[[Any], str], Callable[[str], Any]]] = {
    bytes: ("$base64", lambda value: base64.b64encode(value).decode(), _read_base64),
    datetime: ("$datetime", lambda value: _check_time_zone(value, value.isoformat()), datetime.fromisoformat),
    date: ("$date", date.isoformat, date.fromisoformat),
    time: ("$time", lambda value: _check_time_zone(value, value.isoformat()), time.fromisoformat),
    Decimal: ("$decimal", str, Decimal),
    UUID: ("$uuid", str, UUID),
    float: ("$float", repr, float),  # JSON has no nan and no inf
    int: ("$int", hex, lambda text: int(text, 16)),  # only large ones
}
_STRING_DECODERS = {tag: (write, read) for tag, write, read in _STRING_ENCODINGS.values()}
_LIST_DECODERS: dict[str, Callable[[Any], Any]] = {
    "$tuple": tuple,
    "$set": set,
    "$frozenset": frozenset,
    "$dict": dict,
    "$timedelta": lambda parts: timedelta(*parts),
}
# The last one marks an exception in a result, which `raft_py._objects.machine_protocol` reads.
_RESERVED = {*_STRING_DECODERS, *_LIST_DECODERS, "$error"}

_SUPPORTED_TYPES = (
    "None, bool, int, float, str, bytes, list, tuple, set, frozenset, dict, datetime, date, time, timedelta, "
    "Decimal, UUID, and the dataclasses and enums of the state machine's module or of its `types`"
)


class Codec:
    """Encodes and decodes values. `classes` contains the dataclasses and enums."""

    def __init__(self, classes: ClassRegistry) -> None:
        self.is_strict = False
        """Whether to refuse dataclasses with attributes that they do not declare."""
        self._classes = classes
        self._list_decoders = dict(_LIST_DECODERS)
        self._decoder = json.JSONDecoder(object_hook=self._read_object, parse_constant=_refuse_constant)
        self._writers: dict[Any, Callable[[Any], Any]] = {
            int: _plain_int,
            float: lambda value: value if math.isfinite(value) else {"$float": repr(value)},
            list: lambda value: [self.plain(item) for item in value],
            dict: self._plain_dict,
            tuple: lambda value: {"$tuple": [self.plain(item) for item in value]},
            set: lambda value: {"$set": self._sorted(value)},
            frozenset: lambda value: {"$frozenset": self._sorted(value)},
            timedelta: lambda value: {"$timedelta": [value.days, value.seconds, value.microseconds]},
        }

    def write_as(self, kind: type, convert: Callable[[Any], Any]) -> None:
        """Encodes the values of a type as what they convert to. They are decoded as that too."""
        self._writers[kind] = lambda value: self.plain(convert(value))

    def encode(self, value: Any, what: str, *, is_state: bool = False) -> bytes:
        """Encodes a value. `what` names it in messages. A state can be nested more deeply than others.

        Raises:
            TypeError: the value, or a part of it, has a type that cannot be encoded. The message is the same
            on every node, because it can be a command's result.
        """
        if value is None:
            return b"null"
        try:
            data = _to_bytes(self.plain(value))
            is_deep = not is_state and _may_be_deep(data) and _is_deep(_STRING.sub(b"", data))
        except RecursionError:
            is_deep = True
        except TypeError:
            raise TypeError(what + self._describe_unencodable(value)) from None
        if is_deep:
            raise TypeError(f"{what} is nested deeper than {MAX_DEPTH} levels, or contains itself")
        return data

    def decode(self, data: bytes, *, is_state: bool = False) -> Any:
        """Decodes a value. Only a state, which a node has written itself, is not checked for long numbers and
        deep nesting.

        Raises:
            Unreadable: the data is not valid. The message is the same on every node.
        """
        if not is_state and len(data) > MAX_DEPTH:
            structure = _STRING.sub(b"", data)
            if _may_be_deep(structure) and _is_deep(structure):
                raise DecodeError(f"it is nested deeper than {MAX_DEPTH} levels")
            if _LONG_NUMBER.search(structure):
                raise DecodeError(f'it has a number with over {_MAX_DIGITS} digits: write {{"$int": "0x…"}}')
        try:
            return self._decoder.decode(data.decode())
        except DecodeError as error:
            if is_state and error.mismatch:
                raise DecodeError(f"{error}: {error.mismatch}") from None
            raise
        except ValueError:
            raise DecodeError("it is not JSON in UTF-8") from None

    def plain(self, value: Any) -> Any:
        """Converts a value to what `json` writes. Raises TypeError without the name of the value."""
        kind = type(value)
        if kind is str or kind is bool or value is None:
            return value
        write: Callable[[Any], Any] = self._writers.get(kind, self._plain_other)
        return write(value)

    def _plain_other(self, value: Any) -> Any:
        return (
            self.plain(value._raft_value()) if isinstance(value, Placeholder) else self._plain_object(value)
        )

    def _plain_dict(self, value: dict[Any, Any]) -> dict[str, Any]:
        has_names = set(map(type, value)) <= {str}
        if has_names and (len(value) != 1 or not next(iter(value)).startswith("$")):
            return {key: self.plain(item) for key, item in value.items()}
        return {"$dict": [[self.plain(key), self.plain(item)] for key, item in value.items()]}

    def _sorted(self, value: Iterable[Any]) -> list[Any]:
        """Sets with the same elements can iterate in different orders."""
        return sorted(map(self.plain, value), key=_encoder.encode)

    def _plain_object(self, value: Any) -> dict[str, Any]:
        kind: Any = type(value)
        if kind in _STRING_ENCODINGS:
            tag, write, _ = _STRING_ENCODINGS[kind]
            return {tag: write(value)}
        name = self._classes.name_of(kind)
        if name is None and self._classes.find(kind.__name__) is not None:
            raise TypeError(
                f"belongs to another class {kind.__name__} than the one that the state machine has: if the "
                "class was defined again, as in a notebook, make a new node or client"
            )
        if name is None:
            raise TypeError(
                f"has the type {kind.__qualname__}, which nodes cannot send to each other: use "
                f"{_SUPPORTED_TYPES}"
            )
        if f"${name}" in _RESERVED:
            raise TypeError(f'is a {name}, and {{"${name}": …}} means something else: rename the class')
        if isinstance(value, Enum):
            return {f"${name}": self._classes.write_member(value)}
        if is_pydantic(kind):
            return {f"${name}": self.plain(model_state(value))}
        for attribute in undeclared_attributes(value):
            self._refuse(kind, attribute)
        parts = {field: self.plain(getattr(value, field)) for field in fields_of(kind)}
        for field, default in added_fields(kind).items():
            # Comparing text distinguishes 1 from True.
            if _encoder.encode(parts[field]) == _encoder.encode(self.plain(default)):
                del parts[field]
        return {f"${name}": parts}

    def _refuse(self, kind: type, attribute: str) -> None:
        """Names an attribute that is not encoded. Released programs have some, as caches."""
        why = (
            f"the attribute {attribute}, which the dataclass {kind.__name__} does not declare. Snapshots and "
            "other nodes do not get it, so it is lost after a restart: declare it as a field with a default "
            "value, or as a functools.cached_property if it can be computed again"
        )
        if self.is_strict:
            raise TypeError(f"has {why}")
        warn_in_background(f"The program uses {why}", once=f"{kind.__qualname__}.{attribute}")

    def _describe_unencodable(self, value: Any) -> str:
        """Returns which part cannot be encoded, and why: `['a'][0] has the type …`. Returns "" if all can."""
        try:
            self.plain(value)
        except TypeError as error:
            found = ((step, self._describe_unencodable(part)) for step, part in self._parts(value))
            return next((step + why for step, why in found if why), f" {error}")
        except RecursionError:
            pass
        return ""

    def _parts(self, value: Any) -> Iterable[tuple[str, Any]]:
        kind: Any
        if isinstance(value, dict):
            yield from ((_step(key), item) for key, item in value.items())
            yield from ((" has a key that", key) for key in value)
        elif isinstance(value, (list, tuple)):
            yield from ((f"[{n}]", item) for n, item in enumerate(value))
        elif isinstance(value, (set, frozenset)):
            # Not in the order of the set, which differs between nodes.
            yield from (
                (" has an element that", item) for item in sorted(value, key=self._describe_unencodable)
            )
        elif self._classes.name_of(kind := type(value)) is not None and not isinstance(value, Enum):
            fields = kind.model_fields if is_pydantic(kind) else fields_of(kind)
            yield from ((f".{field}", getattr(value, field)) for field in fields)

    def _read_object(self, found: dict[str, Any]) -> Any:
        """Converts an object to the value that it means. Its parts are converted already."""
        if len(found) != 1:
            return found
        ((tag, content),) = found.items()
        if not tag.startswith("$"):
            return found
        try:
            if tag in _STRING_DECODERS:
                return _read_text(tag, content)
            if tag in self._list_decoders:
                return self._list_decoders[tag](_checked(content, list))
            kind = self._classes.find(tag[1:])
            if kind is not None:
                return self._classes.build(kind, content)
        except (TypeError, ValueError, ArithmeticError, LookupError) as error:
            unreadable = DecodeError(f'{{"{tag}": …}} has a content that is not valid')
            unreadable.mismatch = str(error) if isinstance(error, SchemaMismatch) else ""
            raise unreadable from None
        raise DecodeError(
            f'{{"{tag}": …}} is of an unknown type: nodes and clients know the dataclasses and enums of the '
            "state machine's module and of its `types`"
        )


def _step(key: Any) -> str:
    """Shows the key of a part. What `repr` shows of some objects differs between nodes."""
    if type(key) is str:
        return f"['{key}']"
    return f"[{key}]" if type(key) is int and -_MAX_PLAIN_INT < key < _MAX_PLAIN_INT else "[…]"


def _plain_int(value: int) -> Any:
    return value if -_MAX_PLAIN_INT < value < _MAX_PLAIN_INT else {"$int": hex(value)}


def _checked(content: Any, kind: type) -> Any:
    if type(content) is not kind:
        raise TypeError
    return content


def _read_text(tag: str, content: Any) -> Any:
    write, read = _STRING_DECODERS[tag]
    value = read(_checked(content, str))
    if write(value) != content:
        raise ValueError
    return value


def _refuse_constant(name: str) -> Any:
    raise DecodeError(f'{name} is not JSON: write {{"$float": "nan"}}, "inf" or "-inf"')


def _to_bytes(plain: Any) -> bytes:
    try:
        return _encoder.encode(plain).encode()
    except UnicodeEncodeError:
        # A lone surrogate, as in names of files that are not UTF-8. JSON has an escape for it.
        return _ascii_encoder.encode(plain).encode()


def _may_be_deep(data: bytes) -> bool:
    """A quick test that rules out most values."""
    return data.count(b"[") + data.count(b"{") > MAX_DEPTH


def _is_deep(data: bytes) -> bool:
    """Whether JSON without its strings is nested deeper than MAX_DEPTH."""
    steps = memoryview(data.translate(_DEPTH_STEPS, _NO_BRACKETS)).cast("b")
    return max(itertools.accumulate(steps), default=0) > MAX_DEPTH

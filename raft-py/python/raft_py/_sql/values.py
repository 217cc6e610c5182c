"""Converts Python values to those that SQLite receives, as `sqlite3` does."""

from __future__ import annotations

import contextlib
import sqlite3
from typing import Any

from raft_py._sql.rules import parameter_names

STORED_TYPES = frozenset({type(None), int, float, str, bytes})


def adapt_parameters(sql: str, parameters: Any) -> Any:
    """Returns a copy after the registered adapters. Invalid parameters remain, for `sqlite3` to reject."""
    if type(parameters) in (tuple, list) and STORED_TYPES.issuperset(map(type, parameters)):
        return tuple(parameters)
    if isinstance(parameters, dict):
        named = {}
        for name in parameter_names(sql):
            with contextlib.suppress(LookupError):
                named[name] = _adapt(parameters[name])
        return named
    if hasattr(parameters, "__getitem__") and hasattr(parameters, "__len__"):
        return tuple(_adapt(parameters[position]) for position in range(len(parameters)))
    return parameters


def _adapt(value: Any) -> Any:
    if type(value) in STORED_TYPES:
        return value
    return to_stored_type(sqlite3.adapt(value, sqlite3.PrepareProtocol, value))


def to_stored_type(value: Any) -> Any:
    """Converts subclasses, such as `bool` and enums, and buffers. Returns anything else unchanged."""
    if type(value) in STORED_TYPES:
        return value
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, float):
        return float.__float__(value)
    try:
        return bytes(memoryview(value))
    except (TypeError, ValueError):
        return value

"""Requests and operations that the public `Key` and `Prefix` cannot express, such as those on key ranges."""

from __future__ import annotations

import json
import operator
from collections.abc import Callable, Sequence
from typing import Any, TypeVar
from urllib.parse import urlencode

from raft_py._kv.requests import (
    Condition,
    Key,
    KeyWrite,
    Operation,
    Page,
    Request,
    Transacted,
    key_value,
    read_page,
    transact,
)
from raft_py._types import KeyValue

T = TypeVar("T")
U = TypeVar("U")


class KeyRange:
    """The keys from `start` up to but not including `end`, in a transaction."""

    def __init__(self, start: str, end: str) -> None:
        self._where = {"from": start, "to": end}

    @property
    def absent(self) -> Condition:
        """Holds if there is no such key."""
        return Condition(json.dumps({**self._where, "absent": True}))


def without_value(key: str) -> Operation:
    """Reads the properties of a key. Its result is a list with its `KeyValue`, or an empty one."""
    text = json.dumps({"get": {"key": key, "values": False}})
    return Operation(text, lambda found: [key_value(row) for row in found["items"]])


def run_all(operations: Sequence[Operation]) -> Request[Transacted]:
    """Runs operations in one transaction. Unlike `transact`, it accepts listings that end at their limit."""

    def read(response: Any) -> Transacted:
        results = [operation._read(result) for operation, result in zip(operations, response["results"])]
        return Transacted(True, results, response["revision"])

    return Request("POST", "/api/txn", transact((), operations, ()).body, read)


def converted(request: Request[T], convert: Callable[[T], U]) -> Request[U]:
    """Returns the same request, whose result is passed through a function."""
    return Request(request.method, request.path, request.body, lambda it: convert(request.read(it)))


def increment_with_ttl(key: str, by: int, ttl: float) -> Request[int]:
    """Adds to a number, or creates it with a TTL. Returns the new number."""
    counter = Key(key)
    by = operator.index(by)
    # The increment is part of the request even if the key is created, so the node checks the range of `by`.
    body = (
        f'{{"if":[{counter.absent._text}],"then":[{counter.set(by, ttl=ttl)._text}],'
        f'"else":[{counter.increment(by)._text}]}}'
    )

    def read(response: Any) -> int:
        return by if response["succeeded"] else int(response["results"][0]["value"])

    return Request("POST", "/api/txn", body, read, KeyWrite(key, f'{{"txn":{body}}}', None))


def first_of_each(*selections: dict[str, str]) -> Request[list[KeyValue | None]]:
    """Reads the first key of each selection, which has a `key` or a `prefix`, all at one revision."""

    def read(response: Any) -> list[KeyValue | None]:
        return [key_value(found["items"][0]) if found["items"] else None for found in response["results"]]

    body = json.dumps({"then": [{"get": {**selection, "limit": 1}} for selection in selections]})
    return Request("POST", "/api/txn", body, read)


def range_page(start: str, end: str, after: str | None, *, values: bool = True) -> Request[Page]:
    """Lists the current keys from `start` up to but not including `end`, that follow `after`."""
    query = {"from": start, "to": end, "limit": 10_000} | ({"after": after} if after else {})
    query |= {} if values else {"values": "false"}
    return Request("GET", f"/api/keys?{urlencode(query)}", "", read_page)


def truncated(listing: Request[Page], length: int) -> Request[tuple[Page, list[int]]]:
    """Lists only the first bytes of binary values, and the full size of each value."""
    path = f"{listing.path}&truncate={length}"
    return Request("GET", path, "", lambda response: (read_page(response), response["sizes"]))


def delete_range(start: str, end: str) -> Request[int]:
    """Deletes the keys from `start` up to but not including `end`. Returns their number."""
    body = json.dumps({"from": start, "to": end})
    return Request("POST", "/api/delete", body, lambda response: int(response["count"]))


def count(prefix: str) -> Operation:
    """Counts the keys with a prefix, in a transaction."""
    return Operation(json.dumps({"get": {"prefix": prefix, "count": True}}), lambda found: found["count"])


def renew_lease(lease: int) -> Request[None]:
    """Restarts the TTL of a lease."""
    return Request("POST", f"/api/leases/{lease}/keep", "", lambda _: None)


def remaining_time(lease: int) -> Request[float]:
    """Reads the seconds until a lease expires."""
    return Request("GET", f"/api/leases/{lease}", "", lambda response: int(response["remaining_ms"]) / 1000)

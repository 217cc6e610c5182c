"""Requests and operations that the public `Key` and `Prefix` cannot express, such as those on key ranges."""

from __future__ import annotations

import json
import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlencode

from raft_py._kv.requests import (
    Condition,
    Key,
    KeyWrite,
    Operation,
    Page,
    Request,
    Transacted,
    first_match,
    key_value,
    milliseconds,
    read_page,
    transact,
)
from raft_py._types import KeyValue

T = TypeVar("T")
U = TypeVar("U")


class KeyNames(NamedTuple):
    """The first keys of a range."""

    keys: list[str]
    has_more: bool


class KeyRange:
    """The keys from `start` up to but not including `end`, in a transaction."""

    def __init__(self, start: str, end: str) -> None:
        self._where = {"from": start, "to": end}

    @property
    def absent(self) -> Condition:
        """Holds if there is no such key."""
        return Condition(json.dumps({**self._where, "absent": True}))

    def count(self) -> Operation:
        """Its result is the number of keys."""
        return Operation(json.dumps({"get": {**self._where, "count": True}}), operator.itemgetter("count"))

    def delete(self) -> Operation:
        """Deletes the keys. Its result is their number."""
        return Operation(json.dumps({"delete": self._where}), operator.itemgetter("count"))

    def keys(self, limit: int, *, descending: bool = False) -> Operation:
        """Lists up to `limit` keys, for `run_all`. Its result is `KeyNames`, which omits binary keys."""

        def read(found: Any) -> KeyNames:
            return KeyNames([row["key"] for row in found["items"] if "key" in row], found["more"])

        order = "descending" if descending else "ascending"
        listing = {**self._where, "order": order, "limit": limit, "values": False}
        return Operation(json.dumps({"get": listing}), read)


def set_with_lease(key: Key, value: Any, ttl: float) -> Operation:
    """Sets a key with a TTL. Its result is the key's revision, and the ID of its new lease."""
    return Operation(key.set(value, ttl=ttl)._text, operator.itemgetter("revision", "lease"))


def text_of(operation: Operation) -> str:
    """Returns an operation's JSON, for one that has another result."""
    return operation._text


def set_each(prefix: str, items: Iterable[tuple[str, str]], ttl: float | None) -> str:
    """Returns the operations that set many keys, joined by commas, at a fraction of the cost of `Key.set`.
    An item is the digits that follow the prefix, and a result of `value_text`."""
    start = '{"set":{"key":' + json.dumps(prefix).removesuffix('"')
    end = "}}" if ttl is None else f',"ttl_ms":{milliseconds(ttl)}}}}}'
    return ",".join([f'{start}{digits}","value":{value}{end}' for digits, value in items])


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


def first_match_request(branches: Sequence[tuple[list[Condition], list[Operation]]]) -> Request[Any]:
    """As `first_match`, but as a request. Its first branch is in the outer transaction, the only one whose
    deletes free space under the quota for its writes."""
    (conditions, then), *others = branches
    request = transact(conditions, then, [first_match(others)] if others else [])
    return converted(request, lambda done: done.results if done else next(iter(done.results), None))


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

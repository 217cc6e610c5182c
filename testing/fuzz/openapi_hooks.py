"""Changes requests of schemathesis before it sends them: here are the rules that OpenAPI cannot express.

schemathesis then decides again whether the request is valid.
"""

import itertools
import os
import re
from typing import Any

import schemathesis  # type: ignore[import-not-found]

# The leader's id, and an address at which nobody listens.
LEADER, NOWHERE = os.environ["FUZZ_LEADER"], os.environ["FUZZ_NOWHERE"]
MEMBERS = ("node_0", "node_1", "node_2")
LEAST_TIMEOUT_MS = 20_000
WRITES = itertools.count(1)
TAG = re.compile(r'\*|"[0-9]{1,18}"')


@schemathesis.hook  # type: ignore[untyped-decorator]
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _more: dict[str, Any]) -> None:
    give_time(case.query)
    number_write(case.headers)
    tag_keys(case.headers)
    if case.path == "/api/keys":
        select_once(case.query)
    if isinstance(case.body, dict | list):
        case.body = with_whole_numbers(case.body)
    if case.path.startswith("/api/members"):
        keep_members(case)
    if isinstance(case.body, dict):
        if case.path == "/api/txn":
            change_once(case.body)
        if case.path == "/api/transfer":
            # Another leader would make a follower of the node that is to be tested as the leader.
            case.body["node_id"] = LEADER
        if case.path == "/api/append_entries":
            number_entries(case.body)


def give_time(query: dict[str, Any]) -> None:
    """503 and 504 are right if the time is too short."""
    given = str(query.get("timeout_ms", ""))
    if given.isascii() and given.isdecimal() and 1 <= int(given) < LEAST_TIMEOUT_MS:
        query["timeout_ms"] = LEAST_TIMEOUT_MS


def number_write(headers: Any) -> None:
    """Each write has a key of its own. Parameters cannot say in OpenAPI that the headers need each other."""
    key = headers.get("Idempotency-Key")
    if key is not None and len(key) < 100:
        headers["Idempotency-Key"] = f"{key}-{next(WRITES)}"
    sequence, below = headers.get("Idempotency-Sequence"), headers.get("Idempotency-Answered-Below")
    if key is None or sequence is None:
        headers.pop("Idempotency-Sequence", None)
        headers.pop("Idempotency-Answered-Below", None)
    elif below is not None and below.isdecimal() and sequence.isdecimal() and int(below) > int(sequence):
        headers["Idempotency-Answered-Below"] = sequence


def tag_keys(headers: Any) -> None:
    """schemathesis gives these headers tags of its own, whatever the document says of them."""
    for name in ("If-Match", "If-None-Match"):
        if not TAG.fullmatch(headers.get(name, "*")):
            del headers[name]


def select_once(query: dict[str, Any]) -> None:
    """Parameters cannot say in OpenAPI that only one way selects keys, or which revision there is."""
    ways = [["key"], ["key_base64"], ["prefix"], ["from", "to"]]
    given = [way for way in ways if any(name in query for name in way)]
    for name in [name for way in given[1:] for name in way]:
        query.pop(name, None)
    if query.get("after") and query.get("after_base64"):
        query.pop("after_base64")
    if str(query.get("revision", "")).isdecimal():
        query["revision"] = 1  # a later one may be in the future


def with_whole_numbers(body: Any) -> Any:
    """JSON Schema takes 1.0 for an integer. The node does not."""
    if isinstance(body, dict):
        return {name: with_whole_numbers(value) for name, value in body.items()}
    if isinstance(body, list):
        return [with_whole_numbers(value) for value in body]
    return int(body) if isinstance(body, float) and body.is_integer() else body


def change_once(transaction: dict[str, Any], changed: bool = False) -> bool:
    """A transaction may change each key once, so one change stays. Returns whether there was one."""
    for branch in ("then", "else"):
        operations = transaction.get(branch)
        if not isinstance(operations, list):
            continue
        for operation in [found for found in operations if isinstance(found, dict)]:
            if isinstance(operation.get("txn"), dict):
                changed = change_once(operation["txn"], changed)
            elif any(name != "get" and fields is not None for name, fields in operation.items()):
                if changed:
                    operations.remove(operation)
                changed = True
    return changed


def number_entries(body: dict[str, Any]) -> None:
    """The index of an entry is its position in the log."""
    entries, before = body.get("entries"), body.get("prev_log_index")
    if isinstance(entries, list) and isinstance(before, int):
        for index, entry in enumerate(entries, before + 1):
            if isinstance(entry, dict) and isinstance(entry.get("index"), int):
                entry["index"] = index


def keep_members(case: schemathesis.Case) -> None:
    """The three nodes stay members. A new member is a learner: a voter would first have to catch up."""
    body = case.body if isinstance(case.body, dict) else {}
    for place in (case.path_parameters, case.query, body):
        for name in ("id", "node_id", "replaces"):
            if place.get(name) in MEMBERS:
                place[name] = "nobody"
    if body.get("promote") is True and body.get("node_id") == "nobody":
        body["node_id"] = "stranger"
    if isinstance(body.get("address"), str):
        body["address"] = NOWHERE
        if not isinstance(body.get("replaces"), str):
            body |= {"node_id": "nobody", "learner": True}

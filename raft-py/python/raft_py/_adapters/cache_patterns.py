"""Finds the entries of a cache whose names match a glob pattern in Redis's syntax."""

from __future__ import annotations

import re
from itertools import takewhile

from raft_py._adapters.cache_connection import CacheConnection
from raft_py._adapters.cache_entries import HASHES, escaped_name_of, range_of
from raft_py._adapters.connection import SHORTENED_LENGTH, escape, unescape
from raft_py._kv import composite_requests

_TOKEN = re.compile(r"(?P<any>\*+|\?)|\[(?P<not>\^?)(?P<set>(?:\\.|[^]\\])+)]|\\?(?P<literal>.)", re.DOTALL)
_RANGE = re.compile(r"\\?(.)(?:-\\?(.))?", re.DOTALL)


def literal(text: str) -> str:
    """Returns the pattern that matches only this text."""
    return re.sub(r"[*?[\\]", r"\\\g<0>", text)


async def find(store: CacheConnection, prefix: str, pattern: str) -> dict[str, str | None]:
    """Returns the keys and names of the matching entries, including expired ones. A name that was shortened
    in its key is None, and matches if it begins as the pattern does."""
    tokens = list(_TOKEN.finditer(pattern))
    regex = re.compile("".join(map(_translate, tokens)), re.DOTALL)
    start = escape("".join(takewhile(bool, (token["literal"] for token in tokens))))[:SHORTENED_LENGTH]
    found = {}
    after = None
    keys = range_of(prefix, 0, HASHES - 1)
    while True:
        page = await store.send(composite_requests.range_page(*keys, after, values=False))
        for item in page.items:
            if (escaped := escaped_name_of(prefix, item.key)) is not None and escaped.startswith(start):
                name = unescape(escaped)
                if name is None or regex.fullmatch(name):
                    found[item.key] = name
        if (after := page.after) is None:
            return found


def _translate(token: re.Match[str]) -> str:
    if token["set"]:
        ranges = (sorted([first, last or first]) for first, last in _RANGE.findall(token["set"]))
        return "[" + token["not"] + "".join("-".join(map(re.escape, ends)) for ends in ranges) + "]"
    if token["any"]:
        return "." if token["any"] == "?" else ".*"
    return re.escape(token["literal"])

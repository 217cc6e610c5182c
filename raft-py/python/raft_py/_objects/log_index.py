"""Lets a call return the index of its log entry, so that the caller can wait for the local replica."""

from __future__ import annotations

import re

_INDEXED_RESULT = re.compile(rb'{"index":(\d+),"answer":')


def with_index(command: bytes) -> bytes:
    """Makes an encoded call return its log index too."""
    return command[:-1] + b',"wait":true}'


def split_index(result: bytes) -> tuple[int, bytes]:
    """Returns the log index and the result of a command of `with_index`. An exception has the index 0."""
    head = _INDEXED_RESULT.match(result)
    return (0, result) if head is None else (int(head[1]), result[head.end() : -1])

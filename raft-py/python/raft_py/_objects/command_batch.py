"""Several commands of one object in one log entry, which keeps them in order through retries.

The entry has a prefix, and then one command per line. Its result has the same form. The codec's JSON
contains no line feed, so batches cannot be nested.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from raft_py._errors import BadRequestError

BATCH_LEVEL = 7
"""The cluster version from which all members can apply a batch. Callers send none before."""
BATCH_PREFIX = b"raft_py batch\n"
# Replay depends on this limit, so it must never change.
_MAX_RESULT_BYTES = 4 << 20


def encode_batch(parts: Iterable[bytes]) -> bytes:
    """Joins commands or results."""
    return BATCH_PREFIX + b"\n".join(parts)


def decode_batch(batch: bytes) -> list[bytes]:
    """Reverses `encode_batch`. Raises BadRequestError for the result of an object that takes no batches."""
    if not batch.startswith(BATCH_PREFIX):
        raise BadRequestError("the object cannot read a batch")
    return batch[len(BATCH_PREFIX) :].split(b"\n")


def apply_batch(batch: bytes, apply: Callable[[int, bytes], bytes]) -> bytes:
    """Calls `apply` with the position and text of each command. If the results become too large for one
    response, the remaining commands are not applied, and the caller sends them again."""
    results, size = [], 0
    for position, command in enumerate(decode_batch(batch)):
        results.append(result := apply(position, command))
        if (size := size + len(result)) > _MAX_RESULT_BYTES:
            break
    return encode_batch(results)

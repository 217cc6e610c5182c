"""The format of a cache's entries in the store.

An entry is the key `PREFIX` + four hexadecimal digits of its name's hash + `/` + its name. The value begins
with the entry's deadline in wall-clock time, because a TTL does not count the time in which the cluster is
down. The deadline is big-endian, so a transaction can check it by comparing the value. The key also has a
TTL, which frees its memory.

An integer is stored in a second key, where the store can increment it. Any other value is pickled. A
large pickle is compressed into one that decompresses itself when it is loaded, so every release reads it.
"""

from __future__ import annotations

import math
import pickle
import re
import time
import zlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raft_py._adapters.connection import escape
from raft_py._kv.requests import MAX_TTL, Condition, Key, Operation

HASHES = 1 << 16
NUMBER_SUFFIX = "#number"
DEADLINE_BYTES = 8
_NEVER = b"\xff" * DEADLINE_BYTES
LOCK_DEADLINE = _NEVER[:-1] + b"\xfe"
"""Marks a lock, which is never evicted. Only its TTL ends it, so the hosts' clocks do not matter."""
# Begins the keys of Django's `cache` session engine and its subclasses. `cached_db` has another copy.
_SESSION = re.compile(r"django\.contrib\.sessions\.cache(?!d_db)")
# Hosts may run different versions of Python. Every supported one reads this protocol.
_PICKLE_PROTOCOL = 5
# What a key and its lease take in a node's memory, roughly, beyond the key and the value.
_KEY_OVERHEAD = 256
# A longer pickle is compressed, because it is near the default maximum value size or above it.
_MAX_UNCOMPRESSED_BYTES = 1 << 20
# Compressing random bytes is slow and gains nothing. So a pickle is compressed only if a part of it shrinks,
# which consists of _SAMPLES evenly spaced pieces of _SAMPLE_BYTES each.
_SAMPLES = 16
_SAMPLE_BYTES = 4096


class Expiry(NamedTuple):
    """When an entry expires."""

    deadline: bytes
    ttl: float | None

    @classmethod
    def after(cls, seconds: float | None) -> Expiry:
        """None means never."""
        if seconds is None or seconds >= MAX_TTL:
            return cls(_NEVER, None)
        return cls(_timestamp(max(0.0, time.time() + seconds)), seconds)

    @classmethod
    def of(cls, stored: bytes) -> Expiry:
        """Returns the expiry of an entry from the value of its first key."""
        deadline = stored[:DEADLINE_BYTES]
        seconds = int.from_bytes(deadline, "big") / 1e6 - time.time()
        return cls(deadline, None if seconds >= MAX_TTL else seconds)

    @property
    def has_passed(self) -> bool:
        return self.ttl is not None and self.ttl <= 0


class Entry(NamedTuple):
    """An entry that is to be written."""

    key: str
    content: bytes | int
    expiry: Expiry

    @property
    def size(self) -> int:
        """What it counts towards the cache's size limit."""
        if isinstance(self.content, int):
            return size_of(self.key, self.expiry.deadline) + size_of(self.key + NUMBER_SUFFIX, self.content)
        return size_of(self.key, self.content) + DEADLINE_BYTES

    def operations(self) -> list[Operation]:
        """Returns the operations that write it."""
        deadline, ttl = self.expiry
        number = Key(self.key + NUMBER_SUFFIX)
        if self.expiry.has_passed:
            return deletion(self.key)
        if isinstance(self.content, int):
            return [Key(self.key).set(deadline, ttl=ttl), number.set(self.content, ttl=ttl)]
        return [Key(self.key).set(deadline + self.content, ttl=ttl), number.delete()]


class _CallWhenLoaded(NamedTuple):
    """Its pickle loads as the result of a function."""

    function: Callable[[bytes], Any]
    argument: object

    def __reduce__(self) -> tuple[Any, ...]:
        return self.function, (self.argument,)


def key_of(prefix: str, name: str) -> str:
    """Returns the key of an entry."""
    return _key_of_escaped(prefix, escape(name))


def _key_of_escaped(prefix: str, escaped: str) -> str:
    return f"{prefix}{zlib.crc32(escaped.encode()) % HASHES:04x}/{escaped}"


def hash_of(prefix: str, key: str) -> int:
    """Returns the hash in the key of an entry."""
    return int(key[len(prefix) :].partition("/")[0], 16)


def escaped_name_of(prefix: str, key: str) -> str | None:
    """Returns the escaped name in an entry's first key, or None for any other key."""
    escaped = key[len(prefix) :].partition("/")[2]
    is_own = escaped.isascii() and "#" not in escaped and key == _key_of_escaped(prefix, escaped)
    return escaped if is_own else None


def is_session(key: str) -> bool:
    """Whether an entry is the only copy of a session."""
    return _SESSION.search(key) is not None


def range_of(prefix: str, first: int, last: int) -> tuple[str, str]:
    """Returns the start and the end of the keys whose hashes are from `first` to `last`."""
    return f"{prefix}{first:04x}/", f"{prefix}{last:04x}0"  # "0" follows "/"


def size_of(key: str, stored: object) -> int:
    """Returns what one key counts towards the cache's size limit."""
    return len(key) + (len(stored) if isinstance(stored, bytes) else 0) + _KEY_OVERHEAD


def encode(value: Any) -> bytes | int:
    """Returns the content of an entry."""
    if type(value) is int and -(2**63) <= value < 2**63:
        return value
    content = pickled(value)
    if len(content) <= _MAX_UNCOMPRESSED_BYTES or not _is_compressible(content):
        return content
    decompressed = _CallWhenLoaded(zlib.decompress, zlib.compress(content, zlib.Z_BEST_SPEED))
    return min(content, pickled(_CallWhenLoaded(pickle.loads, decompressed)), key=len)


def _is_compressible(content: bytes) -> bool:
    starts = range(0, len(content), len(content) // _SAMPLES)
    sample = b"".join(content[start : start + _SAMPLE_BYTES] for start in starts)
    return len(zlib.compress(sample, zlib.Z_BEST_SPEED)) < len(sample) * 0.98


def pickled(value: Any) -> bytes:
    """Pickles a value for any other host."""
    return pickle.dumps(value, _PICKLE_PROTOCOL)


def decode(content: bytes | int) -> Any:
    """Returns the value that has this content."""
    return content if isinstance(content, int) else pickle.loads(content)


def content_of(stored: object, number: object) -> bytes | int | None:
    """Returns the content of an entry from the values of its two keys. None if it has expired."""
    if not isinstance(stored, bytes) or not is_live(stored):
        return None
    return stored[DEADLINE_BYTES:] or (number if isinstance(number, int) else None)


def with_deadline(stored: bytes, expiry: Expiry) -> bytes:
    """Replaces the deadline in the value of an entry's first key."""
    return expiry.deadline + stored[DEADLINE_BYTES:]


def is_live(stored: object) -> bool:
    """Whether the value of an entry's first key has not reached its deadline."""
    return isinstance(stored, bytes) and stored > _last_expired()


def live(key: str) -> Condition:
    """As `is_live`, as the condition of a transaction."""
    return Key(key).value > _last_expired()


def is_lock(stored: object) -> bool:
    """Whether the value of an entry's first key is that of a lock."""
    return isinstance(stored, bytes) and stored.startswith(LOCK_DEADLINE)


def deletion(key: str) -> list[Operation]:
    """Returns the operations that delete an entry."""
    return [Key(key).delete(), Key(key + NUMBER_SUFFIX).delete()]


def _last_expired() -> bytes:
    """Returns a value that sorts after those of all expired entries, and before all others. The added byte
    covers the entries whose deadline is exactly now, because each pickle begins with a lower one."""
    return _timestamp(time.time()) + b"\xff"


def _timestamp(seconds: float) -> bytes:
    return math.floor(seconds * 1e6).to_bytes(DEADLINE_BYTES, "big")

"""A cache of Python objects in the store. Each method serves blocking and async callers."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from raft_py._adapters import cache_entries
from raft_py._adapters.cache_entries import NUMBER_SUFFIX, Entry, Expiry, content_of, decode, encode, live
from raft_py._adapters.cache_shards import Shard
from raft_py._adapters.connection import Connection
from raft_py._errors import ConflictError, TooLargeError
from raft_py._kv.requests import Condition, Key, Operation, first_match
from raft_py._log import warn_visibly

_LOG = logging.getLogger("raft_py.cache")
_ENTRIES_PER_REQUEST = 128
# How often a write makes space, if others use that space first.
_MAX_EVICTIONS = 8


class SharedCache:
    """A timeout is in seconds, or None for never. One that is not positive expires the entry at once."""

    def __init__(self, store: Connection, prefix: str, max_bytes: int | None = None) -> None:
        self._store, self._prefix, self._max_bytes = store, prefix, max_bytes

    def _key(self, name: str) -> str:
        return cache_entries.key_of(self._prefix, name)

    async def get(self, name: str, default: Any = None) -> Any:
        """Returns the value of an entry, or `default`."""
        key = self._key(name)
        item = await self._store.item(key, consistency="linearizable")
        if item is None or not cache_entries.is_live(item.value):
            return default
        content = content_of(item.value, None)
        if content is None:  # It is a number.
            (content,) = await self._read([key])
        return default if content is None else decode(content)

    async def get_many(self, names: Sequence[str]) -> dict[str, Any]:
        """Returns the values of those entries that exist."""
        contents = zip(names, await self._read([self._key(name) for name in names]))
        return {name: decode(content) for name, content in contents if content is not None}

    async def _read(self, keys: Sequence[str]) -> list[bytes | int | None]:
        found = await self._read_keys(keys)
        # Deadlines are checked last, because a request can wait for the end of an outage.
        values = [item and item.value for item in found]
        return [content_of(stored, number) for number, stored in zip(values[::2], values[1::2])]

    async def _read_keys(self, keys: Sequence[str]) -> list[Any]:
        """Reads both keys of each entry. The number comes first, because the other key's value may use up
        the response's limit."""
        if len(keys) <= _ENTRIES_PER_REQUEST:
            reads = [Key(key + suffix).get() for key in keys for suffix in (NUMBER_SUFFIX, "")]
            try:
                return (await self._store.txn([], reads)).results if reads else []
            except TooLargeError:
                if len(keys) == 1:
                    raise
        middle = len(keys) // 2
        return await self._read_keys(keys[:middle]) + await self._read_keys(keys[middle:])

    async def set_or_raise(self, name: str, value: Any, timeout: float | None) -> None:
        """Sets an entry.

        Raises:
            TooLargeError: it does not fit. Its previous value remains.
        """
        await self._write([Entry(self._key(name), encode(value), Expiry.after(timeout))])

    async def set_many(self, values: Mapping[str, Any], timeout: float | None) -> list[str]:
        """Sets entries. Returns the names of those that did not fit, which are now misses."""
        expiry = Expiry.after(timeout)
        names = {self._key(name): name for name in values}
        by_shard: dict[Shard | None, list[Entry]] = {}
        for key, name in names.items():
            by_shard.setdefault(self._shard(key), []).append(Entry(key, encode(values[name]), expiry))
        failed = []
        for entries in by_shard.values():
            failed += await self._set(entries)
        return [names[key] for key in failed]

    async def _set(self, entries: Sequence[Entry]) -> list[str]:
        if len(entries) <= _ENTRIES_PER_REQUEST:
            try:
                await self._write(entries)
            except TooLargeError as error:
                if len(entries) == 1:
                    self._log_rejection(entries[0], error)
                    await self._store.txn([], cache_entries.deletion(entries[0].key))  # It is outdated.
                    return [entries[0].key]
            else:
                return []
        middle = len(entries) // 2
        return await self._set(entries[:middle]) + await self._set(entries[middle:])

    async def add(self, name: str, value: Any, timeout: float | None, *, must_fit: bool = False) -> bool:
        """Sets an entry unless it exists. Returns whether it did.

        Raises:
            TooLargeError: with `must_fit`, instead of logging that the entry does not fit.
        """
        entry = Entry(self._key(name), encode(value), Expiry.after(timeout))
        try:
            return await self._write([entry], unless=[live(entry.key)])
        except TooLargeError as error:
            if must_fit:
                raise
            self._log_rejection(entry, error)
            return False

    async def _write(self, entries: Sequence[Entry], unless: Sequence[Condition] = ()) -> bool:
        """Writes entries of one shard in one transaction, unless one of the conditions holds. Returns whether
        it did.

        Raises:
            TooLargeError: they do not fit.
        """
        operations = [operation for entry in entries for operation in entry.operations()]
        size = sum(entry.size for entry in entries if not entry.expiry.has_passed)
        shard = self._shard(entries[0].key) if size else None
        if shard is None and not unless:
            return bool(await self._store.txn([], operations))
        branches: list[tuple[list[Condition], list[Operation]]] = [([condition], []) for condition in unless]
        if shard is None:
            return bool((await self._store.txn([], [first_match([*branches, ([], operations)])])).results[0])
        if size > shard.budget:
            raise TooLargeError(f"MAX_BYTES is {self._max_bytes}, so an entry may take {shard.budget} bytes")
        branches.append(([shard.has_space(size)], [*operations, shard.charge(size)]))
        for _ in range(_MAX_EVICTIONS):
            (results,) = (await self._store.txn([], [first_match(branches)])).results
            if results is not None:
                return bool(results)
            await shard.make_space(self._store, size)
        raise TooLargeError(f"other writes keep the cache at MAX_BYTES of {self._max_bytes}: raise that")

    def _shard(self, key: str) -> Shard | None:
        return None if self._max_bytes is None else Shard.of(self._prefix, key, self._max_bytes)

    def _log_rejection(self, entry: Entry, error: TooLargeError) -> None:
        # The rest of the name may be a session's secret key.
        start = entry.key[len(self._prefix) :].partition("/")[2][:32]
        warn_visibly(_LOG, f"the entry {start}... of {entry.size} bytes is not cached: {error}")

    async def touch(self, name: str, timeout: float | None) -> bool:
        """Gives an entry a new timeout. Returns whether it exists."""
        key, expiry = self._key(name), Expiry.after(timeout)
        if expiry.has_passed:
            return await self.delete(name)
        while (item := await self._store.item(key, consistency="linearizable")) is not None:
            if not cache_entries.is_live(item.value):
                break
            # A number is not rewritten, so that increments cannot delay this.
            content = content_of(item.value, None)
            if content is None and not await self._store.set_ttl(key + NUMBER_SUFFIX, expiry.ttl):
                if await self._store.txn([Key(key).revision == item.revision], []):
                    break
                continue
            rewrite = Key(key).set(cache_entries.with_deadline(item.value, expiry), ttl=expiry.ttl)
            if await self._store.txn([Key(key).revision == item.revision], [rewrite]):
                return True
        return False

    async def increment(self, name: str, delta: Any) -> Any:
        """Adds to the value of an entry, which keeps its deadline. Returns the sum, or None without an
        entry."""
        key = self._key(name)
        if isinstance(encode(delta), int):
            number = Key(key + NUMBER_SUFFIX)
            with contextlib.suppress(ConflictError):  # The sum needs more than 64 bits.
                if done := await self._store.txn([live(key), number.exists], [number.increment(delta)]):
                    return done.results[0]
        return await self._update(key, lambda value: value + delta)

    async def _update(self, key: str, change: Callable[[Any], Any]) -> Any:
        """Changes a value by compare-and-swap."""
        while True:
            number, item = await self._read_keys([key])
            content = content_of(item and item.value, number and number.value)
            if content is None:
                return None
            value = change(decode(content))
            changes = [
                Key(key).revision != item.revision,
                Key(key + NUMBER_SUFFIX).revision != (number.revision if number else 0),
            ]
            if await self._write([Entry(key, encode(value), Expiry.of(item.value))], unless=changes):
                return value

    async def delete(self, name: str) -> bool:
        """Deletes an entry. Returns whether it existed."""
        key = self._key(name)
        deletion = cache_entries.deletion(key)
        return bool(await self._store.txn([live(key)], deletion, deletion))

    async def delete_many(self, names: Iterable[str]) -> None:
        """Deletes entries."""
        await self.set_many(dict.fromkeys(names), 0)

    async def clear(self) -> None:
        """Deletes all entries."""
        await self._store.delete_all(self._prefix)

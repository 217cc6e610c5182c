"""A cache backend and a session engine for Django.

    RAFT = {"BACKEND": "raft_py.django.RaftCache", "LOCATION": "raft://state.node"}
    CACHES = {"default": {**RAFT, "OPTIONS": {"PREFIX": "cache/", "MAX_BYTES": 64 << 20}}, "sessions": RAFT}
    SESSION_ENGINE = "raft_py.django"
    SESSION_CACHE_ALIAS = "sessions"

Values are pickled, so whoever can write the cache's keys can run code in the application.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any

from django.conf import settings
from django.contrib.sessions.backends import cache as cache_sessions
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

from raft_py._adapters import cache_entries, cache_patterns
from raft_py._adapters.cache import SharedCache, checked_flag, checked_max_bytes
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._adapters.cache_lock import CacheLock
from raft_py._adapters.connection import checked_prefix
from raft_py._adapters.fail_fast import UNAVAILABLE_ERRORS
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError

__all__ = ["RaftCache", "SessionStore"]


def _is_session(key: Any) -> bool:
    """Whether the entry is the only copy of a session, and so must not become a miss. That would log its user
    out, and Django would retry a new one 10,000 times."""
    prefix = cache_sessions.KEY_PREFIX
    return str(key).startswith(prefix) and not str(key).startswith(f"{prefix}d_db")


class RaftCache(BaseCache):
    """The backend. `LOCATION` is a `raft://` URL, the import path of a node or client, or endpoints.
    `OPTIONS` may have `PREFIX`, `MAX_BYTES`, `LOCAL_READS` and `IGNORE_EXCEPTIONS`."""

    def __init__(self, location: object, params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS") or {})
        prefix = options.pop("PREFIX", "django-cache/")
        max_bytes = options.pop("MAX_BYTES", None)
        self._ignores_outages = bool(options.pop("IGNORE_EXCEPTIONS", False))
        local_reads = options.pop("LOCAL_READS", False)
        if options:
            raise ImproperlyConfigured(
                f"RaftCache has no option {', '.join(options)}: its OPTIONS are PREFIX, MAX_BYTES, "
                "LOCAL_READS and IGNORE_EXCEPTIONS"
            )
        try:
            self._location = location
            self._prefix = checked_prefix(prefix)
            self._max_bytes = checked_max_bytes("MAX_BYTES", max_bytes)
            self._local_reads = checked_flag("LOCAL_READS", local_reads)
        except ConfigError as error:
            raise ImproperlyConfigured(str(error)) from None
        # Django's system checks create every backend. Importing the location then would start a node.
        self._caches: dict[tuple[Mode, bool], SharedCache] = {}

    async def _call(
        self, mode: Mode, call: Callable[[SharedCache], Awaitable[Any]], fallback: Any, is_required: bool
    ) -> Any:
        """Returns `fallback` in an outage, if the settings allow that and the call is not required."""
        is_optional = self._ignores_outages and not is_required
        if (cache := self._caches.get((mode, is_optional))) is None:
            store = CacheConnection(self._location, mode, fails_fast=is_optional)
            cache = self._caches[mode, is_optional] = SharedCache(store, self._prefix, self._max_bytes)
        try:
            return await call(cache)
        except UNAVAILABLE_ERRORS:
            if not is_optional:
                raise
            return fallback

    def validate_key(self, key: Any) -> None:
        """Accepts any key, as django-redis does. Django would warn of each one that memcached refuses."""

    def _name(self, key: Any, version: int | None) -> str:
        return str(self.make_and_validate_key(key, version=version))

    def _seconds(self, timeout: Any) -> float | None:
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else float(seconds)

    def _is_local(self, keys: Iterable[Any]) -> bool:
        """Whether a read may be local. A stale session, also of `cached_db`, could undo a logout."""
        if not self._local_reads:
            return False
        engine = sys.modules.get(settings.SESSION_ENGINE) if settings.configured else None
        custom = getattr(getattr(engine, "SessionStore", None), "cache_key_prefix", None)
        prefixes = (cache_sessions.KEY_PREFIX, *([custom] if isinstance(custom, str) else []))
        return not any(str(key).startswith(prefixes) for key in keys)

    async def _get(self, mode: Mode, key: Any, default: Any, version: int | None) -> Any:
        name = self._name(key, version)
        local = self._is_local([key])
        return await self._call(
            mode, lambda cache: cache.get(name, default, local=local), default, _is_session(key)
        )

    async def _get_many(self, mode: Mode, keys: Iterable[Any], version: int | None) -> dict[Any, Any]:
        by_name = {self._name(key, version): key for key in keys}
        local = self._is_local(by_name.values())
        found = await self._call(mode, lambda cache: cache.get_many(list(by_name), local=local), {}, False)
        return {by_name[name]: value for name, value in found.items()}

    async def _set(self, mode: Mode, key: Any, value: Any, timeout: Any, version: int | None) -> None:
        if _is_session(key):
            name = self._name(key, version)
            seconds = self._seconds(timeout)
            await self._call(mode, lambda cache: cache.set_or_raise(name, value, seconds), None, True)
        else:
            await self._set_many(mode, {key: value}, timeout, version)

    async def _set_many(
        self, mode: Mode, data: Mapping[Any, Any], timeout: Any, version: int | None
    ) -> list[Any]:
        by_name = {self._name(key, version): key for key in data}
        values = {name: data[key] for name, key in by_name.items()}
        seconds = self._seconds(timeout)
        failed = await self._call(mode, lambda cache: cache.set_many(values, seconds), by_name, False)
        return [by_name[name] for name in failed]

    async def _add(self, mode: Mode, key: Any, value: Any, timeout: Any, version: int | None) -> bool:
        name = self._name(key, version)
        seconds = self._seconds(timeout)
        is_session = _is_session(key)
        add = partial(SharedCache.add, name=name, value=value, timeout=seconds, must_fit=is_session)
        return bool(await self._call(mode, add, False, is_session))

    async def _touch(self, mode: Mode, key: Any, timeout: Any, version: int | None) -> bool:
        name = self._name(key, version)
        seconds = self._seconds(timeout)
        return bool(await self._call(mode, lambda cache: cache.touch(name, seconds), False, _is_session(key)))

    async def _incr(self, mode: Mode, key: Any, delta: Any, version: int | None) -> Any:
        async def increment(cache: SharedCache) -> Any:
            if (value := await cache.increment(self._name(key, version), delta)) is None:
                raise ValueError(f"Key '{key}' not found")
            return value

        return await self._call(mode, increment, None, False)

    async def _delete(self, mode: Mode, key: Any, version: int | None) -> bool:
        name = self._name(key, version)
        # Even the cached copy of a session in the database would keep its user logged in.
        is_logout = str(key).startswith(cache_sessions.KEY_PREFIX)
        return bool(await self._call(mode, lambda cache: cache.delete(name), False, is_logout))

    async def _delete_many(self, mode: Mode, keys: Iterable[Any], version: int | None) -> None:
        names = [self._name(key, version) for key in keys]
        await self._call(mode, lambda cache: cache.delete_many(names), None, False)

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        return run_blocking(self._get(Mode.BLOCKING, key, default, version))

    async def aget(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        return await self._get(Mode.ASYNC, key, default, version)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return run_blocking(self._get_many(Mode.BLOCKING, keys, version))

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await self._get_many(Mode.ASYNC, keys, version)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        run_blocking(self._set(Mode.BLOCKING, key, value, timeout, version))

    async def aset(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> None:
        await self._set(Mode.ASYNC, key, value, timeout, version)

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return run_blocking(self._set_many(Mode.BLOCKING, data, timeout, version))

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return await self._set_many(Mode.ASYNC, data, timeout, version)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return run_blocking(self._add(Mode.BLOCKING, key, value, timeout, version))

    async def aadd(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool:
        return await self._add(Mode.ASYNC, key, value, timeout, version)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return run_blocking(self._touch(Mode.BLOCKING, key, timeout, version))

    async def atouch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return await self._touch(Mode.ASYNC, key, timeout, version)

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return run_blocking(self._incr(Mode.BLOCKING, key, delta, version))

    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return await self._incr(Mode.ASYNC, key, delta, version)

    def delete(self, key: Any, version: int | None = None) -> bool:
        return run_blocking(self._delete(Mode.BLOCKING, key, version))

    async def adelete(self, key: Any, version: int | None = None) -> bool:
        return await self._delete(Mode.ASYNC, key, version)

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        run_blocking(self._delete_many(Mode.BLOCKING, keys, version))

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await self._delete_many(Mode.ASYNC, keys, version)

    def clear(self) -> None:
        run_blocking(self._call(Mode.BLOCKING, SharedCache.clear, None, False))

    async def aclear(self) -> None:
        await self._call(Mode.ASYNC, SharedCache.clear, None, False)

    async def aclose(self, **options: Any) -> None:
        """Does nothing, like `close`. The inherited method would start a thread for that."""

    def _pattern(self, pattern: str, version: int | None, prefix: str | None = None) -> str:
        prefix = cache_patterns.literal(str(self.key_prefix if prefix is None else prefix))
        return str(self.key_func(pattern, prefix, self.version if version is None else version))

    def keys(self, search: str, version: int | None = None) -> list[str]:
        """Returns the keys that match a glob pattern, as in django-redis."""
        pattern = self._pattern(search, version)
        names = run_blocking(self._call(Mode.BLOCKING, lambda cache: cache.names(pattern), [], False))
        before, _, after = self.make_key("\0", version).partition("\0")
        return [name.removeprefix(before).removesuffix(after) for name in names]

    def delete_pattern(
        self,
        pattern: str,
        version: int | None = None,
        prefix: str | None = None,
        *,
        itersize: int | None = None,  # noqa: ARG002
    ) -> int:
        """Deletes the keys that match a glob pattern, as in django-redis. Returns their number."""
        delete = partial(SharedCache.delete_matching, pattern=self._pattern(pattern, version, prefix))
        return int(run_blocking(self._call(Mode.BLOCKING, delete, 0, False)))

    def lock(
        self,
        key: Any,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        *,
        thread_local: bool = True,
    ) -> CacheLock:
        """Returns a lock, as in django-redis. `IGNORE_EXCEPTIONS` does not apply to it."""
        store = CacheConnection(self._location, Mode.BLOCKING)
        name = self._name(key, version)
        stored_at = cache_entries.key_of(self._prefix, name)
        return CacheLock(store, stored_at, name, timeout, sleep, blocking, blocking_timeout, thread_local)


class SessionStore(cache_sessions.SessionStore):
    """Django's cache sessions, except that an outage fails the request. Django's own engine takes any error
    for a missing session, and deletes the user's cookie."""

    def load(self) -> Any:
        return self._loaded(self._cache.get(self.cache_key))

    async def aload(self) -> Any:
        return self._loaded(await self._cache.aget(await self.acache_key()))

    def _loaded(self, data: Any) -> Any:
        if data is None:
            self._session_key = None
        return {} if data is None else data

"""A cache backend and a session engine for Django.

    CACHES = {"default": {"BACKEND": "raft_py.django.RaftCache", "LOCATION": "state.node"}}
    SESSION_ENGINE = "raft_py.django"

Values are pickled, so whoever can write the cache's keys can run code in the application.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any

from django.contrib.sessions.backends import cache as cache_sessions
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

from raft_py._adapters.cache import SharedCache
from raft_py._adapters.connection import Connection, checked_prefix
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError

__all__ = ["RaftCache", "SessionStore"]


def _is_session(key: Any) -> bool:
    """Whether the entry is the only copy of a session, and so must not become a miss. That would log its user
    out, and Django would retry a new one 10,000 times."""
    prefix = cache_sessions.KEY_PREFIX
    return str(key).startswith(prefix) and not str(key).startswith(f"{prefix}d_db")


class RaftCache(BaseCache):
    """The backend. `LOCATION` is the import path of a node or client, or endpoints. `OPTIONS` may have
    `PREFIX` and `MAX_BYTES`."""

    def __init__(self, location: object, params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS") or {})
        prefix, max_bytes = options.pop("PREFIX", "django-cache/"), options.pop("MAX_BYTES", None)
        if options:
            raise ImproperlyConfigured(
                f"RaftCache has no option {', '.join(options)}: its OPTIONS are PREFIX and MAX_BYTES"
            )
        if max_bytes is not None and (type(max_bytes) is not int or max_bytes < 1):
            raise ImproperlyConfigured(f"MAX_BYTES is {max_bytes!r}: it must be a positive integer, or None")
        try:
            self._location, self._prefix, self._max_bytes = location, checked_prefix(prefix), max_bytes
        except ConfigError as error:
            raise ImproperlyConfigured(str(error)) from None

    # Django's system checks create every backend. Importing the location then would start a node.
    @cached_property
    def _blocking(self) -> SharedCache:
        return SharedCache(Connection(self._location, Mode.BLOCKING), self._prefix, self._max_bytes)

    @cached_property
    def _async(self) -> SharedCache:
        return SharedCache(Connection(self._location, Mode.ASYNC), self._prefix, self._max_bytes)

    def _name(self, key: Any, version: int | None) -> str:
        return str(self.make_and_validate_key(key, version=version))

    def _seconds(self, timeout: Any) -> float | None:
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else float(seconds)

    async def _add(self, cache: SharedCache, key: Any, value: Any, timeout: Any, version: int | None) -> bool:
        name, seconds = self._name(key, version), self._seconds(timeout)
        return await cache.add(name, value, seconds, must_fit=_is_session(key))

    async def _set(self, cache: SharedCache, key: Any, value: Any, timeout: Any, version: int | None) -> None:
        if _is_session(key):
            await cache.set_or_raise(self._name(key, version), value, self._seconds(timeout))
        else:
            await self._set_many(cache, {key: value}, timeout, version)

    async def _get_many(self, cache: SharedCache, keys: Iterable[Any], version: int | None) -> dict[Any, Any]:
        by_name = {self._name(key, version): key for key in keys}
        return {by_name[name]: value for name, value in (await cache.get_many(list(by_name))).items()}

    async def _set_many(
        self, cache: SharedCache, data: Mapping[Any, Any], timeout: Any, version: int | None
    ) -> list[Any]:
        by_name = {self._name(key, version): key for key in data}
        values = {name: data[key] for name, key in by_name.items()}
        return [by_name[name] for name in await cache.set_many(values, self._seconds(timeout))]

    async def _incr(self, cache: SharedCache, key: Any, delta: Any, version: int | None) -> Any:
        if (value := await cache.increment(self._name(key, version), delta)) is None:
            raise ValueError(f"Key '{key}' not found")
        return value

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        return run_blocking(self._blocking.get(self._name(key, version), default))

    async def aget(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        return await self._async.get(self._name(key, version), default)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return run_blocking(self._get_many(self._blocking, keys, version))

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await self._get_many(self._async, keys, version)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        run_blocking(self._set(self._blocking, key, value, timeout, version))

    async def aset(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> None:
        await self._set(self._async, key, value, timeout, version)

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return run_blocking(self._set_many(self._blocking, data, timeout, version))

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return await self._set_many(self._async, data, timeout, version)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return run_blocking(self._add(self._blocking, key, value, timeout, version))

    async def aadd(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool:
        return await self._add(self._async, key, value, timeout, version)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return run_blocking(self._blocking.touch(self._name(key, version), self._seconds(timeout)))

    async def atouch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        return await self._async.touch(self._name(key, version), self._seconds(timeout))

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return run_blocking(self._incr(self._blocking, key, delta, version))

    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return await self._incr(self._async, key, delta, version)

    def delete(self, key: Any, version: int | None = None) -> bool:
        return run_blocking(self._blocking.delete(self._name(key, version)))

    async def adelete(self, key: Any, version: int | None = None) -> bool:
        return await self._async.delete(self._name(key, version))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        run_blocking(self._blocking.delete_many([self._name(key, version) for key in keys]))

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await self._async.delete_many([self._name(key, version) for key in keys])

    def clear(self) -> None:
        run_blocking(self._blocking.clear())

    async def aclear(self) -> None:
        await self._async.clear()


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

"""A backend for Flask-Caching and Flask-Session, with the interface of cachelib.

    CACHE_TYPE, CACHE_RAFT_URL = "raft_py.flask.RaftCache", "raft://state.node"
    SESSION_TYPE, SESSION_CACHELIB = "cachelib", RaftCache("raft://state.node")

Values are pickled, so whoever can write the cache's keys can run code in the application.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from functools import cached_property
from typing import Any
from urllib.parse import quote

from flask import current_app

from raft_py._adapters.cache import SharedCache, checked_flag, checked_max_bytes
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._adapters.connection import checked_prefix
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError

try:
    from flask_caching.backends.base import BaseCache
except ImportError:  # Flask-Session needs only cachelib.
    from cachelib import BaseCache

__all__ = ["RaftCache"]


class RaftCache(BaseCache):
    """The backend. `location` is a `raft://` URL, a node or a client. Each `key_prefix` is a separate cache.

    With `must_fit`, `set` and `add` raise `TooLargeError` for a value that does not fit, and keep the
    previous one. Flask-Session ignores their results, so a miss would log its user out.
    """

    def __init__(
        self,
        location: object = "",
        *,
        default_timeout: float | timedelta = 300,
        key_prefix: str | Callable[[], str] | None = None,
        prefix: str = "flask-cache/",
        max_bytes: int | None = None,
        must_fit: bool = True,
        local_reads: bool = False,
        **others: object,
    ) -> None:
        others.pop("ignore_delete_many_errors", None)  # No deletion fails for only some of its keys.
        if others:
            raise ConfigError(
                f"RaftCache has no option {', '.join(others)}: its options are default_timeout, key_prefix, "
                "prefix, max_bytes, must_fit and local_reads"
            )
        super().__init__(default_timeout)
        self._location = location
        self._prefix = checked_prefix(prefix)
        self.key_prefix = key_prefix or ""
        self._max_bytes = checked_max_bytes("max_bytes", max_bytes)
        self._must_fit = must_fit
        self._local_reads = checked_flag("local_reads", local_reads)

    @classmethod
    def factory(
        cls, _app: object, config: Mapping[str, Any], arguments: Sequence[Any], options: Mapping[str, Any]
    ) -> RaftCache:
        """Creates the backend from the settings of Flask-Caching, which calls this."""
        options = {"key_prefix": config.get("CACHE_KEY_PREFIX"), "must_fit": False, **options}
        return cls(*(arguments or [config.get("CACHE_RAFT_URL", "")]), **options)

    # The module that creates the cache may be the one that has the node.
    @cached_property
    def _store(self) -> CacheConnection:
        return CacheConnection(self._location, Mode.BLOCKING)

    @property
    def _cache(self) -> SharedCache:
        name = self.key_prefix() if callable(self.key_prefix) else self.key_prefix
        return SharedCache(self._store, f"{self._prefix}{quote(name, safe='')}/", self._max_bytes)

    def _seconds(self, timeout: Any) -> float | None:
        timeout = self._normalize_timeout(timeout)
        seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else float(timeout)
        return None if seconds in (0, -1) else seconds  # Both mean never in cachelib's Redis backend.

    def _is_local(self, *keys: Any) -> bool:
        """Whether a read may be local. A stale session of Flask-Session could undo a logout."""
        if not self._local_reads:
            return False
        prefix = getattr(current_app.session_interface, "key_prefix", None) if current_app else None
        return prefix is None or not any(str(key).startswith(prefix) for key in keys)

    def get(self, key: Any) -> Any:
        return run_blocking(self._cache.get(str(key), local=self._is_local(key)))

    def get_many(self, *keys: Any) -> list[Any]:
        found = run_blocking(self._cache.get_many([str(key) for key in keys], local=self._is_local(*keys)))
        return [found.get(str(key)) for key in keys]

    def has(self, key: Any) -> bool:
        return run_blocking(self._cache.has(str(key), local=self._is_local(key)))

    def set(self, key: Any, value: Any, timeout: Any = None) -> bool:
        if not self._must_fit:
            return bool(self.set_many({key: value}, timeout))
        run_blocking(self._cache.set_or_raise(str(key), value, self._seconds(timeout)))
        return True

    def set_many(self, mapping: Mapping[Any, Any], timeout: Any = None) -> list[Any]:
        values = {str(key): value for key, value in mapping.items()}
        failed = set(run_blocking(self._cache.set_many(values, self._seconds(timeout))))
        return [key for key in mapping if str(key) not in failed]

    def add(self, key: Any, value: Any, timeout: Any = None) -> bool:
        return run_blocking(self._cache.add(str(key), value, self._seconds(timeout), must_fit=self._must_fit))

    def delete(self, key: Any) -> bool:
        return run_blocking(self._cache.delete(str(key)))

    def delete_many(self, *keys: Any) -> list[Any]:
        run_blocking(self._cache.delete_many(map(str, keys)))
        return list(keys)

    unlink = delete_many

    def clear(self) -> bool:
        run_blocking(self._cache.clear())
        return True

    def inc(self, key: Any, delta: int = 1) -> Any:
        """Increments atomically. As with Redis, a new counter does not expire."""
        while (value := run_blocking(self._cache.increment(str(key), delta))) is None:
            if run_blocking(self._cache.add(str(key), delta, None, must_fit=True)):
                return delta
        return value

    def dec(self, key: Any, delta: int = 1) -> Any:
        return self.inc(key, -delta)

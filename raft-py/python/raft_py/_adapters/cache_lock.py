"""The lock of django-redis's `cache.lock`, with the interface of redis-py's `Lock`.

Unlike `raft_py.Lock`, it is not renewed and does not end with its process: programs rely on its timeout, and
release it from other processes. It is an entry of the cache, so deleting that entry releases it, too.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import threading
import time
from types import SimpleNamespace

from raft_py import _native
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._adapters.cache_entries import LOCK_DEADLINE, Entry, Expiry, deletion, live, pickled
from raft_py._coroutines import run_blocking
from raft_py._errors import ConflictError, LeaseNotFoundError
from raft_py._kv import composite_requests, requests
from raft_py._kv.recipe_io import Deadline
from raft_py._kv.requests import Key, Operation


class CacheLock:
    """A lock that expires `timeout` seconds after it was acquired, or never if that is None or 0."""

    def __init__(
        self,
        store: CacheConnection,
        key: str,
        name: str,
        timeout: float | None,
        sleep: float,
        blocking: bool,
        blocking_timeout: float | None,
        thread_local: bool,
    ) -> None:
        self._store = store
        self._key = key
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.local = threading.local() if thread_local else SimpleNamespace()
        self.local.token = None

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Returns whether it has acquired the lock. The arguments override those of the lock."""
        token = _as_bytes(f"{_native.process_name()} {os.urandom(16).hex()}" if token is None else token)
        wait = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        deadline = Deadline(wait if (self.blocking if blocking is None else blocking) else 0)
        while run_blocking(self._store.txn([live(self._key)], [], self._write(token, self.timeout or None))):
            while True:  # A waiter polls with reads, because each attempt is a log entry.
                if not deadline.left():
                    return False
                time.sleep(min(self.sleep if sleep is None else sleep, deadline.left()))
                if not self.locked():
                    break
        self.local.token = token
        return True

    def locked(self) -> bool:
        """Whether anyone holds the lock."""
        return bool(run_blocking(self._store.txn([live(self._key)], [])))

    def owned(self) -> bool:
        """Whether this object holds the lock."""
        token = getattr(self.local, "token", None)
        return token is not None and self._if_owned(token, [])

    def release(self) -> None:
        """Releases the lock. After an outage, this can be retried."""
        token = self._token()
        self.do_release(token)
        if self.local.token == token:  # Without `thread_local`, another thread may have acquired it.
            self.local.token = None

    def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock that any process has acquired with this token."""
        self._change(expected_token, deletion(self._key))

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Adds seconds to the remaining time, or replaces it."""
        token = self._token()
        seconds = additional_time
        if not self.timeout:
            raise self._error("LockError", "has no timeout, so it cannot be extended")
        item = None if replace_ttl else run_blocking(self._store.txn([], [Key(self._key).get()])).results[0]
        if item and item.lease:
            with contextlib.suppress(LeaseNotFoundError):
                seconds += run_blocking(self._store.send(composite_requests.remaining_time(item.lease)))
        self._change(token, self._write(token, seconds))
        return True

    def reacquire(self) -> bool:
        """Restarts the timeout."""
        return self.extend(self.timeout or 0, replace_ttl=True)

    def __enter__(self) -> CacheLock:
        if not self.acquire():
            raise self._error("LockError", "was not acquired in time, because it has another owner")
        return self

    def __exit__(self, *_exception: object) -> None:
        self.release()

    def _token(self) -> bytes:
        if (token := getattr(self.local, "token", None)) is None:
            raise self._error("LockError", "is not held by this thread: acquire it first")
        return _as_bytes(token)

    def _write(self, token: bytes, ttl: float | None) -> list[Operation]:
        if ttl is not None:
            requests.milliseconds(ttl)  # An entry whose TTL is not positive would be deleted instead.
        return Entry(self._key, pickled(token), Expiry(LOCK_DEADLINE, ttl)).operations()

    def _if_owned(self, token: str | bytes, operations: list[Operation]) -> bool:
        is_owned = Key(self._key).value == LOCK_DEADLINE + pickled(_as_bytes(token))
        return bool(run_blocking(self._store.txn([is_owned], operations)))

    def _change(self, token: str | bytes, operations: list[Operation]) -> None:
        if not self._if_owned(token, operations):
            raise self._error("LockNotOwnedError", "is no longer held: it has timed out, or was deleted")

    def _error(self, kind: str, problem: str) -> Exception:
        """Returns redis-py's exception if that package is installed, because programs catch that one."""
        error: type[Exception] = ConflictError
        with contextlib.suppress(ImportError):
            error = getattr(importlib.import_module("redis.exceptions"), kind)
        return error(f"the lock {self.name!r} {problem}")


def _as_bytes(token: str | bytes) -> bytes:
    return token if isinstance(token, bytes) else str(token).encode()

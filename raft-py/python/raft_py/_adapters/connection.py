"""Finds the node or client that an adapter's settings name, and makes its calls."""

from __future__ import annotations

import hashlib
import pkgutil
import re
from typing import Any, TypeVar
from urllib.parse import quote, unquote

from raft_py._coroutines import Mode
from raft_py._errors import BadRequestError, ConfigError, TooLargeError
from raft_py._kv import composite_requests, requests
from raft_py._kv.backend import Backend
from raft_py._kv.common_api import BlockingCalls, Calls
from raft_py._kv.requests import Request
from raft_py._kv.watch import AsyncWatch, open_async_watch, path
from raft_py._node.client import RaftClient
from raft_py._types import Consistency

T = TypeVar("T")
_IMPORT_PATH = re.compile(r"[^\W\d]\w*(\.[^\W\d]\w*)*[.:][^\W\d]\w*")
_SCHEME = "raft://"
_MAX_NAME_LENGTH = 1024
SHORTENED_LENGTH = 200
"""How much of a longer name remains in its key, before its hash."""
_DELETED_PER_REQUEST = 10_000
# Django creates a backend for each thread and for each async request. They share these clients.
_clients: dict[tuple[str, ...], RaftClient] = {}


class EndpointError(BadRequestError, ConfigError):
    """A location has no valid endpoints. Programs can catch it as either of its base classes."""


class Connection(Calls):
    """The calls of a node or client, as coroutines for a blocking or an async caller. A blocking call yields
    to other greenlets, as one of Redis's client does."""

    __slots__ = ("_backend", "_mode")

    def __init__(self, location: object, mode: Mode) -> None:
        self._backend = _backend_at(location)
        self._mode = Mode.YIELDING if mode is Mode.BLOCKING else mode

    @property
    def backend(self) -> Backend:
        """The node or client."""
        return self._backend

    async def send(self, request: Request[T], timeout: float | None = None) -> T:
        """Sends a request. A read is linearizable, whatever the client's default is."""
        consistency: Consistency | None = "linearizable" if request.method == "GET" else None
        return await self._backend.send(self._mode, request, timeout, consistency)

    async def watch_key(self, key: str, since: int | None) -> AsyncWatch[Any]:
        """Watches a key, for an async caller."""
        return await open_async_watch(self._backend.handle(), path("", key, since, False), None)

    async def delete_all(self, prefix: str, timeout: float | None = None) -> int:
        """Deletes the keys with a prefix, however many they are. Returns their number."""
        count = 0
        while True:
            try:
                return count + await self.delete(prefix=prefix, timeout=timeout)
            except TooLargeError:  # noqa: PERF203
                listing = requests.items(prefix, values=False, limit=_DELETED_PER_REQUEST)
                if (page := await self.send(listing, timeout)).after is None:
                    return count + await self.delete(prefix=prefix, timeout=timeout)
                count += await self.send(composite_requests.delete_range(prefix, page.after), timeout)


def _backend_at(location: object) -> Backend:
    """Accepts a node or client, its import path, or endpoints. The last two may be `raft://` URLs."""
    if isinstance(location, (list, tuple)):
        location = ",".join(location)
    if isinstance(location, str):
        location = ",".join(_parts_of(location))
    found = location
    if isinstance(location, str) and _IMPORT_PATH.fullmatch(location):
        try:
            found = pkgutil.resolve_name(location)
        except (ImportError, AttributeError) as error:
            raise ConfigError(
                f"cannot import {location!r}: {error}. Give the import path of a node or client, such as "
                "state.node, or endpoints with their ports"
            ) from error
    elif isinstance(location, str):
        endpoints = _parts_of(location)
        found = _clients.get(endpoints) or _clients.setdefault(endpoints, _new_client(endpoints))
    if not isinstance(found, (BlockingCalls, Calls)):
        raise ConfigError(f"{location!r} is a {type(found).__name__}: it must be a RaftNode or a client")
    return found._backend


def _parts_of(location: str) -> tuple[str, ...]:
    """Splits a location at commas, and between Celery's failover URLs. The client parses each endpoint. One
    with a token gets the URL's scheme, by which the client knows where the token may stand."""
    scheme = _SCHEME if _SCHEME in location else ""
    parts = re.split(f",|;(?={_SCHEME})", location)
    bare = (part.strip().removeprefix(_SCHEME).removesuffix("/") for part in parts)
    return tuple(scheme + part if "@" in part else part for part in bare if part)


def _new_client(endpoints: tuple[str, ...]) -> RaftClient:
    try:
        return RaftClient(endpoints or None)
    except BadRequestError as error:
        message = str(error)
        if any(endpoint.startswith(("redis://", "rediss://")) for endpoint in endpoints):
            message = "the location is a URL of Redis: replace it with raft://state.node or raft://HOST:PORT"
        if any(re.search(r"/\d+/?$", endpoint) for endpoint in endpoints):
            message += (
                ". There are no database numbers: remove the number, and separate applications with the "
                "option PREFIX in Django, global_keyprefix in Celery, or prefix in the other adapters"
            )
        raise EndpointError(message) from None


def location_in(url: str) -> str:
    """Returns a URL with the plain scheme, instead of one such as `async+raft`."""
    return _SCHEME + url.split("://", 1)[-1]


def checked_prefix(prefix: object) -> str:
    """Checks the prefix of an adapter's keys. Clearing an adapter without one would empty the store."""
    if not isinstance(prefix, str) or not prefix:
        raise ConfigError(f'the prefix is {prefix!r}: it must be a text such as "myapp/", and not empty')
    return prefix


def escape(name: str) -> str:
    """Turns any text into a part of a key: ASCII of a bounded length, without `#`. Names stay distinct."""
    escaped = quote(name, safe="/:", errors="surrogatepass")
    if len(escaped) <= _MAX_NAME_LENGTH:
        return escaped
    return f"{escaped[:SHORTENED_LENGTH]}!{hashlib.sha256(escaped.encode()).hexdigest()}"


def unescape(escaped: str) -> str | None:
    """Reverses `escape`. Returns None for a name that was shortened."""
    return None if "!" in escaped else unquote(escaped, errors="surrogatepass")

"""The part of a cluster's store that a Celery application uses."""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar, cast
from urllib.parse import quote, unquote

from celery._state import get_current_worker_task
from celery.utils.imports import cwd_in_path

from raft_py._adapters.celery.tokens import without_token
from raft_py._adapters.connection import Connection, EndpointError, checked_prefix, location_in
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import ConfigError, TooLargeError
from raft_py._kv.recipe_io import Deadline, YieldingIo
from raft_py._kv.requests import Key, Request, transact
from raft_py._kv.store import Store, blocking_view
from raft_py._kv.watch import Watch
from raft_py._recipes.recipe_algorithms import list_keys, retry_during_outage
from raft_py._types import KeyValue

T = TypeVar("T")
_QUOTED = re.compile(r"([\w.~/-]|%[\dA-Fa-f]{2})+", re.ASCII)


class Namespace:
    """The keys with a prefix, in the cluster that a `raft://` URL names."""

    def __init__(self, url: str, options: Mapping[str, Any]) -> None:
        url, prefix_in_url = _split_prefix(url)
        self._prefix = checked_prefix(options.get("global_keyprefix") or prefix_in_url or "celery/")
        self._overridden_prefix = None if prefix_in_url == self._prefix else prefix_in_url
        location = location_in(url)
        try:
            self.connection = Connection(location, Mode.BLOCKING)
        except ConfigError:
            with cwd_in_path():  # The command `celery` finds the application's modules in this way.
                self.connection = Connection(location, Mode.BLOCKING)
        self.store = cast(Store, blocking_view(self.connection))
        self.io = YieldingIo(self.store)

    def check_owner(self) -> None:
        """Raises ConfigError if the option overrides the prefixes of two applications, which would then take
        each other's tasks. The first one stores its own."""
        if (own := self._overridden_prefix) is None:
            return
        owner = Key(self.key("owner"))
        (found,) = self.send(transact([], [owner.get()], [])).results
        if found is None:
            with suppress(TooLargeError):  # A worker must be able to start in a full store.
                claim = self.send(transact([owner.absent], [owner.set(own)], [owner.get()]))
                found = None if claim else claim.results[0]
        if found is not None and found.value != own:
            raise ConfigError(
                f"the transport option global_keyprefix={self._prefix!r} overrides {own!r} in this URL, and "
                f"{found.value!r} in another, so both would share their tasks. Give each its own option. To "
                "share them, put the option's value in this URL. If the other application is gone, delete "
                f"the key {found.key!r}"
            )

    def key(self, *parts: str) -> str:
        """Joins names, which may contain slashes, to a key."""
        return self._prefix + "/".join(quote(part, safe="@:") for part in parts)

    def run(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Makes calls. Within a task, retries them until an outage ends. If they raised an error instead,
        Celery would acknowledge the task, although its result, its retry or the rest of its chain is lost."""
        task = get_current_worker_task()
        deadline = Deadline(None if task is not None and not task.request.is_eager else 0)
        return run_blocking(retry_during_outage(self.io, deadline, attempt))

    def send(self, request: Request[T], max_timeout: float = math.inf) -> T:
        """Sends a request, as `run` does."""
        return self.run(partial(self.io.send, request, max_timeout))

    def items(self, prefix: str) -> list[KeyValue]:
        """Lists keys, as `run` does."""
        return self.listing(prefix)[0]

    def listing(self, prefix: str, max_timeout: float = math.inf) -> tuple[list[KeyValue], int]:
        """As `items`, and also returns the revision at which they were listed."""
        return self.run(partial(list_keys, self.io, prefix, True, max_timeout))

    def watch(self, prefix: str = "", *, key: str | None = None, since: int | None) -> Watch[Any]:
        """Begins a watch. Other greenlets run while it is being established."""
        return self.store.watch(prefix, key=key, since=since)


def _split_prefix(url: str) -> tuple[str, str | None]:
    """Returns a URL without its query, and the prefix in that query."""
    start, query, prefix = url.partition("?global_keyprefix=")
    if not query:
        return url, None
    if not _QUOTED.fullmatch(prefix):
        raise EndpointError(
            f"bad endpoint: {without_token(url)!r} has an invalid query: write ?global_keyprefix=PREFIX "
            "once, at the end of the URL, and percent-encode the prefix with urllib.parse.quote"
        )
    return start, unquote(prefix)


@contextmanager
def explaining_size(what: str, encoded: str | bytes, advice: str = "") -> Iterator[None]:
    """Names what was refused in a TooLargeError. `advice` is a further sentence."""
    try:
        yield
    except TooLargeError as error:
        raise TooLargeError(
            f"cannot store {what}, which takes {len(encoded)} bytes when encoded: {error}. If it has large "
            f"data, keep that elsewhere, and pass a reference to it{'. ' if advice else ''}{advice}"
        ) from None

"""The result backend. A result is a key in `results/` with a TTL, and callers watch it."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.exceptions import TimeoutError as ResultTimeoutError
from celery.result import GroupResult, allow_join_result, result_from_tuple
from kombu.utils.encoding import bytes_to_str

from raft_py._adapters.celery.chords import Chord, Header
from raft_py._adapters.celery.namespace import Namespace, explaining_size
from raft_py._adapters.celery.tokens import without_token
from raft_py._errors import OUTAGE_ERRORS, RETRY_DELAY, CompactedError, TooLargeError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline
from raft_py._kv.requests import MAX_TTL, Key
from raft_py._log import CELERY_LOG

_KEYS_PER_REQUEST = 256
# A caller polls the results of a group of up to this many tasks. For a larger group, it is cheaper to watch
# all results of the application.
_MAX_POLLED = 1000
Meta = dict[str, Any]


class RaftBackend(KeyValueStoreBackend):
    """The result backend of `raft://`. Its transport option is `global_keyprefix`."""

    supports_autoexpire = supports_native_join = supports_result_compression = True

    def __init__(self, *arguments: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(*arguments, url=url or "raft://", **options)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    # This is lazy, because importing the URL's location may start a node, and a program may use no results.
    @cached_property
    def _keys(self) -> Namespace:
        return Namespace(self.url, self.app.conf.result_backend_transport_options or {})

    def _key(self, name: str | bytes) -> str:
        return self._keys.key("results", bytes_to_str(name))

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url) if include_password else without_token(self.url)

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        return isinstance(exc, OUTAGE_ERRORS)

    def get(self, key: bytes) -> Any:
        item = self._keys.run(lambda: self._keys.connection.item(self._key(key), consistency="linearizable"))
        return item and item.value

    def mget(self, keys: Sequence[bytes]) -> list[Any]:
        return self._read([self._key(key) for key in keys])[0]

    def _read(self, keys: Sequence[str]) -> tuple[list[Any], int]:
        """Returns the values of keys, and a revision after which a watch sees all later changes."""
        if len(keys) <= _KEYS_PER_REQUEST:
            try:
                done = self._keys.send(requests.transact((), [Key(key).get() for key in keys], ()))
                return [item and item.value for item in done.results], done.revision
            except TooLargeError:
                if len(keys) == 1:
                    raise
        values, revision = self._read(keys[: len(keys) // 2])
        return values + self._read(keys[len(keys) // 2 :])[0], revision

    def set(self, key: bytes, value: str | bytes) -> None:
        with self._explaining_size(value):
            self._keys.send(requests.set_(self._key(key), value, ttl=_ttl(self.expires)))

    def _explaining_size(self, result: str | bytes) -> contextlib.AbstractContextManager[None]:
        is_compressed = getattr(self, "compression", None)  # Celery has this attribute from 5.7.
        advice = "" if is_compressed else "From Celery 5.7, you can also set result_compression"
        return explaining_size("the result", result, advice)

    def delete(self, key: bytes) -> None:
        self._keys.send(requests.delete(self._key(key), None))

    def wait_for_pending(
        self, result: Any, callback: Callable[..., Any] | None = None, propagate: bool = True, **options: Any
    ) -> Any:
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], **options):
            result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        on_message: Callable[[Meta], None] | None = None,
        on_interval: Callable[[], None] | None = None,
        max_iterations: int | None = None,
        READY_STATES: frozenset[str] = states.READY_STATES,  # noqa: N803
        **_: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields the results of tasks as they become ready."""
        pending = {self._key(self.get_key_for_task(task_id)): task_id for task_id in task_ids}
        deadline = Deadline(timeout)
        interval = max(interval or 0.5, RETRY_DELAY)
        iterations = 0
        may_poll = on_message is None  # Polls miss intermediate states.
        for update in self._updates(pending, lambda: max(min(interval, deadline.left()), 0.001), may_poll):
            if update is not None:
                key = update[0]
                meta = self.decode_result(update[1])
                if on_message is not None:
                    on_message(meta)
                if on_interval is not None and meta["status"] in states.PROPAGATE_STATES:
                    on_interval()  # As with Redis, this raises the error of a parent first.
                if meta["status"] in READY_STATES:
                    self._cache[pending[key]] = meta
                    yield pending.pop(key), meta
                continue
            if (iterations := iterations + 1) == max_iterations:
                return
            if not deadline.left():
                raise ResultTimeoutError("The operation timed out.")
            if on_interval is not None:
                on_interval()

    def _updates(
        self, pending: dict[str, str], wait: Callable[[], float], may_poll: bool
    ) -> Iterator[tuple[str, Any] | None]:
        """Yields the values of keys and then their changes, through outages, while the caller leaves them in
        `pending`. Yields None after each period of `wait()` seconds."""
        while keys := list(pending):
            try:
                values, revision = self._read(keys)
                yield from ((key, value) for key, value in zip(keys, values) if value is not None)
                if pending:
                    yield None
                    is_polled = may_poll and 1 < len(pending) <= _MAX_POLLED
                    yield from (self._until_poll if is_polled else self._changes)(pending, revision, wait)
            except (CompactedError, *OUTAGE_ERRORS):  # noqa: PERF203
                yield None
                self._keys.io.sleep(wait())

    def _until_poll(
        self, pending: dict[str, str], since: int, wait: Callable[[], float]
    ) -> Iterator[tuple[str, Any] | None]:
        """Watches the last task for one period, or until it is ready. A group cannot be complete earlier."""
        last = next(reversed(pending))
        period = Deadline(wait())
        with self._keys.watch(key=last, since=since) as watch:
            while last in pending and (left := period.left()):
                if (change := watch.next(left)) and not change.deleted:
                    yield last, change.value

    def _changes(
        self, pending: dict[str, str], since: int, wait: Callable[[], float]
    ) -> Iterator[tuple[str, Any] | None]:
        prefix = next(iter(pending)) if len(pending) == 1 else self._key("")
        with self._keys.watch(prefix, since=since) as watch:
            period = Deadline(wait())
            while pending:
                if not (left := period.left()):
                    yield None
                    period = Deadline(wait())
                elif (change := watch.next(left)) and change.key in pending and not change.deleted:
                    yield change.key, change.value

    def _chord(self, group_id: str) -> Chord:
        return Chord(self._keys, group_id, _ttl(getattr(self, "chord_expires", self.expires)))

    def apply_chord(self, header_result_args: tuple[str, Any], *_: Any, **__: Any) -> None:
        # Only a header with nested groups needs its structure stored. If `results` is neither a list nor a
        # tuple, it is a lazy sequence, which has no nested groups and must not be iterated here.
        group_id, results = header_result_args
        if type(results) in (list, tuple) and any(isinstance(it, GroupResult) for it in results):
            structure = self.app.GroupResult(*header_result_args).as_tuple()
            self._chord(group_id).set(self.encode(structure), "structure")

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chord(group_id).set(chord_size, "size")

    def add_to_chord(self, group_id: str, result: Any) -> None:
        self._chord(group_id).set(None, "added", str(result.id))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group)
        part = self.encode([request.group_index, request.id, state, self.encode_result(result, state)])
        with self._explaining_size(part):
            header = chord.add_part(request.id, part)
        if header is None:
            return
        callback = maybe_signature(request.chord, app=self.app)
        try:
            with _as_chord_error("Join error"):
                results = self._join(header)
            with _as_chord_error("Callback error"):
                callback.delay(results)
        except ChordError as error:
            CELERY_LOG.exception("Chord %r raised: %r", request.group, error)
            self.chord_error_from_stack(callback, error)
        chord.delete()

    def _join(self, header: Header) -> list[Any]:
        if header.structure is not None:
            group = result_from_tuple(self.decode(header.structure), self.app)
            with allow_join_result():
                return list(group.join_native(timeout=self.app.conf.result_chord_join_timeout))
        results = []
        parts = sorted(map(self.decode, header.parts), key=lambda it: math.inf if it[0] is None else it[0])
        for _, task_id, state, encoded in parts:
            results.append(self.exception_to_python(encoded) if state in states.EXCEPTION_STATES else encoded)
            if state in states.PROPAGATE_STATES:
                raise ChordError(f"Dependency {task_id} raised {results[-1]!r}") from results[-1]
        return results


def _ttl(expires: float | None) -> float | None:
    return min(expires, MAX_TTL) if expires else None


@contextlib.contextmanager
def _as_chord_error(what: str) -> Iterator[None]:
    try:
        yield
    except ChordError:
        raise
    except Exception as error:
        raise ChordError(f"{what}: {error!r}") from error

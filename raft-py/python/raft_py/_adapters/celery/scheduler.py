"""A scheduler for beat that runs on several hosts."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import Any

from celery.beat import Scheduler

from raft_py._adapters.celery.namespace import Namespace
from raft_py._adapters.celery.transport import Channel, RaftTransport
from raft_py._coroutines import run_blocking
from raft_py._errors import OUTAGE_ERRORS, ConfigError, LeaseNotFoundError, TooLargeError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline
from raft_py._kv.requests import Key
from raft_py._log import CELERY_LOG
from raft_py._recipes.recipe_algorithms import retry_during_outage
from raft_py.recipes import Lock

_RETRY_INTERVAL = 1.0
# Seconds after which a beat logs that it waits for the lock.
_SILENT_WAIT = 3.0
_ENTRIES_PER_REQUEST = 256


class RaftScheduler(Scheduler):
    """Sends the tasks of `beat_schedule` while it holds a lock in the broker's cluster. It records each run
    there before it sends the task, so no other beat repeats it."""

    _lock: Lock | None = None
    _has_logged_wait = False

    def setup_schedule(self) -> None:
        transport = self.connection.transport
        if not isinstance(transport, RaftTransport):
            raise ConfigError(f"the broker is {self.connection.as_uri()}: RaftScheduler needs a raft:// URL")
        self._keys = Namespace(transport.url, self.connection.transport_options)
        ttl = self.connection.transport_options.get("claim_ttl", Channel.claim_ttl)
        name = self.connection.transport_options.get("beat_name")
        self._path = ("beat", "schedules", str(name)) if name else ("beat",)
        self._lock = Lock(self._keys.store, self._keys.key(*self._path, "lock"), ttl)
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)

    def tick(self, *arguments: Any, **options: Any) -> Any:
        assert self._lock is not None
        try:
            if not self._lock.is_held:
                if not self._acquire(self._lock):
                    return 0
                self._guard = self._lock.guard
                self._load_last_runs()
                CELERY_LOG.info("this beat has acquired the lock, and sends the periodic tasks")
            return super().tick(*arguments, **options)
        except (LeaseNotFoundError, TooLargeError, *OUTAGE_ERRORS) as error:
            CELERY_LOG.warning("this beat waits for the lock again, because of: %s", error)
            self._lock.release()
            return _RETRY_INTERVAL

    def _acquire(self, lock: Lock) -> bool:
        timeout = self.max_interval if self._has_logged_wait else min(self.max_interval, _SILENT_WAIT)
        is_held = lock.acquire(timeout)
        if not is_held and not self._has_logged_wait:  # By default, beat shows only warnings.
            CELERY_LOG.warning(
                "this beat sends no tasks while another one holds the lock %s. If it has a different "
                "schedule, give it its own beat_name in broker_transport_options",
                self._keys.key(*self._path, "lock"),
            )
        self._has_logged_wait = not is_held
        return is_held

    def _key(self, name: str) -> str:
        return self._keys.key(*self._path, "entries", str(name))

    def _load_last_runs(self) -> None:
        """Also starts the first period of new entries, and deletes those that have left the schedule."""
        stored = {item.key: item.value for item in self._keys.items(self._key(""))}
        writes = []
        for name, entry in self.schedule.items():
            entry.last_run_at = now = entry.default_now()
            if record := stored.pop(self._key(name), None):
                last_run = datetime.fromisoformat(record["last_run_at"])
                # A crontab needs the rules of its time zone, of which the text has only the offset.
                entry.last_run_at = last_run.astimezone(now.tzinfo) if now.tzinfo else last_run
                entry.total_run_count = record["total_run_count"]
            else:
                writes.append(Key(self._key(name)).set(_record_of(entry)))
        writes += [Key(key).delete() for key in stored]
        for first in range(0, len(writes), _ENTRIES_PER_REQUEST):
            batch = writes[first : first + _ENTRIES_PER_REQUEST]
            self._keys.send(requests.transact((), batch, (), self._guard))
        self._heap = None

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        io = self._keys.io
        key = Key(self._key(entry.name))
        record = _record_of(self.schedule[entry.name])
        write = partial(io.send, requests.transact([self._guard], [key.set(record)], [key.get()]))
        done = run_blocking(retry_during_outage(io, Deadline(None), write))
        # An attempt whose response was lost may have recorded the run.
        if not done and getattr(done.results[0], "value", None) != record:
            raise LeaseNotFoundError(f"the lock was lost before {entry.name} was sent")
        super().apply_entry(entry, producer)

    def close(self) -> None:
        if self._lock is not None:
            self._lock.release()
        super().close()


def _record_of(entry: Any) -> dict[str, Any]:
    return {"last_run_at": entry.last_run_at.isoformat(), "total_run_count": entry.total_run_count}

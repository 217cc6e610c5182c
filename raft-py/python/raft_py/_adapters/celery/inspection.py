"""Counts, lists and purges the messages of a durable queue."""

from __future__ import annotations

from functools import partial

from raft_py._adapters.celery.namespace import Namespace
from raft_py._errors import BadRequestError
from raft_py._kv import requests
from raft_py._kv.requests import Key, Request, first_match
from raft_py._recipes.queue_calls import ATTEMPTS, CLAIMS, DELAYED, DUE, ITEMS, QueueCalls

_ORPHANS_PER_REQUEST = 500


class QueueMonitor:
    """The commands of Redis's client with which applications monitor their queues."""

    def __init__(self, keys: Namespace) -> None:
        self._keys = keys

    def llen(self, name: str) -> int:
        """Counts the messages that are neither claimed nor delayed."""
        queue = QueueCalls(self._keys.key("queues", name))
        return self._keys.run(partial(queue.counts, self._keys.io)).waiting

    def lindex(self, name: str, index: int) -> bytes | None:
        """Returns the message that a worker would claim next, whose index in Redis is -1."""
        if index != -1:
            raise BadRequestError(f"the index is {index!r}: lindex supports only -1, the next message")
        queue = self._keys.key("queues", name)
        while jobs := self._keys.send(_first_waiting(queue)):
            if items := self._keys.items(f"{queue}{ITEMS}{jobs[0]}"):
                return str(items[0].value).encode()
        return None

    def lrange(self, name: str, start: int, end: int) -> list[bytes]:
        """Lists messages in reverse order of delivery, as Redis does. That includes the claimed and delayed
        ones: with Redis, they are still in the list when a worker reports that it is ready."""
        items = self._keys.items(self._keys.key("queues", name) + ITEMS)[::-1]
        return [str(item.value).encode() for item in items[start : end + 1 or None]]


def _first_waiting(queue: str) -> Request[list[str]]:
    """Returns the ID of the first waiting job, if there is one."""
    path = f"/api/queues/jobs?{requests.parameter('queue', queue)}&state=waiting&limit=1"
    return Request("GET", path, "", lambda response: [job["id"] for job in response["jobs"]])


def purge(keys: Namespace, name: str) -> int:
    """Deletes all messages, and counts them. Consumers delete their own claims."""
    queue = keys.key("queues", name)
    count = keys.run(partial(keys.connection.delete_all, queue + ITEMS))
    keys.run(partial(keys.connection.delete_all, queue + ATTEMPTS))
    delays = [claim.key for claim in keys.items(queue + CLAIMS) if claim.value == DELAYED]
    _delete_orphans(keys, queue, delays + [due.key for due in keys.items(queue + DUE)])
    return count


def _delete_orphans(keys: Namespace, queue: str, candidates: list[str]) -> None:
    """Deletes those of these keys whose job is gone. The others belong to messages that have arrived since
    the purge began."""
    deletes = []
    for key in candidates:
        item = Key(queue + ITEMS + key.rpartition("/")[2])
        deletes.append(first_match([([item.absent], [Key(key).delete()])]))
    for first in range(0, len(deletes), _ORPHANS_PER_REQUEST):
        keys.send(requests.transact((), deletes[first : first + _ORPHANS_PER_REQUEST], ()))

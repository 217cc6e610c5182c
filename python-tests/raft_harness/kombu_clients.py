"""Producers and consumers of Celery's broker in the test's own process, without Celery's worker."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import kombu
import raft_py.celery  # noqa: F401
from raft_py import RaftNode

from raft_harness.waiting import TIMEOUT

HOUR = 3600


def connect(port: int, **options: Any) -> kombu.Connection:
    return kombu.Connection(f"raft://127.0.0.1:{port}", transport_options={"claim_ttl": HOUR, **options})


def publish(node: RaftNode, values: Any, queue: str = "jobs", **options: Any) -> None:
    with connect(node.port) as connection:
        producer = connection.Producer()
        for value in values:
            producer.publish(value, routing_key=queue, **options)


@contextlib.contextmanager
def consuming(port: int, prefetch: int, *queues: str) -> Iterator[Callable[[int], list[Any]]]:
    """Yields a function that receives messages until there are so many, and returns them all."""

    def receive(count: int) -> list[Any]:
        while len(messages) < count:
            connection.drain_events(timeout=TIMEOUT)
        return messages

    messages: list[Any] = []
    sources = [kombu.Queue(name) for name in queues or ["jobs"]]
    with connect(port) as connection:
        consumer = connection.Consumer(sources, on_message=messages.append, prefetch_count=prefetch)
        with consumer:
            yield receive

"""Producers and consumers of Celery's broker in the test's own process, without Celery's worker."""

import contextlib
import math
from collections.abc import Callable, Iterator
from typing import Any

import kombu
import pytest
import raft_py.celery  # noqa: F401
from raft_py import RaftNode
from raft_py._recipes.queue_calls import QueueCalls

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
def consuming(
    port: int, prefetch: int, *queues: str, concurrency: float = math.inf
) -> Iterator[Callable[[int], list[Any]]]:
    """Yields a function that receives messages until there are so many, and returns them all. A consumer
    with a `concurrency` of 0 is always busy."""

    def receive(count: int) -> list[Any]:
        while len(messages) < count:
            connection.drain_events(timeout=TIMEOUT)
        return messages

    messages: list[Any] = []
    sources = [kombu.Queue(name) for name in queues or ["jobs"]]
    with connect(port) as connection:
        connection.transport.workload.concurrency = concurrency
        consumer = connection.Consumer(sources, on_message=messages.append, prefetch_count=prefetch)
        with consumer:
            yield receive


def record_waits(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Returns a list that tells for each wait of a consumer whether it began as that of a busy worker."""
    wait = QueueCalls.wait
    waits = []

    async def record(queue: QueueCalls, io: Any, seconds: float, is_busy: bool = False) -> int:
        waits.append(is_busy)
        return await wait(queue, io, seconds, is_busy)

    monkeypatch.setattr(QueueCalls, "wait", record)
    return waits

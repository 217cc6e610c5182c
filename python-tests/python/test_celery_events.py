"""What a message for subscriptions, such as an event, costs while subscribers come and go."""

import contextlib
from collections.abc import Iterator
from typing import Any

import kombu
import pytest
from raft_harness import TIMEOUT
from raft_harness.kombu_clients import connect
from raft_harness.python_binding import solo
from raft_py import RaftNode, TooLargeError
from raft_py._kv.recipe_io import BlockingIo

EVENTS = kombu.Exchange("events", "topic")


class Monitor(contextlib.ExitStack):
    def __init__(self, node: RaftNode, pattern: str = "#") -> None:
        super().__init__()
        self._connection, self._messages = self.enter_context(connect(node.port)), list[Any]()
        queue = kombu.Queue("monitor", EVENTS, pattern, durable=False, auto_delete=True)
        self.enter_context(self._connection.Consumer([queue], on_message=self._messages.append))

    def received_until(self, last: str) -> list[str]:
        while last not in (payloads := [message.payload for message in self._messages]):
            self._connection.drain_events(timeout=TIMEOUT)
        return payloads


@contextlib.contextmanager
def sender(node: RaftNode, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Yields a function that sends an event, and returns the HTTP methods of its requests."""

    async def record(io: BlockingIo, request: Any, *limit: float) -> Any:
        if io is connection.transport.keys.io:
            methods.append(request.method)
        return await original(io, request, *limit)

    def send(event: str, routing_key: str = "task.started") -> list[str]:
        methods.clear()
        producer.publish(event, routing_key=routing_key)
        return methods.copy()

    original, methods = BlockingIo.send, list[str]()
    with connect(node.port) as connection:
        producer = connection.Producer(exchange=EVENTS)
        producer.declare()
        monkeypatch.setattr(BlockingIo, "send", record)
        yield send


def test_an_event_takes_one_write_and_none_without_monitors(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    with sender(node, monkeypatch) as send:
        assert send("unheard") == ["GET"]
        with Monitor(node) as first:
            assert (send("a"), send("b")) == (["GET", "POST"], ["POST"])
            with Monitor(node) as second:
                assert (send("c"), send("d")) == (["POST", "GET", "POST"], ["POST"])
                assert second.received_until("d") == ["c", "d"]
            assert (send("e"), send("f"), send("g")) == (["POST"], ["GET", "POST"], ["POST"])
            assert first.received_until("g") == list("abcdefg")
        assert (send("unheard"), send("unheard")) == (["POST", "GET"], ["GET"])


@pytest.mark.full
def test_a_new_durable_queue_and_other_routing_keys_miss_no_event(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    with sender(node, monkeypatch) as send, Monitor(node, "task.*") as tasks, connect(node.port) as other:
        send("a")
        with Monitor(node, "worker.*") as workers:
            send("b", "worker.online")
            assert workers.received_until("b") == ["b"]
            (durable := kombu.Queue("log", EVENTS, "#")(other.default_channel)).declare()
            send("c")
            send("d")
        assert tasks.received_until("d") == ["a", "c", "d"]
        assert [durable.get().payload for _ in range(2)] == ["c", "d"]


@pytest.mark.full
def test_a_full_store_does_not_refuse_an_event_whose_monitor_has_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with solo(max_keys=10) as node, sender(node, monkeypatch) as send:
        with Monitor(node):
            send("heard")
        with contextlib.suppress(TooLargeError):
            for n in range(11):
                node[f"other/{n}"] = None
        assert send("unheard") == ["POST", "GET"]

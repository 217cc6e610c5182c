"""The transport for kombu, which is Celery's messaging library."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable
from typing import Any

from kombu.transport import virtual
from kombu.utils.json import dumps

from raft_py import _native
from raft_py._adapters.celery import routing
from raft_py._adapters.celery.consumers import Consumer, Delivery, Mailbox, Prefetch, delay_of, receive
from raft_py._adapters.celery.namespace import Namespace, explaining_size, without_token
from raft_py._adapters.celery.routing import Binding, Subscription
from raft_py._adapters.celery.settlement import Settler
from raft_py._errors import OUTAGE_ERRORS, NotRunningError, QueueEmptyError, TooLargeError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline
from raft_py._recipes.queue_algorithms import Claim, QueueSettings


class Channel(virtual.Channel):
    """Translates the methods of AMQP."""

    supports_fanout = True
    do_restore = False  # The end of a claim restores its message.
    from_transport_options = ("body_encoding", "claim_ttl")
    claim_ttl = 10.0

    def __init__(self, connection: RaftTransport, **options: Any) -> None:
        super().__init__(connection, **options)
        requests.milliseconds(self.claim_ttl)
        self._transport, self._keys, self._settler = connection, connection.keys, connection.settler
        self._prefetch, self.client = Prefetch(), routing.QueueMonitor(self._keys)
        self._threads: dict[str, Consumer] = {}
        self._claims: dict[str, Claim] = {}

    def _settings(self, queue: str) -> QueueSettings:
        return QueueSettings(self._keys.key("queues", queue), self.claim_ttl, None, 0, True)

    def _new_queue(self, queue: str, **properties: Any) -> None:
        if properties.get("exclusive") or (properties.get("auto_delete") and not properties.get("durable")):
            self._transport.temporary_queues.add(queue)

    def _size(self, queue: str) -> int:
        return self.client.llen(queue)

    def _purge(self, queue: str) -> int:
        return routing.purge(self._keys, queue)

    def get_table(self, exchange: str) -> list[tuple[str, str | None, str]]:
        return [(it.routing_key, it.pattern, it.queue) for it in routing.bindings_of(self._keys, exchange)]

    def _binding(self, exchange: str, routing_key: str, queue: str) -> Binding:
        kind, subscription = self.typeof(exchange), self._transport.subscriptions.get(queue)
        pattern = "" if kind.type == "fanout" else kind.prepare_bind(queue, exchange, routing_key, None)[1]
        return Binding(
            exchange, routing_key or "", pattern, queue, subscription.inbox if subscription else ""
        )

    def _queue_bind(self, exchange: str, routing_key: str, _pattern: str | None, queue: str) -> None:
        kind, subscriptions = self.typeof(exchange).type, self._transport.subscriptions
        # Celery bypasses other direct exchanges, so their tasks would not reach a subscription.
        is_routed = kind == "topic" or exchange.endswith(".pidbox")
        is_subscription = kind == "fanout" or (is_routed and queue in self._transport.temporary_queues)
        if is_subscription and queue not in subscriptions:
            subscriptions[queue] = Subscription(self._keys)
        binding = self._binding(exchange, routing_key, queue)
        if binding.inbox:
            subscriptions[queue].bindings.add(binding)
            # A worker must be able to start and to drain a full store. Its consumer registers later.
            with contextlib.suppress(TooLargeError):
                self._keys.run(subscriptions[queue].register)
        else:
            routing.bind(self._keys, binding)

    def queue_unbind(self, queue: str, exchange: str | None = None, routing_key: str = "", **_: Any) -> None:
        binding = self._binding(exchange or "amq.direct", routing_key, queue)
        self.state.binding_delete(queue, binding.exchange, routing_key)
        if subscription := self._transport.subscriptions.get(queue):
            subscription.bindings.discard(binding)
            self._keys.run(subscription.register)
        else:
            routing.unbind(self._keys, binding)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if subscription := self._transport.subscriptions.pop(queue, None):
            subscription.end()
        elif if_empty and self._size(queue):
            return
        else:
            routing.delete(self._keys, queue)
        self.state.queue_bindings_delete(queue)
        self._transport.temporary_queues.discard(queue)

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        text, task = dumps(message), message["headers"].get("task")
        with explaining_size(f"the task {task}" if task else "the message", text):
            routing.publish(self._keys, exchange, routing_key or "", text, delay_of(message))

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        try:
            received = receive(self._keys.io, self._settings(queue), Prefetch(), self._settler, Deadline(0))
        except QueueEmptyError:
            return None
        self._prefetch.acquire(must_fit=False)
        return self._accept(*received, no_ack)

    def _accept(self, payload: dict[str, Any], claim: Claim | None, no_ack: bool) -> Any:
        # The sender's tag would be the same in each delivery of a message.
        tag = payload["properties"]["delivery_tag"] = os.urandom(16).hex()
        message = self.Message(payload, channel=self)
        if claim is not None:
            self._claims[tag] = claim
        if no_ack:
            self.basic_ack(tag)
        return message

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **_: Any
    ) -> None:
        subscription = self._transport.subscriptions.get(queue)

        def deliver(delivery: Delivery) -> None:
            if subscription:
                subscription.position = delivery.revision
            callback(self._accept(delivery.message, delivery.claim, no_ack))

        self.basic_cancel(consumer_tag)
        consumer = self._threads[consumer_tag] = Consumer(self._keys, self._transport.mailbox, deliver)
        if subscription:
            consumer.consume_subscription(subscription)
        else:
            consumer.consume_queue(self._settings(queue), self._prefetch, self._settler)

    def basic_cancel(self, consumer_tag: str) -> None:
        if consumer := self._threads.pop(consumer_tag, None):
            for delivery in self._transport.mailbox.cancel(consumer):
                if delivery.claim is not None:
                    self._settler.unclaim(delivery.claim)
                    self._prefetch.release()

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        super().basic_qos(prefetch_size, prefetch_count, apply_global)
        self._prefetch.set_limit(prefetch_count)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        self.basic_reject(delivery_tag)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if claim := self._claims.pop(delivery_tag, None):
            (self._settler.requeue if requeue else self._settler.acknowledge)(claim)
            self._prefetch.release()
            if self._transport.hub is None:
                self._settler.flush()

    def basic_recover(self, requeue: bool = False) -> None:
        while self._claims:
            self._settler.requeue(self._claims.popitem()[1])
            self._prefetch.release()
        self._settler.flush()

    def close(self) -> None:
        if not self.closed and self._transport.process.is_here():
            for consumer_tag in list(self._threads):
                self.basic_cancel(consumer_tag)
            self.basic_recover()
        super().close()


class RaftTransport(virtual.Transport):
    """The broker of `raft://`. Its transport options are `global_keyprefix` and `claim_ttl`."""

    Channel = Channel
    driver_type, driver_name = "raft", "raft_py"
    can_parse_url = True
    connection_errors = (*virtual.Transport.connection_errors, *OUTAGE_ERRORS, NotRunningError)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    hub: Any = None

    def establish_connection(self) -> RaftTransport:
        self.keys = keys = Namespace(self.client.hostname or "", self.client.transport_options)
        keys.send(requests.items(keys.key("queues"), values=False, limit=1))  # This fails in an outage.
        self.process, self.mailbox, self.settler = _native.Process(), Mailbox(), Settler(keys)
        self.temporary_queues: set[str] = set()
        self.subscriptions: dict[str, Subscription] = {}
        super().establish_connection()
        return self

    def close_connection(self, connection: RaftTransport) -> None:
        super().close_connection(connection)
        if not self.process.is_here():  # A forked child closes the connections that it has inherited.
            return
        while self.subscriptions:
            self.subscriptions.popitem()[1].end()
        self.unregister_from_event_loop(connection, self.hub)
        self.mailbox.close()

    def drain_events(self, _connection: RaftTransport, timeout: float | None = None) -> None:
        if not self._deliver_next(timeout):
            raise socket.timeout

    def _deliver_next(self, timeout: float | None) -> bool:
        if delivery := self.mailbox.get(timeout):
            delivery.consumer.deliver(delivery)
        return delivery is not None

    def register_with_event_loop(self, _connection: RaftTransport, hub: Any) -> None:
        self.hub = hub
        hub.add_reader(self.mailbox.open_socket(), self._deliver_next, 0)

    def unregister_from_event_loop(self, _connection: RaftTransport, _hub: Any) -> None:
        hub, self.hub = self.hub, None
        if hub is not None and hub.poller is not None:
            hub.remove(self.mailbox.open_socket())

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri if include_password else without_token(uri, mask)

"""A channel layer for Django Channels, which delivers like channels_redis's `RedisPubSubChannelLayer`.

    CONFIG = {"location": "raft://state.node"}
    CHANNEL_LAYERS = {"default": {"BACKEND": "raft_py.channels.RaftChannelLayer", "CONFIG": CONFIG}}

Messages are pickled, so whoever can write the layer's key can run code in the application.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
from functools import cached_property
from typing import Any

from raft_py._adapters.cache_entries import pickled
from raft_py._adapters.connection import Connection, checked_prefix
from raft_py._adapters.pubsub import Subscriber, membership_message, topic_of
from raft_py._coroutines import Mode
from raft_py._errors import ConfigError, RaftError
from raft_py._kv import requests

__all__ = ["RaftChannelLayer"]

# Seconds for which a consumer that leaves a group waits for the cluster.
_DISCARD_TIMEOUT = 1.0


class RaftChannelLayer:
    """The layer. `location` is a `raft://` URL, a node or a client, and `prefix` begins the layer's key."""

    extensions = ("groups", "flush")

    def __init__(self, location: object = "", *, prefix: str = "channels/", **others: object) -> None:
        if others:
            raise ConfigError(
                f"RaftChannelLayer has no option {', '.join(others)}: its options are location and prefix"
            )
        self._location, self._key = location, checked_prefix(prefix) + "message"
        self._subscribers: dict[asyncio.AbstractEventLoop, Subscriber] = {}

    # Importing the location may start a node, which a program that sends no message does not need.
    @cached_property
    def _store(self) -> Connection:
        return Connection(self._location, Mode.ASYNC)

    async def _revisions(self) -> tuple[int, int]:
        """Returns the revisions of the store and of the last message. The watch may lag, so only they tell
        which messages were sent before a change of a subscription."""
        page = await self._store.send(requests.items(self._key, values=False, limit=1))
        return page.revision, page.items[0].revision if page.items else 0

    async def _open(self, channel: str) -> Subscriber:
        since, last_message = await self._revisions()
        if (loop := asyncio.get_running_loop()) not in self._subscribers:
            for other in self._subscribers.copy():
                if other.is_closed():
                    self._subscribers.pop(other, None)
            self._subscribers[loop] = Subscriber(self._store, self._key, since)
        self._subscribers[loop].open(channel, last_message)
        return self._subscribers[loop]

    async def _publish(self, stored: bytes) -> None:
        await self._store.send(requests.set_(self._key, stored))

    def _subscriber_of(self, channel: str) -> Subscriber | None:
        subscriber = self._subscribers.get(asyncio.get_running_loop())
        return subscriber if subscriber and channel in subscriber.channels else None

    async def new_channel(self, prefix: str = "specific.") -> str:
        """Creates a channel in this event loop, and returns its name."""
        channel = f"{prefix}{os.urandom(16).hex()}"
        subscriber = await self._open(channel)
        if consumer := asyncio.current_task():  # If it fails, it may have no `receive` to cancel.
            consumer.add_done_callback(lambda _: subscriber.remove_when_idle(channel))
        return channel

    async def send(self, channel: str, message: Any) -> None:
        """Sends a message to each event loop that has the channel."""
        await self._publish(topic_of("channel", channel) + pickled(message))

    async def receive(self, channel: str) -> Any:
        """Waits for the next message. The first call for a name creates its channel."""
        if (subscriber := self._subscriber_of(channel)) is None:
            subscriber = await self._open(channel)
        return pickle.loads(await subscriber.receive(channel))

    async def group_add(self, group: str, channel: str) -> None:
        """Adds a channel of any process to a group."""
        if subscriber := self._subscriber_of(channel):
            _, last_message = await self._revisions()
            subscriber.change_subscription(channel, topic_of("group", group), last_message, is_member=True)
        else:
            await self._publish(membership_message(channel, group, is_member=True))

    async def group_discard(self, group: str, channel: str) -> None:
        """Removes a channel of any process from a group. In the channel's own event loop, this also works
        during an outage."""
        if (subscriber := self._subscriber_of(channel)) is None:
            await self._publish(membership_message(channel, group, is_member=False))
            return
        last_message = 0
        try:
            with contextlib.suppress(RaftError, asyncio.TimeoutError):
                _, last_message = await asyncio.wait_for(self._revisions(), _DISCARD_TIMEOUT)
        finally:
            subscriber.change_subscription(channel, topic_of("group", group), last_message, is_member=False)

    async def group_send(self, group: str, message: Any) -> None:
        """Sends a message to the channels of a group, on all hosts."""
        await self._publish(topic_of("group", group) + pickled(message))

    async def flush(self) -> None:
        """Removes the channels and groups of this event loop."""
        if subscriber := self._subscribers.pop(asyncio.get_running_loop(), None):
            subscriber.task.cancel()
            await asyncio.wait([subscriber.task])

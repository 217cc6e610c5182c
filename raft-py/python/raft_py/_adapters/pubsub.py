"""Publish/subscribe for the channel layer.

Each message overwrites one key, which every receiving event loop watches. A loop keeps the groups of its own
channels in memory, so a connection costs no write, and a crash leaves nothing in the store.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging

from raft_py._adapters.connection import Connection, escape
from raft_py._errors import CompactedError, RaftError
from raft_py._log import warn_visibly

_LOG = logging.getLogger("raft_py.channels")
# Seconds for which a channel outlives its consumer. After a `receive` has timed out, another may follow.
_IDLE_TIMEOUT = 60.0
_RECONNECT_DELAY = 0.5


def topic_of(kind: str, name: str) -> bytes:
    """Returns the topic of a channel or group, which is the first line of each stored message."""
    return f"{kind}/{escape(str(name))}\n".encode()


class Channel:
    """The messages that a consumer has not received yet, and the topics that it has subscribed to."""

    def __init__(self) -> None:
        self.messages: asyncio.Queue[bytes] = asyncio.Queue()
        self.topics: set[bytes] = set()
        self.receivers = 0
        self.removal: asyncio.TimerHandle | None = None


class Subscriber:
    """The channels of one event loop, and the task that delivers the messages after revision `since`."""

    def __init__(self, store: Connection, key: str, since: int) -> None:
        self.channels: dict[str, Channel] = {}
        self._topics: dict[bytes, dict[Channel, int]] = {}
        # The task outlives the request that has started it, and must not keep that request's context.
        self.task = contextvars.Context().run(asyncio.ensure_future, self._run(store, key, since))

    def subscribe(self, name: str, topic: bytes, since: int) -> None:
        """Delivers a topic's messages after a revision to a channel, which is created if necessary."""
        channel = self.channels.setdefault(name, Channel())
        channel.topics.add(topic)
        self._topics.setdefault(topic, {}).setdefault(channel, since)

    def unsubscribe(self, name: str, topic: bytes) -> None:
        """Ends a subscription, if it exists."""
        if (channel := self.channels.get(name)) and topic in channel.topics:
            channel.topics.remove(topic)
            del self._topics[topic][channel]
            if not self._topics[topic]:
                del self._topics[topic]

    async def receive(self, name: str) -> bytes:
        """Waits for the next message of a channel."""
        channel, message = self.channels[name], None
        if channel.removal:
            channel.removal.cancel()
        channel.removal = None
        channel.receivers += 1
        try:
            message = await channel.messages.get()
        finally:
            channel.receivers -= 1
            if message is None:
                self.remove_when_idle(name)
        return message

    def remove_when_idle(self, name: str) -> None:
        """Removes a channel later, unless `receive` is called again. Consumers do not close channels."""
        channel, loop = self.channels.get(name), self.task.get_loop()
        if channel and not (channel.receivers or channel.removal or loop.is_closed()):
            channel.removal = loop.call_later(_IDLE_TIMEOUT, self._remove, name)

    def _remove(self, name: str) -> None:
        for topic in list(self.channels[name].topics):
            self.unsubscribe(name, topic)
        del self.channels[name]

    async def _run(self, store: Connection, key: str, since: int | None) -> None:
        has_warned = False
        while True:
            try:
                async with await store.watch_key(key, since) as watch:
                    since, has_warned = watch.revision, False
                    async for change in watch:
                        since = change.revision
                        if isinstance(change.value, bytes):
                            self._deliver(change.value, since)
            except CompactedError as error:  # noqa: PERF203
                warn_visibly(_LOG, f"the channel layer may have missed messages: {error}")
                since = None  # The cluster may also be a new one, with lower revisions.
                self._topics = {topic: dict.fromkeys(channels, 0) for topic, channels in self._topics.items()}
            except RaftError as error:
                if not has_warned:
                    warn_visibly(_LOG, f"the channel layer cannot receive messages, and retries: {error}")
                has_warned = True
                await asyncio.sleep(_RECONNECT_DELAY)

    def _deliver(self, stored: bytes, revision: int) -> None:
        topic, newline, message = stored.partition(b"\n")
        for channel, since in self._topics.get(topic + newline, {}).items():
            if revision > since:
                channel.messages.put_nowait(message)

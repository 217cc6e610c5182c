"""Publish/subscribe for the channel layer.

Each message overwrites one key, which every receiving event loop watches. A loop keeps the groups of its own
channels in memory, so a connection costs no write, and a crash leaves nothing in the store. Any other
loop changes those groups by a message to the channel. Releases before 0.9.0 ignore its topic.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
import math
from collections import deque

from raft_py._adapters.connection import Connection, escape
from raft_py._errors import CompactedError, RaftError
from raft_py._log import warn_visibly

_LOG = logging.getLogger("raft_py.channels")
# Seconds for which a channel outlives its consumer. After a `receive` has timed out, another may follow.
_IDLE_TIMEOUT = 60.0
_RECONNECT_DELAY = 0.5
_ADD, _DISCARD = b"add:", b"discard:"


def topic_of(kind: str, name: str) -> bytes:
    """Returns the topic of a channel or group, which is the first line of each stored message."""
    return f"{kind}/{escape(str(name))}\n".encode()


def membership_message(channel: str, group: str, *, is_member: bool) -> bytes:
    """Returns the stored message that adds a channel to a group, or removes it."""
    return (_ADD if is_member else _DISCARD) + topic_of("channel", channel) + topic_of("group", group)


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
        self._topics: dict[bytes, set[Channel]] = {}
        self._revision = since
        self._deferred: deque[tuple[int, str, bytes, bool]] = deque()
        """This loop's changes of subscriptions, which wait for the messages up to their revisions."""
        # The task outlives the request that has started it, and must not keep that request's context.
        self.task = contextvars.Context().run(asyncio.ensure_future, self._run(store, key, since))

    def open(self, name: str, after: int) -> None:
        """Creates a channel if necessary, which gets its messages after a revision."""
        self.channels.setdefault(name, Channel())
        self.change_subscription(name, topic_of("channel", name), after, is_member=True)

    def change_subscription(self, name: str, topic: bytes, after: int, *, is_member: bool) -> None:
        """Begins or ends a subscription once the messages up to revision `after` were delivered. Those may
        change it, too."""
        self._deferred.append((after, name, topic, is_member))
        self._apply_deferred(self._revision)

    def _apply_deferred(self, revision: float) -> None:
        while self._deferred and self._deferred[0][0] <= revision:
            _, name, topic, is_member = self._deferred.popleft()
            if channel := self.channels.get(name):
                self._set_subscription(channel, topic, is_member)

    def _set_subscription(self, channel: Channel, topic: bytes, is_member: bool) -> None:
        if is_member:
            channel.topics.add(topic)
            self._topics.setdefault(topic, set()).add(channel)
        elif topic in channel.topics:
            channel.topics.remove(topic)
            self._topics[topic].remove(channel)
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
        channel = self.channels.pop(name)
        for topic in list(channel.topics):
            self._set_subscription(channel, topic, False)

    async def _run(self, store: Connection, key: str, since: int | None) -> None:
        has_warned = False
        while True:
            try:
                async with await store.watch_key(key, since) as watch:
                    since = self._revision = watch.revision
                    has_warned = False
                    async for change in watch:
                        since = self._revision = change.revision
                        self._apply_deferred(since - 1)
                        if isinstance(change.value, bytes):
                            self._deliver(change.value)
            except CompactedError as error:  # noqa: PERF203
                warn_visibly(_LOG, f"the channel layer may have missed messages: {error}")
                since = None  # The cluster may also be a new one, with lower revisions.
                self._apply_deferred(math.inf)
            except RaftError as error:
                if not has_warned:
                    warn_visibly(_LOG, f"the channel layer cannot receive messages, and retries: {error}")
                has_warned = True
                await asyncio.sleep(_RECONNECT_DELAY)

    def _deliver(self, stored: bytes) -> None:
        topic, newline, message = stored.partition(b"\n")
        if topic.startswith((_ADD, _DISCARD)):
            for channel in list(self._topics.get(topic.partition(b":")[2] + newline, ())):
                self._set_subscription(channel, message, topic.startswith(_ADD))
        else:
            for channel in self._topics.get(topic + newline, ()):
                channel.messages.put_nowait(message)

"""Publish/subscribe for the channel layer.

All messages are written to the same key, and every event loop that has a channel watches that key. The first
line of a message is its topic, which names the channel or group that it is for.

An event loop keeps the group memberships of its channels in its own memory. So a new connection costs no
write, and a process that crashes leaves nothing in the store. To change the groups of a channel in another
event loop, the layer publishes a membership message, which that loop applies.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
import math
from collections import deque
from typing import Any

from raft_py._adapters.connection import Connection, escape
from raft_py._errors import CompactedError, RaftError
from raft_py._log import warn_visibly

LOG = logging.getLogger("raft_py.channels")
# Seconds for which a channel is kept after its consumer has ended or its `receive` was cancelled. It cannot
# be removed at once, because a caller whose `receive` has timed out may call `receive` again.
_IDLE_TIMEOUT = 60.0
_RECONNECT_DELAY = 0.5
_ADD = b"add:"
_DISCARD = b"discard:"


def topic_of(kind: str, name: str) -> bytes:
    """Returns the topic of a channel or group, which is the first line of each stored message."""
    return f"{kind}/{escape(str(name))}\n".encode()


def membership_message(channel: str, group: str, *, is_member: bool) -> bytes:
    """Returns the stored message that adds a channel to a group, or removes it."""
    return (_ADD if is_member else _DISCARD) + topic_of("channel", channel) + topic_of("group", group)


class Channel:
    """The messages that a consumer has not received yet, and the topics that it has subscribed to."""

    def __init__(self) -> None:
        self.messages: asyncio.Queue[Any] = asyncio.Queue()
        self.work_queue: Any = None
        """The `WorkQueue` that adds its jobs to the messages, if the channel has one."""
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
        """The changes of subscriptions that this loop has requested, as tuples of revision, channel, topic
        and is_member. Each takes effect once the watch has delivered the messages up to its revision."""
        # A task inherits the context variables of its creator. This task outlives the request that creates
        # it, so it gets an empty context, which keeps none of that request's objects alive.
        self.task = contextvars.Context().run(asyncio.ensure_future, self._run(store, key, since))

    def open(self, name: str, after: int) -> None:
        """Creates a channel unless it exists. It receives the messages after the revision `after`."""
        self.channels.setdefault(name, Channel())
        self.change_subscription(name, topic_of("channel", name), after, is_member=True)

    def change_subscription(self, name: str, topic: bytes, after: int, *, is_member: bool) -> None:
        """Subscribes a channel to a topic, or unsubscribes it, once the messages up to the revision `after`
        have been delivered. Those may include membership messages, which must not undo this later change."""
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

    async def receive(self, name: str) -> Any:
        """Waits for the next message of a channel."""
        channel = self.channels[name]
        message = None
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
        """Removes a channel after `_IDLE_TIMEOUT`, unless `receive` is called for it before then. Channels
        has no call that closes a channel, so only this timeout frees it."""
        channel = self.channels.get(name)
        loop = self.task.get_loop()
        if channel and not (channel.receivers or channel.removal or loop.is_closed()):
            channel.removal = loop.call_later(_IDLE_TIMEOUT, self._remove, name)

    def _remove(self, name: str) -> None:
        channel = self.channels.pop(name)
        for topic in list(channel.topics):
            self._set_subscription(channel, topic, False)

    async def _run(self, store: Connection, key: str, since: int | None) -> None:
        """Watches the key and delivers its messages. After an outage, it resumes after the last message."""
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
                warn_visibly(LOG, f"the channel layer may have missed messages: {error}")
                # Resume at the current revision. If the cluster was replaced, its revisions may be lower than
                # those that the deferred changes wait for, so apply all of them now.
                since = None
                self._apply_deferred(math.inf)
            except RaftError as error:
                if not has_warned:
                    warn_visibly(LOG, f"the channel layer cannot receive messages, and retries: {error}")
                has_warned = True
                await asyncio.sleep(_RECONNECT_DELAY)

    def _deliver(self, stored: bytes) -> None:
        """Applies a membership message, or queues any other message for the subscribers of its topic."""
        topic, newline, message = stored.partition(b"\n")
        if topic.startswith((_ADD, _DISCARD)):
            channel_topic = topic.partition(b":")[2] + newline
            group_topic = message
            for channel in list(self._topics.get(channel_topic, ())):
                self._set_subscription(channel, group_topic, topic.startswith(_ADD))
        else:
            for channel in self._topics.get(topic + newline, ()):
                channel.messages.put_nowait(message)

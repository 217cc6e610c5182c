"""The channel layer. `test_docs_adapters.py` tests it with Channels."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import time
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from raft_harness import TIMEOUT, MakeCluster, Node, eventually
from raft_harness.python_binding import solo
from raft_py import ConfigError, RaftClient, RaftNode, channels
from raft_py._adapters import pubsub
from raft_py._adapters.connection import Connection
from raft_py._kv.recipe_io import AsyncIo
from raft_py.channels import RaftChannelLayer
from raft_py.testing import RaftCluster


async def join(layer: RaftChannelLayer, group: str = "group") -> str:
    await layer.group_add(group, channel := await layer.new_channel())
    return channel


async def receive(layer: RaftChannelLayer, channel: str, count: int = 1) -> list[Any]:
    return [await asyncio.wait_for(layer.receive(channel), TIMEOUT) for _ in range(count)]


@pytest.fixture
def may_watch(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Delays the layer's watch until it is set."""
    event, watch_key = asyncio.Event(), Connection.watch_key

    async def delayed(*arguments: Any) -> Any:
        await event.wait()
        return await watch_key(*arguments)

    monkeypatch.setattr(Connection, "watch_key", delayed)
    return event


def test_channels_and_groups_get_their_own_messages_in_order(node: RaftNode) -> None:
    one, other = RaftChannelLayer(node), RaftChannelLayer(node)

    async def main() -> None:
        first, second, outsider = await join(one), await join(other), await join(one, "group\né")
        await one.group_add("group", first)
        await asyncio.gather(*(other.group_send("group", {"bytes": b"\n"}) for _ in range(3)))
        await other.send(first, "direct")
        assert await receive(one, first, 4) == [*await receive(other, second, 3), "direct"]
        await one.group_discard("group", first)
        node["channels/message"] = "not a message"
        await other.group_send("group", "missed")
        for channel in (first, outsider):
            await other.send(channel, "last")
            assert await receive(one, channel) == ["last"]

    for _ in range(2):
        asyncio.run(main())
    assert (node.keys(), len(one._subscribers)) == (["channels/message"], 1)


@pytest.mark.parametrize("is_late", [False, pytest.param(True, marks=pytest.mark.full)])
def test_any_process_changes_groups_in_order_with_messages(
    node: RaftNode, may_watch: asyncio.Event, is_late: bool
) -> None:
    async def main(owner: RaftChannelLayer, other: RaftChannelLayer, choices: random.Random) -> None:
        expected: dict[str, list[int]] = {await owner.new_channel(prefix): [] for prefix in ("a:", "b\n")}
        members: dict[str, set[str]] = {"room": set(), "room:\né": set()}
        if not is_late:
            may_watch.set()
        for n in range(100):
            layer, group, channel = map(choices.choice, ([owner, other], list(members), list(expected)))
            if choices.random() < 0.5:
                await layer.group_add(group, channel)
                members[group].add(channel)
            else:
                await layer.group_discard(group, channel)
                members[group].discard(channel)
            await other.group_send(group, n)
            for member in members[group]:
                expected[member].append(n)
        may_watch.set()
        for channel, messages in expected.items():
            await other.send(channel, "last")
            assert await receive(owner, channel, len(messages) + 1) == [*messages, "last"]

    asyncio.run(main(RaftChannelLayer(node), RaftChannelLayer(node), random.Random(1)))


def test_consumers_that_leave_together_share_a_read_until_it_is_sent(
    node: RaftNode, may_watch: asyncio.Event
) -> None:
    async def slow_read() -> tuple[int, int]:
        found = await revisions()
        reads.put_nowait(found)
        await may_return.wait()
        return found

    async def main() -> None:
        *early, late = [await join(layer) for _ in range(20)]
        with mock.patch.object(layer, "_revisions", slow_read):
            leaving = [asyncio.create_task(layer.group_discard("group", channel)) for channel in early]
            await reads.get()
            leaving.pop(0).cancel()
            await layer.group_send("group", "before")
            leaving.append(asyncio.create_task(layer.group_discard("group", late)))
            may_return.set()
            await asyncio.gather(*leaving)
        assert reads.qsize() == 1
        for channel in (early[1], late):
            await layer.send(channel, "last")
        may_watch.set()
        assert await receive(layer, early[1]) == ["last"]
        assert await receive(layer, late, 2) == ["before", "last"]

    layer = RaftChannelLayer(node)
    revisions = layer._revisions
    reads: asyncio.Queue[tuple[int, int]] = asyncio.Queue()
    may_return = asyncio.Event()
    with mock.patch.object(channels, "_DISCARD_TIMEOUT", TIMEOUT):
        asyncio.run(main())


@pytest.mark.full
@pytest.mark.parametrize("size", [1, 3])
def test_consumers_leave_all_their_groups_after_one_read_during_an_outage(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    monkeypatch.setattr(channels, "now", lambda: 100.0)
    groups = [f"room{n}" for n in range(15)]

    async def leave(layer: RaftChannelLayer, channel: str) -> None:
        for group in groups:
            await layer.group_discard(group, channel)

    async def main(layer: RaftChannelLayer, majority: list[Node]) -> None:
        consumers = [await layer.new_channel() for _ in range(2)]
        for group, channel in itertools.product(groups, consumers):
            await layer.group_add(group, channel)
        for node in majority:
            node.kill()
        with mock.patch.object(layer, "_revisions", wraps=layer._revisions) as read:
            await asyncio.gather(*(leave(layer, channel) for channel in consumers))
        assert read.call_count == 1
        for node in majority:
            node.start()
        for group in groups:
            await layer.group_send(group, "missed")
        for channel in consumers:
            await layer.send(channel, "last")
            assert await receive(layer, channel) == ["last"]

    cluster = make_cluster(size).start()
    with RaftClient([node.address for node in cluster], timeout=TIMEOUT) as client:
        asyncio.run(main(RaftChannelLayer(client), cluster.nodes[: cluster.majority]))


@pytest.mark.full
def test_after_an_outage_a_consumer_gets_the_messages_from_before_it_left(
    tmp_path: Path, may_watch: asyncio.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(channels, "now", lambda: 100.0)

    async def main(layer: RaftChannelLayer) -> None:
        channel = await join(layer)
        node.stop()
        await layer.group_discard("other", channel)
        node.start()
        monkeypatch.setattr(channels, "_DISCARD_TIMEOUT", TIMEOUT)
        await layer.group_send("group", "before")
        await layer.group_discard("group", channel)
        await layer.send(channel, "last")
        may_watch.set()
        assert await receive(layer, channel) == ["before"]

    with solo(data_dir=tmp_path) as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        asyncio.run(main(RaftChannelLayer(client)))


@pytest.mark.parametrize("is_named", [True, pytest.param(False, marks=pytest.mark.full)])
def test_adding_a_channel_without_a_receiver_warns_once(
    node: RaftNode, caplog: pytest.LogCaptureFixture, is_named: bool
) -> None:
    layer = RaftChannelLayer(node)
    channel = "test-channel" if is_named else asyncio.run(layer.new_channel())
    for _ in range(2):
        asyncio.run(layer.group_add("orders", channel))
    assert caplog.text.count(f"group_add('orders', '{channel}') has no effect unless") == 1


@pytest.mark.full
def test_channels_that_exist_are_added_and_only_a_name_from_elsewhere_warns(
    node: RaftNode, caplog: pytest.LogCaptureFixture
) -> None:
    async def main(owner: RaftChannelLayer, other: RaftChannelLayer) -> None:
        await owner._open("worker")
        await owner.group_add("own", "worker")
        await other.group_add("group", channel := await owner.new_channel())
        assert "group_add" not in caplog.text
        await other.group_add("group", "worker")
        await other.group_send("group", "hello")
        assert await receive(owner, channel) == await receive(owner, "worker") == ["hello"]

    asyncio.run(main(RaftChannelLayer(node), RaftChannelLayer(node)))


@pytest.mark.full
def test_connections_without_messages_leave_nothing_behind(node: RaftNode) -> None:
    async def main(layer: RaftChannelLayer) -> None:
        await layer.send(channel := await layer.new_channel(), "first")
        await receive(layer, channel)
        for n in range(5):
            node["unrelated"] = n
            await layer.group_add(str(n), channel)
            await layer.group_discard(str(n), channel)
        (subscriber,) = layer._subscribers.values()
        assert (len(subscriber._topics), len(subscriber._deferred)) == (1, 0)

    asyncio.run(main(RaftChannelLayer(node)))


@pytest.mark.full
def test_a_new_member_gets_no_earlier_message(node: RaftNode, may_watch: asyncio.Event) -> None:
    async def main() -> None:
        early = await join(layer := RaftChannelLayer(node))
        await layer.group_send("group", 1)
        late = await join(layer)
        await layer.group_send("group", 2)
        may_watch.set()
        assert (await receive(layer, early, 2), await receive(layer, late)) == ([1, 2], [2])

    asyncio.run(main())


@pytest.mark.full
def test_only_abandoned_channels_are_removed(node: RaftNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pubsub, "_IDLE_TIMEOUT", 0.01)

    async def main() -> None:
        layer = RaftChannelLayer(node)
        busy, cancelled, resumed = [await join(layer) for _ in range(3)]
        ended = await asyncio.create_task(join(layer, "other"))
        for channel, seconds in ((cancelled, 0), (resumed, 0), (resumed, 0.05)):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(seconds):
                    await layer.receive(channel)
        (subscriber,) = layer._subscribers.values()
        assert (subscriber.channels.keys(), len(subscriber._topics)) == ({busy, resumed}, 3)
        for channel in (ended, cancelled):
            await layer.group_add("late", channel)
        await layer.send(busy, "last")
        assert await receive(layer, busy) == ["last"]
        assert subscriber.channels.keys() <= {busy, resumed}
        assert pubsub.topic_of("group", "late") not in subscriber._topics
        await layer.flush()
        assert not layer._subscribers

    asyncio.run(main())


@pytest.mark.full
def test_no_message_is_lost_or_duplicated_when_the_leader_stops() -> None:
    async def main(cluster: RaftCluster, layer: RaftChannelLayer) -> None:
        channel = await join(layer)
        for n in range(60):
            await layer.group_send("group", n)
            if n == 20:
                leader = max(cluster, key=lambda node: node.status()["state"].lower() == "leader")
                stop = asyncio.create_task(asyncio.to_thread(leader.stop))
        await stop
        assert await receive(layer, channel, 60) == list(range(60))

    with RaftCluster() as cluster, RaftClient([node.address for node in cluster], timeout=TIMEOUT) as client:
        asyncio.run(main(cluster, RaftChannelLayer(client)))


@pytest.mark.full
def test_groups_survive_a_restart_of_the_embedded_node(tmp_path: Path) -> None:
    async def main(node: RaftNode) -> None:
        channel = await join(layer := RaftChannelLayer(node))
        for n in range(2):
            await layer.group_send("group", n)
            assert await receive(layer, channel) == [n]
            node.stop()
            node.start()

    with solo(data_dir=tmp_path) as node:
        asyncio.run(main(node))


@pytest.mark.full
def test_delivery_continues_after_a_compaction(may_watch: asyncio.Event, caplog: Any) -> None:
    async def main(layer: RaftChannelLayer) -> None:
        channel = await join(layer)
        for _ in range(16):
            await layer.group_send("other", bytes(500_000))
        may_watch.set()
        received = asyncio.create_task(receive(layer, channel))
        while not received.done():
            await layer.group_send("group", "new")
        assert (received.result(), "may have missed messages" in caplog.text) == (["new"], True)

    with solo(history_mib=4) as node:
        asyncio.run(main(RaftChannelLayer(node)))


@pytest.mark.full
def test_the_options_of_redis_are_refused() -> None:
    with pytest.raises(ConfigError, match="has no option hosts"):
        RaftChannelLayer(hosts=["raft://state.node"])


def test_a_job_waits_for_a_worker_and_reaches_only_one(node: RaftNode) -> None:
    sender, *workers = (RaftChannelLayer(node, expiry=3600) for _ in range(3))

    async def work(layer: RaftChannelLayer, received: asyncio.Queue[int]) -> None:
        while True:
            received.put_nowait(await layer.receive("invoices"))

    async def main() -> None:
        received: asyncio.Queue[int] = asyncio.Queue()
        await sender.send("invoices", 0)
        tasks = [asyncio.create_task(work(layer, received)) for layer in workers]
        for number in range(1, 10):
            await sender.send("invoices", number)
        assert sorted([await asyncio.wait_for(received.get(), TIMEOUT) for _ in range(10)]) == list(range(10))
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert received.empty()

    asyncio.run(main())
    assert node.keys("channels/queues/invoices/items/") == []


def test_a_name_that_ends_with_a_uuid_has_a_work_queue_and_a_new_channel_none(node: RaftNode) -> None:
    sender, receiver = (RaftChannelLayer(node, expiry=3600) for _ in range(2))
    named = f"tenant.{'0a' * 16}"

    async def main() -> None:
        for channel in (await receiver.new_channel(), await receiver.new_channel("chat")):
            await sender.send(channel, "direct")
            assert node.keys() == ["channels/message"]
            assert await receive(receiver, channel) == ["direct"]
        await sender.send(named, "job")
        assert len(node.keys("channels/queues/")) == 1
        assert await receive(receiver, named) == ["job"]

    asyncio.run(main())


@pytest.mark.full
def test_a_job_expires_and_a_flush_removes_it(node: RaftNode) -> None:
    asyncio.run(RaftChannelLayer(node, expiry=1).send("jobs", "old"))
    eventually(lambda: node.keys() == [], "it has expired")
    layer = RaftChannelLayer(node, expiry=3600)
    asyncio.run(layer.send("jobs", "new"))
    assert len(node.keys()) == 1
    asyncio.run(layer.flush())
    assert node.keys() == []


@pytest.mark.full
def test_a_receive_that_times_out_loses_no_job(node: RaftNode) -> None:
    layer = RaftChannelLayer(node, expiry=3600)

    async def main() -> None:
        for number in range(40):
            await layer.send("jobs", number)
        found = []
        for attempt in range(40):
            with contextlib.suppress(TimeoutError):
                found.append(await asyncio.wait_for(layer.receive("jobs"), attempt / 2000))
        found += await receive(layer, "jobs", 40 - len(found))
        assert found == list(range(40))

    asyncio.run(main())


@pytest.mark.full
def test_a_work_queue_also_gets_group_messages_and_those_of_a_layer_without_expiry(node: RaftNode) -> None:
    worker, plain = RaftChannelLayer(node, expiry=3600), RaftChannelLayer(node)

    async def main() -> None:
        await worker.send("jobs", "queued")
        assert await receive(worker, "jobs") == ["queued"]
        await worker.group_add("all", "jobs")
        await plain.group_send("all", "to all")
        await plain.send("jobs", "published")
        assert await receive(worker, "jobs", 2) == ["to all", "published"]

    asyncio.run(main())


async def cancel_during_removal(layer: RaftChannelLayer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Cancels a `receive` once it has begun to remove a job."""
    take = AsyncIo.take_or_undo

    async def cancelling(*arguments: Any) -> Any:
        receiving.cancel()
        return await take(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(AsyncIo, "take_or_undo", cancelling)
        receiving = asyncio.create_task(layer.receive("jobs"))
        await asyncio.wait([receiving], timeout=TIMEOUT)
    assert receiving.cancelled()


def test_the_next_receive_gets_the_job_of_a_cancelled_one(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    layer = RaftChannelLayer(node, expiry=3600)

    async def main() -> None:
        for number in range(3):
            await layer.send("jobs", number)
        for number in range(3):
            await cancel_during_removal(layer, monkeypatch)
            with mock.patch.object(AsyncIo, "take_or_undo", side_effect=AssertionError):
                assert await receive(layer, "jobs") == [number]

    asyncio.run(main())


@pytest.mark.full
@pytest.mark.parametrize("end", ["loop", "client", "time"])
def test_a_job_that_no_receive_gets_returns_with_its_ttl(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    def jobs() -> list[Any]:
        return list(node.items("channels/queues/jobs/items/"))

    async def main() -> None:
        await layer.send("jobs", "job")
        await cancel_during_removal(layer, monkeypatch)
        if end == "client":
            client.close()
        elif end == "time":
            await asyncio.to_thread(eventually, jobs, "it is back")

    with RaftClient([f"127.0.0.1:{node.port}"]) as client:
        layer = RaftChannelLayer(client, expiry=3600)
        asyncio.run(main())
        assert [it.lease is not None for it in jobs()] == [True]


@pytest.mark.full
@pytest.mark.parametrize("is_put_back", [False, True])
def test_a_receiver_whose_clock_is_ahead_loses_no_job(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch, is_put_back: bool
) -> None:
    layer = RaftChannelLayer(node, expiry=3600)

    async def main() -> None:
        await layer.send("jobs", "first")
        await layer.send("jobs", "second")
        monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9 + 3601)
        await cancel_during_removal(layer, monkeypatch)
        if not is_put_back:
            assert await receive(layer, "jobs") == ["first"]

    asyncio.run(main())
    assert asyncio.run(receive(layer, "jobs")) == ["first" if is_put_back else "second"]

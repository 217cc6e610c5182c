"""Watches and lock waiters share connections, and watches follow the members."""

import asyncio
import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, eventually
from raft_harness.cluster import JoiningNode
from raft_harness.ports import free_ports
from raft_harness.procfs import open_descriptors
from raft_harness.proxy import LatencyProxy, ThrottlingProxy
from raft_harness.python_binding import make_leader
from raft_py import AsyncLock, AsyncRaftClient, Lock, RaftClient
from raft_py._recipes import local_waiting

WATCH_ALL = """
import resource, sys
from raft_py import RaftClient

count, limit = map(int, sys.argv[2:])
resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
with RaftClient(sys.argv[1].split(","), timeout=60) as client:
    watches = [client.watch(key=f"tenants/{number % 10}") for number in range(count)]
    open("/dev/null").close()
    for number in range(10):
        client.set(f"tenants/{number}", number)
    for number, watch in enumerate(watches):
        assert watch.next(60).value == number % 10
"""


def watchers(cluster: Cluster) -> float:
    return sum(node.metrics()["raft_watchers"] for node in cluster.alive)


@pytest.mark.deadline(600)
@pytest.mark.parametrize(("count", "limit"), [(300, 100), pytest.param(10_000, 1024, marks=pytest.mark.long)])
@pytest.mark.full
def test_more_watches_than_descriptors(shared_cluster: Cluster, count: int, limit: int) -> None:
    command = [sys.executable, "-c", WATCH_ALL, shared_cluster.endpoints, str(count), str(limit)]
    subprocess.run(command, check=True, timeout=590)


def test_shared_watches_fail_over_and_end_independently(cluster: Cluster) -> None:
    with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client:
        before = open_descriptors()
        watches = [client.watch("k") for _ in range(100)]
        client.set("k", 1)
        cluster.wait_for_leader().kill()
        client.set("k", 2)
        for watch in watches:
            assert [change and change.value for change in (watch.next(TIMEOUT), watch.next(TIMEOUT))] == [
                1,
                2,
            ]
        assert open_descriptors() < before + 40
        for watch in watches[10:]:
            watch.close()
        eventually(lambda: watchers(cluster) <= 10, "the nodes have ended the closed watches")
        client.set("k", 3)
        assert all((change := watch.next(TIMEOUT)) and change.value == 3 for watch in watches[:10])


@pytest.mark.full
def test_a_watch_that_is_not_read_delays_no_other(shared_cluster: Cluster) -> None:
    with RaftClient([shared_cluster[0].address], timeout=TIMEOUT) as client:
        *unread, read = [client.watch("large") for _ in range(4)]
        large = [str(number) * 200_000 for number in range(5)]
        for value in large:
            client.set("large", value)
            assert (change := read.next(TIMEOUT))
            assert change.value == value
        for watch in unread:
            assert [(change := watch.next(TIMEOUT)) and change.value for _ in large] == large


@pytest.mark.full
def test_shared_watches_leave_a_lost_connection(shared_cluster: Cluster) -> None:
    with (
        ThrottlingProxy(shared_cluster[0].port, 1e9) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        watches = [client.watch("lost") for _ in range(5)]
        proxy.silence()
        shared_cluster[0].set_eventually("lost", 1)
        assert all((change := watch.next(TIMEOUT)) and change.value == 1 for watch in watches)


@pytest.mark.full
def test_lock_waiters_share_connections(shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_waiting, "_MIN_GATE_WIDTH", 30)  # So that all of them watch.

    async def wait_and_release(client: AsyncRaftClient) -> None:
        async with AsyncLock(client, "queue", ttl=300):
            pass

    async def main(holder: Lock) -> None:
        async with AsyncRaftClient([shared_cluster[0].address], timeout=TIMEOUT) as client:
            before, tasks = open_descriptors(), []
            for number in range(30):
                tasks.append(asyncio.create_task(wait_and_release(client)))
                while shared_cluster[0].metrics()["raft_watchers"] <= number:
                    await asyncio.sleep(0.005)
            assert open_descriptors() < before + 25
            holder.release()
            await asyncio.gather(*tasks)

    eventually(lambda: watchers(shared_cluster) == 0, "the watches of other tests have ended")
    with RaftClient([shared_cluster[0].address], timeout=TIMEOUT) as other:
        holder = Lock(other, "queue", ttl=300)
        assert holder.acquire()
        asyncio.run(main(holder))


@pytest.mark.full
def test_a_watch_survives_the_replacement_of_all_members(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2).start()
    old = list(cluster)
    with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client:
        watch = client.watch("k")
        assert watch.next(0.1) is None
        new = JoiningNode(cluster, "new", free_ports(1)[0]).start()
        cluster.nodes.append(new)
        new.wait_healthy()
        eventually(lambda: all(node.member_roles().get("new") == "voter" for node in cluster), "it votes")
        with RaftClient([new.address], timeout=TIMEOUT) as operator:
            make_leader(operator, "new")
            for node in old:
                operator.remove_member(node.node_id)
                node.kill()
            operator.set("k", 1)
        assert (change := watch.next(TIMEOUT))
        assert change.value == 1


START_TOGETHER = """
import asyncio, sys, time
from raft_py import AsyncRaftClient

async def start(client, number):
    began = time.monotonic()
    try:
        return await client.watch(key=f"tenants/{number}")
    except Exception as error:
        print(f"{time.monotonic() - began:.1f} s, watch {number}: {error}")

async def main():
    async with AsyncRaftClient(sys.argv[1].split(","), timeout=float(sys.argv[3])) as client:
        await asyncio.gather(*(start(client, number) for number in range(int(sys.argv[2]))))

asyncio.run(main())
"""


def start_watches(endpoints: list[str], count: int, timeout: float) -> list[str]:
    """Starts watches at once, and returns their errors. In this process, they would stall the proxies."""
    command = [sys.executable, "-c", START_TOGETHER, ",".join(endpoints), str(count), str(timeout)]
    return subprocess.check_output(command, text=True, timeout=590).splitlines()


@pytest.mark.long
@pytest.mark.deadline(600)
def test_watches_begin_on_distant_nodes_beside_a_hung_one(stable_cluster: Cluster) -> None:
    stable_cluster.others(stable_cluster.wait_for_leader())[0].pause()
    with ExitStack() as stack:
        proxies = [stack.enter_context(LatencyProxy(node.port, 0.05)) for node in stable_cluster]
        errors = start_watches([f"127.0.0.1:{proxy.port}" for proxy in proxies], 10_000, timeout=5)
    assert not errors, "\n".join([f"{len(errors)} errors", *errors[:: len(errors) // 10 + 1]])


@pytest.mark.long
def test_watches_fail_together_if_all_nodes_hang(cluster: Cluster) -> None:
    for node in cluster:
        node.pause()
    seconds = [float(error.split()[0]) for error in start_watches(cluster.endpoints.split(","), 2000, 2)]
    assert (len(seconds), max(seconds) < 6) == (2000, True)


@pytest.mark.long
def test_a_second_watch_catches_up_as_fast_as_the_first(shared_cluster: Cluster) -> None:
    round_trip, node = 0.2, shared_cluster.wait_for_leader()
    for _ in range(60):
        node.http.set_key("model", "x" * 100_000).ok()

    def catch_up(client: RaftClient) -> float:
        began = time.monotonic()
        with client.watch(key="model", since=0) as watch:
            assert all(watch.next(TIMEOUT) for _ in range(60))
        return time.monotonic() - began

    with (
        LatencyProxy(node.port, round_trip / 2) as proxy,
        RaftClient([f"127.0.0.1:{proxy.port}"], timeout=TIMEOUT) as client,
    ):
        first = catch_up(client)
        with client.watch(key="quiet"):
            assert catch_up(client) < first + 15 * round_trip


BURSTS = """
import asyncio, os, sys, time
from raft_py import AsyncRaftClient

# On one core, a race with another thread rarely ends a busy loop.
os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])

async def main(count, rounds, timeout):
    async with AsyncRaftClient([sys.argv[1]], timeout=timeout) as client:
        for _ in range(rounds):
            burst = asyncio.gather(*(client.watch(key=f"burst/{number}") for number in range(count)))
            while not burst.done():
                began = time.monotonic()
                await client.get("k")
                print(time.monotonic() - began)
                await asyncio.wait([burst], timeout=0.05)
            await client.set(f"burst/{count - 1}", 1)
            assert await burst.result()[-1].next(timeout)
            for watch in burst.result():
                watch.close()

asyncio.run(main(*map(int, sys.argv[2:])))
"""


@pytest.mark.deadline(600)
@pytest.mark.parametrize(
    ("count", "rounds", "timeout"),
    [(6000, 1, int(TIMEOUT)), pytest.param(10_000, 10, 5, marks=pytest.mark.long)],
)
def test_bursts_of_watches_stall_no_call(
    make_cluster: MakeCluster, count: int, rounds: int, timeout: int
) -> None:
    node = make_cluster(1).start()[0]
    command = [sys.executable, "-c", BURSTS, node.address, *map(str, (count, rounds, timeout))]
    assert max(map(float, subprocess.check_output(command, timeout=TIMEOUT * rounds).split())) < timeout


def test_closing_an_async_watch_ends_it_on_the_node(make_cluster: MakeCluster) -> None:
    async def main(cluster: Cluster) -> None:
        async with AsyncRaftClient([cluster[0].address], timeout=TIMEOUT) as client:
            watches = [await client.watch("k") for _ in range(3)]
            reader = asyncio.create_task(watches[0].next())
            assert await watches[-1].next(0.01) is None
            for watch in watches:
                watch.close()
            await asyncio.wait([reader])
            assert "closed" in str(reader.exception())
            await asyncio.to_thread(eventually, lambda: watchers(cluster) == 0, "the watches have ended")

    asyncio.run(main(make_cluster(1).start()))

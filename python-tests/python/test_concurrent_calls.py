"""Concurrent calls of one client, which share connections."""

import asyncio
import threading
import time

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster
from raft_harness.tls import TlsCluster
from raft_py import AsyncRaftClient, RaftClient, Tls

pytestmark = pytest.mark.full


@pytest.mark.parametrize("kind", [Cluster, TlsCluster])
def test_a_thousand_calls_need_few_connections(make_cluster: MakeCluster, kind: type[Cluster]) -> None:
    cluster = make_cluster(kind=kind).start()
    tls = Tls(ca=cluster.certificates.authority) if isinstance(cluster, TlsCluster) else None
    before = sum(node.metrics()["raft_http_connections"] for node in cluster)

    async def main() -> float:
        async with AsyncRaftClient(cluster.endpoints.split(","), timeout=TIMEOUT, tls=tls) as client:
            await asyncio.gather(*(client.set(f"k/{n}", n) for n in range(1000)))
            found = await asyncio.gather(*(client.get(f"k/{n}") for n in range(1000)))
            assert found == list(range(1000))
            return sum(node.metrics()["raft_http_connections"] for node in cluster)

    assert asyncio.run(main()) - before < 10


@pytest.mark.parametrize("failure", ["kill", "pause"])
@pytest.mark.parametrize(("tasks", "each"), [(50, 40), (3000, 2)])
def test_each_increment_happens_once_whatever_fails(
    make_cluster: MakeCluster, tasks: int, each: int, failure: str
) -> None:
    cluster = make_cluster().start()

    async def main() -> None:
        async with AsyncRaftClient(cluster.endpoints.split(","), timeout=30) as client:
            done = 0

            async def count(name: str) -> None:
                nonlocal done
                for n in range(each):
                    assert await client.increment(name) == n + 1
                    done += 1

            counting = asyncio.gather(*(count(f"n/{n}") for n in range(tasks)))
            while done < tasks * each // 4:
                await asyncio.sleep(0.001)
            getattr(cluster.wait_for_leader(), failure)()
            await counting

    asyncio.run(main())


def test_threads_continue_without_the_node_that_hangs(make_cluster: MakeCluster, timed: bool) -> None:
    cluster = make_cluster().start()
    longest = [0.0] * 32
    with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client:

        def write(n: int) -> None:
            for value in range(100):
                began = time.monotonic()
                client.set(f"t/{n}", value)
                longest[n] = max(longest[n], time.monotonic() - began)

        threads = [threading.Thread(target=write, args=(n,)) for n in range(len(longest))]
        for thread in threads:
            thread.start()
        cluster.wait_for_leader().pause()
        for thread in threads:
            thread.join()
        assert [client.get(f"t/{n}") for n in range(len(longest))] == [99] * len(longest)
    if timed:
        assert max(longest) < 5

"""The basic cluster tests with each kind of member, and with all kinds together.

The kinds are `raft-server` processes, Python programs, C programs and nodes in the test process.
"""

import random
import threading
from functools import partial

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, MakeCluster, eventually
from raft_harness.c_toolchain import require_tools
from raft_harness.load import Load
from raft_harness.mixed_cluster import MixedCluster, get_through, set_through
from raft_harness.tiers import full

pytestmark = pytest.mark.deadline(240)

MIXES = [
    full(["process"] * 3),
    full(["module"] * 3),
    full(["python"] * 3),
    full(["process", "module", "python"]),
    ["process", "module", "c"],
]


@pytest.fixture(params=MIXES, ids="-".join)
def cluster(request: pytest.FixtureRequest, make_cluster: MakeCluster) -> MixedCluster:
    if "c" in request.param:
        require_tools("cc")
    made = make_cluster(kind=MixedCluster, kinds=request.param, env=LONG_REQUEST_TIMEOUT).start()
    assert isinstance(made, MixedCluster)
    return made


@pytest.mark.full
def test_it_is_healthy_and_has_one_leader(cluster: MixedCluster) -> None:
    def all_agree() -> bool:
        leader = cluster.wait_for_leader()
        statuses = [node.status() for node in cluster]
        return {s["leader_id"] for s in statuses} == {leader.node_id} and [
            s["node_id"] for s in statuses if s["state"] == "leader"
        ] == [leader.node_id]

    eventually(all_agree, "all agree on one leader")
    for node in cluster:
        assert node.http.get("/health").ok()["status"] == "ok"
        eventually(lambda: node.why()["ok"], f"{node} has nothing to explain")  # noqa: B023


def test_what_is_set_through_each_is_read_and_deleted_through_each(cluster: MixedCluster) -> None:
    for writer in cluster:
        for value in ["1.0", 1.5, None, True, [1, "é"], {"a": {"b": []}}]:
            eventually(partial(set_through, writer, "k", value), f"{writer} writes")
            for reader in cluster:
                assert get_through(reader, "k") == value
                assert reader.http.get_key("k").ok()["value"] == value
        once = {"idempotency-key": writer.node_id}
        assert writer.http.post("/api/delete", {"key": "k"}, once).ok()["deleted"] is True


@pytest.mark.full
def test_reads_are_linearizable_through_every_api(cluster: MixedCluster) -> None:
    chance = random.Random(4)
    for n in range(60):
        assert set_through(chance.choice(cluster.nodes), "counter", n)
        assert get_through(chance.choice(cluster.nodes), "counter") == n


@pytest.mark.full
def test_writers_through_all_apis_leave_one_store(cluster: MixedCluster) -> None:
    def write(n: int) -> None:
        for i in range(40):
            set_through(cluster[n], f"hot/{i % 5}", [n, i])

    writers = [threading.Thread(target=write, args=(n,)) for n in range(3)]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    store = cluster.assert_stores_equal()
    assert set(store) == {f"hot/{i}" for i in range(5)}


@pytest.mark.full
def test_a_failover_loses_no_acknowledged_write(cluster: MixedCluster) -> None:
    with Load(cluster.nodes, timeout=8.0) as load:
        for _ in range(2):
            load.wait_for_progress(40)
            leader = cluster.wait_for_leader()
            leader.kill()
            load.wait_for_progress(40)
            leader.start().wait_healthy()
        load.wait_for_progress(20)
    print(load.assert_nothing_lost(cluster.assert_stores_equal()))


def test_each_kind_of_process_is_killed_while_the_others_write(make_cluster: MakeCluster) -> None:
    """kill -9 of a raft-server process, a Python program and a C program in turn.

    All nodes take HTTP writes throughout. After each kill, the survivors also write through their native
    APIs.
    """
    require_tools("cc")
    cluster = make_cluster(
        kind=MixedCluster, kinds=["process", "python", "c"], env=LONG_REQUEST_TIMEOUT
    ).start()
    own: dict[str, list[int]] = {}
    unknown = 0
    with Load(cluster.nodes) as load:
        for n, victim in enumerate(cluster):
            load.wait_for_progress()
            victim.kill()
            for i in range(4):
                for node in cluster.others(victim):
                    key, value = f"own/{n}/{node.node_id}/{i}", [n, i]
                    if set_through(node, key, value):
                        own[key] = value
                    else:
                        unknown += 1
            load.wait_for_progress()
            victim.start().wait_healthy()
            for key in [key for key in own if key.startswith(f"own/{n}/")][:6]:
                assert get_through(victim, key) == own[key], "what came back knows what it missed"
        load.wait_for_progress()
    store = cluster.assert_stores_equal()
    print(load.assert_nothing_lost({key: store[key] for key in store if not key.startswith("own/")}))
    print(f"through their own doors: {len(own)} acknowledged, {unknown} not, 0 lost")
    assert len(own) >= 12, "the programs wrote too"
    assert own.items() <= store.items()
    for node in cluster:
        for key in list(own)[::3]:
            assert get_through(node, key) == own[key]

"""The rule for memory in docs/reference/limits.md: the deployment files follow it, and it is enough."""

import asyncio
import random
import re
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.cli import raft_server
from raft_harness.http import Http, Unreachable
from raft_harness.large_writes import LARGE_VALUE, put_large, start_with_lasting_leader
from raft_harness.process import REPOSITORY
from raft_harness.procfs import memory_bytes
from raft_harness.waiting import WaitTimeout
from raft_harness.watch_stream import Watch
from raft_py import RaftClient
from suite_footprint import hit_counters

MIB = 1 << 20
RULE = " ".join((REPOSITORY / "docs/reference/limits.md").read_text().partition("\n## Memory\n")[2].split())
KEYS_PER_REQUEST = 100


def number(pattern: str, text: str) -> int:
    (found,) = re.findall(pattern, text)
    return int(found)


def required_mib(store_mib: int, keys: int, *, is_member: bool) -> float:
    """The memory that the manual gives a node, if all keys have a TTL."""
    store = store_mib + keys * number(r"(\d+) bytes for a key with a TTL", RULE) / MIB
    if is_member:
        return 2 * store + number(r"Twice the store, plus (\d+) MiB", RULE)
    return store + number(r"The store, plus (\d+) MiB", RULE)


def quota(name: str) -> tuple[int, int]:
    """The MiB and the number of keys that a file allows."""
    text = (REPOSITORY / name).read_text()
    return number(r"RAFT_MAX_STORE_MIB\D+(\d+)", text), number(r"RAFT_MAX_KEYS\D+(\d+)", text)


def limit_mib(name: str) -> int:
    """The memory that a file allows a node."""
    limits = re.findall(r"(?:mem_limit|memory): (\d+)([gmM])", (REPOSITORY / name).read_text())
    return min(int(size) * (1024 if unit == "g" else 1) for size, unit in limits)


EXAMPLE = "examples/containers/compose.yaml"
MANIFEST = "packaging/kubernetes/raft.yaml"


@pytest.mark.parametrize(
    ("name", "file_with_quota", "is_member"),
    [
        (EXAMPLE, None, False),
        ("examples/containers/compose.cluster.yaml", EXAMPLE, True),
        ("packaging/container/compose.yml", None, True),
        (MANIFEST, None, True),
    ],
)
def test_the_memory_limit_fits_the_quota(name: str, file_with_quota: str | None, is_member: bool) -> None:
    required = required_mib(*quota(file_with_quota or name), is_member=is_member)
    assert f"needs {required:,.0f} MiB" in RULE
    assert limit_mib(name) >= required
    settings = (REPOSITORY / (file_with_quota or name)).read_text()
    assert number(r"RAFT_MAX_BUFFER_MIB\D+(\d+)", settings) == number(r"set it to (\d+) MiB", RULE)


class WheelNode(Node):
    """The wheel's server, which uses Python's allocator instead of that of the standalone server."""

    def command(self) -> list[str | Path]:
        return [sys.executable, "-m", "raft_py", *super().command()[1:]]


class MixedCluster(Cluster):
    """Its last node is the wheel's server."""

    def _make_nodes(self, size: int) -> list[Node]:
        *others, last = super()._make_nodes(size)
        return [*others, WheelNode(self, last.node_id, last.port)]


class WheelCluster(Cluster):
    """All its nodes are the wheel's server."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [WheelNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


def write_store(cluster: Cluster, store_mib: int, keys: int, dice: random.Random) -> None:
    """Sets all keys, each with a TTL and an incompressible value, so that they take this size together."""
    names = [f"django-cache/sessions/{n:032}" for n in range(keys)]
    value_bytes = store_mib * MIB // keys - len(names[0])
    leader = cluster.wait_for_leader()

    def write_batch(start: int) -> None:
        operations = [
            {"set": {"key": name, "value": dice.randbytes(value_bytes // 2).hex(), "ttl_ms": 86_400_000}}
            for name in names[start : start + KEYS_PER_REQUEST]
        ]
        with closing(Http(leader.host, leader.port)) as http:
            http.post("/api/txn", {"then": operations}).ok()

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(write_batch, range(0, keys, KEYS_PER_REQUEST)))


def take_snapshot(cluster: Cluster) -> None:
    def request(seconds):
        index = cluster.wait_for_leader().http.post("/api/snapshot", {}).ok()["index"]
        nodes = cluster.alive
        eventually(lambda: all(it.status()["snapshot_index"] >= index for it in nodes), "a snapshot", seconds)

    try:
        request(60)
    except WaitTimeout:  # A follower skips a snapshot if it is still writing an automatic one.
        request(300)


def peak_mib(node: Node) -> float:
    """The most memory that its process has had. Under any higher limit, it would not have been killed."""
    assert node.process is not None
    return memory_bytes(node.process.pid)["VmHWM"] / MIB


def read_mib(node):
    """How much its process has read from files."""
    return number(r"rchar: (\d+)", Path(f"/proc/{node.process.pid}/io").read_text()) / MIB


@pytest.mark.long
@pytest.mark.deadline(1500)
@pytest.mark.parametrize("kind", [Cluster, MixedCluster], ids=["standalone", "wheel"])
def test_a_member_with_a_full_store_catches_up_from_a_snapshot_within_its_limit(
    make_cluster: MakeCluster, kind: type[Cluster]
) -> None:
    store_mib, keys = quota(EXAMPLE)
    cluster = make_cluster(kind=kind, env=LONG_REQUEST_TIMEOUT)
    start_with_lasting_leader(cluster)  # The member must not lead, because the rule gives a leader more.
    member, dice = cluster[2], random.Random(1)
    write_store(cluster, store_mib, keys, dice)
    take_snapshot(cluster)
    cluster.wait_settled(300)
    in_service, last_index = peak_mib(member), member.status()["last_log_index"]
    assert member.stop() == 0

    # The others replace every value, until they no longer have the log that the member needs.
    while any(node.status()["first_log_index"] <= last_index + 1 for node in cluster.alive):
        write_store(cluster, store_mib, keys, dice)
        take_snapshot(cluster)

    # It restores its own snapshot of the full store, and then receives the leader's.
    member.start()
    eventually(lambda: "installed a snapshot from the leader" in member.log_text(), "it catches up", 600, 0.5)
    cluster.wait_settled(300)
    peaks = {node.node_id: round(peak_mib(node)) for node in cluster}
    print(f"the member took {in_service:.0f} MiB before it stopped; the peaks in MiB are {peaks}")
    assert in_service <= required_mib(store_mib, keys, is_member=False)
    assert max(peaks.values()) <= required_mib(store_mib, keys, is_member=True)


@pytest.mark.long
@pytest.mark.deadline(900)
def test_a_leader_with_a_small_store_serves_a_paused_follower_within_its_limit(make_cluster):
    cluster = make_cluster(kind=WheelCluster, arguments=LONG_ELECTION_TIMEOUTS).start()
    leader, follower = cluster.wait_for_leader(), cluster.followers()[0]
    follower.pause()
    # The follower will need more of the log than the leader's cache holds.
    asyncio.run(hit_counters(leader, 750_000))
    before = read_mib(leader)
    follower.resume()
    cluster.wait_settled(300)
    assert read_mib(leader) - before >= 16, "the leader has read no segment of its log"
    assert max(map(peak_mib, cluster)) <= required_mib(0, 0, is_member=True)


def write_large_values(node, keep_writing):
    """Overwrites one key on a connection of its own. Returns the status of each attempt."""
    statuses = []
    with closing(Http(node.host, node.port)) as http:
        while keep_writing():
            try:
                statuses.append(put_large(http).status)
            except Unreachable:
                statuses.append(None)  # A node may close the connection instead of reading a rejected body.
            if statuses[-1] != 200:
                time.sleep(random.uniform(0.5, 1.5))  # As Retry-After asks.
    return statuses


@pytest.mark.long
@pytest.mark.deadline(1500)
def test_clients_cannot_push_a_node_past_the_limit_of_the_manifest(make_cluster, tmp_path):
    settings = dict(re.findall(r'name: (RAFT_MAX_\w+), value: "(\d+)"', (REPOSITORY / MANIFEST).read_text()))
    cluster = make_cluster(env={**settings, **LONG_REQUEST_TIMEOUT})
    leader = start_with_lasting_leader(cluster)
    paused, follower = cluster.others(leader)
    store_mib, keys = quota(MANIFEST)
    # The quota admits an overwrite of this key even when the store is full.
    put_large(leader.http).ok()
    # The quota also counts about twenty bytes for each key.
    write_store(cluster, store_mib - 12, keys - KEYS_PER_REQUEST, random.Random(1))
    cluster.wait_settled(300)
    before = {node.node_id: round(peak_mib(node)) for node in cluster}

    with ExitStack() as stack:
        client = stack.enter_context(RaftClient([leader.address, follower.address]))
        lease = stack.enter_context(client.lease(15))
        client.set("held", 1, lease=lease)
        for node in (leader, follower) * 50:
            stack.enter_context(Watch(node, "?prefix=large", buffer=4096))
        paused.pause()
        pool = stack.enter_context(ThreadPoolExecutor(170))
        # All writers use one node at a time, which is the worst case for that node.
        for node in (follower, leader):
            end = time.monotonic() + 30
            backup = [tmp_path / f"{node.node_id}.backup", "--endpoints", node.address, "--timeout", "600s"]
            writers = [
                pool.submit(write_large_values, node, lambda end=end: time.monotonic() < end)
                for _ in range(170)
            ]
            done = raft_server("backup", "--output", *backup, timeout=600)
            assert done.code == 0, done
            statuses = Counter(status for writer in writers for status in writer.result())
            print(f"{node.node_id} responded with {dict(statuses)}")
            assert statuses[200] * len(LARGE_VALUE) > 64 * MIB
        paused.resume()
        cluster.wait_settled(600)
        assert client.get("held") == 1, "the lease has expired"

    peaks = {node.node_id: round(peak_mib(node)) for node in cluster}
    print(f"the peaks in MiB rose from {before} to {peaks}")
    assert max(peaks.values()) <= limit_mib(MANIFEST)

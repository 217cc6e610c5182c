"""The rule for memory in docs/reference/limits.md: the deployment files follow it, and it is enough."""

import asyncio
import random
import re
import sys
from pathlib import Path

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.process import REPOSITORY
from raft_harness.procfs import memory_bytes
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


EXAMPLE = "examples/containers/compose.yaml"


@pytest.mark.parametrize(
    ("name", "file_with_quota", "is_member"),
    [
        (EXAMPLE, None, False),
        ("examples/containers/compose.cluster.yaml", EXAMPLE, True),
        ("packaging/container/compose.yml", None, True),
        ("packaging/kubernetes/raft.yaml", None, True),
    ],
)
def test_the_memory_limit_fits_the_quota(name: str, file_with_quota: str | None, is_member: bool) -> None:
    required = required_mib(*quota(file_with_quota or name), is_member=is_member)
    assert f"needs {required:,.0f} MiB" in RULE
    limits = re.findall(r"(?:mem_limit|memory): (\d+)([gmM])", (REPOSITORY / name).read_text())
    assert min(int(size) * (1024 if unit == "g" else 1) for size, unit in limits) >= required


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
    for start in range(0, keys, KEYS_PER_REQUEST):
        operations = [
            {"set": {"key": name, "value": dice.randbytes(value_bytes // 2).hex(), "ttl_ms": 86_400_000}}
            for name in names[start : start + KEYS_PER_REQUEST]
        ]
        leader.http.post("/api/txn", {"then": operations}).ok()


def take_snapshot(cluster: Cluster) -> None:
    index = cluster.wait_for_leader().http.post("/api/snapshot", {}).ok()["index"]
    eventually(lambda: all(it.status()["snapshot_index"] >= index for it in cluster.alive), "a snapshot", 300)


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
    cluster = make_cluster(kind=kind, arguments=LONG_ELECTION_TIMEOUTS, env=LONG_REQUEST_TIMEOUT).start()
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

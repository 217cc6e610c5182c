"""The reads of embedded nodes are linearizable, with 64 in flight on every node, through leader changes and
partitions. They take a path of their own through the event loop, which the simulator does not run.

RAFT_CHAOS_SECONDS and RAFT_SEED are as in test_chaos.py.
"""

import json
import os
import random
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from raft_harness import MakeCluster, Node, eventually
from raft_harness.chaos_faults import FaultInjector, inject_fault
from raft_harness.history import check
from raft_harness.namespaces import NamespaceCluster, NamespaceNode, unavailable_reason
from raft_harness.process import PYTHON_TESTS
from raft_harness.seeds import seed

SECONDS = float(os.environ.get("RAFT_CHAOS_SECONDS", "15"))
RECOVERY_TIMEOUT = 60.0
FAULTS = ["cut off the leader", "pause the leader", "kill the leader", "cut off one", "one way", "chain"]
PROGRAM = PYTHON_TESTS / "raft_harness/embedded_reader.py"
REASON = unavailable_reason()


class ReadingNode(NamespaceNode):
    @property
    def history(self) -> Path:
        return self.cluster.directory / f"{self.node_id}.jsonl"

    def command(self) -> list[str | Path]:
        arguments = self.node_id, self.host, str(self.port), self.cluster.peers, self.data, self.history
        return ["ip", "netns", "exec", self.namespace, sys.executable, PROGRAM, *arguments]

    def operations(self, offset: int = 0) -> list[dict[str, Any]]:
        """The operations after so many bytes of its history, without incomplete lines."""
        found = []
        with suppress(FileNotFoundError), self.history.open("rb") as file:
            file.seek(offset)
            for line in file:
                with suppress(ValueError):
                    found.append(json.loads(line))
        return found


class ReadingCluster(NamespaceCluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [ReadingNode(self, n) for n in range(size)]


def wait_for_progress(nodes: list[ReadingNode]) -> None:
    """Waits until every node has completed another read and another write."""
    offsets = [node.history.stat().st_size if node.history.exists() else 0 for node in nodes]

    def have_progressed() -> bool:
        return all(
            {it["kind"] for it in node.operations(offset) if it["outcome"] == "ok"} == {"get", "set"}
            for node, offset in zip(nodes, offsets, strict=True)
        )

    eventually(have_progressed, "every node reads and writes", RECOVERY_TIMEOUT, 0.2)


@pytest.mark.full
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.deadline(int(300 + 3 * SECONDS))
def test_concurrent_reads_are_linearizable_whatever_fails(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(3, kind=ReadingCluster)
    assert isinstance(cluster, ReadingCluster)
    nodes = [node for node in cluster.start() if isinstance(node, ReadingNode)]
    arena = FaultInjector(cluster)
    chance = random.Random(seed())
    wait_for_progress(nodes)
    first_term = cluster.wait_for_leader().status()["term"]
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        for kind in chance.sample(FAULTS, len(FAULTS)):
            inject_fault(kind, arena, chance)
            wait_for_progress(nodes)
    assert cluster.wait_for_leader().status()["term"] > first_term
    for node in nodes:
        node.kill()

    operations = [operation for node in nodes for operation in node.operations()]
    reads = [it for it in operations if it["kind"] == "get"]
    writes = {it["value"]: it for it in operations if it["kind"] == "set"}  # The later line counts.
    history = tmp_path / "history.jsonl"
    history.write_text("".join(f"{json.dumps(it)}\n" for it in [*writes.values(), *reads]))
    verdict = check(history)
    assert verdict.returncode == 0, f"{history}: {verdict.stdout[-5000:]}{verdict.stderr}"
    print(f"\nRAFT_SEED={seed()}: {len(reads):,} reads and {len(writes):,} writes")

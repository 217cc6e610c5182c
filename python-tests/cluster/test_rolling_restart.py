"""A rolling restart under load: no request fails if the client retries it."""

import statistics
import threading
import time

import pytest
from raft_harness import Cluster, Http, Node, Unreachable, eventually
from raft_harness.cli_writers import CliWriters


def _progress(load: CliWriters, more: int) -> None:
    goal = load.written + more
    eventually(lambda: load.written >= goal, f"{more} more writes are acknowledged")


def test_a_rolling_restart_fails_no_request(cluster: Cluster) -> None:
    with CliWriters(cluster, 4) as load:
        for node in cluster:
            _progress(load, 50)
            assert node.stop() == 0
            _progress(load, 50)
            node.start().wait_healthy()
        _progress(load, 50)
    print(
        f"{load.written} writes by 4 clients while each of 3 nodes was restarted:"
        f" {len(load.failed)} failed, the slowest took {load.slowest * 1000:.0f} ms"
    )
    assert load.failed == []
    store = cluster.assert_stores_equal()
    missing = [key for key, value in load.expected().items() if store.get(key) != value]
    assert missing == []


class _Prober(threading.Thread):
    """Writes to one node continuously, and records when each write was acknowledged."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.acknowledged: list[float] = [time.monotonic()]
        self.over = threading.Event()
        self._door = Http(node.host, node.port, 5)

    def run(self) -> None:
        n = 0
        while not self.over.is_set():
            n += 1
            try:
                if self._door.set_key("probe", n).status == 200:
                    self.acknowledged.append(time.monotonic())
            except Unreachable:
                pass
        self._door.close()

    def wait_for_more(self) -> None:
        goal = len(self.acknowledged) + 50
        eventually(lambda: len(self.acknowledged) >= goal, "writes are acknowledged")

    def longest_gap_since(self, begun: float) -> float:
        times = [t for t in self.acknowledged if t >= begun]
        before = max(t for t in self.acknowledged if t < begun)
        return max(later - earlier for earlier, later in zip([before, *times], times, strict=False))


@pytest.mark.long
def test_leadership_is_transferred_with_little_downtime(cluster: Cluster) -> None:
    """Measures how long writes pause when the leader is stopped, as seen through another node."""
    gaps = []
    for _ in range(7):
        leader = cluster.wait_for_leader()
        prober = _Prober(cluster.others(leader)[0])
        prober.start()
        prober.wait_for_more()
        begun = time.monotonic()
        assert leader.stop() == 0
        prober.wait_for_more()
        prober.over.set()
        prober.join(10)
        gaps.append(prober.longest_gap_since(begun))
        leader.start().wait_healthy()
    shown = ", ".join(f"{gap * 1000:.0f}" for gap in sorted(gaps))
    median = statistics.median(gaps)
    print(f"leadership was handed over in {median * 1000:.0f} ms (median of {shown} ms)")
    assert median < 0.25

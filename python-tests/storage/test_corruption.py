"""Torn writes and corruption: a torn tail is truncated and reported, and anything else prevents startup."""

from collections.abc import Callable
from pathlib import Path

import pytest
from raft_harness import Cluster, Node
from raft_harness.tiers import full

ZERO_RUN = 512


def fill(cluster: Cluster, count: int = 60) -> None:
    for n in range(count):
        cluster[n % 3].http.set_key(f"k/{n}", f"value {n} " + "x" * 100).ok()
        # Keep the last batch small: corruption anywhere in it counts as a torn write.
        if n >= count - 2:
            cluster.wait_stored()


def segment(node: Node) -> Path:
    """The segment that holds the newest records."""
    used = [path for path in sorted(node.data.glob("log-*")) if used_bytes(path) > 0]
    assert used, sorted(node.data.iterdir())
    return max(used, key=lambda path: (used_bytes(path) > ZERO_RUN, path.name))


def used_bytes(path: Path) -> int:
    """The offset at which the preallocated zeros begin."""
    return len(path.read_bytes().rstrip(b"\0"))


def change(path: Path, offset: int, edit: Callable[[int], int]) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([edit(byte)]))


@pytest.mark.parametrize("part", [0.1, 0.4, 0.7])
@pytest.mark.full
def test_a_flipped_byte_in_the_middle_stops_the_start(cluster: Cluster, part: float) -> None:
    fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    path = segment(victim)
    offset = int(used_bytes(path) * part)
    change(path, offset, lambda byte: byte ^ 0x40)
    victim.start()
    assert victim.process is not None
    assert victim.process.wait() == 2, victim.log_text()
    said = victim.log_text()
    assert path.name in said, said
    line = next(line for line in said.splitlines() if path.name in line)
    numbers = [int(word) for word in "".join(c if c.isdigit() else " " for c in line).split()]
    near = [n for n in numbers if offset - 65536 <= n <= offset + 65536 and n > 0]
    assert near, f"no offset near {offset} in: {line}"
    assert any(
        word in said.lower() for word in ("restore", "remove", "move", "wipe", "rejoin", "backup", "replace")
    )
    for other in cluster.others(victim):
        assert other.http.get_key("k/1").ok()["found"], "the others go on"


@pytest.mark.full
def test_the_others_are_not_disturbed_and_the_file_is_left_as_it_was(cluster: Cluster) -> None:
    fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    path = segment(victim)
    change(path, used_bytes(path) // 2, lambda byte: byte ^ 0xFF)
    before = {file.name: file.read_bytes() for file in victim.data.glob("log-*")}
    for _ in range(2):
        victim.start()
        assert victim.process is not None
        assert victim.process.wait() == 2
    after = {file.name: file.read_bytes() for file in victim.data.glob("log-*")}
    assert before == after, "a refused start changes nothing"


@pytest.mark.parametrize("lost", [full(1), 9, full(40)])
def test_a_torn_tail_is_truncated_and_reported(stable_cluster: Cluster, lost: int) -> None:
    """One node's last record is torn, as after a power failure during a write.

    The node starts, reports what it truncated and where, and gets the entries from the others.
    """
    cluster = stable_cluster
    fill(cluster)
    # Every node must have all entries: one that only two have may be lost if one of them loses it.
    assert len(cluster.assert_stores_equal()) == 60
    victim = cluster.followers()[0]
    cluster.kill_all()
    path = segment(victim)
    end = used_bytes(path)
    with path.open("r+b") as file:
        file.seek(end - lost)
        file.write(bytes(lost))
    cluster.start()
    told = [line for line in victim.log_text().splitlines() if path.name in line]
    assert told, victim.log_text()
    assert "removed an incomplete write" in told[0]
    assert "acknowledged" not in told[0], "a corrupted write that was acknowledged looks the same"
    assert len(cluster.assert_stores_equal()) == 60


@pytest.mark.full
def test_garbage_after_the_last_record_is_a_torn_tail(cluster: Cluster) -> None:
    fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    path = segment(victim)
    end = used_bytes(path)
    with path.open("r+b") as file:
        file.seek((end + 7) // 8 * 8)
        file.write(b"\x5a" * 100)
    victim.start().wait_healthy()
    assert len(cluster.assert_stores_equal()) == 60


def test_a_missing_segment_stops_the_start(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    min(victim.data.glob("log-*")).unlink()
    victim.start()
    assert victim.process is not None
    assert victim.process.wait() == 2, victim.log_text()
    assert "log-" in victim.log_text()


@pytest.mark.full
def test_a_truncated_segment_is_handled(cluster: Cluster) -> None:
    """A file truncated within its records, as by an interrupted copy, is reported as corrupt by name."""
    fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    path = segment(victim)
    with path.open("r+b") as file:
        file.truncate(used_bytes(path) // 2)
    victim.start()
    assert victim.process is not None
    assert victim.process.wait() == 2, victim.log_text()
    assert path.name in victim.log_text()


@pytest.mark.full
def test_a_corrupt_identity_stops_the_start(cluster: Cluster) -> None:
    victim = cluster.followers()[0]
    victim.kill()
    (victim.data / "identity").write_text("nonsense\n")
    victim.start()
    assert victim.process is not None
    assert victim.process.wait() == 2, victim.log_text()
    assert "identity" in victim.log_text()

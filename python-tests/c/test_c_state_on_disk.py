"""Restarts of C state machines on disk: raft-ffi/tests/resume.c, and the example with SQLite."""

import functools
import shutil
import socket
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
from raft_harness import MakeCluster
from raft_harness.c_node import CNode
from raft_harness.c_toolchain import EXAMPLES, prefix, require_tools
from raft_harness.cli import raft_server
from raft_harness.cluster import Cluster, Node
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.skip_report import not_installed
from raft_harness.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.full

OCTETS = {"content-type": "application/octet-stream"}


class Total(NamedTuple):
    sum: int
    applied: int
    """The commands that this process has applied."""
    opened: int = 1
    """2 if this process has replaced the files."""


@functools.cache
def sums_program() -> Path:
    return prefix().compile(REPOSITORY / "raft-ffi/tests/resume.c", prefix().directory / "resume", "cc")


class SumsNode(CNode):
    def command(self) -> list[str | Path]:
        return [sums_program(), *super().command()[1:]]

    def add(self, on: str = "a", size: int = 1, key: str = "") -> int:
        headers = {**OCTETS, "idempotency-key": key} if key else OCTETS
        reply = self.http.post(f"/api/propose?on={on}", b"1".ljust(size), headers)
        assert reply.status == 200, reply
        return int(reply.body)

    def total(self, on: str = "a") -> Total:
        reply = self.http.post(f"/api/query?on={on}", b"", OCTETS)
        assert reply.status == 200, reply
        return Total(*map(int, reply.body.split()))

    def snapshot(self) -> None:
        index = self.http.post("/api/snapshot", {}).ok()["index"]
        eventually(lambda: self.status()["snapshot_index"] >= index, "the log records the snapshot")

    @contextmanager
    def requesting_snapshot(self) -> Iterator[None]:
        with socket.create_connection((self.host, self.port)) as connection:
            headers = f"Host: {self.address}\r\nContent-Type: application/json\r\nContent-Length: 2"
            connection.sendall(f"POST /api/snapshot HTTP/1.1\r\n{headers}\r\n\r\n{{}}".encode())
            yield

    def inject(self, fault: str) -> Path:
        path = self.cluster.directory / fault
        path.touch()
        return path

    def begin_stop(self) -> None:
        assert self.process
        assert self.process.child.stdin
        self.process.child.stdin.close()

    def exit_code(self) -> int:
        assert self.process
        return self.process.child.wait(TIMEOUT)

    def stop(self) -> int:
        self.begin_stop()
        return self.exit_code()

    def restart(self) -> None:
        assert self.stop() == 0
        self.cluster.start()


class SumsCluster(Cluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [SumsNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]


@pytest.fixture
def node(make_cluster: MakeCluster) -> Node:
    return make_cluster(1, kind=SumsCluster).start()[0]


def test_several_objects_resume_with_the_results_for_retries(node: SumsNode) -> None:
    for count in range(1, 5):
        assert node.add("a", key=f"key-{count}") == node.add("b") == count
        if count == 2:
            node.snapshot()
        node.restart()
        assert node.add("a", key=f"key-{count}") == count
        assert node.total("a") == node.total("b") == Total(count, applied=0)
    assert node.stop() == 0
    shutil.rmtree(node.data / "database-a/current")
    node.cluster.start()
    assert (node.total("a"), node.total("b")) == (Total(4, applied=2), Total(4, applied=0))


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(
    ("during", "step"),
    [("stop", step) for step in ("before-save", "after-save", "in-close")]
    + [("snapshot", step) for step in ("before-save", "after-save", "in-copy")],
)
def test_a_crash_keeps_the_files(node: SumsNode, has_snapshot: bool, during: str, step: str) -> None:
    node.add()
    if has_snapshot:
        node.snapshot()
    node.add()
    node.restart()
    node.add()
    node.add("b")
    node.inject(f"crash-{step}")
    if during == "stop":
        assert node.stop() == 9
    else:
        with node.requesting_snapshot():
            assert node.exit_code() == 9
    node.cluster.start()
    assert node.total() == Total(3, applied=int(step == "before-save"))
    assert node.total("b").sum == 1


def test_a_large_state_is_saved_between_snapshots_and_not_copied_after_a_restart(node: SumsNode) -> None:
    for key in range(8):
        node.http.set_key(str(key), "v" * 500_000).ok()
    node.snapshot()
    index = node.status()["snapshot_index"]
    for _ in range(5):
        node.add(size=400_000)
    node.kill()
    node.cluster.start()
    assert node.total() == Total(5, applied=2)
    node.add()
    assert node.status()["snapshot_index"] == index
    assert not (node.data / "database-a/copy").exists()


def test_a_stop_during_a_snapshot_keeps_the_later_commands(node: SumsNode) -> None:
    node.add()
    node.snapshot()
    blocked = node.inject("block-copy")
    with node.requesting_snapshot():
        eventually((node.data / "database-a/copy").exists, "the copy begins")
        # No save may wait for the copy.
        assert [node.add(size=400_000) for _ in range(4)] == [2, 3, 4, 5]
    node.begin_stop()
    blocked.unlink()
    node.restart()
    assert node.total() == Total(5, applied=0)
    assert "snapshot_failed" not in node.problem_codes()


def test_a_start_skips_the_unfinished_snapshot_that_an_object_has_passed(node: SumsNode) -> None:
    node.add()
    node.snapshot()
    failure = node.inject("fail-copy")
    assert node.http.post("/api/snapshot", {}).status != 200
    failure.unlink()
    node.add("b")
    node.restart()
    assert node.total("b") == Total(1, applied=0)
    assert node.total("a") == Total(1, applied=0, opened=2), "files that cannot be copied are replaced"
    assert "snapshot_failed" not in node.problem_codes()


def test_a_stop_does_not_save_a_halted_object(node: SumsNode) -> None:
    node.add()
    node.kill()
    bug = node.inject("miscount")
    node.start()
    eventually(lambda: "object_failed" in node.problem_codes_if_reachable(), "the replay differs")
    bug.unlink()
    node.restart()
    assert node.total() == Total(1, applied=1)


def test_a_restored_backup_replaces_newer_files(node: SumsNode, tmp_path: Path) -> None:
    node.add()
    node.restart()
    assert raft_server("backup", "--output", tmp_path / "backup", "--endpoints", node.address).code == 0
    node.add()
    assert node.stop() == 0
    old = node.data.rename(node.data.with_suffix(".old"))
    done = raft_server("restore", tmp_path / "backup", node.node_id, node.address, "--data-dir", node.data)
    assert done.code == 0, done
    (old / "database-a").rename(node.data / "database-a")
    node.cluster.start()
    assert node.total() == Total(1, applied=0, opened=2)


def test_a_follower_resumes_before_and_after_it_installs_a_snapshot(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=SumsCluster).start()
    follower, other = cluster.followers()
    assert isinstance(follower, SumsNode)
    assert isinstance(other, SumsNode)
    follower.add(key="first")
    cluster.wait_stored()
    assert follower.stop() == 0
    for count in range(3):
        other.add(key=str(count))
        other.snapshot()
    cluster.start().wait_settled()
    installed = follower.total()
    assert (installed.sum, installed.opened) == (4, 2)
    follower.add(key="last")
    cluster.wait_stored()
    follower.restart()
    assert follower.total() == Total(5, applied=0)
    cluster.assert_stores_equal()


class WordsNode(SumsNode):
    def command(self) -> list[str | Path]:
        return [self.cluster.directory / "word_count", self.node_id, str(self.port), self.cluster.peers]


def test_the_example_with_sqlite(make_cluster: MakeCluster) -> None:
    require_tools("cc")
    header = subprocess.run(
        ["cc", "-E", "-"], input=b"#include <sqlite3.h>", capture_output=True, check=False
    )
    if header.returncode:
        pytest.skip(not_installed(["libsqlite3-dev"]))
    cluster = make_cluster(1)
    node = cluster.nodes[0] = WordsNode(cluster, "node_0", cluster[0].port)
    program = cluster.directory / "word_count"
    prefix().compile(EXAMPLES / "word_count.c", program, "cc", "-std=c99", libraries=["-lsqlite3"])
    cluster.start()
    assert [node.ask(word) for word in ("?raft", "raft", "raft")] == ["0", "1", "2"]
    node.snapshot()
    assert node.ask("raft") == "3"
    node.kill()
    cluster.start()
    assert node.ask("raft") == "4"
    node.restart()
    assert node.ask("?raft") == "4"
    assert node.stop() == 0
    with closing(sqlite3.connect(node.data / "database-words/current/words.db")) as database:
        assert database.execute("SELECT * FROM words").fetchall() == [("raft", 4)]
    shutil.rmtree(node.data / "database-words")
    cluster.start()
    assert node.ask("?raft") == "4"


def test_a_saved_state_from_another_history_is_not_served(node: SumsNode, tmp_path: Path) -> None:
    node.add()
    assert node.stop() == 0
    shutil.copytree(node.data, tmp_path / "image")
    node.cluster.start()
    node.add()
    assert node.stop() == 0
    shutil.move(node.data, tmp_path / "abandoned")
    shutil.move(tmp_path / "image", node.data)
    node.cluster.start()
    for n in range(10):
        node.http.set_key("k", n).ok()
    assert node.stop() == 0
    shutil.copytree(tmp_path / "abandoned/database-a", node.data / "database-a", dirs_exist_ok=True)
    node.cluster.start()
    assert b"Restart the node" in node.http.post("/api/query?on=a", b"", OCTETS).body
    node.kill()
    node.cluster.start()
    assert node.total().sum == 1

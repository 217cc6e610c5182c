"""Restarts of C state machines on disk: raft-ffi/tests/resume.c, and the example with SQLite."""

import functools
import re
import shutil
import socket
import sqlite3
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
from raft_harness import MakeCluster
from raft_harness.c_node import CNode
from raft_harness.c_toolchain import EXAMPLES, prefix, require_tools
from raft_harness.cli import CommandResult, raft_server, run_client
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
    index, copy = node.status()["snapshot_index"], node.data / "database-a/copy"
    for _ in range(5):
        node.add(size=400_000)
    node.kill()
    shutil.rmtree(copy)  # Only another copy would create it again.
    node.cluster.start()
    assert node.total() == Total(5, applied=2)
    node.add()
    assert node.status()["snapshot_index"] == index
    assert not copy.exists()


def test_a_stop_during_a_snapshot_keeps_the_later_commands(node: SumsNode) -> None:
    node.add()
    node.snapshot()
    copy = node.data / "database-a/copy"
    eventually(lambda: not any(copy.iterdir()), "the last copy is deleted")
    copy.rmdir()  # The next copy creates it again.
    blocked = node.inject("block-copy")
    with node.requesting_snapshot():
        eventually(copy.exists, "the copy begins")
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
    assert node.total("a") == Total(1, applied=0), "a failed copy keeps the files"
    assert "snapshot_failed" not in node.problem_codes()


def test_the_advice_after_a_failed_copy_rebuilds_the_files(node: SumsNode) -> None:
    node.add()
    node.snapshot()
    node.add()
    failure = node.inject("fail-copy")
    advice = re.search(
        r"stop the node, delete (\S+) and start it", node.http.post("/api/snapshot", {}).body.decode()
    )
    assert advice
    failure.unlink()
    assert node.stop() == 0
    shutil.rmtree(advice[1])
    node.cluster.start()
    assert node.total() == Total(2, applied=1)
    node.snapshot()


@pytest.mark.parametrize("releases", [True, False])
def test_a_save_has_to_release_what_the_previous_one_prepared_for_copy(
    node: SumsNode, releases: bool
) -> None:
    if not releases:
        node.inject("keep-checkpoint")
    node.add()
    node.restart()
    assert (node.http.post("/api/snapshot", {}).status == 200) == releases
    assert ("object_failed" in node.problem_codes()) != releases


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


@functools.cache
def words_program(*edits: tuple[str, str]) -> Path:
    """The example, after these replacements in its source."""
    require_tools("cc")
    header = subprocess.run(
        ["cc", "-E", "-"], input=b"#include <sqlite3.h>", capture_output=True, check=False
    )
    if header.returncode:
        pytest.skip(not_installed(["libsqlite3-dev"]))
    text = (EXAMPLES / "word_count.c").read_text()
    for old, new in edits:
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    source = Path(tempfile.mkdtemp(dir=prefix().directory), "word_count.c")
    source.write_text(text)
    return prefix().compile(source, source.with_suffix(""), "cc", "-std=c99", libraries=["-lsqlite3"])


# Every command also counts the word "all", which changes no result.
COUNT_ALL = "INSERT INTO words VALUES ('all', 1) ON CONFLICT DO UPDATE SET count = count + 1"
CHANGED_APPLY = (
    "if (!change(((words *)user_data)->db, sql,",
    f'if (!change(((words *)user_data)->db, "{COUNT_ALL}", NULL, commands[n].reply) || '
    "!change(((words *)user_data)->db, sql,",
)
NO_DIGEST = ("raft_reply_set_digest(reply, hash)", "(void)hash")
OTHER_DIGEST = ("raft_reply_set_digest(reply, hash)", "raft_reply_set_digest(reply, ~hash)")
VERSION_2 = (".version = 1", ".version = 2")


class WordsNode(SumsNode):
    edits: tuple[tuple[str, str], ...] = ()

    def command(self) -> list[str | Path]:
        return [words_program(*self.edits), self.node_id, str(self.port), self.cluster.peers]

    def deploy(self, *edits: tuple[str, str]) -> None:
        self.edits = edits
        self.restart()

    def count(self, word: str) -> int:
        reply = self.http.post(f"/api/query?timeout_ms={TIMEOUT * 1000:.0f}", word.encode(), OCTETS)
        assert reply.status == 200, reply
        return int(reply.body)

    @property
    def current(self) -> Path:
        return self.data / "database-words/current"


class WordsCluster(Cluster):
    words: list[WordsNode]

    def _make_nodes(self, size: int) -> list[Node]:
        self.words = [WordsNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]
        return list(self.words)

    def client(self, *arguments: str) -> CommandResult:
        return run_client(",".join(node.address for node in self.alive), *arguments)

    def counts(self, word: str = "all") -> list[int]:
        return [node.count(word) for node in self.words]

    def add(self, word: str = "raft") -> None:
        done = self.client("propose", "--bytes", word)
        assert done.code == 0, done
        self.wait_settled()

    def deploy_in_turn(self, *edits: tuple[str, str]) -> None:
        for node in self.words:
            node.deploy(*edits)
            self.add()

    def snapshot(self) -> None:
        """Returns once all running nodes have a snapshot at the same new index."""
        before = max(node.status()["snapshot_index"] for node in self.alive)
        assert self.client("snapshot").code == 0
        for node in self.alive:
            eventually(lambda: node.status()["snapshot_index"] > before, f"{node} has it")  # noqa: B023

    def assert_no_difference(self) -> None:
        self.snapshot()
        # The digests reach the peers before this command does.
        self.add()
        for node in self.alive:
            assert not {"copies_differ", "object_failed", "replica_replaced"} & set(node.problem_codes())

    def repair_from(self, node: Node, *options: str) -> CommandResult:
        return self.client("repair-object", "words", "--from", node.node_id, *options)


def start_words(make_cluster: MakeCluster, *edits: tuple[str, str], size: int = 3) -> WordsCluster:
    cluster = make_cluster(size, kind=WordsCluster)
    assert isinstance(cluster, WordsCluster)
    for node in cluster.words:
        node.edits = edits
    return cluster.start()


def test_the_example_with_sqlite(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster, size=1)
    node = cluster.words[0]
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


def test_one_node_with_a_changed_apply_heals(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster)
    node = cluster.words[2]
    node.deploy(CHANGED_APPLY)
    cluster.add()
    node.deploy()
    assert cluster.counts() == [0, 0, 1]
    cluster.client("snapshot")
    eventually(lambda: "replica_replaced" in node.problem_codes(), "it has healed")
    assert cluster.counts() == [0, 0, 0]
    node.restart()
    assert cluster.counts() == [0, 0, 0]


def test_the_advice_after_a_changed_apply_on_all_nodes_repairs_them(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster)
    cluster.deploy_in_turn(CHANGED_APPLY)
    cluster.snapshot()
    for node in cluster:
        eventually(lambda: "copies_differ" in node.problem_codes(), "it is reported")  # noqa: B023
    read = [run_client(node.address, "query", "--bytes", "all", "--consistency", "stale") for node in cluster]
    assert [int(it.out) for it in read] == [3, 2, 1]
    advice = next(it["advice"] for it in cluster[0].why()["reasons"] if it["code"] == "copies_differ")
    command = re.findall("`client (.*?)`", advice)[0].replace("NAME", "words").replace("NODE", "node_1")
    done = cluster.client(*command.split())
    assert (done.code, done.out) == (0, "replaced words on node_0, node_2 with the state of node_1\n"), done
    assert cluster.counts() == [2, 2, 2]
    cluster.deploy_in_turn(CHANGED_APPLY)
    assert cluster.counts() == [5, 5, 5]
    assert cluster.repair_from(cluster[0]).out.startswith("no available replica")


def test_correct_replicas_never_differ(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster)
    cluster.assert_no_difference()
    first, second, third = cluster.words
    for word in ("zebra", "ant", "long" * 5000):
        cluster.add(word)
    first.restart()
    second.kill()
    cluster.start().assert_no_difference()

    assert third.stop() == 0
    (old_file := third.current / "old").touch()
    for _ in range(3):
        cluster.assert_no_difference()
    cluster.start().wait_settled()
    assert not old_file.exists(), "a snapshot has replaced the files"
    cluster.assert_no_difference()

    assert first.stop() == 0
    with closing(sqlite3.connect(first.current / "words.db", isolation_level=None)) as database:
        database.executescript("UPDATE words SET rowid = -rowid; VACUUM")
    cluster.start()
    assert not first.current.with_name("previous").exists(), "it has kept the files"
    cluster.assert_no_difference()
    assert cluster.repair_from(first).out.startswith("no available replica")


def test_a_deployment_that_adds_the_digest_reports_no_difference(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster, NO_DIGEST)
    first = cluster.words[0]
    assert "can be compared" in cluster.repair_from(first).err
    for node in cluster.words:
        node.deploy()
        cluster.assert_no_difference()
        if node is first:
            assert cluster.client("transfer", first.node_id).code == 0
            reply = first.http.post("/api/repair?timeout_ms=2000", {"object": "words", "from": first.node_id})
            assert re.search(rb"\[node_1, node_2\].*computes its digest", reply.body), reply
    assert cluster.repair_from(first).code == 0


def test_a_version_that_changes_the_digest_reports_no_difference(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster)
    for node in cluster.words:
        node.deploy(OTHER_DIGEST, VERSION_2)
        cluster.assert_no_difference()
    assert cluster.repair_from(cluster[0]).out.startswith("no available replica")


def test_without_a_digest_a_rebuild_on_every_node_makes_them_equal(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster, NO_DIGEST)
    cluster.add()
    cluster.snapshot()
    cluster.deploy_in_turn(NO_DIGEST, CHANGED_APPLY)
    for node in cluster.words:
        node.deploy(NO_DIGEST)
    assert cluster.counts() == [3, 2, 1]
    for node in cluster.words:
        assert node.stop() == 0
        shutil.rmtree(node.current)
        cluster.start()
    assert (cluster.counts(), cluster.counts("raft")) == ([0, 0, 0], [4, 4, 4])


def test_without_a_digest_wiping_the_others_repairs_them_after_a_snapshot(make_cluster: MakeCluster) -> None:
    cluster = start_words(make_cluster, NO_DIGEST)
    cluster.deploy_in_turn(NO_DIGEST, CHANGED_APPLY)
    cluster.snapshot()
    assert cluster.counts() == [3, 2, 1]
    right = cluster.words[1]
    assert cluster.client("transfer", right.node_id).code == 0
    cluster.snapshot()
    for node in cluster.others(right):
        assert node.stop() == 0
        node.wipe()
        cluster.start()
    assert (cluster.counts(), cluster.counts("raft")) == ([2, 2, 2], [3, 3, 3])

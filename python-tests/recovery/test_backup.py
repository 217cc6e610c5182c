"""A cluster restored from a backup has the state of one log index, despite concurrent writes."""

import json
import re
import shutil
import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import Cluster, JoiningNode, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server, run
from raft_harness.ports import free_ports
from raft_harness.process import server_binary


class Writer:
    """Writes its own keys until it is stopped, and records the revision of each."""

    def __init__(self, node: Node) -> None:
        self.node, self.revisions = node, dict[str, int]()
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def run(self) -> None:
        number = 0
        while not self.done.is_set():
            key = f"{self.node.node_id}/{number}"
            self.revisions[key] = self.node.http.set_key(key, "x" * 20_000).ok()["revision"]
            number += 1

    def __enter__(self) -> "Writer":
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        self.thread.join()


def snapshots(node: Node) -> list[Path]:
    return sorted(
        path for path in node.data.glob("snapshot-*") if re.fullmatch(r"snapshot-\d{20}", path.name)
    )


def restore(backup: Path, node: Node, code: int = 0) -> CommandResult:
    options = ("--data-dir", node.data, "--output", "json")
    done = raft_server("restore", backup, node.node_id, node.address, *options)
    assert done.code == code, done
    return done


def votes(cluster: Cluster, node: Node) -> bool:
    members = cluster[0].http.get("/api/members").ok()["members"]
    return (node.node_id, "voter") in [(member["node_id"], member["role"]) for member in members]


@pytest.mark.full
def test_a_restored_backup_is_the_state_at_one_index(make_cluster: MakeCluster, tmp_path: Path) -> None:
    old = make_cluster(3, arguments=["--snapshot-mib", "1"]).start()
    backup = tmp_path / "backup"
    with Writer(old[0]) as first, Writer(old[1]) as second:
        (taken, *_) = eventually(lambda: snapshots(old[2]), "a snapshot was taken")
        shutil.copy(taken, backup)
        index = int(taken.name.removeprefix("snapshot-"))
        eventually(lambda: old[2].status()["commit_index"] > index + 50, "writes went on")
    written = {**first.revisions, **second.revisions}
    expected = {key for key, revision in written.items() if revision <= index}
    assert 0 < len(expected) < len(written)

    with Cluster(tmp_path / "new", 1) as new:
        told: dict[str, Any] = json.loads(restore(backup, new[0]).out)
        assert told["index"] == index
        assert told["cluster_id"] != old[0].status()["cluster_id"] == told["from_cluster_id"]
        new.start()
        assert new.assert_stores_equal().keys() == expected
        assert new[0].status()["cluster_id"] == told["cluster_id"]
        new[0].set_eventually("more", 1)
        new[0].kill()
        new[0].start().wait_healthy()
        for name, port in zip(("node_1", "node_2"), free_ports(2), strict=True):
            joining = JoiningNode(new, name, port)
            joining.start()
            new.nodes.append(joining.wait_healthy())
        # Its list of peers names all three now, so it lets them vote.
        new[0].stop()
        for node in new.start():
            eventually(partial(votes, new, node), f"{node} votes")
        assert new.assert_stores_equal().keys() == expected | {"more"}
        assert {node.status()["cluster_id"] for node in new} == {told["cluster_id"]}
        new[0].kill()
        new[1].set_eventually("without the first", 1)
        new[0].start().wait_healthy()
        assert new.assert_stores_equal()["without the first"] == 1


def test_one_backup_on_three_hosts(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Each directory is a cluster of its own, so none may serve until the others are empty."""
    old = make_cluster(1).start()
    old[0].set_eventually("k", "v")
    backup = tmp_path / "backup"
    done = raft_server("backup", "--output", backup, "--endpoints", old[0].address)
    assert done.code == 0, done
    new = make_cluster(3)
    for node in new:
        restore(backup, node)
        node.start()
    for node in new:
        eventually(lambda node=node: "separate_cluster" in node.problem_codes_if_reachable(), "it says why")
        assert node.http.set_key("k", "lost").status == 503
    for node in new.others(new[0]):
        node.kill()
        node.wipe()
    assert new.start().assert_stores_equal() == {"k": "v"}
    eventually(lambda: all(votes(new, node) for node in new), "all are voters")


@pytest.mark.full
def test_a_restore_says_that_the_settings_name_another_directory(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1).start()[0]
    node.set_eventually("k", "v")
    (place := tmp_path / "place").mkdir()
    (place / "raft.toml").write_text('data_dir = "elsewhere"')
    made = raft_server("backup", "--output", place / "backup", "--endpoints", node.address)
    assert made.code == 0, made
    command = [str(server_binary()), "restore", "backup", "solo", "127.0.0.1:7000"]
    done = run(command, place)
    assert (done.code, "name another data directory, elsewhere" in done.err) == (0, True), done
    assert run([*command, "--data-dir", "elsewhere"], place).err == ""


@pytest.mark.full
def test_what_is_refused(make_cluster: MakeCluster, tmp_path: Path) -> None:
    old = make_cluster(1, arguments=["--snapshot-mib", "1"]).start()
    with Writer(old[0]):
        (taken, *_) = eventually(lambda: snapshots(old[0]), "a snapshot was taken")
    backup = tmp_path / "backup"
    shutil.copy(taken, backup)
    assert "in use by process" in restore(backup, old[0], code=2).one_line_error()
    old.kill_all()
    assert "already holds a node's data" in restore(backup, old[0], code=2).one_line_error()
    new = Cluster(tmp_path / "new", 1)
    nowhere = raft_server("restore", backup, "node_0", "nowhere", "--data-dir", new[0].data)
    assert "HOST:PORT" in nowhere.one_line_error()
    content = bytearray(backup.read_bytes())
    content[len(content) // 2] ^= 1
    backup.write_bytes(content)
    assert "backup is corrupt at offset" in restore(backup, new[0], code=2).one_line_error()
    backup.write_bytes(content[:1000])
    assert restore(backup, new[0], code=2).one_line_error()
    assert not (new[0].data / "identity").exists()
    assert "cannot read" in restore(tmp_path / "nothing", new[0], code=2).one_line_error()

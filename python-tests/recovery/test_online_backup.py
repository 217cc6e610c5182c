"""Online backups: taken during writes, interrupted, corrupted, and restored elsewhere."""

import json
import re
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pexpect
import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server, run
from raft_harness.http import Http
from raft_harness.load import Load, Outcome
from raft_harness.process import server_binary
from raft_harness.watch_stream import Watch

pytestmark = pytest.mark.full

BACKUP_OUTPUT = re.compile(
    r"Backup from (\S+): the state of cluster (\w+) at index (\d+), hash (\w+); (\d+) bytes, in "
)


@dataclass
class Backup:
    """A backup file, and what the command printed about it."""

    file: Path
    endpoint: str
    cluster_id: str
    index: int
    state_hash: str


def fetch(node: Node, file: Path, *options: str) -> Backup:
    done = raft_server("backup", "--output", file, "--endpoints", node.address, *options)
    assert (done.code, done.out) == (0, ""), done
    told = BACKUP_OUTPUT.match(done.err)
    assert told is not None, done.err
    endpoint, cluster_id, index, state_hash, length = told.groups()
    assert file.stat().st_size == int(length)
    assert not file.with_name(file.name + ".part").exists()
    return Backup(file, endpoint, cluster_id, int(index), state_hash)


def restore(backup: Backup | Path, node: Node) -> CommandResult:
    file = backup.file if isinstance(backup, Backup) else backup
    options = ("--data-dir", node.data, "--output", "json")
    return raft_server("restore", file, node.node_id, node.address, *options)


def state_at(load: Load, index: int) -> dict[str, Any]:
    """The store at a log index, derived from the writers' acknowledgements."""
    latest: dict[str, tuple[int, Any]] = {}
    for writer in load.writers:
        for write in writer.writes:
            assert write.outcome is not Outcome.UNKNOWN, "nothing goes wrong here"
            if 0 < write.revision <= index:
                latest[write.key] = max(latest.get(write.key, (0, None)), (write.revision, write.value))
    return {key: value for key, (_, value) in latest.items()}


def acknowledged(load: Load) -> int:
    """The highest known revision that was acknowledged before this call."""
    return max(write.revision for writer in load.writers for write in list(writer.writes))


@pytest.mark.deadline(120)
def test_under_load_it_is_the_state_at_one_index(stable_cluster: Cluster, tmp_path: Path) -> None:
    """Takes backups through each node while clients write.

    Each backup contains exactly the writes up to one log index, including all that were acknowledged before
    it was requested. Restoring it gives that state.
    """
    old = stable_cluster  # An election would append an entry after the last backup.
    backups, files = list[Backup](), dict[int, bytes]()
    with Load(old.nodes, writers=8, pace=0) as load:
        load.wait_for_progress(300)
        for node in old:
            before = acknowledged(load)
            backup = fetch(node, tmp_path / f"backup-{node.node_id}")
            assert backup.index > before
            # All nodes have an identical file, except one that was still busy with another snapshot.
            name = f"snapshot-{backup.index:020}"
            eventually(lambda: sum((node.data / name).exists() for node in old) > 1, f"all have {name}")  # noqa: B023
            files[backup.index] = backup.file.read_bytes()
            assert {(n.data / name).read_bytes() for n in old if (n.data / name).exists()} == {
                files[backup.index]
            }
            backups.append(backup)
            load.wait_for_progress(200)
    written = len(old.assert_stores_equal())
    # Writes have stopped, so the hash is the one that all nodes report.
    last = fetch(old[1], tmp_path / "last")
    for node in old:
        shown = eventually(lambda: _at(node, last.index), f"{node} is at the snapshot's index")  # noqa: B023
        assert shown == last.state_hash
    for backup in [*backups, last]:
        with Cluster(tmp_path / f"new-{backup.index}", 1) as new:
            told: dict[str, Any] = json.loads(restore(backup, new[0]).out)
            assert (told["index"], told["state_hash"]) == (backup.index, backup.state_hash)
            assert told["from_cluster_id"] == backup.cluster_id == old[0].status()["cluster_id"]
            new.start()
            assert new[0].store() == state_at(load, backup.index)
    sizes = [len(state_at(load, backup.index)) for backup in backups]
    print(f"{written} keys at the end; at the indexes {[b.index for b in backups]} there were {sizes}")
    assert sizes == sorted(sizes)
    assert 0 < sizes[0] < sizes[-1] < written


def _at(node: Node, index: int) -> str | None:
    status = node.status()
    return str(status["applied_hash"]) if status["last_applied"] == index else None


def test_no_revision_is_reused(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Watchers, fencing tokens and conditions use revisions, and clients remember those of lost writes."""
    old = make_cluster(1).start()
    kept = old[0].http.set_key("kept", 1).ok()["revision"]
    backup = fetch(old[0], tmp_path / "backup")
    last = max(old[0].http.set_key("lost", n).ok()["revision"] for n in range(50))
    for attempt in range(2):
        with Cluster(tmp_path / f"new-{attempt}", 1) as new:
            assert restore(backup, new[0]).code == 0
            new.start()
            with Watch(new[0], f"?since={last}") as watch:
                assert watch.last().kind == "compacted"
            listed = new[0].http.get("/api/keys").ok()
            assert [(item["key"], item["revision"]) for item in listed["items"]] == [("kept", kept)]
            with Watch(new[0], f"?since={listed['revision']}") as watch:
                revision = new[0].http.set_key("new", 1).ok()["revision"]
                assert [change.id for change in watch.changes(1)] == [revision]
            assert last < revision < 2**53
            last = revision
            new[0].kill()
            new[0].start().wait_healthy()
            assert new[0].http.set_key("new", 2).ok()["revision"] > last


def test_a_snapshot_on_demand_is_on_all_nodes(stable_cluster: Cluster) -> None:
    for asked in stable_cluster:
        revision = asked.http.set_key("k", "v").ok()["revision"]
        answer = asked.http.post("/api/snapshot", {}).ok()
        assert (answer["success"], answer["index"] > revision, answer["bytes"] > 0) == (True, True, True)
        for node in stable_cluster:
            eventually(lambda: node.status()["snapshot_index"] == answer["index"], f"{node} has it")  # noqa: B023
    said = raft_server("client", "snapshot", "--output", "json", "--endpoints", stable_cluster.endpoints)
    assert json.loads(said.out)["index"] > answer["index"]
    said = raft_server("client", "snapshot", "--endpoints", stable_cluster.endpoints)
    assert re.fullmatch(r"snapshot taken at log index \d+: \d+ bytes, in \d+ ms\n", said.out), said
    metrics = stable_cluster[0].http.get("/metrics").body.decode()
    assert re.search(r"^raft_snapshots_taken [1-9]", metrics, re.MULTILINE)


def test_concurrent_requests_all_get_a_response(stable_cluster: Cluster) -> None:
    answers: list[int] = []

    def ask(node: Node) -> None:
        answers.append(Http(node.host, node.port).post("/api/snapshot", {}).ok()["index"])

    asking = [threading.Thread(target=ask, args=[stable_cluster[n % 3]]) for n in range(12)]
    for thread in asking:
        thread.start()
    for thread in asking:
        thread.join(TIMEOUT)
    assert len(answers) == 12


def test_without_a_leader_only_a_stale_one(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(3).start()
    node = cluster[0]
    assert node.http.get("/api/backup?consistency=stale").code == "not_found"
    cluster.wait_for_leader()
    node.http.set_key("k", "v").ok()
    index = fetch(node, tmp_path / "fresh").index
    for other in cluster.others(node):
        other.kill()
    node.wait_without_leader()
    problem = node.http.get("/api/backup?timeout_ms=500")
    assert problem.code == "no_leader"
    stale = fetch(node, tmp_path / "stale", "--stale")
    assert stale.index == index
    refused = raft_server("backup", "--timeout", "500", "--endpoints", node.address)
    assert (refused.code, refused.out) == (3, ""), refused
    # The node responds only 50 ms before the CLI's timeout, so check the message with a replayed response.
    headers = "".join(f"{name}: {value}\r\n" for name, value in problem.headers.items())
    with node_that_sends(f"HTTP/1.1 {problem.status} \r\n{headers}\r\n".encode() + problem.body) as endpoint:
        refused = raft_server("backup", "--endpoints", endpoint)
    assert (refused.code, refused.out) == (3, ""), refused
    assert "no leader" in refused.err


def test_of_a_node_without_a_directory(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, arguments=["--ephemeral"]).start()
    cluster[0].set_eventually("k", {"a": 1})
    backup = fetch(cluster[0], tmp_path / "backup")
    with Cluster(tmp_path / "new", 1) as new:
        assert restore(backup, new[0]).code == 0
        assert new.start()[0].store() == {"k": {"a": 1}}


def test_to_stdout_and_not_to_a_terminal(stable_cluster: Cluster, tmp_path: Path) -> None:
    stable_cluster[0].set_eventually("k", "v")
    command = f"{server_binary()} backup --endpoints {stable_cluster.endpoints}"
    done = run(["sh", "-c", f"{command} > backup"], tmp_path)
    assert (done.code, BACKUP_OUTPUT.match(done.err) is not None) == (0, True), done
    with Cluster(tmp_path / "new", 1) as new:
        assert restore(tmp_path / "backup", new[0]).code == 0
    on_terminal = pexpect.spawn(command, encoding="utf-8", timeout=TIMEOUT)
    on_terminal.expect("a terminal cannot show a backup")
    on_terminal.expect(pexpect.EOF)
    on_terminal.close()
    assert on_terminal.exitstatus == 2
    full = run(["sh", "-c", f"{command} > /dev/full"], tmp_path)
    assert (full.code, "cannot write" in full.err) == (1, True), full


def chunked_response(body: bytes) -> bytes:
    """A complete response with one chunk."""
    head = b"HTTP/1.1 200 OK\r\ncontent-type: application/octet-stream\r\ntransfer-encoding: chunked\r\n\r\n"
    return head + f"{len(body):x}\r\n".encode() + body + b"\r\n0\r\n\r\n"


@contextmanager
def node_that_sends(answer: bytes) -> Iterator[str]:
    """Responds to one request with these bytes, and closes the connection."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(10_000)
                connection.sendall(answer)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        thread.join(TIMEOUT)


def test_an_incomplete_backup_is_rejected(stable_cluster: Cluster, tmp_path: Path) -> None:
    """A connection that closes mid-response, a truncated response, and a byte corrupted in transit."""
    stable_cluster[0].set_eventually("large", "x" * 100_000)
    whole = fetch(stable_cluster[0], tmp_path / "backup").file.read_bytes()
    changed = bytearray(whole)
    changed[len(whole) // 2] ^= 1
    for number, (answer, why) in enumerate(
        [
            (chunked_response(whole)[: len(whole) // 2], "broke off"),
            (chunked_response(whole[:-1]), "before its end mark"),
            (chunked_response(whole[: len(whole) // 2]), "before its end mark"),
            (chunked_response(b""), "before its end mark"),
            (chunked_response(bytes(changed)), "corrupt at offset"),
            (chunked_response(whole + b"x"), "has data after its end"),
        ]
    ):
        file = tmp_path / f"file-{number}"
        with node_that_sends(answer) as endpoint:
            done = raft_server("backup", "--output", file, "--endpoints", endpoint)
        assert (done.code, why in done.err) == (3, True), (number, done)
        assert not list(tmp_path.glob("file-*")), number
        with node_that_sends(answer) as endpoint:
            done = run(["sh", "-c", f"{server_binary()} backup --endpoints {endpoint} > out"], tmp_path)
        assert done.code == 3, done
        if number < 5:
            new = Cluster(tmp_path / f"new-{number}", 1)
            assert restore(tmp_path / "out", new[0]).code == 2, number
            assert not (new[0].data / "identity").exists()
    with node_that_sends(chunked_response(whole)) as endpoint:
        assert raft_server("backup", "--output", tmp_path / "good", "--endpoints", endpoint).code == 0


def test_an_interrupted_one_leaves_nothing(stable_cluster: Cluster, tmp_path: Path) -> None:
    (backups := tmp_path / "backups").mkdir()
    for node in stable_cluster:
        node.pause()
    command = [str(server_binary()), "backup", "--output", "backup", "--endpoints", stable_cluster.endpoints]
    with subprocess.Popen(command, cwd=backups, stderr=subprocess.PIPE) as backup:
        eventually(lambda: list(backups.iterdir()), "it writes its file")
        backup.terminate()
        assert (backup.wait(TIMEOUT), list(backups.iterdir())) == (130, [])
    for node in stable_cluster:
        node.resume()


def test_downloads_do_not_wait_for_a_useless_endpoint(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(3).start()
    first = cluster.followers()[0]
    others = cluster.others(first)
    endpoints = ("--endpoints", ",".join(node.address for node in [first, *others]))
    assert raft_server("client", "members", "remove", first.node_id, *endpoints).code == 0

    def assert_quick(*command: str | Path) -> None:
        # A command that waited for a share of this timeout would exceed the deadline of the test.
        done = raft_server(*command, *endpoints, "--timeout", "600000")
        assert done.code == 0, done

    assert_quick("backup", "--output", tmp_path / "removed")
    first.pause()
    assert_quick("backup", "--output", tmp_path / "paused")
    assert_quick("backup", "--output", tmp_path / "stale", "--stale")
    assert_quick("client", "record", tmp_path / "recording")

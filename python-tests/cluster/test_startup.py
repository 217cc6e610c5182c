"""Starts with unusual addresses, directories and peers. `raft-server/tests` has the usual ones."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, Http, MakeCluster, Process, Unreachable, eventually, server_binary
from raft_harness.cli import raft_server, run
from raft_harness.ports import free_ports

pytestmark = pytest.mark.full


def single(port: int, node_id: str = "node_0") -> list[str]:
    return [node_id, str(port), "--peers", f"{node_id}=127.0.0.1:{port}"]


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["bad id", "PORT"], "bad id"),
        (["x" * 65, "PORT"], "64"),
        (["stranger", "PORT"], "stranger"),
        (["node_0", "PORT", "--peers", "node_0"], "node_0"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1"], "127.0.0.1"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT,node_0=127.0.0.1:1"], "node_0"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT,node_1=127.0.0.1:PORT"], "node_1"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:1"], "--advertise"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT", "--host", "0.0.0.0"], "--insecure"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT", "--election-timeout-min", "400"], "election"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT", "--heartbeat-interval", "200"], "heartbeat"),
        (["node_0", "PORT", "--peers", "node_0=127.0.0.1:PORT", "--config", "missing.toml"], "missing.toml"),
    ],
    ids=lambda value: " ".join(value)[:60] if isinstance(value, list) else value,
)
def test_a_configuration_that_cannot_work(tmp_path: Path, arguments: list[str], named: str) -> None:
    port = str(free_ports(1)[0])
    done = raft_server(*[part.replace("PORT", port) for part in arguments], directory=tmp_path)
    assert named in done.one_line_error()
    assert not (tmp_path / "raft-data").exists(), "nothing is written by a start that fails"


def test_a_directory_that_cannot_be_used(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("not a directory")
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos/holiday.jpg").write_text("x")
    for path in ["file", "file/below", "photos", "/proc/nowhere"]:
        done = raft_server(*single(free_ports(1)[0]), "--data-dir", path, directory=tmp_path)
        assert path.split("/", maxsplit=1)[0] in done.one_line_error() or path in done.err
    assert (tmp_path / "photos/holiday.jpg").read_text() == "x"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to drop its rights")
def test_an_unwritable_directory() -> None:
    """Runs as an unprivileged user, because root can write anywhere."""
    as_nobody = ["setpriv", "--reuid", "65534", "--clear-groups"]
    # Not `tmp_path`, whose parents only their owner may enter.
    with tempfile.TemporaryDirectory() as home:
        Path(home).chmod(0o755)
        if run([*as_nobody, "env", f"--chdir={home}", server_binary(), "--version"]).code != 0:
            pytest.skip("another user cannot run the server, or enter the directory for temporary files")
        done = subprocess.run(
            [*as_nobody, server_binary(), *single(free_ports(1)[0])],
            cwd=home,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
    assert done.returncode == 2, done.stderr
    assert len(done.stderr.strip().splitlines()) == 1
    assert "raft-data" in done.stderr
    assert "permission" in done.stderr


def test_names_are_resolved(tmp_path: Path) -> None:
    """A cluster whose peer list says `localhost` instead of an address."""
    with Cluster(tmp_path / "c") as cluster:
        for node in cluster:
            node.host = "localhost"
        assert "localhost" in cluster.peers
        cluster.start()
        cluster[0].http.set_key("k", 1).ok()


def test_advertise(tmp_path: Path) -> None:
    """A node whose advertised address differs from its listen address, as behind a forwarded port."""
    port, other = free_ports(2)
    peers = f"node_0=127.0.0.1:{other}"
    command: list[str | Path] = [server_binary(), "node_0", str(port), "--peers", peers]
    process = Process([*command, "--advertise", f"127.0.0.1:{other}"], tmp_path / "log", tmp_path)
    eventually(lambda: process.running and answers(Http("127.0.0.1", port)), "it leads alone")
    status = Http("127.0.0.1", port).get("/api/status").ok()
    assert status["leader_address"] == f"127.0.0.1:{other}"
    process.kill()


def answers(http: Http) -> bool:
    try:
        return http.get("/health").status == 200
    except Unreachable:
        return False


def test_ephemeral_leaves_nothing_on_disk(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, arguments=["--ephemeral"]).start()
    cluster[0].http.set_key("k", 1).ok()
    assert not (cluster.directory / "raft-data").exists()


def test_two_clusters_do_not_mix(make_cluster: MakeCluster) -> None:
    """A node of another cluster that took a member's port is refused with a reason, and nothing is mixed."""
    first, second = make_cluster(3).start(), make_cluster(3).start()
    first[0].http.set_key("from", "first").ok()
    second[0].http.set_key("from", "second").ok()
    moved = first[2]
    moved.kill()
    identity = second[2].data / "identity"
    eventually(lambda: "cluster_id = none" not in identity.read_text(), "it knows its cluster's name")
    second.kill_all()
    intruder = second[2]
    intruder.port = moved.port
    intruder.http = type(intruder.http)("127.0.0.1", moved.port)
    second.nodes[0].port, second.nodes[1].port = first[0].port, first[1].port
    intruder.start().wait_responding()

    def refused() -> bool:
        return not intruder.is_healthy() and bool(intruder.why()["reasons"])

    eventually(refused, "the intruder has no leader and says why")
    first.wait_for_leader().http.set_key("still", "works").ok()
    assert intruder.store().get("from") != "first"
    # A vote request that crosses the introductions is refused for its data directory instead.
    eventually(lambda: "cluster" in json.dumps(intruder.why()).lower(), "it names the other cluster")

"""Provokes each message that docs/operations/troubleshooting.md quotes, and compares it with the quote."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    Cluster,
    Http,
    JoiningNode,
    MakeCluster,
    Node,
    Process,
    Unreachable,
    eventually,
    namespaces,
    server_binary,
)
from raft_harness.cli import raft_server
from raft_harness.disk_faults import RemountableDiskCluster, limit_descriptors
from raft_harness.doc_runner import matches
from raft_harness.high_latency import HighLatencyCluster
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY

DOCUMENT = REPOSITORY / "docs/operations/troubleshooting.md"
Provoke = Callable[[MakeCluster, Path], str]
PROVOKED: dict[str, Provoke] = {}


def provokes(title: str) -> Callable[[Provoke], Provoke]:
    def register(provoke: Provoke) -> Provoke:
        PROVOKED[title] = provoke
        return provoke

    return register


def quoted() -> dict[str, list[str]]:
    """The quoted lines under each heading."""
    found: dict[str, list[str]] = {}
    title, inside = "", False
    for line in DOCUMENT.read_text().splitlines():
        if heading := re.fullmatch(r"### (.+)", line):
            title = heading[1]
        elif line.startswith("```"):
            inside = line == "```text"
        elif inside:
            found.setdefault(title, []).append(line)
    return found


def normalize(text: str) -> str:
    """Masks what differs between runs."""
    text = re.sub(r"\b(?:127\.0\.0\.1|10\.\d+\.\d+\.\d+):\d+", "HOST:PORT", text)
    text = re.sub(r"\b[0-9a-f]{16}\b(?!\.)", "INCARNATION", text)
    text = re.sub(r"\b[0-9a-f]{32}\b", "CLUSTER", text)
    text = re.sub(r"\S*raft-data/", "raft-data/", text)
    return re.sub(r"\d+", "N", text)


def format_why(why: dict[str, object]) -> str:
    lines = [str(why["summary"])]
    reasons = why["reasons"]
    assert isinstance(reasons, list)
    for reason in reasons:
        lines += [reason["detail"], reason["advice"]]
    return "\n".join(lines)


def why_of(node: Node, code: str) -> str:
    """The node's explanation, once it reports a reason of this kind."""

    def named() -> str:
        why = node.why()
        return format_why(why) if any(reason["code"] == code for reason in why["reasons"]) else ""

    return eventually(named, f"{node} gives {code} for a reason")


def three(tmp_path: Path, *arguments: str) -> str:
    ports = free_ports(3)
    peers = ",".join(f"node_{n}=127.0.0.1:{port}" for n, port in enumerate(ports))
    given = [part.replace("PORT", str(ports[0])) for part in arguments]
    return raft_server(*given, "--peers", peers, directory=tmp_path).one_line_error()


@provokes("Port already in use")
def port_taken(make_cluster: MakeCluster, tmp_path: Path) -> str:
    taken = make_cluster(1).start()[0]
    peers = f"node_0={taken.address}"
    return raft_server("node_0", str(taken.port), "--peers", peers, directory=tmp_path).one_line_error()


@provokes("Node does not match the peer list")
def not_listed(_: MakeCluster, tmp_path: Path) -> str:
    other_port = str(free_ports(1)[0])
    return three(tmp_path, "node_9", "PORT") + "\n" + three(tmp_path, "node_0", other_port)


@provokes("Data directory is locked")
def directory_in_use(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(1).start()
    port = str(free_ports(1)[0])
    peers = ["--peers", f"node_0=127.0.0.1:{port}"]
    return raft_server("node_0", port, *peers, directory=cluster.directory).one_line_error()


@provokes("Cannot listen on a public address")
def exposed(_: MakeCluster, tmp_path: Path) -> str:
    return three(tmp_path, "node_0", "PORT", "--host", "0.0.0.0")


@provokes("Corrupt log")
def corrupt(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(1).start()
    node = cluster[0]
    for n in range(20):
        node.set_eventually(f"k{n}", "x" * 1000)
    node.kill()
    (path,) = [path for path in node.data.glob("log-*") if path.name.endswith("1")]
    log = bytearray(path.read_bytes())
    log[log.index(b"k5") + 100] ^= 1
    path.write_bytes(log)
    node.start()
    assert node.process is not None
    assert node.process.wait() == 2
    return node.log_text()


@provokes("Connection refused")
def alone(make_cluster: MakeCluster, _: Path) -> str:
    node = make_cluster(3)[0]
    node.start().wait_responding()
    return why_of(node, "peer_unreachable")


@provokes("Firewall or network partition")
def firewalled(make_cluster: MakeCluster, _: Path) -> str:
    if reason := namespaces.unavailable_reason():
        pytest.skip(reason)
    cluster = make_cluster(3, kind=namespaces.NamespaceCluster)
    assert isinstance(cluster, namespaces.NamespaceCluster)
    cluster.cut(cluster[0], cluster[1])
    cluster[0].start().wait_responding()
    eventually(lambda: "no answer" in format_why(cluster[0].why()), "node_0 gets no answer")
    return format_why(cluster[0].why())


@provokes("Unresponsive member")
def paused(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(3, arguments=LONG_ELECTION_TIMEOUTS).start()
    leader = cluster.wait_for_leader()
    hanging = cluster.others(leader)[0]
    hanging.wait_healthy()
    hanging.pause()
    return why_of(leader, "peer_silent").replace(hanging.node_id, "node_1")


@provokes("A member lost its disk")
def wiped(make_cluster: MakeCluster, _: Path) -> str:
    cluster: Cluster = make_cluster(3).start()
    cluster[0].set_eventually("k", 1)
    cluster[2].kill()
    cluster[2].wipe()
    # With both other nodes running, it would recover within a second.
    cluster[1].kill()
    cluster[2].start().wait_responding()
    return re.sub(r"node_\d knows it", "node_0 knows it", why_of(cluster[2], "wiped"))


@provokes("Cluster ID mismatch")
def other_cluster(make_cluster: MakeCluster, _: Path) -> str:
    old, new = make_cluster(2).start(), make_cluster(1).start()
    old[0].set_eventually("k", 1)
    old.kill_all()
    joining = JoiningNode(new, "node_1", old[1].port)
    old[1].data.rename(joining.data)
    joining.start()
    assert joining.process is not None
    assert joining.process.wait() == 1
    return joining.log_text()


@provokes("High network latency")
def high_latency(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(kind=HighLatencyCluster, arguments=["--election-timeout-max", "250"])
    for node in cluster:
        node.start()
    cluster[0].wait_responding()
    both = r"from node_1 after \d+ ms, from node_2 after"
    return eventually(
        lambda: next((said for said in [format_why(cluster[0].why())] if re.search(both, said)), ""),
        "both answers were too late",
    )


def settle(node: Node) -> None:
    """Waits until a new node has stored its identity, so that its next write goes to the log."""
    eventually(lambda: node.status()["level"] == node.status()["latest_level"], "the level is raised")
    node.http.set_key("k", 0).ok()


@provokes("Read-only file system")
def read_only(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(1, kind=RemountableDiskCluster).start()
    assert isinstance(cluster, RemountableDiskCluster)
    node = cluster.remountable(cluster[0])
    settle(node)
    node.disk.fail()
    with suppress(Unreachable):
        node.http.set_key("k", 1)
    said = []
    for _attempt in ("it stops", "it does not start"):
        assert node.process is not None
        node.process.wait()
        said.append(node.log_text())
        node.start()
    return "\n".join(said)


@provokes("Too many open files")
def no_descriptors(make_cluster: MakeCluster, _: Path) -> str:
    cluster = make_cluster(1, arguments=("--record-mib", "0")).start()
    node = cluster[0]
    settle(node)
    limit_descriptors(node, 3)
    refused = lambda: node.http.set_key("large", "x" * 200_000).code == "disk_full"  # noqa: E731
    eventually(refused, "a write is refused", interval=0)
    return why_of(node, "disk_full")


@provokes("Disk full")
def disk_full(_: MakeCluster, tmp_path: Path) -> str:
    directory = tmp_path / "raft-data"
    directory.mkdir()
    port = free_ports(1)[0]
    # A private file system for this process, too small for the second 16 MiB segment.
    script = 'mount -t tmpfs -o size=20m tmpfs "$1" && shift && exec "$@"'
    start = ["unshare", "--mount", "sh", "-c", script, "sh", str(directory), str(server_binary())]
    node = ["node_0", str(port), "--peers", f"node_0=127.0.0.1:{port}", "--data-dir", f"{directory}/node_0"]
    process = Process([*start, *node], tmp_path / "log", tmp_path)
    door = Http("127.0.0.1", port)
    headers = {"Content-Type": "application/octet-stream"}

    def refused() -> bool:
        if not process.running and re.search("ermission denied|not permitted", process.output()):
            pytest.skip("mounting needs root")
        try:
            return door.request("PUT", "/api/raw/k", b"x" * 900_000, headers).code == "disk_full"
        except Unreachable:
            door.close()
            return False

    try:
        eventually(refused, "the disk is full")
        return format_why(door.get("/api/why").ok())
    finally:
        process.kill()


@pytest.mark.parametrize("title", list(PROVOKED))
@pytest.mark.full
def test_quoted_messages_are_current(title: str, make_cluster: MakeCluster, tmp_path: Path) -> None:
    said = normalize(PROVOKED[title](make_cluster, tmp_path)).splitlines()
    for line in quoted()[title]:
        found = any(matches([f"…{normalize(line)}…"], [real]) for real in said)
        assert found, json.dumps([normalize(line), said], indent=1)


def test_every_quoted_message_is_reproduced() -> None:
    assert set(quoted()) == set(PROVOKED)


def test_codes_in_the_table_are_the_nodes_own() -> None:
    described = (REPOSITORY / "raft-node/src/server/http/problem.rs").read_text()
    codes = list(_codes())
    assert len(codes) > 10
    for code in codes:
        assert re.search(rf"\b{code}\b", described), code


def _codes() -> Iterator[str]:
    for line in (REPOSITORY / "docs/reference/errors.md").read_text().splitlines():
        if row := re.match(r"\| \d{3}[\d, ]* \| ([^|]+) \|", line):
            yield from re.findall(r"`(\w+)`", row[1])

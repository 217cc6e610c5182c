"""Clients that read large responses slowly: the node's memory stays bounded, and others are served."""

import collections
import contextlib
import os
import resource
import socket
import time
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, Http, MakeCluster, Node, eventually
from raft_harness.procfs import memory_bytes
from raft_harness.raw_sockets import status_of

MIB = 1 << 20
LARGE = b'"' + b"x" * (MIB - 2) + b'"'
ADDRESS_SPACE = 3 << 30
# One in seven of them reads the listing.
COUNT = int(os.environ.get("RAFT_SLOW_READERS", "350"))
READERS = {
    "/api/state_machine?consistency=stale": COUNT // 7,
    "/api/raw/large/0?consistency=stale": COUNT - COUNT // 7,
}


class MemoryLimitedNode(Node):
    """A node whose allocations fail beyond ADDRESS_SPACE."""

    def command(self) -> list[str | Path]:
        return ["prlimit", f"--as={ADDRESS_SPACE}", "--", *super().command()]


class MemoryLimitedCluster(Cluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [MemoryLimitedNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


@pytest.fixture
def many_files() -> None:
    """Raises the file descriptor limit, for one socket per reader."""
    needed = sum(READERS.values()) + 500
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < needed:
        pytest.skip(f"needs {needed} open files, and {hard} are allowed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, needed), hard))


def slow_reader(node: Node, target: str) -> socket.socket:
    """Sends a request on a socket with a small receive buffer."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.settimeout(TIMEOUT)
    sock.connect((node.host, node.port))
    sock.sendall(f"GET {target} HTTP/1.1\r\nhost: x\r\n\r\n".encode())
    sock.setblocking(False)
    return sock


def memory(node: Node) -> dict[str, int]:
    """The current and peak resident memory and the peak address space, in MiB."""
    assert node.process is not None
    found = memory_bytes(node.process.pid)
    return {name: found[name] // MIB for name in ("VmRSS", "VmHWM", "VmPeak")}


@pytest.mark.deadline(180)
@pytest.mark.usefixtures("many_files")
@pytest.mark.long
def test_hundreds_of_slow_readers(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, kind=MemoryLimitedCluster).start()[0]
    headers = {"content-type": "application/json"}
    for n in range(12):
        node.http.request("PUT", f"/api/raw/large/{n}", LARGE, headers).ok()
    before = memory(node)
    other = Http(node.host, node.port, timeout=60)
    with contextlib.ExitStack() as opened:
        socks = [
            opened.enter_context(slow_reader(node, target))
            for target, count in READERS.items()
            for _ in range(count)
        ]
        answers: dict[socket.socket, int | None] = {}
        slowest = 0.0
        began = time.monotonic()
        while time.monotonic() - began < 10 or len(answers) < len(socks):
            assert time.monotonic() - began < 90, f"{len(answers)} of {len(socks)} were answered"
            for sock in socks:
                with contextlib.suppress(BlockingIOError):
                    piece = sock.recv(1024)
                    answers.setdefault(sock, status_of(piece))
            asked = time.monotonic()
            other.post("/api/set?timeout_ms=60000", {"key": "small", "value": asked}).ok()
            assert other.get("/api/get/small?timeout_ms=60000").ok()["value"] == asked
            slowest = max(slowest, time.monotonic() - asked)
            time.sleep(0.5)
        after = memory(node)
        count = collections.Counter(answers.values())
        print(f"\n{len(socks)} slow readers, answered {dict(count)}; MiB before {before}, with them {after}")
        print(f"a write and a read of somebody else took {slowest:.3f} s at most")
        assert count.keys() == {200, 429}
        assert after["VmHWM"] < 1024
        large = other.request("PUT", "/api/raw/large/0?timeout_ms=60000", LARGE, headers)
        assert large.status == 200, "who reads slowly keeps nobody from writing"
    eventually(lambda: other.get("/api/raw/large/0").status == 200, "large values are read again", 30)
    other.close()


@pytest.mark.full
def test_slow_readers_do_not_hold_up_small_listings(make_cluster):
    node = make_cluster(1, arguments=["--max-buffer-mib", "16"]).start()[0]
    for n in range(7):
        node.http.request("PUT", f"/api/raw/large/{n}", LARGE, {"content-type": "application/json"}).ok()
    node.http.set_key("small", 1).ok()
    with contextlib.ExitStack() as opened:
        for _ in range(2):
            reader = opened.enter_context(slow_reader(node, "/api/state_machine"))
            reader.settimeout(TIMEOUT)
            assert status_of(reader.recv(1024)) == 200
        assert node.http.get("/api/keys?prefix=small").ok()["items"][0]["key"] == "small"
        assert "small" in node.http.get("/api/state_machine?prefix=small").body.decode()

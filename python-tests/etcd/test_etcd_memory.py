"""etcd's API and --max-buffer-mib: calls authenticate first, and wait for memory instead of failing."""

import json
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from raft_harness import MakeCluster, Node, eventually
from raft_harness.etcd_api import DATA, END_STREAM, WINDOW_UPDATE, GrpcConnection, encode
from raft_harness.procfs import memory_bytes

pytestmark = pytest.mark.full

BUDGET = 16 << 20
ARGUMENTS = ("--max-buffer-mib", "16", "--request-timeout", "60000")
RANGE, PUT, TXN = (f"/etcdserverpb.KV/{name}" for name in ("Range", "Put", "Txn"))
VALUE = bytes(1_000_000)
BINARY = {"content-type": "application/octet-stream"}


@pytest.fixture
def node(make_cluster: MakeCluster) -> Node:
    node = make_cluster(1, arguments=ARGUMENTS).start()[0]
    node.http.timeout = 60  # An unoptimised node needs seconds to encode these values.
    return node


@pytest.fixture
def grpc(node: Node) -> Iterator[GrpcConnection]:
    with closing(GrpcConnection(node)) as connection:
        yield connection


def used(node: Node, limit: str) -> float:
    return node.metrics()[f'raft_limit_used{{limit="{limit}"}}']


def peak_mib(node: Node) -> int:
    assert node.process is not None
    return memory_bytes(node.process.pid)["VmHWM"] >> 20


def open_watches(grpc: GrpcConnection, count: int) -> list[int]:
    streams = [grpc.begin("/etcdserverpb.Watch/Watch") for _ in range(count)]
    for stream in streams:
        grpc.send(stream, encode({1: encode({1: b"w"})}))
    for stream in streams:
        grpc.messages(stream, 1)
    return streams


def test_a_call_without_a_token_is_refused_before_its_body(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("the-first-token-of-all")
    node = make_cluster(1, arguments=["--token-file", tmp_path / "token"]).start()[0]
    with closing(GrpcConnection(node)) as grpc:
        for path, error in [(PUT, "user name is empty"), ("/etcdserverpb.Auth/Authenticate", "too large")]:
            stream = grpc.begin(path)
            grpc.frame(DATA, 0, stream, struct.pack(">BI", 0, 1 << 20))
            assert error in grpc.status(stream)[1]
    with closing(node.http.connect()) as gateway:
        gateway.sendall(b"POST /v3/kv/put HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1000000\r\n\r\n")
        assert gateway.recv(12) == b"HTTP/1.1 400"


def test_ranges_larger_than_the_budget_are_served_sequentially(node: Node, grpc: GrpcConnection) -> None:
    for n in range(18):
        node.http.request("PUT", f"/api/raw/k{n}", VALUE, BINARY).ok()
    everything = encode({1: b"k", 2: b"l"})
    with closing(GrpcConnection(node, window=1000)) as slow:
        first = slow.begin(RANGE)
        slow.send(first, everything, is_last=True)
        slow.until(lambda: slow.streams[first].rest)
        waiting = [grpc.begin(RANGE) for _ in range(3)]
        for stream in waiting:
            grpc.send(stream, everything, is_last=True)
        eventually(lambda: used(node, "read_bytes") == BUDGET, "the other ranges wait")
        assert grpc.call(RANGE, encode({1: b"small"})) == (0, "")
        assert not any(grpc.streams[stream].headers for stream in waiting)
    for stream in waiting:
        assert grpc.status(stream) == (0, "")
        assert len(grpc.streams[stream].messages[0][2]) == 18


def test_reads_of_one_key_wait_without_their_values(node: Node) -> None:
    node.http.request("PUT", "/api/raw/k", VALUE, BINARY).ok()
    before = peak_mib(node)
    with closing(GrpcConnection(node, window=1000)) as slow:
        streams = [slow.begin(RANGE) for _ in range(200)]
        for stream in streams:
            slow.send(stream, encode({1: b"k"}), is_last=True)
        # Reads are answered in order, so all the others have had their turn.
        assert slow.call(RANGE, encode({1: b"small"})) == (0, "")
        assert peak_mib(node) - before < 120
        for stream in streams:
            slow.frame(WINDOW_UPDATE, 0, stream, struct.pack(">I", 1 << 21))
        assert all(slow.status(stream) == (0, "") for stream in streams)


@pytest.mark.parametrize(
    "write", [b"", encode({2: encode({2: encode({1: b"other"})})})], ids=["read", "write"]
)
def test_the_ranges_of_transactions_count(node: Node, write: bytes) -> None:
    for n in range(6):
        node.http.request("PUT", f"/api/raw/k{n}", VALUE, BINARY).ok()
    before = peak_mib(node)
    with closing(GrpcConnection(node, window=1000)) as slow:
        streams = [slow.begin(TXN) for _ in range(50)]
        for stream in streams:
            slow.send(stream, write + encode({2: encode({1: encode({1: b"k", 2: b"l"})})}), is_last=True)
        if write:
            slow.until(lambda: all(slow.streams[stream].headers for stream in streams))
            assert any("was executed" in str(slow.streams[stream].headers) for stream in streams)
        else:
            eventually(lambda: used(node, "read_bytes") == BUDGET, "the other transactions wait")
        assert slow.call(RANGE, encode({1: b"y", 2: b"z"})) == (0, ""), "a short range does not wait"
        assert peak_mib(node) - before < 200


def test_a_write_whose_response_is_dropped_is_not_reported_as_refused(node: Node) -> None:
    for n in range(7):
        node.http.request("PUT", f"/api/raw/k{n}", VALUE, BINARY).ok()
    transaction = {"then": [{"increment": {"key": "count"}}, {"get": {"prefix": "k"}}]}
    with closing(GrpcConnection(node, window=1000)) as slow:
        paused = slow.begin("/api/txn", {"content-type": "application/json"})
        slow.frame(DATA, END_STREAM, paused, json.dumps(transaction).encode())
        slow.until(lambda: slow.streams[paused].headers)
        dropped = node.http.post("/api/txn", transaction)
        assert (dropped.status, node.http.get("/api/get/count").ok()["value"]) == (504, 2)
        assert b"was executed" in dropped.body


def test_paused_watches_count_and_all_get_a_large_value(node: Node) -> None:
    with closing(GrpcConnection(node, window=1000)) as grpc:
        streams = open_watches(grpc, 70)
        node.http.request("PUT", "/api/raw/w", VALUE, BINARY).ok()
        eventually(lambda: used(node, "answer_bytes") > BUDGET - len(VALUE), "the events are counted")
        for stream in streams:
            grpc.frame(WINDOW_UPDATE, 0, stream, struct.pack(">I", 1 << 21))
        assert all(11 in grpc.messages(stream, 2)[1] for stream in streams)
        eventually(lambda: used(node, "answer_bytes") == 0, "the memory is released")


def test_paused_http_watches_count_too(node: Node) -> None:
    with ExitStack() as stack:
        for _ in range(20):
            paused = stack.enter_context(closing(node.http.connect()))
            paused.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            paused.sendall(b"GET /api/watch?key=w HTTP/1.1\r\nhost: localhost\r\n\r\n")
            assert paused.recv(12) == b"HTTP/1.1 200"
        node.http.request("PUT", "/api/raw/w", VALUE, BINARY).ok()
        eventually(lambda: used(node, "answer_bytes") > BUDGET // 2, "the events are counted")
    eventually(lambda: used(node, "answer_bytes") == 0, "the memory is released")


def test_a_transaction_with_a_million_operations_is_not_decoded(node: Node, grpc: GrpcConnection) -> None:
    before = peak_mib(node)
    assert "too many operations" in grpc.call(TXN, encode({2: b""}) * 1_000_000)[1]
    refused = node.http.post("/v3/kv/txn", b'{"success":[' + b"{}," * 800_000 + b"{}]}")
    assert "too many operations" in refused.json()["message"]
    assert peak_mib(node) - before < 100


@pytest.mark.parametrize("kind", ["read", "write", "revision"])
def test_many_wide_ranges_of_one_transaction_are_refused(node: Node, grpc: GrpcConnection, kind: str) -> None:
    for n in range(10):
        revision = node.http.request("PUT", f"/api/raw/k{n}", VALUE, BINARY).ok()["revision"]
    wide = encode({2: encode({1: encode({1: b"k", 2: b"l", 4: revision if kind == "revision" else 0})})})
    write = encode({2: encode({2: encode({1: b"other"})})}) if kind == "write" else b""
    small = encode({2: encode({1: encode({1: b"k1"})})})
    assert grpc.call(TXN, small * 3 + wide) == (0, ""), "one range may have any size"
    before = peak_mib(node)
    code, message = grpc.call(TXN, write + wide * 100)
    assert (code, "was executed" in message) == ((2, True) if write else (8, False))
    assert "max-buffer-mib" in message
    assert peak_mib(node) - before < 100

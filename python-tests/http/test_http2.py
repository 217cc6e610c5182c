"""HTTP/2: it serves all routes, with the limits of HTTP/1.1, and shuts down gracefully."""

import json
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.etcd_api import (
    DATA,
    END_STREAM,
    RST_STREAM,
    ChunkedResponse,
    GrpcConnection,
    GrpcStream,
    b64,
    encode,
)

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
RANGE = "/etcdserverpb.KV/Range"
KEY = encode({1: b"k"})


@pytest.fixture
def node(shared_cluster: Cluster) -> Node:
    return shared_cluster[0]


@pytest.fixture
def http2(node: Node) -> Iterator[GrpcConnection]:
    with closing(GrpcConnection(node)) as connection:
        yield connection


def begin(http2: GrpcConnection, method: str, path: str) -> int:
    return http2.begin(path, {":method": method, "content-type": "application/octet-stream"})


def response(http2: GrpcConnection, stream: int) -> GrpcStream:
    http2.until(lambda: http2.streams[stream].has_ended)
    return http2.streams[stream]


def request(http2: GrpcConnection, method: str, path: str, body: bytes = b"") -> GrpcStream:
    stream = begin(http2, method, path)
    http2.frame(DATA, END_STREAM, stream, body)
    return response(http2, stream)


def refused(node: Node, limit: str) -> float:
    return node.metrics()[f'raft_limit_refused_total{{limit="{limit}"}}']


def test_all_routes_share_a_connection_with_grpc(node: Node, http2: GrpcConnection) -> None:
    watch = begin(http2, "GET", "/api/watch?prefix=k")
    http2.until(lambda: b"event: progress" in http2.streams[watch].rest)
    assert request(http2, "PUT", "/api/raw/k", b"value").headers[":status"] == "200"
    assert request(http2, "GET", "/api/raw/k").rest == b"value"
    head = request(http2, "HEAD", "/api/raw/k")
    assert (head.headers["content-length"], head.rest, "date" in head.headers) == ("5", b"", True)
    assert json.loads(request(http2, "GET", "/nothing").rest)["code"] == "not_found"
    found = request(http2, "POST", "/v3/kv/range", json.dumps({"key": b64("k")}).encode())
    assert json.loads(found.rest)["kvs"][0]["value"] == b64("value")
    assert http2.call(RANGE, KEY, {"content-type": "application/grpc; charset=utf-8"}) == (0, "")
    http2.until(lambda: b"event: change" in http2.streams[watch].rest)
    http2.frame(RST_STREAM, 0, watch, struct.pack(">I", 8))
    eventually(lambda: node.metrics()['raft_limit_used{limit="watchers"}'] == 0, "the watch ends")


@pytest.mark.full
def test_large_headers_fail_only_their_request(node: Node, http2: GrpcConnection) -> None:
    code, text = http2.call(RANGE, KEY, {"x": "a" * 40_000})
    assert (code, "max-head-bytes" in text) == (8, True)
    assert request(http2, "GET", "/" + "a" * 40_000).headers[":status"] == "431"
    assert http2.call(RANGE, KEY) == (0, "")
    assert refused(node, "head_bytes") == 2


@pytest.mark.full
def test_a_stalled_body_ends_its_request_and_stalled_headers_the_connection(
    make_cluster: MakeCluster,
) -> None:
    node = make_cluster(1, arguments=["--head-timeout", "1000", "--body-timeout", "1000"]).start()[0]
    with closing(GrpcConnection(node)) as http2:
        stalled = begin(http2, "PUT", "/api/raw/stalled")
        http2.frame(DATA, 0, stalled, b"a part")
        assert response(http2, stalled).headers[":status"] == "408"
        http2.socket.sendall(b"\0\0\x20\x01\x04\0\0\0\x03\x83")
        with pytest.raises(ConnectionError):
            http2.until(lambda: False)
    assert (refused(node, "body_milliseconds"), refused(node, "head_milliseconds")) == (1, 1)


@pytest.mark.full
def test_the_rest_of_a_refused_body_does_not_reset_the_stream(make_cluster: MakeCluster) -> None:
    with closing(GrpcConnection(make_cluster(1).start()[0])) as http2:
        headers = {":method": "PUT", "content-type": "application/octet-stream", "content-length": "5000000"}
        stream = http2.begin("/api/raw/k", headers)
        http2.frame(DATA, 0, stream, bytes(1000))
        assert response(http2, stream).headers[":status"] == "413"
        assert http2.call(RANGE, KEY) == (0, "")
        assert http2.streams[stream].reset is None


@pytest.mark.full
def test_requests_beyond_the_stream_limit_all_get_a_response(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()[0]
    with closing(GrpcConnection(node)) as http2:
        streams = [http2.begin(RANGE) for _ in range(1500)]
        for stream in streams:
            http2.send(stream, encode({1: b"none"}), is_last=True)
        assert {http2.status(stream) for stream in streams} == {(0, "")}


@pytest.mark.full
def test_the_connection_limit_is_explained_and_exempts_probes(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--max-connections", "1"]).start()[0]
    with closing(ChunkedResponse(node, "/v3/watch", {"create_request": {"key": b64("k")}})) as watch:
        assert watch.next()["result"]["created"]
        with closing(GrpcConnection(node)) as http2:
            code, text = http2.call(RANGE, KEY)
            assert (code, "max-connections" in text) == (14, True)
        with closing(GrpcConnection(node)) as http2:
            assert request(http2, "GET", "/livez").headers[":status"] == "200"


@pytest.mark.full
def test_a_stopping_node_sends_two_goaway_frames(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    with closing(GrpcConnection(node)) as http2, ThreadPoolExecutor(1) as pool:
        assert http2.call(RANGE, KEY) == (0, "")
        stopping = pool.submit(node.stop)
        http2.until(lambda: len(http2.last_streams) >= 2)
        assert (http2.last_streams, http2.goaway, stopping.result()) == ([2**31 - 1, 1], 0, 0)


@pytest.mark.full
def test_a_burst_of_small_frames_within_the_window_keeps_the_connection(node: Node) -> None:
    # The node cannot send responses, so it stops reading the requests.
    with closing(GrpcConnection(node, window=0)) as http2:
        http2.socket.settimeout(60)
        stream = http2.begin("/etcdserverpb.Lease/LeaseKeepAlive")
        for _ in range(100_000):
            http2.send(stream, b"\x08\x01")
        assert http2.call(RANGE, b"") == (3, "etcdserver: key is not provided")


@pytest.mark.long
def test_an_oversized_upload_is_not_reset_before_its_end(http2: GrpcConnection) -> None:
    """Some clients read the response only after sending the body. This one must take under five seconds."""
    stream = begin(http2, "PUT", "/api/raw/k")
    for _ in range(100):
        for _ in range(32):
            http2.frame(DATA, 0, stream, bytes(16384))
        # The round trip keeps the upload within the flow-control window.
        request(http2, "GET", "/livez")
    assert (response(http2, stream).headers[":status"], http2.streams[stream].reset) == ("413", None)

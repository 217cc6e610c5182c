"""A write whose caller has given up does not overwrite that caller's next one.

One node runs in the test's process, so that it has both remote and embedded callers.
"""

import asyncio
import base64
import json
import re
import signal
import socket
import struct
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection

import pytest
from raft_harness import TIMEOUT, Cluster, Node, eventually
from raft_harness.disk_faults import FaultyDiskCluster, FaultyDiskNode
from raft_harness.etcd_api import DATA, END_STREAM, RST_STREAM, GrpcConnection, b64, encode
from raft_harness.large_writes import LARGE_VALUE, fill_until_delayed, fill_until_rejected, make_leader
from raft_harness.python_binding import environment
from raft_harness.tls import TlsCluster
from raft_py import AsyncRaftClient, RaftClient, RaftNode, call_async, latest
from raft_py.batteries import ReplDict

# The callers' own timeout, which the node does not know.
GIVE_UP_AFTER = 2
CANCEL = struct.pack(">I", 8)
LEASE = 7

# The second node leads, and keeps leading while its disk hangs.
PROGRAM = """
import signal, sys
from raft_py import RaftNode
from raft_py.batteries import ReplDict

name, port, peers = sys.argv[1:]
millis = 59_000 if name == "node_1" else 1000
with RaftNode(
    name, int(port), peers=dict(peer.split("=") for peer in peers.split(",")), shared={"dict": ReplDict()},
    election_timeout_min=millis, election_timeout_max=millis + 1000, heartbeat_interval=100,
    request_timeout=60, record_mib=0,
):
    signal.pause()
"""


class PythonNode(Node):
    def command(self):
        return [sys.executable, "-c", PROGRAM, self.node_id, str(self.port), self.cluster.peers]


class FaultyPythonNode(FaultyDiskNode, PythonNode):
    pass


class PythonCluster(FaultyDiskCluster):
    def _make_nodes(self, size):
        return [FaultyPythonNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]


@dataclass
class Target:
    """The node at which callers give up."""

    node: Node
    embedded: RaftNode
    shared: ReplDict
    client: AsyncRaftClient
    # The connections that stay open.
    stack: ExitStack


def close_connection(target, method, path, media_type, body):
    with closing(HTTPConnection(target.node.host, target.node.port)) as connection:
        connection.request(method, path, body, {"content-type": media_type})
        time.sleep(GIVE_UP_AFTER)


def close_http(target, key, value):
    close_connection(target, "PUT", f"/api/raw/{key}", "application/octet-stream", value)


def close_gateway(target, key, value):
    body = json.dumps({"key": b64(key), "value": base64.b64encode(value).decode()})
    close_connection(target, "POST", "/v3/kv/put", "application/json", body)


def close_grpc(target, key, value):
    with closing(GrpcConnection(target.node)) as grpc:
        grpc.send(grpc.begin("/etcdserverpb.KV/Put"), encode({1: key.encode(), 2: value}), is_last=True)
        time.sleep(GIVE_UP_AFTER)


def reset_http2(target, key, value):
    connection = target.stack.enter_context(closing(GrpcConnection(target.node)))
    headers = {":method": "PUT", "content-type": "application/octet-stream"}
    stream = connection.begin(f"/api/raw/{key}", {**headers, "content-length": str(len(value))})
    for at in range(0, len(value), 16384):
        connection.frame(DATA, END_STREAM if at + 16384 >= len(value) else 0, stream, value[at : at + 16384])
    time.sleep(GIVE_UP_AFTER)
    connection.frame(RST_STREAM, 0, stream, CANCEL)


def cancel_call(target, path, request):
    grpc = target.stack.enter_context(closing(GrpcConnection(target.node)))
    stream = grpc.begin(path)
    grpc.send(stream, encode(request), is_last=True)
    time.sleep(GIVE_UP_AFTER)
    grpc.frame(RST_STREAM, 0, stream, CANCEL)


def cancel_put(target, key, value):
    cancel_call(target, "/etcdserverpb.KV/Put", {1: key.encode(), 2: value})


def cancel_campaign(target, key, value):
    name = key.removesuffix(f"/{LEASE}").encode()
    cancel_call(target, "/v3electionpb.Election/Campaign", {1: name, 2: LEASE, 3: value})


def wait_for(call):
    """Cancelling the call drops its Rust future."""
    with suppress(TimeoutError):
        asyncio.run(asyncio.wait_for(call, GIVE_UP_AFTER))


def cancel_client_call(target, key, value):
    wait_for(target.client.set(key, value))


def cancel_multiplexed_call(target, key, value):
    async def write_beside_a_read():
        read = asyncio.ensure_future(target.client.get("setup"))
        try:
            await asyncio.sleep(0.1)  # The read is in flight, unless the node has a leader.
            await target.client.set(key, value)
        finally:
            read.cancel()

    wait_for(write_beside_a_read())


def cancel_embedded_call(target, key, value):
    wait_for(call_async(target.shared.set, key, "v" * len(value)))


def cancel_node_call(target, key, value):
    wait_for(target.embedded.aio.set(key, value))


# The ways to give up, by the key that each writes.
WAYS = {
    "closed-http": close_http,
    "closed-gateway": close_gateway,
    "closed-grpc": close_grpc,
    "cancelled-client": cancel_client_call,
    "reset-http2": reset_http2,
    "cancelled-put": cancel_put,
    f"cancelled-campaign/{LEASE}": cancel_campaign,
    "cancelled-embedded": cancel_embedded_call,
    "cancelled-aio": cancel_node_call,
    "cancelled-multiplexed": cancel_multiplexed_call,
}


@pytest.fixture
def target(make_cluster):
    cluster = make_cluster(kind=PythonCluster, env=environment())
    first, leader, node = cluster
    first.start()
    leader.start()
    peers = {member.node_id: member.address for member in cluster}
    shared = ReplDict()
    embedded = RaftNode(
        node.node_id,
        node.port,
        peers=peers,
        shared={"dict": shared},
        data_dir=cluster.directory / "embedded",
        election_timeout_min=1000,
        election_timeout_max=2000,
        request_timeout=TIMEOUT,
        record_mib=0,
    )
    with embedded, ExitStack() as stack:
        client = AsyncRaftClient([node.address], timeout=TIMEOUT)
        stack.callback(lambda: asyncio.run(client.close()))
        stack.callback(cluster.faulty(leader).clear_disk_fault)
        shared.set("setup", 1)
        make_leader(leader)
        # A write that first has to open its session would not reach the replica.
        asyncio.run(client.set("setup", 1))
        node.http.post("/v3/lease/grant", {"ID": LEASE, "TTL": 3600}).ok()
        yield Target(node, embedded, shared, client, stack)


def give_up_in_every_way(target, value):
    ways = list(WAYS.items())
    # A node may treat a larger burst differently.
    for some in (ways[:4], ways[4:8], ways[8:]):
        with ThreadPoolExecutor(len(some)) as pool:
            for call in [pool.submit(way, target, key, value) for key, way in some]:
                call.result()
        time.sleep(1)  # Nothing tells a caller that the node has noticed.


def stored_values(target):
    """The values of those keys of `WAYS` that exist."""
    in_object = latest(target.shared)
    values = {key: in_object.get(key) or target.embedded.get(key) for key in WAYS}
    return {key: value for key, value in values.items() if value is not None}


def test_a_node_without_a_leader_sends_only_the_writes_whose_callers_wait(target):
    others = target.node.cluster.others(target.node)
    for other in others:
        other.kill()
    target.node.wait_without_leader()
    give_up_in_every_way(target, b"abandoned")
    with closing(HTTPConnection(target.node.host, target.node.port, timeout=TIMEOUT)) as waiting:
        # It follows the abandoned writes in the node's queue.
        waiting.request("PUT", "/api/raw/awaited", b"v", {"content-type": "application/octet-stream"})
        for other in others:
            other.start()
        assert waiting.getresponse().status == 200
    assert stored_values(target) == {}


def send_write_and_further_input(node, key, further):
    connection = node.http.connect()
    connection.settimeout(TIMEOUT)
    head = f"PUT /api/raw/{key}?timeout_ms=60000 HTTP/1.1\r\nhost: {node.address}\r\n"
    connection.sendall(f"{head}content-type: application/json\r\ncontent-length: 1\r\n\r\n1".encode())
    time.sleep(0.2)  # The node reads the request alone.
    connection.sendall(further)
    return connection


@pytest.mark.full
@pytest.mark.parametrize("kind", [Cluster, TlsCluster])
def test_further_input_neither_ends_a_write_nor_hides_that_its_caller_has_gone(make_cluster, kind):
    node, *others = make_cluster(kind=kind).start()
    for other in others:
        other.kill()
    node.wait_without_leader()
    request = f"GET /livez HTTP/1.1\r\nhost: {node.address}\r\n\r\n".encode()
    # The last one exceeds what the node reads ahead.
    inputs = [b"\r\n", request, request * 1600]
    with ExitStack() as stack:
        for further in inputs[:2]:
            send_write_and_further_input(node, "abandoned", further).close()
        waiting = [stack.enter_context(send_write_and_further_input(node, "awaited", it)) for it in inputs]
        time.sleep(1)  # Nothing tells a caller that the node has noticed.
        for other in others:
            other.start()
        for connection, further in zip(waiting, inputs, strict=True):
            connection.sendall(request.replace(b"\r\n\r\n", b"\r\nconnection: close\r\n\r\n"))
            responses = stack.enter_context(connection.makefile("rb")).read()
            assert responses.count(b"HTTP/1.1 200 ") == 2 + further.count(request), responses[:500]
    assert list(node.store()) == ["awaited"]


@pytest.mark.full
def test_the_writes_behind_a_dropped_one_are_dropped_too(make_cluster):
    node, *others = make_cluster().start()
    for other in others:
        other.kill()
    node.wait_without_leader()
    head = f"?timeout_ms=60000 HTTP/1.1\r\nhost: {node.address}\r\n"
    head += "content-type: application/json\r\ncontent-length: 1\r\n\r\n"
    with node.http.connect() as connection:
        connection.settimeout(TIMEOUT)
        connection.sendall(f"PUT /api/raw/first{head}1PUT /api/raw/second{head}1".encode())
        connection.shutdown(socket.SHUT_WR)
        for other in others:
            other.start()
        with connection.makefile("rb") as responses:
            assert re.findall(rb"HTTP/1.1 (\d+)", responses.read()) == [b"503"]
    assert list(node.store()) == []


@pytest.mark.full
def test_a_blocking_call_that_ctrl_c_interrupts_is_dropped(target):
    others = target.node.cluster.others(target.node)
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    target.stack.callback(signal.signal, signal.SIGINT, previous)
    with RaftClient([target.node.address], timeout=TIMEOUT) as client:
        client.set("setup", 1)
        for other in others:
            other.kill()
        target.node.wait_without_leader()
        threading.Timer(GIVE_UP_AFTER, signal.raise_signal, [signal.SIGINT]).start()
        with pytest.raises(KeyboardInterrupt):
            client.set("interrupted", 1)
        for other in others:
            other.start()
        target.embedded.set("next", 1)
        assert target.embedded.get("interrupted") is None


@pytest.mark.full
@pytest.mark.parametrize("fill", [fill_until_delayed, fill_until_rejected], ids=["delays", "rejects"])
def test_no_write_overwrites_the_next_one_while_the_leaders_disk_is_slow(target, fill):
    leader = target.node.cluster[1]
    fill(leader)
    give_up_in_every_way(target, LARGE_VALUE)
    if fill is fill_until_delayed:
        eventually(lambda: len(stored_values(target)) == len(WAYS), "the writes are applied")
    else:
        assert not list(stored_values(target))

    # At the leader, so that no session of the abandoned writes sees them.
    for key in WAYS:
        leader.http.set_key(key, "next").ok()
    if fill is fill_until_delayed:
        target.shared.set("cancelled-embedded", "next")
    leader.clear_disk_fault()
    leader.wait_written()
    time.sleep(1)  # Several times the longest pause between retries.
    assert [key for key, value in stored_values(target).items() if value != "next"] == []

"""A leader whose disk is behind those of its followers rejects large writes, and nodes and clients retry."""

import base64
import json
import math
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, eventually
from raft_harness.cli import run_client
from raft_harness.disk_faults import FaultyDiskCluster, FaultyDiskNode
from raft_harness.embedded_nodes import LIBRARY
from raft_harness.etcd_api import GrpcConnection, b64, encode
from raft_harness.high_latency import ProxiedCluster, ProxiedNode
from raft_harness.http import Http
from raft_harness.large_writes import LARGE_VALUE, put_large, start_with_lasting_leader
from raft_harness.libraft import Library
from raft_harness.ports import free_ports
from raft_harness.proxy import ThrottlingProxy
from raft_py import RaftClient, RaftNode

pytestmark = pytest.mark.full

MAX_PENDING_BYTES = 64 << 20
MAX_HEAVY_WRITES = 4
PUT = "/etcdserverpb.KV/Put"
TOO_MANY_REQUESTS = (8, "etcdserver: too many requests")
# A node retries for a quarter of the timeout.
SHORT_QUERY = "?timeout_ms=4000"
SHORT_HEADER = {"grpc-timeout": "4S"}

at_leader_and_follower = pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])


@pytest.fixture
def leader(make_cluster):
    cluster = make_cluster(kind=FaultyDiskCluster, arguments=["--record-mib=0"], env=LONG_REQUEST_TIMEOUT)
    return start_with_lasting_leader(cluster)


def fill_pending_bytes(leader):
    """Blocks the leader's disk, and writes until it has no space for another large value."""
    leader.cluster.wait_stored()
    leader.set_disk_fault("hang")
    for _ in range(MAX_PENDING_BYTES // len(LARGE_VALUE)):
        put_large(leader.http).ok()
    rejected = put_large(leader.http, query=SHORT_QUERY)
    assert (rejected.status, rejected.code) == (429, "overloaded")


def put_over_grpc(node, key, value, headers=None):
    with closing(GrpcConnection(node)) as grpc:
        return grpc.call(PUT, encode({1: key, 2: value}), headers)


def put_on_own_connection(node):
    with closing(Http(node.host, node.port)) as http:
        return put_large(http)


def catch_up(leader):
    """Lets the leader's disk continue, and waits until it accepts large writes again."""
    leader.clear_disk_fault()
    eventually(lambda: put_large(leader.http).status == 200, "the leader accepts large writes again")
    leader.cluster.wait_stored()


@at_leader_and_follower
def test_a_loop_of_large_writes_succeeds_while_the_leaders_disk_is_slow(leader, at):
    node = leader.cluster[at]
    fill_pending_bytes(leader)
    leader.set_disk_fault("slow 500")
    for _ in range(4):
        put_large(node.http).ok()
        assert put_over_grpc(node, b"k", LARGE_VALUE) == (0, "")


@at_leader_and_follower
def test_a_write_is_rejected_before_its_timeout_and_does_not_overwrite_the_next_one(leader, at):
    node = leader.cluster[at]
    fill_pending_bytes(leader)
    assert put_large(node.http, "http", SHORT_QUERY).code == "overloaded"
    assert put_over_grpc(node, b"grpc", LARGE_VALUE, SHORT_HEADER) == TOO_MANY_REQUESTS
    for key in ("http", "grpc"):
        node.http.set_key(key, "next").ok()
    catch_up(leader)
    assert [node.http.get_key(key).ok()["value"] for key in ("http", "grpc")] == ["next", "next"]


@at_leader_and_follower
def test_a_grpc_write_whose_client_has_disconnected_is_not_retried(leader, at):
    node = leader.cluster[at]
    fill_pending_bytes(leader)
    with closing(GrpcConnection(node)) as grpc:
        grpc.send(grpc.begin(PUT), encode({1: b"abandoned", 2: LARGE_VALUE}), is_last=True)
        time.sleep(2)  # The client's own timeout, which the node does not know.
    node.http.set_key("abandoned", "next").ok()
    catch_up(leader)
    time.sleep(1)  # Several times the longest pause between retries.
    assert node.http.get_key("abandoned").ok()["value"] == "next"


@at_leader_and_follower
def test_an_http_write_whose_client_has_disconnected_is_not_retried(leader, at):
    node = leader.cluster[at]
    fill_pending_bytes(leader)
    etcd_put = json.dumps({"key": b64("gateway"), "value": base64.b64encode(LARGE_VALUE).decode()})
    for method, path, media_type, body in [
        ("PUT", "/api/raw/raw", "application/octet-stream", LARGE_VALUE),
        ("POST", "/v3/kv/put", "application/json", etcd_put),
    ]:
        with closing(HTTPConnection(node.host, node.port)) as connection:
            connection.request(method, path, body, {"content-type": media_type})
            time.sleep(1)  # The client's own timeout, which the node does not know.
    for key in ("raw", "gateway"):
        node.http.set_key(key, "next").ok()
    catch_up(leader)
    time.sleep(1)  # Several times the longest pause between retries.
    assert [node.http.get_key(key).ok().get("value") for key in ("raw", "gateway")] == ["next", "next"]


class ProxiedFaultyDiskNode(ProxiedNode, FaultyDiskNode):
    pass


class ProxiedFaultyDiskCluster(ProxiedCluster, FaultyDiskCluster):
    def _make_nodes(self, size):
        proxies = [ThrottlingProxy(port, math.inf) for port in free_ports(size)]
        return [ProxiedFaultyDiskNode(self, f"node_{n}", proxy) for n, proxy in enumerate(proxies)]


def test_a_write_is_not_retried_if_a_slow_link_would_carry_it_for_too_long(make_cluster):
    cluster = make_cluster(kind=ProxiedFaultyDiskCluster, env=LONG_REQUEST_TIMEOUT)
    leader = start_with_lasting_leader(cluster)
    fill_pending_bytes(leader)
    seconds_per_attempt = 4
    leader.proxy.limit(len(LARGE_VALUE) / seconds_per_attempt)
    began = time.monotonic()
    # A quarter of this timeout ends during the second attempt.
    assert put_large(cluster[2].http, query="?timeout_ms=24000").code == "overloaded"
    assert time.monotonic() - began < 2 * seconds_per_attempt


def test_the_one_rejected_write_of_a_burst_is_not_retried(leader):
    leader.cluster.wait_stored()
    for node in leader.cluster:
        node.set_disk_fault("hang")
    count = MAX_PENDING_BYTES // len(LARGE_VALUE) + 1
    with ThreadPoolExecutor(count) as pool:
        writes = [pool.submit(put_on_own_connection, leader) for _ in range(count)]
        ended, _ = wait(writes, timeout=TIMEOUT / 8, return_when=FIRST_COMPLETED)
        for node in leader.cluster:
            node.clear_disk_fault()
    assert {write.result().code for write in ended} == {"overloaded"}


def test_a_burst_of_large_writes_is_rejected_without_waiting_for_the_disk(leader):
    fill_pending_bytes(leader)
    count = MAX_HEAVY_WRITES + 1
    with ThreadPoolExecutor(count) as pool:
        writes = [pool.submit(put_on_own_connection, leader) for _ in range(count)]
        _, retried = wait(writes, timeout=TIMEOUT / 8)
        assert not retried
    assert [write.result().code for write in writes] == ["overloaded"] * count


def test_only_large_writes_are_rejected_until_the_disk_has_caught_up(leader):
    follower = leader.cluster[2]
    fill_pending_bytes(leader)
    for node in (leader, follower):
        assert put_large(node.http, query=SHORT_QUERY).code == "overloaded"
        assert put_over_grpc(node, b"k", LARGE_VALUE, SHORT_HEADER) == TOO_MANY_REQUESTS
        value = base64.b64encode(LARGE_VALUE).decode()
        rejected = node.http.post("/v3/kv/put", {"key": b64("k"), "value": value}, headers=SHORT_HEADER)
        assert rejected.status == 429
        assert (rejected.json()["code"], rejected.json()["message"]) == TOO_MANY_REQUESTS

        node.http.set_key("small", "v" * 256).ok()
        lease = node.http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
        node.http.post(f"/api/leases/{lease}/keep", {}).ok()
        node.http.request("DELETE", f"/api/leases/{lease}").ok()
    learner = {"node_id": "learner", "address": f"127.0.0.1:{free_ports(1)[0]}", "learner": True}
    follower.http.post("/api/members", learner).ok()

    leader.clear_disk_fault()
    eventually(lambda: put_large(follower.http).status == 200, "the leader accepts large writes again")


def open_c_client(raft, endpoints, stack):
    config = raft.made("raft_client_config_new")
    raft.ok("raft_client_config_set_endpoints", config, endpoints.encode())
    client = raft.made("raft_client_open", config)
    raft.raft_client_config_free(config)
    stack.callback(raft.raft_client_free, client)
    return client


def join_c_node(raft, endpoints, stack):
    config = raft.made("raft_node_config_new", b"c", free_ports(1)[0])
    raft.ok("raft_node_config_set_join", config, endpoints.encode())
    raft.ok("raft_node_config_set_ephemeral", config, True)
    node = raft.made("raft_node_open", config)
    raft.raft_node_config_free(config)
    stack.callback(raft.raft_node_free, node)
    raft.ok("raft_node_start", node)
    client = raft.made("raft_node_client", node)
    stack.callback(raft.raft_client_free, client)
    return client


def test_clients_and_embedded_followers_retry_within_their_timeout(leader):
    endpoints = leader.cluster.endpoints
    raft = Library(LIBRARY)

    def set_in_c(client, key):
        raft.ok("raft_client_set", client, key.encode(), LARGE_VALUE, len(LARGE_VALUE), 1000 * TIMEOUT, None)

    def set_in_rust(key):
        done = run_client(endpoints, "set", key, "-", stdin="v" * len(LARGE_VALUE))
        assert done.code == 0, done

    with ExitStack() as stack:
        client = stack.enter_context(RaftClient(endpoints.split(",")))
        node = stack.enter_context(
            RaftNode("python", free_ports(1)[0], join=[leader.address], ephemeral=True)
        )
        c_client = open_c_client(raft, endpoints, stack)
        c_node = join_c_node(raft, endpoints, stack)
        eventually(lambda: list(leader.member_roles().values()) == ["voter"] * 5, "both nodes have joined")
        fill_pending_bytes(leader)

        writers = {
            "python-client": lambda key: client.set(key, LARGE_VALUE, timeout=TIMEOUT),
            "python-node": lambda key: node.set(key, LARGE_VALUE, timeout=TIMEOUT),
            "c-client": lambda key: set_in_c(c_client, key),
            "c-node": lambda key: set_in_c(c_node, key),
            "rust-client": set_in_rust,
        }
        pool = stack.enter_context(ThreadPoolExecutor(len(writers)))
        calls = {key: pool.submit(write, key) for key, write in writers.items()}
        wait(calls.values(), timeout=3)
        ended_early = {key: call.exception() for key, call in calls.items() if call.done()}
        leader.clear_disk_fault()
        assert not ended_early
        for key, call in calls.items():
            call.result()
            assert [item.version for item in client.items(key)] == [1], key

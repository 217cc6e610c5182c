"""A leader whose disk is behind those of its followers delays its responses, and then rejects writes."""

import base64
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, eventually
from raft_harness.cli import run_client
from raft_harness.disk_faults import FaultyDiskCluster
from raft_harness.embedded_nodes import LIBRARY
from raft_harness.etcd_api import GrpcConnection, b64, encode
from raft_harness.http import Http
from raft_harness.large_writes import (
    LARGE_VALUE,
    fill_until_delayed,
    fill_until_rejected,
    put_large,
    start_with_lasting_leader,
)
from raft_harness.libraft import Library
from raft_harness.ports import free_ports
from raft_py import RaftClient, RaftNode

pytestmark = pytest.mark.full

PUT = "/etcdserverpb.KV/Put"
TOO_MANY_REQUESTS = (8, "etcdserver: too many requests")

at_leader_and_follower = pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])


@pytest.fixture
def leader(make_cluster):
    cluster = make_cluster(kind=FaultyDiskCluster, arguments=["--record-mib=0"], env=LONG_REQUEST_TIMEOUT)
    return start_with_lasting_leader(cluster)


def put_over_grpc(node, key, value):
    with closing(GrpcConnection(node)) as grpc:
        return grpc.call(PUT, encode({1: key, 2: value}))


def put_on_own_connection(node, key):
    with closing(Http(node.host, node.port)) as http:
        return put_large(http, key)


@at_leader_and_follower
def test_a_loop_of_large_writes_succeeds_while_the_leaders_disk_is_slow(leader, at):
    node = leader.cluster[at]
    fill_until_delayed(leader)
    leader.set_disk_fault("slow 500")
    # More than the leader could keep unsynced.
    for _ in range(8):
        put_large(node.http).ok()
        assert put_over_grpc(node, b"k", LARGE_VALUE) == (0, "")


def test_responses_to_applied_writes_wait_until_the_disk_has_caught_up(leader):
    fill_until_delayed(leader)
    with ThreadPoolExecutor(len(leader.cluster)) as pool:
        writes = [pool.submit(put_on_own_connection, node, node.node_id) for node in leader.cluster]
        try:
            for node in leader.cluster:
                eventually(
                    lambda node=node: leader.http.get(f"/api/raw/{node.node_id}").status == 200, "applied"
                )
                node.http.set_key("small", "v" * 256).ok()
            assert not any(write.done() for write in writes)
        finally:
            leader.clear_disk_fault()
    assert [write.result().status for write in writes] == [200] * len(writes)


def test_a_delayed_response_comes_before_its_timeout_at_the_leader(leader):
    fill_until_delayed(leader)
    put_large(leader.http, query="?timeout_ms=8000").ok()


@at_leader_and_follower
def test_a_rejected_write_does_not_overwrite_the_next_one(leader, at):
    node = leader.cluster[at]
    fill_until_rejected(leader)
    assert put_large(node.http, "http").code == "overloaded"
    assert put_over_grpc(node, b"grpc", LARGE_VALUE) == TOO_MANY_REQUESTS
    for key in ("http", "grpc"):
        node.http.set_key(key, "next").ok()
    leader.clear_disk_fault()
    eventually(lambda: put_large(node.http).status == 200, "the leader accepts large writes again")
    assert [node.http.get_key(key).ok()["value"] for key in ("http", "grpc")] == ["next", "next"]


def test_only_large_writes_are_rejected_until_the_disk_has_caught_up(leader):
    follower = leader.cluster[2]
    fill_until_rejected(leader)
    for node in (leader, follower):
        assert put_large(node.http).code == "overloaded"
        assert put_over_grpc(node, b"k", LARGE_VALUE) == TOO_MANY_REQUESTS
        value = base64.b64encode(LARGE_VALUE).decode()
        rejected = node.http.post("/v3/kv/put", {"key": b64("k"), "value": value})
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
        fill_until_rejected(leader)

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

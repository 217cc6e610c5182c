"""A leader whose disk is behind those of its followers delays or rejects large writes."""

import base64
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, eventually
from raft_harness.cli import run_client
from raft_harness.disk_faults import FaultyDiskCluster
from raft_harness.embedded_nodes import LIBRARY
from raft_harness.etcd_api import GrpcConnection, b64, encode
from raft_harness.http import Http
from raft_harness.large_writes import LARGE_VALUE, put_large, start_with_lasting_leader
from raft_harness.libraft import Library
from raft_harness.ports import free_ports
from raft_py import RaftClient, RaftNode

pytestmark = pytest.mark.full

MAX_UNSYNCED_BYTES = 64 << 20
MAX_DELAYED_BYTES = 16 << 20
TOO_MANY_REQUESTS = (8, "etcdserver: too many requests")


@pytest.fixture
def leader(make_cluster):
    cluster = make_cluster(kind=FaultyDiskCluster, arguments=["--record-mib=0"], env=LONG_REQUEST_TIMEOUT)
    return start_with_lasting_leader(cluster)


def put_on_own_connection(node):
    with closing(Http(node.host, node.port)) as http:
        return put_large(http)


@contextmanager
def far_behind(leader):
    """Blocks the leader's disk, and writes until it can neither append nor delay another large value.

    Afterwards, the disk continues, and the first delayed writes must succeed.
    """
    leader.cluster.wait_stored()
    leader.set_disk_fault("hang")
    for _ in range(MAX_UNSYNCED_BYTES // len(LARGE_VALUE)):
        put_large(leader.http).ok()
    count = MAX_DELAYED_BYTES // len(LARGE_VALUE) + 1
    with ThreadPoolExecutor(count) as pool:
        try:
            writes = [pool.submit(put_on_own_connection, leader) for _ in range(count)]
            (rejected,), delayed = wait(writes, return_when=FIRST_COMPLETED)
            assert (rejected.result().status, rejected.result().code) == (429, "overloaded")
            yield
        finally:
            leader.clear_disk_fault()
        statuses = [write.result().status for write in delayed]
    # A write waits for at most four syncs, and each stores one or two of these values.
    assert statuses.count(200) >= 4
    assert set(statuses) <= {200, 429}


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_loop_of_large_writes_succeeds_while_the_leaders_disk_is_slow(leader, at):
    leader.cluster.wait_stored()
    leader.set_disk_fault("hang")
    fitting = MAX_UNSYNCED_BYTES // len(LARGE_VALUE)
    for n in range(fitting + 8):
        if n == fitting:
            leader.set_disk_fault("slow 500")
        put_large(leader.cluster[at].http).ok()


def check_only_large_writes_are_rejected(leader, follower):
    for node in (leader, follower):
        assert put_large(node.http).code == "overloaded"
        with closing(GrpcConnection(node)) as grpc:
            assert grpc.call("/etcdserverpb.KV/Put", encode({1: b"k", 2: LARGE_VALUE})) == TOO_MANY_REQUESTS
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


def test_only_large_writes_are_rejected_until_the_disk_has_caught_up(leader):
    follower = leader.cluster[2]
    with far_behind(leader):
        check_only_large_writes_are_rejected(leader, follower)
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
        stack.enter_context(far_behind(leader))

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

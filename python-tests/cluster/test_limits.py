"""A node rejects, reports and counts requests that exceed its limits. All members keep the same state."""

import socket

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, LONG_REQUEST_TIMEOUT, TIMEOUT, MakeCluster, eventually


def test_a_full_store_refuses_new_keys_on_every_node(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(
        arguments=("--max-keys", "3", "--max-store-mib", "1", *LONG_ELECTION_TIMEOUTS),
        env=LONG_REQUEST_TIMEOUT,
    ).start()
    leader = cluster.wait_for_leader()
    for n in range(3):
        leader.http.set_key(f"k{n}", n).ok()
    cluster.wait_settled()
    for node in cluster:
        refused = node.http.set_key("more", 1)
        assert (refused.status, refused.code) == (413, "too_large")
        assert refused.json()["reason"] == "store_full"
        assert "max-keys is 3" in refused.json()["detail"]
        assert node.metrics()['raft_limit_refused_total{limit="keys"}'] >= 1
        node.http.set_key("k0", "another value").ok()
    leader.http.delete_key("k1").ok()
    leader.http.set_key("large", "v" * 900_000).ok()
    cluster.wait_settled()
    for node in cluster:
        refused = node.http.set_key("k2", "v" * 200_000)
        assert refused.json()["reason"] == "store_full"
        assert "max-store-mib is 1" in refused.json()["detail"]
    assert cluster.assert_stores_equal().keys() == {"k0", "k2", "large"}


def test_more_watchers_than_allowed_are_refused(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=("--max-watchers", "0"), env=LONG_REQUEST_TIMEOUT).start()[0]
    refused = node.http.get("/api/watch?prefix=")
    assert (refused.status, refused.code) == (429, "overloaded")
    counted = 'raft_limit_refused_total{limit="watchers"}'
    eventually(lambda: node.metrics()[counted] == 1, "the refusal is counted")


@pytest.mark.full
def test_a_request_may_be_neither_too_large_nor_too_slow(make_cluster: MakeCluster) -> None:
    limits = ("--max-head-bytes", "4096", "--head-timeout", "300", "--body-timeout", "300")
    node = make_cluster(1, arguments=(*limits, "--max-value-bytes", "100")).start()[0]
    node.http.close()  # only a connection's first refusal says why
    reply = node.http.set_key("k", 1, {"x": "x" * 4096})
    assert (reply.status, reply.code) == (431, "too_large")
    assert "4096 bytes (max-head-bytes)" in reply.json()["detail"]
    assert (node.http.set_key("k", "v" * 100).status, node.http.set_key("k", "v" * 98).status) == (413, 200)
    head = "POST /api/set HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\n"
    for part, option in ((head, "head-timeout"), (f"{head}content-length: 9\r\n\r\n{{", "body-timeout")):
        with socket.create_connection((node.host, node.port), TIMEOUT) as slow:
            slow.sendall(part.encode())
            answer = b"".join(iter(lambda: slow.recv(4096), b"")).decode()
        assert answer.startswith("HTTP/1.1 408 ")
        assert option in answer
    metrics = node.metrics()
    for limit, most in {
        "head_bytes": 4096,
        "head_milliseconds": 300,
        "body_bytes": 100 + 33 + 32768,
        "body_milliseconds": 300,
    }.items():
        assert metrics[f'raft_limit{{limit="{limit}"}}'] == most
        assert metrics[f'raft_limit_used{{limit="{limit}"}}'] <= most
        assert metrics[f'raft_limit_refused_total{{limit="{limit}"}}'] == 1, limit
    assert metrics['raft_limit_used{limit="body_bytes"}'] > 100
    assert metrics['raft_limit_used{limit="head_bytes"}'] > 50


@pytest.mark.full
def test_members_connect_although_clients_have_all_connections(make_cluster: MakeCluster) -> None:
    limits = ("--max-connections", "8", "--request-timeout", "60000")
    cluster = make_cluster(arguments=(*limits, *LONG_ELECTION_TIMEOUTS)).start()
    cluster.wait_for_leader()
    waits, *others = cluster
    for node in others:
        node.kill()
    body = b'{"key":"k","value":1}'
    head = (
        f"POST /api/set HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
    )
    clients = [socket.create_connection((waits.host, waits.port), TIMEOUT) for _ in range(8)]
    for n, client in enumerate(clients):
        # The key lets the node retry a write that it has forwarded to the killed leader.
        client.sendall(f"{head}\r\nidempotency-key: client-{n}\r\n\r\n".encode() + body)
    for node in others:
        node.start()
    for client in clients:
        with client:
            assert client.recv(4096).startswith(b"HTTP/1.1 200 ")


@pytest.mark.full
def test_sessions_are_counted(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    for n in range(3):
        node.http.set_key("k", n, {"idempotency-key": f"once-{n}"}).ok()
    node.http.post("/api/session", {"client": "c"}).ok()
    unknown = {"idempotency-key": "unknown", "idempotency-sequence": "1"}
    assert node.http.set_key("k", 1, unknown).json()["reason"] == "session_expired"
    metrics = node.metrics()
    assert metrics['raft_limit{limit="sessions"}'] == 262_144
    assert metrics['raft_limit_used{limit="sessions"}'] == 4
    assert metrics['raft_limit_refused_total{limit="sessions"}'] == 1


@pytest.mark.full
def test_a_full_store_credits_a_transaction_for_its_deletes(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=("--max-keys", "2")).start()[0]
    for key in ("a", "b"):
        node.set_eventually(key, 1)

    def replace(deleted: str, written: str) -> int:
        deletes = [{"delete": {"key": key}} for key in deleted]
        sets = [{"set": {"key": key, "value": 1}} for key in written]
        return node.http.post("/api/txn", {"then": deletes + sets}).status

    assert replace("a", "c") == 200
    assert replace("a", "d") == 413, "the key is gone"
    assert replace("bb", "de") == 413, "a key is deleted only once"
    assert replace("b", "bd") == 400, "a deleted key cannot be set again"
    assert replace("bc", "de") == 200

"""The node that gets a request logs it if it deletes at least 100 keys."""

import asyncio
import json
import logging
import re
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, Cluster, Node, eventually
from raft_harness.cli_fixtures import Cli
from raft_harness.cluster import MakeCluster
from raft_harness.etcd_api import GrpcConnection, b64, encode
from raft_harness.python_binding import solo
from raft_py import AsyncRaftClient, Key, Prefix, RaftClient

LINE = re.compile(r"deleted keys count=(\d+) revision=(\d+) token=(\S+) range=(.*)")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Cluster(tmp_path_factory.mktemp("log"), 1, ["--ephemeral"], LONG_REQUEST_TIMEOUT) as cluster:
        yield cluster.start()[0]


def fill(node: Node, prefix: str, count: int = 100, **more: object) -> None:
    then = [{"set": {"key": f"{prefix}{n:03}", "value": 1, **more}} for n in range(count)]
    node.http.post("/api/txn", {"then": then}).ok()


def logged(node: Node, delete: Callable[[], object]) -> tuple[int, str]:
    """Returns the count and the range of the only line that the call causes, and checks the other fields."""
    before = len(LINE.findall(node.log_text()))
    delete()
    eventually(lambda: LINE.findall(node.log_text())[before:], "the delete is logged")
    ((count, revision, token, keys),) = LINE.findall(node.log_text())[before:]
    assert int(revision) == node.http.get("/api/keys?limit=1").ok()["revision"]
    assert token == "(none)"
    return int(count), keys


def test_a_delete_of_100_keys_is_logged_and_a_smaller_one_is_not(node: Node) -> None:
    fill(node, "few/", 99)
    fill(node, 'é"\n%s/')

    def delete() -> None:
        node.http.post("/api/delete", {"prefix": "few/"}).ok()
        node.http.post("/api/delete", {"prefix": 'é"\n%s/'}).ok()

    assert logged(node, delete) == (100, r'prefix "é\"\n%s/"')


def over_grpc(node: Node, method: str, request: bytes) -> None:
    with closing(GrpcConnection(node)) as connection:
        assert connection.call(f"/etcdserverpb.KV/{method}", request) == (0, "")


async def multiplexed(node: Node) -> None:
    async with AsyncRaftClient([node.address], timeout=TIMEOUT) as client:
        # Concurrent calls make the client multiplex.
        for _ in range(3):
            await asyncio.gather(*(client.get("other") for _ in range(50)))
        await asyncio.gather(*(client.get("other") for _ in range(50)), client.delete(prefix="k/"))


RANGE = encode({1: b"k/", 2: b"k0"})
PROTOCOLS: dict[str, Callable[[Node], object]] = {
    "CLI": lambda node: Cli(node).ok("delete", "--prefix", "k/"),
    "multiplexed": lambda node: asyncio.run(multiplexed(node)),
    "gateway": lambda node: node.http.post("/v3/kv/deleterange", {"key": b64("k/"), "range_end": b64("k0")}),
    "gRPC": lambda node: over_grpc(node, "DeleteRange", RANGE),
    "gRPC transaction": lambda node: over_grpc(node, "Txn", encode({2: encode({3: RANGE})})),
}


@pytest.mark.full
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_every_protocol_is_logged(node: Node, protocol: str) -> None:
    fill(node, "k/")
    assert logged(node, lambda: PROTOCOLS[protocol](node)) == (100, 'prefix "k/"')


@pytest.mark.full
def test_a_transaction_names_the_largest_deletes_that_ran(node: Node) -> None:
    fill(node, "a/", 50)
    fill(node, "b/", 60)
    never = [{"delete": {"prefix": ""}}]
    nested = {"if": [{"key": "a/000", "absent": True}], "then": never, "else": [{"delete": {"prefix": "b/"}}]}
    single = [{"delete": {"key": f"a/{n:03}"}} for n in range(50)]
    body = {"then": [{"delete": {"prefix": "c/"}}, *single[:9], {"txn": nested}, *single[9:]], "else": never}
    expected = (110, 'prefix "b/", key "a/000", key "a/001" and 48 more')
    assert logged(node, lambda: node.http.post("/api/txn", body).ok()) == expected

    fill(node, "k/")
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        deletes = [Key(key).delete() for key in client.keys("k/")]
        assert logged(node, lambda: client.txn([], deletes))[0] == 100


@pytest.mark.full
def test_a_revoked_lease_is_logged_with_a_bumped_revision(node: Node) -> None:
    node.http.post("/api/bump_revision", {}).ok()
    lease = node.http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"]
    fill(node, "k/", lease=lease)
    assert logged(node, lambda: Cli(node).ok("lease", "revoke", str(lease))) == (100, f"lease {lease}")


@pytest.mark.full
def test_an_embedded_node_logs_its_own_delete(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raft_py")
    with solo() as node:
        node.txn([], [Key(f"%s/{n}").set(1) for n in range(100)])
        revision = node.txn([], [Prefix("%s/").delete()]).revision
        line = f'deleted keys count=100 revision={revision} token=(root) range=prefix "%s/"'
        eventually(lambda: line in caplog.text, "the delete is logged")


@pytest.mark.full
def test_a_delete_is_logged_after_its_client_has_gone(make_cluster: MakeCluster) -> None:
    # The leader must not step down while its followers are paused.
    cluster = make_cluster(3, arguments=["--election-timeout-min", "8000", "--election-timeout-max", "9000"])
    leader = cluster.start().wait_for_leader()
    follower, other = cluster.others(leader)
    fill(leader, "k/")
    last_index = leader.status()["last_log_index"]
    other.pause()
    follower.pause()
    body = json.dumps({"prefix": "k/"})
    head = (
        f"POST /api/delete?timeout_ms=60000 HTTP/1.1\r\nHost: {leader.address}\r\nContent-Length: {len(body)}"
    )
    with leader.http.connect() as connection:
        connection.sendall(f"{head}\r\nContent-Type: application/json\r\n\r\n{body}".encode())
        eventually(lambda: leader.status()["last_log_index"] > last_index, "the delete is in the log")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    follower.resume()
    eventually(lambda: LINE.search(leader.log_text()), "the delete is logged")
    assert not LINE.search(follower.log_text())

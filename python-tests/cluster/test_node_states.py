"""A node that cannot have current data reports it: each state against each request on each protocol."""

import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, Cluster, Http, MakeCluster, Node, eventually
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import raft_server
from raft_harness.embedded_nodes import REQUEST_TIMEOUT_MS, CEmbeddedNode, PythonEmbeddedNode
from raft_harness.etcd_api import ChunkedResponse, GrpcConnection, b64, encode, etcdctl
from raft_harness.ports import free_ports
from raft_harness.watch_stream import Watch
from raft_py import RaftClient

pytestmark = pytest.mark.full

UNAVAILABLE = 14
WATCH = {"create_request": {"key": b64("quiet")}}


class EmbeddedCluster:
    """Three embedded nodes with a key and a lease. `streams` wait for the end of what is open at `node`."""

    def __init__(
        self,
        directory: Path,
        host: Any,
        resources: ExitStack,
        request_timeout_ms: int,
        version: int | None = None,
    ) -> None:
        self.resources = resources
        self.cluster = Cluster(directory)
        nodes = self.cluster.nodes = [host(self.cluster, node.node_id, node.port) for node in self.cluster]
        for node in nodes:
            node.request_timeout_ms, node.max_cluster_version = request_timeout_ms, version
            resources.callback(node.kill)
        self.cluster.start()[0].set_eventually("k", 1)
        self.leader: Any = self.cluster.wait_for_leader()
        self.other: Any = self.cluster.others(self.leader)[0]
        self.node: Any = self.cluster.others(self.leader)[1]
        granted = eventually(lambda: self.leader.http.post("/v3/lease/grant", {"TTL": 600}).ok(), "a lease")
        self.lease = int(granted["ID"])
        self.cluster.wait_stored()
        self.streams: dict[str, Callable[[], object]] = {}

    def open_etcd_streams(self) -> None:
        """These need no leader."""
        chunks = self.resources.enter_context(closing(ChunkedResponse(self.node, "/v3/watch", WATCH)))
        grpc = self.resources.enter_context(closing(GrpcConnection(self.node)))
        keeping = grpc.begin("/etcdserverpb.Lease/LeaseKeepAlive")
        watching = grpc.begin("/etcdserverpb.Watch/Watch")
        grpc.send(watching, encode({1: encode({1: b"quiet"})}))
        grpc.messages(watching, 1)
        assert chunks.next()["result"]["created"]

        def goaway() -> int:
            grpc.until(lambda: grpc.goaway is not None)
            return UNAVAILABLE

        self.streams |= {
            "json open watch": lambda: _etcd_code(chunks.next()),
            "grpc open watch": lambda: grpc.status(watching)[0],
            "grpc open keep-alive": lambda: grpc.status(keeping)[0],
            "grpc open connection": goaway,
        }

    def open_all_streams(self) -> None:
        self.open_etcd_streams()
        eventually(lambda: self.node.watch() == "ok", "the node watches")
        watch = self.resources.enter_context(Watch(self.node, "?prefix=quiet"))
        self.streams["http open watch"] = lambda: watch.last().data["code"]
        self.streams["embedded open watch"] = self.node.next_change

    def restart_without_a_quorum(self, change_disk: Callable[[], object]) -> None:
        for node in (self.node, self.other, self.leader):
            node.kill()
        change_disk()
        self.node.start()
        self.open_etcd_streams()
        self.leader.start()


def _etcd_code(response: Any) -> object:
    error = response.get("error")
    return error["grpc_code"] if isinstance(error, dict) else response.get("code", "ok")


def _http(node: Node, path: str, body: object = None) -> object:
    with closing(Http(node.host, node.port)) as http:
        reply = http.get(path) if body is None else http.post(path, body)
    return _etcd_code(reply.json()) if path.startswith("/v3/") else reply.code or "ok"


def _grpc_connection(node: Node) -> object:
    """A client sends no call before it has the server's settings."""
    with suppress(ConnectionError), closing(GrpcConnection(node)):
        return "ok"
    return UNAVAILABLE


def _requests(node: Any, lease: int) -> dict[str, Callable[[], object]]:
    key = {"key": b64("k")}
    return {
        "http read": partial(_http, node, "/api/get/k"),
        "http stale read": partial(_http, node, "/api/get/k?consistency=stale"),
        "http stale listing": partial(_http, node, "/api/keys?consistency=stale"),
        "http watch": partial(_http, node, "/api/watch"),
        "http write": partial(_http, node, "/api/set", {"key": "other", "value": 1}),
        "http keep-alive": partial(_http, node, f"/api/leases/{lease}/keep", b""),
        "http health": partial(_http, node, "/health"),
        "http readiness": partial(_http, node, "/readyz"),
        "http liveness": partial(_http, node, "/livez"),
        "json read": partial(_http, node, "/v3/kv/range", key),
        "json stale read": partial(_http, node, "/v3/kv/range", {**key, "serializable": True}),
        "json watch": partial(_http, node, "/v3/watch", WATCH),
        "json write": partial(_http, node, "/v3/kv/put", {"key": b64("other")}),
        "json keep-alive": partial(_http, node, "/v3/lease/keepalive", {"ID": str(lease)}),
        "json health": partial(_http, node, "/v3/maintenance/status", {}),
        "grpc connection": partial(_grpc_connection, node),
        "embedded read": partial(node.read, "linearizable"),
        "embedded stale read": partial(node.read, "stale"),
        "embedded watch": node.watch,
        "embedded write": node.write,
        "embedded keep-alive": partial(node.keep_alive, lease),
    }


def removed(scene: EmbeddedCluster) -> None:
    scene.open_all_streams()
    _remove(scene.cluster, scene.node)


def wiped(scene: EmbeddedCluster) -> None:
    scene.restart_without_a_quorum(scene.node.wipe)


def rolled_back(scene: EmbeddedCluster) -> None:
    def copy(source: str, to: str) -> None:
        with suppress(FileNotFoundError):  # The running node has renamed a temporary file.
            shutil.copy2(source, to)

    image = shutil.copytree(scene.node.data, scene.cluster.directory / "image", copy_function=copy)
    for n in range(5):
        scene.leader.set_eventually("k", n)
        scene.cluster.wait_stored()
        # The members learn each other's durable log positions from heartbeats, and no API exposes them.
        time.sleep(0.1)
    scene.restart_without_a_quorum(lambda: (scene.node.wipe(), image.rename(scene.node.data)))


def joining(scene: EmbeddedCluster) -> None:
    scene.node.kill()
    scene.other.kill()
    scene.leader.wait_without_leader()
    scene.node = type(scene.node)(scene.cluster, "node_3", free_ports(1)[0])
    scene.node.join = scene.leader.address
    scene.resources.callback(scene.node.start().kill)


def diverged(scene: EmbeddedCluster) -> None:
    scene.open_all_streams()
    scene.node.response = "different"
    eventually(lambda: scene.leader.propose() == "ok", "a command is applied")


def directory_gone(scene: EmbeddedCluster) -> None:
    scene.open_all_streams()
    scene.node.data.rename(scene.cluster.directory / "moved")


FORWARDED = ["http write", "http keep-alive", "json write", "embedded write", "embedded keep-alive"]
ALIVE = {"http liveness": "ok"}
# For each state: its reason in `why`, the error of our own APIs, and the requests with other results.
STATES = {
    removed: ("removed", "no_leader", ALIVE),
    wiped: ("wiped", "no_leader", ALIVE),
    rolled_back: ("went_back", "no_leader", ALIVE),
    joining: ("not_added", "no_leader", ALIVE),
    diverged: ("diverged", "failed", {}),
    directory_gone: (
        "data_gone",
        "no_leader",
        {**ALIVE, **dict.fromkeys(FORWARDED, "ok"), "http readiness": "failed"},
    ),
}


@pytest.fixture(params=[PythonEmbeddedNode, CEmbeddedNode])
def scene(request: pytest.FixtureRequest, tmp_path: Path, enter: Any) -> Iterator[EmbeddedCluster]:
    # Forwarded writes must have time to succeed. In other states, requests wait for the whole timeout.
    timeout_ms = 8000 if enter is directory_gone else REQUEST_TIMEOUT_MS
    # From cluster version 6, only a corrupt store stops a node.
    version = 5 if enter is diverged else None
    with ExitStack() as resources:
        yield EmbeddedCluster(tmp_path, request.param, resources, timeout_ms, version)


def _wait_for_reason(node: Node, code: str) -> None:
    eventually(lambda: code in [reason["code"] for reason in node.why()["reasons"]], f"{node}: {code}")


def _remove(cluster: Cluster, node: Node) -> None:
    endpoint = cluster.others(node)[0].address
    done = raft_server("client", "members", "remove", node.node_id, "--endpoints", endpoint)
    assert done.code == 0, done
    _wait_for_reason(node, "removed")


@pytest.mark.parametrize("enter", STATES)
def test_each_request_in_each_state(scene: EmbeddedCluster, enter: Any) -> None:
    reason, error, exceptions = STATES[enter]
    enter(scene)
    _wait_for_reason(scene.node, reason)
    found = {name: wait() for name, wait in scene.streams.items()}
    requests = _requests(scene.node, scene.lease)
    with ThreadPoolExecutor(len(requests)) as pool:
        found |= zip(requests, pool.map(lambda send: send(), requests.values()), strict=True)
    expected = {name: UNAVAILABLE if name.startswith(("json", "grpc")) else error for name in found}
    assert found == expected | exceptions
    assert not scene.node.is_ok()


@pytest.mark.parametrize("host", [PythonEmbeddedNode, CEmbeddedNode])
def test_a_node_whose_object_diverges_heals(tmp_path: Path, host: Any) -> None:
    with ExitStack() as resources:
        scene = EmbeddedCluster(tmp_path, host, resources, 30_000)
        eventually(lambda: scene.node.status()["level"] >= 6, "objects can heal")
        scene.node.response = "different"
        assert scene.leader.propose() == "ok"

        def has_healed() -> bool:
            statuses = [node.status() for node in (scene.leader, scene.node)]
            return len({(it["last_applied"], it["applied_hash"]) for it in statuses}) == 1

        eventually(has_healed, "the state hashes are equal again")
        eventually(scene.node.is_ok, "it is well")


def _move_directory(cluster: Cluster, node: Node) -> None:
    cluster.wait_stored()
    node.data.rename(cluster.directory / "moved")
    _wait_for_reason(node, "data_gone")


@pytest.mark.parametrize("harm", [_remove, _move_directory])
def test_clients_fail_over(stable_cluster: Cluster, harm: Callable[[Cluster, Node], None]) -> None:
    require_tools("etcdctl")
    cluster = stable_cluster
    cluster[0].set_eventually("other", 0)
    node = cluster.followers()[0]
    endpoints = [member.address for member in (node, *cluster.others(node))]
    with RaftClient(endpoints) as client, client.watch("k") as watch:
        harm(cluster, node)
        client.set("k", 1)
        change = watch.next(TIMEOUT)
        assert change
        assert change.key == "k"
    for member in cluster.others(node):
        assert member.http.get_key("k").ok()["value"] == 1
    with RaftClient(endpoints) as client:
        assert client.get("k", consistency="stale") == 1
    for command in [("put", "k", "2"), ("get", "k")] * 3:
        done = etcdctl(",".join(endpoints), *command)
        assert done.returncode == 0, done


def test_a_client_does_not_read_the_empty_store_of_a_wiped_node(cluster: Cluster) -> None:
    cluster[0].set_eventually("k", 1)
    cluster.wait_stored()
    cluster[2].kill()
    cluster[0].kill()
    cluster[0].wipe()
    _wait_for_reason(cluster[0].start().wait_responding(), "wiped")
    with RaftClient([node.address for node in cluster]) as client:
        assert client.get("k", consistency="stale") == 1
    cluster.start()
    assert _grpc_connection(cluster[0]) == "ok"


def test_a_removed_node_ends_the_wait_for_a_lock(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    node = cluster.followers()[0]
    leases = [node.http.post("/v3/lease/grant", {"TTL": 600}).ok()["ID"] for _ in range(2)]
    node.http.post("/v3/lock/lock", {"name": b64("l"), "lease": leases[0]}).ok()
    with closing(GrpcConnection(node)) as grpc:
        waiting = grpc.begin("/v3lockpb.Lock/Lock")
        grpc.send(waiting, encode({1: b"l", 2: int(leases[1])}), is_last=True)
        eventually(lambda: len(node.store()) == 2, "the second client waits")
        _remove(cluster, node)
        assert grpc.status(waiting)[0] == UNAVAILABLE


def test_removing_the_leader_through_a_follower_succeeds(make_cluster: MakeCluster) -> None:
    """The leader's response races with its removal, so the test has several rounds."""
    cluster = make_cluster(5).start()
    for _ in range(3):
        leader = cluster.wait_for_leader()
        _remove(cluster, leader)
        leader.kill()
        cluster.nodes.remove(leader)

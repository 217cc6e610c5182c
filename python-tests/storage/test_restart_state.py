"""A restarted node serves no past state, keeps its history, and notices corrupt snapshots."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from raft_harness import Http, MakeCluster, Node, Unreachable, eventually
from raft_harness.cli import raft_server
from raft_harness.etcd_api import ChunkedResponse, GrpcConnection, b64, decode, encode, get, put
from raft_harness.python_binding import solo
from raft_harness.watch_stream import Watch
from raft_py import latest, replicated
from raft_py.database import Database

pytestmark = pytest.mark.full

ROOT_TOKEN = "the-root-token-of-this-test"


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def is_live(node: Node) -> bool:
    try:
        return node.http.get("/livez").status == 200
    except Unreachable:
        return False


def snapshot(node: Node) -> None:
    node.http.post("/api/snapshot", {}).ok()


def corrupt_latest_snapshot(node: Node) -> Path:
    file = max(node.data.glob("snapshot-*[0-9]"))
    content = bytearray(file.read_bytes())
    content[-30] ^= 4
    file.write_bytes(content)
    return file


def test_a_replaying_node_serves_no_old_value_token_or_event(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    (tmp_path / "token").write_text(ROOT_TOKEN)
    arguments = ["--token-file", str(tmp_path / "token"), "--request-timeout", "60000"]
    node = make_cluster(1, arguments=arguments)[0].start().wait_healthy()

    def call(path: str, body: object = None, token: str = ROOT_TOKEN, method: str = "POST"):
        with closing(Http("127.0.0.1", node.port)) as http:
            return http.request(method, path, body, bearer(token))

    def tokens(*words: str) -> str:
        done = raft_server(
            "client", "--endpoints", node.address, "--token-file", tmp_path / "token", "tokens", *words
        )
        assert done.code == 0, done
        return done.out.strip()

    def watch_begins_at() -> int | None:
        request = {"create_request": {"key": b64("k")}}
        with closing(
            ChunkedResponse(node, "/v3/watch", request, f"Authorization: {ROOT_TOKEN}\r\n")
        ) as watch:
            if watch.socket.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 503":
                return None
            return int(watch.next()["result"]["header"]["revision"])

    revoked = tokens("add", "app", "--role", "read")
    call("/api/txn", {"then": [{"set": {"key": f"k{n or ''}", "value": "old"}} for n in range(4000)]}).ok()
    # Conditions on a range make a short log slow to apply.
    all_keys = {"key": b64("k"), "range_end": b64("l"), "target": "VERSION", "result": "GREATER"}
    until = time.monotonic() + 2
    while time.monotonic() < until:
        call(
            "/v3/kv/txn", {"compare": [all_keys] * 100, "success": [{"request_put": {"key": b64("n")}}]}
        ).ok()
    tokens("revoke", "app")
    last = call("/api/set", {"key": "k", "value": "new"}).ok()["revision"]
    node.stop()
    node.start()
    eventually(lambda: is_live(node), "the node listens")
    stale = "/api/get/k?consistency=stale"
    with ThreadPoolExecutor(5) as pool:
        native = pool.submit(call, stale, method="GET")
        etcd = pool.submit(call, "/v3/kv/range", {"key": b64("k"), "serializable": True})
        refused = [pool.submit(call, path, token=revoked, method="GET") for path in (stale, "/api/status")]
        watch = pool.submit(eventually, watch_begins_at, "the node accepts a watch", 60)
    assert native.result().ok()["value"] == "new"
    assert int(etcd.result().ok()["kvs"][0]["mod_revision"]) == watch.result() == last
    assert [response.result().status for response in refused] == [401, 401]


@pytest.mark.parametrize("steps", ["bbbr", "brbbkbbbr"])
def test_backups_and_restarts_keep_the_history(make_cluster: MakeCluster, tmp_path: Path, steps: str) -> None:
    node = make_cluster(1).start()[0]
    revisions = [put(node.http, "k", "first")]
    for step in steps:
        revisions.append(put(node.http, "k", step))
        if step == "b":
            assert raft_server("backup", "--endpoints", node.address, "-o", tmp_path / "backup").code == 0
        else:
            node.stop() if step == "r" else node.kill()
            node.start().wait_healthy()
    assert get(node.http, "k", revision=revisions[0])["kvs"][0]["value"] == b64("first")
    with Watch(node, "?since=0") as watch:
        assert [event.id for event in watch.changes(len(revisions))] == revisions
    assert "corrupt" not in node.log_text()


class Counter:
    def __init__(self) -> None:
        self.total = 0

    @replicated
    def add(self) -> None:
        self.total += 1

    def count(self) -> int:
        return self.total


class Rows(Database):
    tables = "CREATE TABLE rows (n INTEGER)"

    @replicated
    def add(self) -> None:
        self.db.execute("INSERT INTO rows VALUES (1)")

    def count(self) -> int:
        return self.db.execute("SELECT count(*) FROM rows").fetchone()[0]


@pytest.mark.parametrize(("kind", "filler_mb"), [(Counter, 0), (Rows, 0), (Rows, 40)])
def test_a_node_with_an_object_keeps_the_history(tmp_path: Path, kind: type, filler_mb: int) -> None:
    revisions = []
    for run in range(3):
        counter = kind()
        with solo(data_dir=tmp_path, state_machine=counter, history_mib=4) as node:
            assert latest(counter).count() == len(revisions)
            # Then the log no longer begins with its first entry.
            for n in range(filler_mb if run == 0 else 0):
                node.set("filler", bytes(1_000_000))
                if n % 5 == 0:
                    node.snapshot()
            with closing(Http("127.0.0.1", node.port)) as http:
                for _ in range(3):
                    counter.add()
                    revisions.append(put(http, "k", str(len(revisions))))
                    node.snapshot()
                for n, revision in enumerate(revisions):
                    assert get(http, "k", revision=revision)["kvs"][0]["value"] == b64(str(n))


def test_quiet_watches_resume_beyond_the_history_until_a_client_compacts(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--history-mib", "4"]).start()[0]
    since = max(put(node.http, key) for key in ("quiet/a", "changed/a", "deleted/a"))
    put(node.http, "changed/a")
    node.http.post("/v3/kv/deleterange", {"key": b64("deleted/a")}).ok()
    for _ in range(7):
        node.http.set_key("other", "x" * 1_000_000).ok()
    last = put(node.http, "quiet/a")
    node.stop()
    node.start().wait_healthy()

    def first_event(key: bytes, end: bytes = b"") -> int | None:
        """The revision of the first event over gRPC, or None if the watch is cancelled as compacted."""
        with closing(GrpcConnection(node)) as grpc:
            stream = grpc.begin("/etcdserverpb.Watch/Watch")
            grpc.send(stream, encode({1: encode({1: key, 2: end, 3: since + 1})}))
            response = grpc.messages(stream, 2)[1]
        return None if response.get(5) else decode(decode(response[11][0])[2][0])[3][0]

    for name, expected in {b"quiet": last, b"changed": None, b"deleted": None}.items():
        assert first_event(name + b"/a") == first_event(name + b"/", name + b"0") == expected
    with Watch(node, f"?prefix=quiet/&since={since}") as watch:
        assert watch.changes(1)[0].id == last
    node.http.post("/v3/kv/compaction", {"revision": last}).ok()
    assert first_event(b"quiet/a") is None


@pytest.mark.parametrize("snapshots", [1, 3])
@pytest.mark.parametrize("needed_by", ["start", "backup", "recover"])
def test_a_corrupt_latest_snapshot_loses_nothing(
    make_cluster: MakeCluster, tmp_path: Path, snapshots: int, needed_by: str
) -> None:
    cluster = make_cluster(1).start()
    node = cluster[0]
    for n in range(snapshots):
        node.http.set_key(f"k{n}", n).ok()
        snapshot(node)
    expected = node.store()
    file = corrupt_latest_snapshot(node)
    if needed_by == "backup":
        done = raft_server("backup", "--stale", "--endpoints", node.address, "-o", tmp_path / "backup")
        assert done.code == 0, done
        node = make_cluster(1)[0]
        done = raft_server(
            "restore", tmp_path / "backup", node.node_id, node.address, "--data-dir", node.data
        )
        assert done.code == 0, done
    else:
        node.stop()
    if needed_by == "recover":
        done = raft_server("recover", "--data-dir", node.data, "--peers", cluster.peers, "--yes", "--force")
        assert done.code == 0, done
    assert node.start().wait_healthy().store() == expected
    if needed_by == "start":
        eventually(lambda: f"{file.name} is corrupt" in node.log_text(), "the node reports the file")
        eventually(lambda: "took a snapshot" in node.log_text().split("is corrupt")[-1], "it takes another")

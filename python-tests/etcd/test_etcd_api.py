"""etcd's API on real nodes: the transport, access and failures. `raft-etcd` tests what each call means."""

import shutil
import struct
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    LONG_REQUEST_TIMEOUT,
    Cluster,
    Http,
    JoiningNode,
    MakeCluster,
    Node,
    eventually,
)
from raft_harness.etcd_api import (
    DATA,
    RST_STREAM,
    WINDOW_UPDATE,
    ChunkedResponse,
    GrpcConnection,
    b64,
    decode,
    encode,
    etcdctl,
    get,
    put,
)
from raft_harness.ports import free_ports
from raft_harness.skip_report import not_installed
from raft_harness.tls import TlsCluster

CLUSTER_ARGUMENTS = (*LONG_ELECTION_TIMEOUTS, "--allow-origin", "http://app.example")
RANGE, PUT, WATCH = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"
KEEP = "/etcdserverpb.Lease/LeaseKeepAlive"
KEY = encode({1: b"k"})
ROOT = "the-first-token-of-all"

needs_etcdctl = pytest.mark.skipif(shutil.which("etcdctl") is None, reason=not_installed(["etcdctl"]))


@pytest.fixture
def node(shared_cluster: Cluster) -> Node:
    """A follower."""
    return shared_cluster.followers()[0]


@pytest.fixture
def grpc(node: Node) -> Iterator[GrpcConnection]:
    with closing(GrpcConnection(node)) as connection:
        yield connection


def watch(node: Node, key: str, headers: str = "", **more: object) -> ChunkedResponse:
    chunks = ChunkedResponse(node, "/v3/watch", {"create_request": {"key": b64(key), **more}}, headers)
    assert chunks.next()["result"]["created"]
    return chunks


def grant(node: Node) -> int:
    return int(node.http.post("/v3/lease/grant", {"TTL": 600}).ok()["ID"])


def test_clients_find_the_version_and_every_member(node: Node) -> None:
    assert node.http.get("/version").ok() == {"etcdserver": "3.6.5", "etcdcluster": "3.6.0"}
    assert node.http.get("/health").ok()["health"] == "true"
    members = node.http.post("/v3beta/cluster/member/list", {}).ok()["members"]
    assert [member["name"] for member in members] == ["node_0", "node_1", "node_2"]
    for member in members:
        url = urlsplit(member["clientURLs"][0])
        with closing(Http(str(url.hostname), int(url.port or 0))) as http:
            status = http.post("/v3/maintenance/status", b"").ok()
        assert status["header"]["member_id"] == member["ID"]
        assert status["leader"] in [member["ID"] for member in members]


def test_responses_have_the_fields_of_etcd_3_6(make_cluster) -> None:
    http = make_cluster(1, arguments=["--max-store-mib", "64"]).start()[0].http
    status = http.post("/v3/maintenance/status", {}).ok()
    assert (status["version"], int(status["dbSizeQuota"])) == ("3.6.5", 64 << 20)
    first = put(http, "k")
    last = put(http, "k")
    for asked, hashed in [(first, first), (0, last)]:
        assert int(http.post("/v3/maintenance/hashkv", {"revision": asked}).ok()["hash_revision"]) == hashed


def test_headers_have_the_current_revision_and_stale_reads_see_own_writes(node: Node) -> None:
    first = put(node.http, "list/a")
    for n in range(20):
        last = put(node.http, f"list/{n}")
        assert int(get(node.http, f"list/{n}", serializable=True)["kvs"][0]["mod_revision"]) == last
    page = get(node.http, "list/", range_end=b64("list0"), limit=2)
    assert (len(page["kvs"]), page["count"], page["more"]) == (2, "21", True)
    nothing = node.http.post("/v3/kv/deleterange", {"key": b64("none")}).ok()
    for answer in (get(node.http, "list/a", revision=first), nothing):
        assert int(answer["header"]["revision"]) == last


def test_a_watch_in_json_has_a_chunk_for_each_response_and_ends_with_its_client(node: Node) -> None:
    revision = put(node.http, "w")
    put(node.http, "other")
    with closing(watch(node, "w", start_revision=revision)) as chunks:
        for _ in range(2):
            result = chunks.next()["result"]
            assert [int(event["kv"]["mod_revision"]) for event in result["events"]] == [revision]
            assert int(result["header"]["revision"]) == revision
            revision = put(node.http, "w")
        assert chunks.next()["result"]["events"]
        assert b"x-accel-buffering: no" in chunks.head
    eventually(lambda: node.metrics()["raft_watchers"] == 0, "the node drops the watch")
    node.http.post("/v3/kv/compaction", {"revision": revision}).ok()
    with closing(watch(node, "w", start_revision=1)) as chunks:
        result = chunks.next()["result"]
        assert (result["canceled"], int(result["compact_revision"]), chunks.next()) == (True, revision, None)


@pytest.mark.full
def test_watches_that_share_their_events_each_apply_their_own_filter(
    node: Node, grpc: GrpcConnection
) -> None:
    first = put(node.http, "k")
    stream = grpc.begin(WATCH)
    no_puts, no_deletes = {5: 0}, {5: 1}
    kinds = [{}, {3: first}, no_puts, no_deletes, {6: 1}] * 20
    grpc.send(stream, *(encode({1: encode({1: b"k", **kind})}) for kind in kinds), encode({2: b""}))
    grpc.until(lambda: any(4 in response for response in grpc.streams[stream].messages))  # Watch 0 has ended.
    puts, deletes = [], []
    for _ in range(30):
        puts.append(put(node.http, "k"))
        deleted = node.http.post("/v3/kv/deleterange", {"key": b64("k")}).ok()
        deletes.append(int(deleted["header"]["revision"]))
    grpc.send(stream, encode({3: b""}))
    grpc.until(lambda: grpc.streams[stream].messages[-1].get(2) == [2**64 - 1])  # Progress of all.
    events: list[list[dict[int, list[bytes]]]] = [[] for _ in kinds]
    for response in grpc.streams[stream].messages[:-1]:
        events[response.get(2, [0])[0]] += map(decode, response.get(11, []))
    both = sorted(puts + deletes)
    expected = [both, [first, *both], deletes, puts, both] * 20
    assert [[decode(event[2][0])[3][0] for event in got] for got in events] == [[], *expected[1:]]
    assert [any(3 in event for event in got) for got in events] == [6 in kind for kind in kinds]


@pytest.mark.full
def test_progress_follows_its_events_and_responses_fit_into_clients(node: Node, grpc: GrpcConnection) -> None:
    revisions = []
    for _ in range(5):
        stream = grpc.begin(PUT)
        grpc.send(stream, encode({1: b"large", 2: bytes(900_000)}), is_last=True)
        revisions += decode(grpc.messages(stream, 1)[0][1][0])[3]
    stream = grpc.begin(WATCH)
    grpc.send(stream, encode({1: encode({1: b"large", 3: revisions[0]})}), encode({3: b""}))
    _, *events, progress = grpc.messages(stream, 7)
    assert [decode(response[1][0])[3][0] for response in events] == revisions
    assert (progress[2], decode(progress[1][0])[3]) == ([2**64 - 1], revisions[-1:])
    assert max(grpc.streams[stream].sizes) < 1 << 20
    grpc.send(stream, encode({2: b""}))
    assert grpc.messages(stream, 8)[7][4] == [1], "canceled"
    eventually(lambda: node.metrics()["raft_watchers"] == 0, "the node drops the watch")


@pytest.mark.parametrize("kind", [Cluster, TlsCluster])
@pytest.mark.full
def test_a_client_that_reads_late_gets_every_value_intact(
    make_cluster: MakeCluster, kind: type[Cluster]
) -> None:
    node = make_cluster(1, kind=kind).start()[0]
    # Short events are copied, long ones are shared, and together they are more than the sockets hold.
    values = [f"{n}," * count for n, count in enumerate([1, 300, 600, 9000, 100_000] * 8)]
    with closing(GrpcConnection(node)) as grpc:
        streams = [grpc.begin(WATCH) for _ in range(5)]
        for stream in streams:
            grpc.send(stream, encode({1: encode({1: b"k"})}))
            grpc.messages(stream, 1)
        for value in values:
            put(node.http, "k", value)

        def events(stream: int) -> list[bytes]:
            return [event for response in grpc.streams[stream].messages for event in response.get(11, [])]

        grpc.until(lambda: all(len(events(stream)) >= len(values) for stream in streams))
        for stream in streams:
            assert [decode(decode(event)[2][0])[5][0].decode() for event in events(stream)] == values


@pytest.mark.full
def test_keep_alives_of_many_streams_share_log_entries(node: Node, grpc: GrpcConnection) -> None:
    lease = grant(node)
    assert lease > 1 << 32, "CoreDNS takes a small id for a time"
    kept = node.http.post("/v3/lease/keepalive", {"ID": lease})
    assert (kept.ok()["result"]["TTL"], "content-length" in kept.headers) == ("600", True)
    before = node.status()["last_log_index"]
    streams = [grpc.begin(KEEP) for _ in range(100)]
    node.pause()
    for stream in streams:
        grpc.send(stream, encode({1: lease}), encode({1: 7}), is_last=True)
    node.resume()
    for stream in streams:
        assert grpc.status(stream) == (0, "")
        assert [(kept[2], kept.get(3)) for kept in grpc.messages(stream, 2)] == [
            ([lease], [600]),
            ([7], None),
        ]
    assert node.status()["last_log_index"] - before < 10


@pytest.mark.full
def test_a_caller_that_gives_up_leaves_the_queue_of_a_lock(node: Node, grpc: GrpcConnection) -> None:
    def wait_for_queue(length: int) -> None:
        eventually(
            lambda: get(node.http, "m/", range_end=b64("m0"))["count"] == str(length), f"{length} keys"
        )

    held = node.http.post("/v3/lock/lock", {"name": b64("m"), "lease": grant(node)}).ok()
    request = encode({1: b"m", 2: grant(node)})
    assert grpc.call("/v3lockpb.Lock/Lock", request, {"grpc-timeout": "100m"})[0] == 4
    streams = [grpc.begin("/v3lockpb.Lock/Lock") for _ in range(2)]
    for stream in streams:
        grpc.send(stream, encode({1: b"m", 2: grant(node)}), is_last=True)
    with closing(ChunkedResponse(node, "/v3/lock/lock", {"name": b64("m"), "lease": grant(node)})):
        wait_for_queue(4)
    grpc.frame(RST_STREAM, 0, streams[0], struct.pack(">I", 8))
    wait_for_queue(2)
    node.http.post("/v3/lock/unlock", {"key": held["key"]}).ok()
    assert grpc.status(streams[1]) == (0, "")


def test_missing_calls_say_what_to_use_and_all_calls_are_counted(node: Node, grpc: GrpcConnection) -> None:
    for path, advice in [
        ("/etcdserverpb.Cluster/MemberAdd", "--join"),
        ("/etcdserverpb.Auth/RoleList", "tokens"),
        ("/etcdserverpb.KV/RangeStream", "etcd 3.6"),
    ]:
        code, text = grpc.call(path, b"")
        assert (code, advice in text) == (12, True), text
    refused = node.http.post("/v3/auth/user/add", {})
    assert (refused.status, refused.json()["code"]) == (501, 12)
    assert node.http.post("/v3/kv/put", b"{").status == 400
    assert node.http.post("/v3/maintenance/defragment", {}).ok() == {}
    assert grpc.call("/grpc.health.v1.Health/Check", b"") == (0, "")
    assert grpc.call("/etcdserverpb.KV/DeleteRange", b"") == (3, "etcdserver: key is not provided")
    counted = 'raft_http_responses_total{method="POST",route="/etcdserverpb.KV/DeleteRange",code="400"}'
    eventually(lambda: node.metrics().get(counted) == 1, "the call is counted")


@pytest.mark.full
def test_pages_of_other_origins_cannot_write(node: Node, grpc: GrpcConnection) -> None:
    body = f'{{"key":"{b64("page")}"}}'.encode()
    for headers in ({"origin": "http://evil.example"}, {"origin": "null"}, {"host": "evil.example"}):
        assert node.http.post("/v3/kv/put", body, {"content-type": "text/plain", **headers}).status == 403
    assert node.http.request("GET", "/v3/kv/put", body).status == 405
    for headers in ({":authority": "evil.example:2379"}, {"origin": "http://evil.example"}):
        assert grpc.call(PUT, encode({1: b"page"}), headers)[0] == 7
    assert "kvs" not in get(node.http, "page")
    allowed = node.http.post("/v3/kv/put", body, {"origin": "http://app.example"})
    assert (allowed.status, allowed.headers["access-control-allow-origin"]) == (200, "http://app.example")
    for endpoints in ("#initially=[127.0.0.1:1;127.0.0.1:2]", "127.0.0.1:1,127.0.0.1:2"):
        assert grpc.call(RANGE, KEY, {":authority": endpoints}) == (0, "")


@pytest.mark.full
def test_limits_end_a_call_and_leave_the_others(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--body-timeout", "1000"], env=LONG_REQUEST_TIMEOUT).start()[0]
    with closing(GrpcConnection(node, window=1000)) as grpc:
        unread = grpc.begin(WATCH)
        grpc.send(unread, encode({1: encode({1: b"slow"})}))
        grpc.messages(unread, 1)
        put(node.http, "slow", "x" * 5000)
        unfinished, huge = grpc.begin(PUT), grpc.begin(PUT)
        grpc.frame(DATA, 0, unfinished, struct.pack(">BI", 0, 100_000))
        grpc.frame(DATA, 0, huge, struct.pack(">BI", 0, 1 << 30))
        too_large = (3, "etcdserver: request is too large")
        assert grpc.status(huge) == grpc.call(PUT, encode({1: b"k", 2: bytes((3 << 19) + 1)})) == too_large
        assert grpc.call(RANGE, b"\xff")[0] == 13
        assert grpc.call(RANGE, KEY) == (0, "")
        assert "body-timeout" in grpc.status(unfinished)[1]
        assert node.metrics()['raft_limit_used{limit="request_bytes"}'] == 0
        # The watch has outlived the body timeout, and continues when its client reads again.
        grpc.frame(WINDOW_UPDATE, 0, unread, struct.pack(">I", 10_000))
        assert 11 in grpc.messages(unread, 2)[1]
        grpc.frame(DATA, 0, 0, b"")
        grpc.until(lambda: grpc.goaway == 1)


@needs_etcdctl
@pytest.mark.full
def test_etcdctl(shared_cluster: Cluster) -> None:
    for arguments, said in [
        ("put ctl/a 1", "OK\n"),
        ("get --prefix ctl/", "ctl/a\n1\n"),
        ("lock mutex echo held", "held\n"),
        ("del ctl/a --prev-kv", "1\nctl/a\n1\n"),
        ("alarm list", ""),
    ]:
        done = etcdctl(shared_cluster.endpoints, *arguments.split())
        assert (done.returncode, done.stdout) == (0, said), done.stderr
    target = shared_cluster.followers()[0]
    number = int(target.http.post("/v3/maintenance/status", {}).ok()["header"]["member_id"])
    assert etcdctl(shared_cluster.endpoints, "move-leader", f"{number:x}").returncode == 0
    assert shared_cluster.wait_for_leader() is target


@needs_etcdctl
@pytest.mark.full
def test_a_password_carries_a_token_over_tls(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT)
    cluster = make_cluster(2, kind=TlsCluster, arguments=["--token-file", tmp_path / "token"])
    assert isinstance(cluster, TlsCluster)
    http = cluster.start()[0].http
    root = {"authorization": f"Bearer {ROOT}"}
    assert http.post("/v3/kv/range", {"key": "AA=="}, root).ok()["header"]["revision"] == "1"
    token = http.post("/api/tokens", {"name": "app", "role": "write", "prefixes": ["app/"]}, root).ok()[
        "token"
    ]
    for arguments, said in [
        (f"--user any:{token} put app/k 1", "OK"),
        (f"--user any:{token} lock app/m echo held", "held"),
        (f"--user any:{token} member list", f"https://{cluster[1].address}"),
        ("member list", f"https://{cluster[1].address}"),
        (f"--user any:{ROOT} endpoint health --cluster", f"https://{cluster[1].address} is healthy"),
        (f"--user any:{token} get other", "etcdserver: permission denied"),
        (f"--user any:{token} watch other", "etcdserver: permission denied"),
        (f"--user any:{token} member remove 1", "etcdserver: permission denied"),
        ("--user any:wrong get app/k", "etcdserver: authentication failed, invalid user ID or password"),
        ("get app/k", "etcdserver: user name is empty"),
    ]:
        done = etcdctl(
            f"https://{cluster[0].address}", "--cacert", cluster.certificates.authority, *arguments.split()
        )
        assert said in done.stdout + done.stderr, arguments
    assert http.post("/v3/auth/authenticate", {"name": "a", "password": token}).ok()["token"] == token
    with closing(watch(cluster[0], "app/k", f"authorization: {token}\r\n")) as chunks:
        http.request("DELETE", "/api/tokens/app", None, root).ok()
        assert chunks.next()["error"]["message"] == "etcdserver: invalid auth token"
    # Browsers offer both protocols.
    context = cluster.certificates.context()
    context.set_alpn_protocols(["h2", "http/1.1"])
    with context.wrap_socket(Http(http.host, http.port).connect(), server_hostname=http.host) as browser:
        assert browser.selected_alpn_protocol() == "h2"


@pytest.mark.full
def test_writes_through_a_follower_happen_once_when_the_leader_dies(cluster: Cluster) -> None:
    leader = cluster.wait_for_leader()
    follower = cluster.others(leader)[0]
    stop = threading.Event()

    def write() -> list[int]:
        with closing(Http(follower.host, follower.port)) as http:
            return [put(http, "count") for _ in iter(stop.is_set, True)]

    def wait_for_writes() -> None:
        before = follower.status()["last_applied"]
        eventually(lambda: follower.status()["last_applied"] > before + 30, "writes go on")

    with closing(watch(follower, "count")) as chunks, ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(write) for _ in range(8)]
        try:
            wait_for_writes()
            leader.kill()
            wait_for_writes()
        finally:
            stop.set()
        written = sorted(revision for writer in writers for revision in writer.result())
        assert int(get(follower.http, "count")["kvs"][0]["version"]) == len(written)
        seen: list[int] = []
        while len(seen) < len(written):
            seen += [int(event["kv"]["mod_revision"]) for event in chunks.next()["result"]["events"]]
        assert seen == written


@pytest.mark.full
def test_streams_outlast_a_lost_majority_and_end_when_their_node_stops(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, arguments=["--request-timeout", "1000"]).start()
    node, other = cluster
    put(node.http, "k")
    with closing(GrpcConnection(node)) as grpc:
        patient, strict, keeping = (
            grpc.begin(WATCH),
            grpc.begin(WATCH, {"hasleader": "true"}),
            grpc.begin(KEEP),
        )
        for stream in (patient, strict):
            grpc.send(stream, encode({1: KEY}))
            grpc.messages(stream, 1)
        idle = [grpc.begin(path, {"hasleader": "true"}) for path in (KEEP, WATCH)]
        grpc.send(idle[0], encode({1: grant(node)}))
        grpc.messages(idle[0], 1)
        other.kill()
        for stream in (strict, *idle):
            assert grpc.status(stream) == (14, "etcdserver: no leader")
        assert grpc.call(PUT, KEY, {"grpc-timeout": "50m"}) == (14, "etcdserver: no leader")
        assert get(node.http, "k", serializable=True)["kvs"][0]["version"] == "1"
        other.start()
        revision = eventually(lambda: put(node.http, "k"), "a write")
        assert 11 in grpc.messages(patient, 2)[1]
        node.http.post("/api/snapshot?timeout_ms=20000", {}).ok()
        with ThreadPoolExecutor(1) as pool:
            stopping = pool.submit(node.stop)
            assert grpc.status(patient) == grpc.status(keeping) == (14, "etcdserver: server stopped")
            grpc.until(lambda: grpc.goaway is not None)
            assert (grpc.goaway, stopping.result()) == (0, 0)
    # Clients watch from the revision of their last read, which is now that of a snapshot.
    with closing(watch(node.start().wait_healthy(), "k", start_revision=revision)) as chunks:
        assert int(chunks.next()["result"]["events"][0]["kv"]["mod_revision"]) == revision


@pytest.mark.full
def test_every_node_knows_the_time_that_the_leader_gives_a_lease(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    (tmp_path / "token").write_text(ROOT)
    root = {"authorization": f"Bearer {ROOT}"}
    cluster = make_cluster(
        kind=TlsCluster, arguments=[*LONG_ELECTION_TIMEOUTS, "--token-file", tmp_path / "token"]
    ).start()
    leader = cluster.by_id(cluster[0].http.request("GET", "/api/status", None, root).ok()["leader_id"])
    restarted, heir = cluster.others(leader)
    for lease in (2, -3):
        leader.http.post("/v3/lease/grant", {"ID": lease, "TTL": 600}, root).ok()

    def times(node: Node) -> list[float]:
        return [
            int(node.http.post("/v3/lease/timetolive", {"ID": -3}, root).ok()["TTL"]) + 0.5,
            node.http.request("GET", "/api/leases/2", None, root).ok()["remaining_ms"] / 1000,
            node.http.request("GET", "/api/leases", None, root).ok()["leases"][1]["remaining_ms"] / 1000,
        ]

    def assert_agree(leader: Node, follower: Node) -> None:
        before, told, after = times(leader)[1], times(follower), times(leader)[1]
        assert all(after - 0.5 <= time <= before + 0.5 for time in told), (before, told, after)

    # A node's own timers begin when it starts, and a new leader's when it takes over.
    eventually(lambda: times(leader)[1] < 598, "two seconds have passed")
    restarted.kill()
    restarted.start().wait_healthy()
    assert_agree(leader, restarted)
    leader.http.post("/api/transfer", {"node_id": heir.node_id}, root).ok()
    assert_agree(heir, leader)
    page = heir.http.request("GET", "/api/leases?limit=1", None, root).ok()
    assert ([found["lease"] for found in page["leases"]], page["more"]) == ([2], True)


@pytest.mark.full
def test_only_a_learner_that_has_caught_up_is_promoted(cluster: Cluster) -> None:
    late = JoiningNode(cluster, "late", free_ports(1)[0])
    cluster[0].http.post("/api/members", {"node_id": "late", "address": late.address, "learner": True}).ok()
    members = cluster[0].http.post("/v3/cluster/member/list", {"linearizable": True}).ok()["members"]
    promotion = {"ID": next(member["ID"] for member in members if member["name"] == "late")}
    for node in cluster:
        refused = node.http.post("/v3/cluster/member/promote", promotion).json()
        assert refused["message"].endswith("a learner member which is in sync with leader")
    follower = cluster.followers()[0]
    cluster.nodes.append(late.start())
    eventually(lambda: follower.http.post("/v3/cluster/member/promote", promotion).status == 200, "it votes")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells")
@pytest.mark.full
def test_etcdctl_finds_the_memory_of_the_process(node: Node) -> None:
    assert 1 << 20 < node.metrics()["process_resident_memory_bytes"] < 1 << 30

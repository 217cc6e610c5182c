"""What operators of etcd expect around the store: probes, backups, restarts, alarms and familiar settings."""

import base64
import gzip
import json
import shutil
import struct
from contextlib import closing
from http.client import HTTPConnection

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Http, eventually
from raft_harness.cli import raft_server
from raft_harness.etcd_api import DATA, END_STREAM, GrpcConnection, b64, encode, etcdctl, get, put
from raft_harness.ports import free_ports
from raft_harness.skip_report import not_installed

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
PUT = "/etcdserverpb.KV/Put"

needs_etcdctl = pytest.mark.skipif(shutil.which("etcdctl") is None, reason=not_installed(["etcdctl"]))


@pytest.fixture
def node(shared_cluster):
    return shared_cluster.followers()[0]


def client(node, *arguments):
    return raft_server("client", "--endpoints", node.address, "--timeout", "30s", *arguments)


def test_the_metrics_address_serves_only_probes_and_metrics_without_a_token(make_cluster, tmp_path):
    (port,) = free_ports(1)
    (tmp_path / "token").write_text("the-first-token-of-all")
    arguments = ["--metrics-address", f"127.0.0.1:{port}", "--token-file", str(tmp_path / "token")]
    node = make_cluster(2, arguments=arguments)[0].start()
    node.wait_without_leader()
    probes = Http("127.0.0.1", port)
    assert probes.get("/health?exclude=NOSPACE&serializable=true").ok()["health"] == "true"
    statuses = [probes.get(path).status for path in ("/livez", "/health", "/readyz", "/metrics")]
    assert statuses == [200, 503, 503, 200]
    assert node.http.get("/metrics").status == 401
    for path in ("/api/status", "/api/backup", "/version", "/", "/metrics/../api/status"):
        assert probes.get(path).status == 404
    assert probes.post("/v3/kv/put", {"key": b64("k")}).status == 404
    probes.close()


@needs_etcdctl
@pytest.mark.full
def test_a_snapshot_that_etcdctl_saves_is_restored(node, make_cluster, tmp_path):
    put(node.http, "saved", "x" * 700_000)
    saved = etcdctl(node.address, "snapshot", "save", tmp_path / "snapshot.db")
    assert saved.returncode == 0, saved.stderr
    new = make_cluster(1)[0]
    restore = ["restore", tmp_path / "snapshot.db", new.node_id, new.address, "--data-dir", new.data]
    whole = (tmp_path / "snapshot.db").read_bytes()
    (tmp_path / "snapshot.db").write_bytes(whole[:-600])
    assert "truncated" in raft_server(*restore).err
    (tmp_path / "snapshot.db").write_bytes(whole)
    assert raft_server(*restore).code == 0
    assert get(new.start().wait_healthy().http, "saved")["kvs"][0]["value"] == b64("x" * 700_000)


@pytest.mark.parametrize("snapshots", [1, 3])
@pytest.mark.full
def test_the_history_before_the_latest_snapshot_survives_a_restart(make_cluster, snapshots):
    node = make_cluster(1).start()[0]
    for _ in range(snapshots):
        revision = put(node.http, "k", "old")
        # More than a segment of the log.
        for _ in range(20 if snapshots == 1 else 2):
            put(node.http, "large", "x" * 1_000_000)
        put(node.http, "k", "new")
        node.http.post("/api/snapshot", {}).ok()
    for _ in range(2):
        node.kill()
        node.start().wait_healthy()
        assert get(node.http, "k", revision=revision)["kvs"][0]["value"] == b64("old")
    eventually(lambda: node.metrics()["raft_history_age_seconds"] > 0, "the history has an age")


@pytest.mark.full
def test_a_corrupt_previous_snapshot_costs_only_the_history(make_cluster):
    node = make_cluster(1).start()[0]
    for value in ("old", "new"):
        put(node.http, "k", value)
        node.http.post("/api/snapshot", {}).ok()
    node.stop()
    previous, _ = sorted(node.data.glob("snapshot-*"))
    previous.write_bytes(previous.read_bytes()[:-20] + bytes(20))
    assert get(node.start().wait_healthy().http, "k")["kvs"][0]["value"] == b64("new")


@pytest.mark.full
def test_a_lease_expires_although_the_leader_keeps_changing(stable_cluster):
    http = stable_cluster[0].http
    put(http, "leased", lease=http.post("/v3/lease/grant", {"TTL": 3}).ok()["ID"])

    def expires():
        client(stable_cluster[0], "transfer")
        return "kvs" not in get(http, "leased", serializable=True)

    eventually(expires, "the lease expires", 60)


@pytest.mark.full
def test_a_full_store_raises_the_alarm_until_keys_are_deleted(make_cluster):
    http = make_cluster(1, arguments=["--max-store-mib", "1"]).start()[0].http

    def alarms():
        return [it["alarm"] for it in http.post("/v3/maintenance/alarm", {}).ok().get("alarms", [])]

    assert alarms() == []
    put(http, "large", "x" * 1_000_000)
    eventually(lambda: alarms() == ["NOSPACE"], "the alarm is raised")
    http.delete_key("large").ok()
    eventually(lambda: alarms() == [], "the alarm ends")


@pytest.mark.full
def test_requests_may_be_compressed_with_gzip(node):
    def send(data, encoding="gzip"):
        stream = grpc.begin(PUT, {"grpc-encoding": encoding})
        grpc.frame(DATA, END_STREAM, stream, struct.pack(">BI", 1, len(data)) + data)
        return grpc.status(stream)[0]

    with closing(GrpcConnection(node)) as grpc:
        request = gzip.compress(encode({1: b"compressed", 2: b"v" * 100_000}))
        assert send(request) == 0
        assert get(node.http, "compressed")["kvs"][0]["value"] == b64("v" * 100_000)
        assert send(request, "snappy") == 12
        assert send(request[:-4] + struct.pack("<I", 10)) == 13, "longer than it declares"
        assert send(gzip.compress(bytes(12 << 20))) == 3, "too large"


@pytest.mark.full
def test_a_health_watch_reports_that_the_node_serves(node):
    with closing(GrpcConnection(node)) as grpc:
        stream = grpc.begin("/grpc.health.v1.Health/Watch")
        grpc.send(stream, b"", is_last=True)
        assert grpc.messages(stream, 1) == [{1: [1]}]


def test_json_follows_the_mapping_of_protobuf(node):
    for ttl, status in [(10.0, 200), ("1e1", 200), (10.5, 400), (1e300, 400)]:
        assert node.http.post("/v3/lease/grant", {"TTL": ttl}).status == status
    both = {"request_put": {"key": b64("k")}, "requestRange": {"key": b64("k")}}
    assert b"exclude each other" in node.http.post("/v3/kv/txn", {"success": [both]}).body


@pytest.mark.full
def test_a_put_reports_a_missing_lease_before_a_missing_key(node):
    request = {"key": b64("missing"), "ignore_value": True}
    assert b"lease not found" in node.http.post("/v3/kv/put", {**request, "lease": 77}).body
    assert b"key not found" in node.http.post("/v3/kv/put", request).body


@pytest.mark.full
def test_the_cli_accepts_the_binary_keys_that_it_lists(node):
    binary = base64.b64encode(b"jobs/\xfe\xfb").decode()
    put(node.http, "jobs/readme")
    node.http.post("/v3/kv/put", {"key": binary, "value": b64("binary")}).ok()
    text, listed = client(node, "keys", "jobs/").out.splitlines()
    assert (text, json.loads(listed)) == ("jobs/readme", {"$base64": binary})
    assert json.loads(client(node, "keys", "jobs/", "-o", "json").out)["keys_base64"] == [binary]
    assert client(node, "get", "--base64", listed).out == "binary"
    assert [client(node, "delete", "--base64", binary).code for _ in range(2)] == [0, 1]


@pytest.mark.parametrize("form", ["{:d}", "{:016x}", "{:#x}"])
@pytest.mark.parametrize("lease", [0x1234_5678_9000, 0x694D_8F2A_11C0_7700])
@pytest.mark.full
def test_lease_ids_are_accepted_as_etcdctl_prints_them(node, form, lease):
    node.http.post("/v3/lease/grant", {"TTL": 600, "ID": str(lease)}).ok()
    assert node.http.get(f"/api/leases/{form.format(lease)}").ok()["lease"] == lease
    assert client(node, "lease", "revoke", form.format(lease)).code == 0


@pytest.mark.full
def test_the_flags_variables_and_files_of_etcd_are_recognised(make_cluster, tmp_path):
    assert "--host" in raft_server("--data-dir=x", "--listen-client-urls=http://127.0.0.1:1").one_line_error()
    assert "raft-server etcd" in raft_server("-advertise-client-urls=http://127.0.0.1:1").one_line_error()
    assert "not an address" in raft_server("a", "1", "--host", "127.0.0.1,127.0.0.2").one_line_error()
    (tmp_path / "etcd.db").write_bytes(bytes(16) + struct.pack("<I", 0xED0CDAED) + bytes(4096))
    restored = raft_server("restore", tmp_path / "etcd.db", "a", "127.0.0.1:1", "--data-dir", tmp_path / "a")
    assert "raft-server import" in restored.one_line_error()
    node = make_cluster(1, env={"ETCD_DATA_DIR": "elsewhere"})[0]
    (node.data / "member/wal").mkdir(parents=True)
    assert node.start().process.wait() == 2
    assert "RAFT_DATA_DIR" in node.log_text()
    assert "the data of etcd" in node.log_text()


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        ("name: a", "line 1 is not valid TOML"),
        ('cert-file = "a"', "--tls-cert"),
        ('ETCD_INITIAL_CLUSTER="a=http://127.0.0.1:1"', "--peers"),
    ],
)
@pytest.mark.full
def test_a_configuration_file_of_etcd_is_recognised(tmp_path, content, advice):
    (tmp_path / "etcd.conf").write_text(content)
    assert advice in raft_server("a", "1", "--config", tmp_path / "etcd.conf").one_line_error()


@pytest.mark.full
def test_a_client_can_end_a_json_watch_through_its_socket(node):
    """Patroni does so after each election, and otherwise demotes its primary."""
    with closing(HTTPConnection(node.host, node.port, timeout=TIMEOUT)) as connection:
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b64("k")}}))
        with closing(connection.getresponse()) as response:
            assert json.loads(response.readline())["result"]["created"]
            assert connection.sock is not None


@pytest.mark.full
def test_a_connection_is_reusable_after_a_json_stream_has_ended(node):
    with closing(HTTPConnection(node.host, node.port, timeout=TIMEOUT)) as connection:
        for _ in range(2):
            connection.request("POST", "/v3/maintenance/snapshot", "{}")
            assert b'"blob"' in connection.getresponse().read()
            assert connection.sock is not None


@needs_etcdctl
@pytest.mark.parametrize("command", ["endpoint status --cluster", "defrag"])
@pytest.mark.full
def test_maintenance_commands_accept_urls_as_endpoints(node, command):
    done = etcdctl(f"http://{node.address}", *command.split())
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("limit", [1000, pytest.param(65_536, marks=pytest.mark.long)])
@pytest.mark.full
def test_the_limit_on_operations_can_be_raised(make_cluster, limit):
    node = make_cluster(1, arguments=["--max-txn-ops", str(limit), "--request-timeout", "1m"]).start()[0]
    puts = [encode({2: encode({2: encode({1: b"k%d" % n})})}) for n in range(limit + 1)]
    with closing(GrpcConnection(node)) as grpc:
        assert "too many operations" in grpc.call("/etcdserverpb.KV/Txn", b"".join(puts))[1]
        assert grpc.call("/etcdserverpb.KV/Txn", b"".join(puts[1:])) == (0, "")
    assert get(node.http, "k", range_end=b64("l"), count_only=True)["count"] == str(limit)


@pytest.mark.full
def test_a_long_key_and_the_v2_api_are_explained(node):
    assert b"the key has 4097 bytes" in node.http.post("/v3/kv/put", {"key": b64("k" * 4097)}).body
    response = node.http.get("/v2/keys/k")
    assert (response.status, "v2 API" in response.json()["message"]) == (404, True)


@pytest.mark.full
def test_a_serializable_read_finds_a_revision_from_another_node(shared_cluster, node):
    leader = shared_cluster.wait_for_leader()
    for n in range(100):
        revision = put(leader.http, "recent", str(n))
        assert get(node.http, "recent", revision=revision, serializable=True)["kvs"][0]["value"] == b64(
            str(n)
        )
    future = {"key": b64("recent"), "revision": revision + 1000, "serializable": True}
    assert b"future revision" in node.http.post("/v3/kv/range", future).body

"""`raft-server import`. The source is a cluster of our nodes, or of the real etcd in RAFT_IMPORT_ETCD."""

import json
import os
import signal
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server
from raft_harness.http import Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import Process, server_binary
from raft_harness.tls import TlsCluster

ETCD = os.environ.get("RAFT_IMPORT_ETCD")
EVERYTHING = {"key": "AA==", "range_end": "AA=="}


class EtcdMember(Node):
    """A member of a real etcd."""

    peer_url = ""

    def command(self) -> list[str | Path]:
        peers = ",".join(f"{n.node_id}={n.peer_url}" for n in self.cluster if isinstance(n, EtcdMember))
        flags = {
            "name": self.node_id,
            "data-dir": self.data,
            "listen-client-urls": f"http://{self.address}",
            "advertise-client-urls": f"http://{self.address}",
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": peers,
        }
        return [str(ETCD), *(f"--{name}={value}" for name, value in flags.items())]


class EtcdCluster(Cluster):
    def _make_nodes(self, size: int) -> list[Node]:
        members = [EtcdMember(self, f"etcd_{n}", port) for n, port in enumerate(free_ports(size))]
        for member, port in zip(members, free_ports(size), strict=True):
            member.peer_url = f"http://127.0.0.1:{port}"
        return [*members]


def make_source(make_cluster: MakeCluster, size: int) -> Cluster:
    return make_cluster(size, EtcdCluster if ETCD else Cluster, env=LONG_REQUEST_TIMEOUT).start()


def call(cluster: Cluster, path: str, body: dict[str, Any]) -> Any:
    """Calls etcd's API at the last member, also during a failover."""

    def attempt() -> Any:
        try:
            reply = cluster[-1].http.post(f"/v3/{path}", body)
        except Unreachable:
            return None
        return reply.ok() if reply.status < 500 else None

    return eventually(attempt, f"{path} is answered")


def text(data: bytes) -> str:
    return b64encode(data).decode()


def put(cluster: Cluster, key: bytes, value: bytes = b"value", lease: int = 0) -> int:
    done = call(cluster, "kv/put", {"key": text(key), "value": text(value), "lease": lease})
    return int(done["header"]["revision"])


def grant(cluster: Cluster, seconds: int) -> int:
    return int(call(cluster, "lease/grant", {"TTL": seconds})["ID"])


def content(cluster: Cluster) -> dict[bytes, tuple[str, int]]:
    """All keys with their values and leases."""
    items = call(cluster, "kv/range", EVERYTHING).get("kvs", [])
    return {b64decode(item["key"]): (item.get("value", ""), int(item.get("lease", 0))) for item in items}


def leases(cluster: Cluster) -> dict[int, int]:
    """All leases with their granted TTLs."""
    listed = [int(lease["ID"]) for lease in call(cluster, "lease/leases", {}).get("leases", [])]
    return {n: int(call(cluster, "lease/timetolive", {"ID": n}).get("grantedTTL", 0)) for n in listed}


def run_import(source: Cluster, target: Cluster, *options: str | Path) -> CommandResult:
    clusters = ("--from-etcd", source.endpoints, "--endpoints", target.endpoints)
    return raft_server("import", *clusters, f"--timeout={TIMEOUT}s", *options)


@contextmanager
def following(source: str, target: Cluster) -> Iterator[Process]:
    ends = ["--from-etcd", source, "--endpoints", target.endpoints]
    importer = Process([server_binary(), "import", "--follow", *ends], target.directory / "import.log")
    try:
        eventually(lambda: "Following etcd" in importer.output(), "the first copy is complete")
        yield importer
    finally:
        importer.kill()
        print(importer.output())


def test_a_copy_has_the_keys_and_the_leases(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()
    for first in range(0, 300, 100):
        puts = [
            {"request_put": {"key": text(b"app/%d" % n), "value": "MQ=="}} for n in range(first, first + 100)
        ]
        call(source, "kv/txn", {"success": puts})
    put(source, b"\xff\x00", bytes(range(256)))
    put(source, b"empty", b"")
    put(source, b"large", bytes(1 << 20))

    for key in (b"lock/c", b"lock/a", b"lock/b"):
        put(source, key, lease=grant(source, 600))
    grant(source, 900)

    done = run_import(source, target, "--prefix", "lock/")
    assert (done.code, done.out.partition(",")[0]) == (0, "Copied 3 keys and 3 leases"), done
    created = {item["key"]: item["created"] for item in target[0].http.get("/api/keys").ok()["items"]}
    assert created["lock/c"] < created["lock/a"] < created["lock/b"], "the lock has the same holder"
    assert len(created) == 3
    assert 10**9 < min(created.values()) < 10**14, "above etcd's revisions, and exact in Lua"

    assert 'such as "lock/a"' in run_import(source, target).one_line_error()
    assert "the same cluster" in run_import(target, target, "--replace").one_line_error()
    put(target, b"only here")
    put(target, b"\xfe only here")
    done = run_import(source, target, "--replace")
    assert (done.code, done.out.partition(",")[0]) == (0, "Copied 306 keys and 4 leases"), done
    assert "Deleted 2 keys that etcd lacks." in done.out
    assert content(target) == content(source)
    assert leases(target) == leases(source)


@pytest.mark.full
def test_keys_beyond_the_limits_are_named_before_any_write(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    for size in (1, 1000, 1001, 1 << 20):
        put(source, b"%d" % size, bytes(size), grant(source, 600))
    if ETCD:
        put(source, b"k" * 4097)
    for limit, named in [
        (["--max-value-bytes", "1000"], ['the value of "1048576" has', 'the value of "1001" has']),
        (["--max-store-mib", "1"], ["would have 2 MiB: raise --max-store-mib, which is 1"]),
        (["--max-keys", "3"], ["keys: raise --max-keys, which is 3"]),
    ]:
        target = make_cluster(1, arguments=limit).start()
        done = run_import(source, target)
        *found, last = done.err.splitlines()
        expected = ["has 4097 bytes", *named] if ETCD else named
        assert len(found) == len(expected), done
        assert all(part in line for part, line in zip(expected, found, strict=True)), done
        assert (done.code, last.endswith("Nothing was changed")) == (2, True)
        assert (content(target), leases(target)) == ({}, {})


@pytest.mark.full
def test_a_value_that_is_too_large_is_named_while_following(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1, arguments=["--max-value-bytes", "1000"]).start()
    with following(source.endpoints, target) as importer:
        put(source, b"big", bytes(1 << 20))
        assert importer.wait(TIMEOUT) == 2
        assert 'the value of "big" has 1048576 bytes: raise --max-value-bytes' in importer.output()


@pytest.mark.full
def test_it_follows_through_failovers_and_a_compaction(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 3)
    target = make_cluster(3).start()

    def become_equal() -> None:
        eventually(lambda: content(target) == content(source), "the cluster has etcd's keys")

    for key in (b"stays", b"goes", b"goes unseen"):
        put(source, key)
    revoked = grant(source, 600)
    put(source, b"revoked", lease=revoked)
    with following(source.endpoints, target) as importer:
        put(source, b"new", lease=grant(source, 600))
        call(source, "kv/deleterange", {"key": text(b"goes")})
        become_equal()

        source[0].kill()
        leader = target.wait_for_leader()
        leader.kill()
        for n in range(20):
            put(source, b"counter", b"%d" % n)
        call(source, "lease/revoke", {"ID": revoked})
        leader.start()
        become_equal()
        eventually(lambda: revoked not in leases(target), "the lease ends with its source")

        # The import loses its connection, and etcd compacts the changes that it misses.
        source[0].start().wait_healthy()
        importer.send(signal.SIGSTOP)
        source.kill_all()
        source.start()
        call(source, "kv/deleterange", {"key": text(b"goes unseen")})
        call(source, "kv/compaction", {"revision": put(source, b"stays", b"changed")})
        importer.send(signal.SIGCONT)
        become_equal()
        assert "Comparing all keys, because etcd has compacted" in importer.output()

        grant(source, 900)
        put(source, b"last")
        importer.send(signal.SIGTERM)
        assert importer.wait(TIMEOUT) == 0
        assert (content(target), leases(target)) == (content(source), leases(source))


@pytest.mark.full
def test_leases_last_as_long_as_in_etcd(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1).start()
    with following(source.endpoints, target):
        # The first copy can take longer than the TTL.
        lease = grant(source, 2)
        put(source, b"alive", lease=lease)

        def renew_and_list() -> Any:
            call(source, "lease/keepalive", {"ID": lease})
            return target[0].http.get("/api/keys").ok()["items"]

        first = eventually(renew_and_list, "the key is copied")
        end = time.monotonic() + 2.3
        while time.monotonic() < end:
            call(source, "lease/keepalive", {"ID": lease})
            time.sleep(0.2)
        assert target[0].http.get("/api/keys").ok()["items"] == first


@pytest.mark.full
def test_a_lease_that_the_cluster_lost_is_copied_again(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1).start()
    holder = grant(source, 600)
    put(source, b"lock/z", lease=holder)
    put(source, b"lock/a", lease=grant(source, 600))
    with following(source.endpoints, target) as importer:
        call(target, "lease/revoke", {"ID": holder})
        importer.send(signal.SIGINT)
        assert importer.wait(TIMEOUT) == 0
    assert content(target) == content(source)
    waiter, first = target[0].http.get("/api/keys").ok()["items"]
    assert first["created"] < waiter["created"]


@pytest.mark.skipif(ETCD is not None, reason="the source is one of our nodes")
@pytest.mark.full
def test_it_logs_in_over_tls(make_cluster: MakeCluster, tmp_path: Path) -> None:
    assert raft_server("certs", "node_0", "--dir", tmp_path / "certs").code == 0
    (tmp_path / "token").write_text(secret := "s" * 40)
    files = {"tls-ca": "certs/ca.crt", "tls-cert": "certs/node_0.crt", "tls-key": "certs/node_0.key"}
    arguments = [f"--{flag}={tmp_path / file}" for flag, file in {**files, "token-file": "token"}.items()]
    source = make_cluster(1, arguments=[*arguments, "--tls-mode=optional"])
    source.headers = {"authorization": f"Bearer {secret}"}
    put(source.start(), b"key")
    target = make_cluster(1).start()
    command = [
        "import",
        "--from-etcd",
        f"https://localhost:{source[0].port}",
        "--endpoints",
        target.endpoints,
    ]
    trusting = {"ETCDCTL_CACERT": str(tmp_path / "certs/ca.crt")}
    for options, env, said in [
        ([], {}, "give --cacert"),
        ([], trusting, "user name is empty: give --user"),
        (["--user", "root"], trusting, "--user needs a password"),
        (["--user", "root:" + "w" * 40], trusting, "authentication failed"),
    ]:
        assert said in raft_server(*command, *options, env=env).one_line_error()
    done = raft_server(*command, "--user", "root", env={**trusting, "ETCDCTL_PASSWORD": secret})
    assert (done.code, content(target)) == (0, content(source)), done


@pytest.mark.full
def test_the_advice_about_tls_names_the_options_for_etcd(make_cluster: MakeCluster, tmp_path: Path) -> None:
    source = make_cluster(1, kind=TlsCluster, arguments=["--tls-client-auth"])
    assert isinstance(source, TlsCluster)
    source[0].start()
    assert raft_server("certs", "other", "--dir", tmp_path / "other").code == 0

    def said(authority: Path) -> str:
        ends = ["--from-etcd", f"https://{source[0].address}", "--endpoints", source[0].address]
        return raft_server("import", *ends, "--cacert", authority, "--timeout", "150").err

    eventually(
        lambda: "give one (--cert and --key)" in said(source.certificates.authority), "it asks for one"
    )
    eventually(lambda: "etcd's authority in --cacert" in said(tmp_path / "other/ca.crt"), "it names the file")


@pytest.mark.parametrize(
    ("answer", "advice"),
    [
        (b"", "If it speaks TLS, use https://"),
        (b"HTTP/1.1 400 No\r\n\r\nCommonName of client sending a request against", "subject has no CN"),
    ],
)
@pytest.mark.full
def test_tls_errors_of_etcd_are_explained(answer: bytes, advice: str) -> None:
    class Etcd(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["content-length"]))
            self.wfile.write(answer)

    with HTTPServer(("127.0.0.1", 0), Etcd) as etcd:
        threading.Thread(target=etcd.serve_forever, args=[0.01]).start()
        address = f"127.0.0.1:{etcd.server_port}"
        done = raft_server("import", "--from-etcd", address, "--endpoints", address, "--timeout", "1000")
        etcd.shutdown()
    assert advice in done.err


@pytest.mark.parametrize(
    "answer", [b"", b"HTTP/1.0 400 No\r\n\r\nClient sent an HTTP request to an HTTPS server"]
)
def test_no_password_goes_in_clear_text_to_a_port_with_tls(answer: bytes) -> None:
    bodies = []

    class Etcd(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["content-length"])))
            self.wfile.write(answer)

    with HTTPServer(("127.0.0.1", 0), Etcd) as etcd:
        threading.Thread(target=etcd.serve_forever, args=[0.01]).start()
        address = f"127.0.0.1:{etcd.server_port}"
        options = [
            "--from-etcd",
            address,
            "--endpoints",
            address,
            "--user",
            "root:s3cret",
            "--timeout",
            "500",
        ]
        eventually(lambda: raft_server("import", *options).code != 0 and bodies, "a request has arrived")
        etcd.shutdown()
    assert not [body for body in bodies if b"s3cret" in body]


@pytest.mark.full
def test_a_cluster_with_tls_needs_its_ca(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1, kind=TlsCluster)
    assert isinstance(target, TlsCluster)
    target.start()
    command = ["import", "--from-etcd", source.endpoints, "--endpoints", target[0].address]
    said = raft_server(*command).one_line_error()
    assert "the cluster speaks TLS only" in said
    assert "RAFT_TLS_CA" in said
    assert raft_server(*command, env={"RAFT_TLS_CA": str(target.certificates.authority)}).code == 0


@pytest.mark.full
def test_an_etcd_that_does_not_respond_is_named() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    done = raft_server("import", "--from-etcd", address, "--endpoints", address, "--timeout", "100")
    assert (done.code, f"etcd at {address}: cannot connect" in done.err) == (3, True), done


@pytest.mark.full
def test_nothing_is_copied_if_the_revision_cannot_be_raised(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1, arguments=["--max-cluster-version=5"]).start()
    put(source, b"k", lease=grant(source, 600))
    assert "--no-revision-bump" in run_import(source, target).one_line_error()
    assert (content(target), leases(target)) == ({}, {})
    assert run_import(source, target, "--no-revision-bump").code == 0
    assert content(target) == content(source)


@pytest.mark.full
def test_a_user_is_ignored_if_etcd_has_no_authentication(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1).start()
    put(source, b"k")
    done = run_import(source, target, "--user", "a:b")
    assert (done.code, content(target)) == (0, content(source)), done


Request = dict[str, Any]


@contextmanager
def relay(source: Cluster, admits: Callable[[Request], bool]) -> Iterator[str]:
    """Forwards calls to etcd, except watches. Closes the connection of a range that it does not admit."""

    class Relay(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["content-length"])))
            if self.path == "/v3/watch" or (self.path == "/v3/kv/range" and not admits(request)):
                return
            body = json.dumps(call(source, self.path.removeprefix("/v3/"), request)).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.send_header("connection", "close")
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def loaded_keys(source: Cluster, request: Request) -> int:
    """The number of values that etcd loads for a range."""
    if request.get("count_only"):
        return 0
    bounds = {"key": request["key"], "range_end": request["range_end"], "count_only": True}
    count = int(call(source, "kv/range", bounds).get("count", 0))
    return count if "min_mod_revision" in request else min(count, int(request["limit"]))


@pytest.mark.parametrize("change", [b"other", b"app/0000", b"app/0500", b"app/1499"])
@pytest.mark.full
def test_pages_and_the_last_check_are_small(make_cluster: MakeCluster, change: bytes) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()
    for first in range(0, 1500, 100):
        puts = [{"request_put": {"key": text(b"app/%04d" % n)}} for n in range(first, first + 100)]
        call(source, "kv/txn", {"success": puts})
    loaded = []

    def admits(request: Request) -> bool:
        if "revision" in request:
            put(source, change)
        loaded.append(loaded_keys(source, request))
        return True

    with relay(source, admits) as address:
        ends = ["--from-etcd", address, "--endpoints", target.endpoints]
        done = raft_server("import", *ends, "--prefix=app/", f"--timeout={TIMEOUT}s")
    assert (done.code, len(content(target)), max(loaded)) == (0, 1500, 500), done
    assert ("the cluster lacks these changes" in done.err) == (change != b"other")


@pytest.mark.full
def test_a_page_that_fails_is_halved_down_to_one_key(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1).start()
    for n in range(6):
        put(source, b"%d" % n)
    with relay(source, lambda request: loaded_keys(source, request) == 0) as address:
        done = raft_server("import", "--from-etcd", address, "--endpoints", target.endpoints, "--timeout=2s")
    assert (done.code, "TLS" in done.err) == (3, False), done
    with relay(source, lambda request: loaded_keys(source, request) <= 1) as address:
        done = raft_server("import", "--from-etcd", address, "--endpoints", target.endpoints)
    assert (done.code, content(target)) == (0, content(source)), done


@pytest.mark.full
def test_following_fails_if_etcd_still_changes_at_its_end(make_cluster: MakeCluster) -> None:
    source = make_source(make_cluster, 1)
    target = make_cluster(1).start()
    with relay(source, lambda _: put(source, b"k") > 0) as address, following(address, target) as importer:
        importer.send(signal.SIGINT)
        assert importer.wait(TIMEOUT) == 3
        assert "the cluster lacks these changes: stop etcd's clients" in importer.output()

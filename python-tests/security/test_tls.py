"""TLS: authorization by certificate, and enabling TLS in a running cluster."""

import itertools
import json
import re
import socket
import ssl
import threading
import time
import urllib.request
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Http, MakeCluster, Unreachable, eventually
from raft_harness.cli import raft_server
from raft_harness.peer_messages import APPEND, STREAM, VOTE
from raft_harness.ports import free_ports
from raft_harness.process import Process, server_binary
from raft_harness.tls import Certificates, HttpsClient, TlsCluster, TlsNode
from raft_py import RaftClient, RaftError

pytestmark = pytest.mark.full

ROUTES = {
    "health": ("GET", "/health", None, {}),
    "read": ("GET", "/api/get/k", None, {}),
    "write": ("POST", "/api/set", {"key": "k", "value": 1}, {}),
    "vote": ("POST", "/api/vote", VOTE, {}),
    "append": ("POST", "/api/append_entries", APPEND, {}),
    "stream": ("GET", "/raft/stream", None, STREAM),
}
# The node's response status for each route, or None if the connection fails.
CLIENT = [200, 200, 200, 403, 403, 403]
MEMBER = [200, 200, 200, 200, 200, 101]
NOBODY = [None] * 6
CALLERS = {
    # caller: with and without --tls-client-auth
    "without TLS": ([400] * 6, [400] * 6),
    "anonymous": (CLIENT, NOBODY),
    "client": (CLIENT, CLIENT),
    "node_1": (MEMBER, MEMBER),
    "node_2": (CLIENT, CLIENT),
    "expired": (NOBODY, NOBODY),
    "node_1 of another authority": (NOBODY, NOBODY),
}


def answer(http: Http, route: str) -> int | None:
    method, path, body, headers = ROUTES[route]
    try:
        return http.request(method, path, body, headers).status
    except Unreachable:
        return None
    finally:
        http.close()


@pytest.mark.parametrize("client_auth", [False, True])
def test_permissions(make_cluster: MakeCluster, tmp_path: Path, client_auth: bool) -> None:
    arguments = ["--tls-client-auth"] if client_auth else []
    cluster = make_cluster(kind=TlsCluster, arguments=arguments).start()
    assert isinstance(cluster, TlsCluster)
    node, ours = cluster[0], cluster.certificates
    ours.expire()
    strangers = Certificates.make(tmp_path / "strangers", "node_1")
    time.sleep(1.1)  # until that certificate expires
    contexts = {
        "anonymous": ours.context(),
        "node_1 of another authority": strangers.context("node_1"),
    }
    contexts["node_1 of another authority"].load_verify_locations(ours.authority)
    found = {}
    for caller in CALLERS:
        if caller == "without TLS":
            speaker = Http(node.host, node.port)
        else:
            context = contexts.get(caller) or ours.context(caller)
            speaker = HttpsClient(node.host, node.port, context)
        found[caller] = [answer(speaker, route) for route in ROUTES]
    assert found == {caller: expected[client_auth] for caller, expected in CALLERS.items()}
    status = node.status()
    assert status["leader_id"] is not None
    assert node.why()["ok"]


def test_a_cluster_begins_to_use_tls_while_it_is_used(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(kind=TlsCluster)
    assert isinstance(cluster, TlsCluster)

    def restart_all(mode: str) -> None:
        for node in cluster:
            assert isinstance(node, TlsNode)
            if node.running:
                assert node.stop() == 0
            node.mode = mode
            node.start().wait_healthy()

    TlsNode.mode = "off"
    try:
        cluster.start()
    finally:
        TlsNode.mode = "required"
    written: dict[str, int] = {}
    failures: list[str] = []

    def write(name: str, ended: threading.Event) -> None:
        with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client:
            while not ended.is_set():
                try:
                    client.set(name, written.get(name, 0) + 1)
                except RaftError as error:
                    failures.append(f"{name}: {error!r}")
                written[name] = written.get(name, 0) + 1

    def writing(name: str) -> tuple[threading.Thread, threading.Event]:
        ended = threading.Event()
        thread = threading.Thread(target=write, args=(name, ended))
        thread.start()
        eventually(lambda: written.get(name, 0) > 10, f"{name} writes")
        return thread, ended

    plain, plain_ended = writing("plain")
    restart_all("optional")
    # Once all nodes accept TLS, the clients switch to it.
    monkeypatch.setenv("RAFT_TLS_CA", str(cluster.certificates.authority))
    secure, secure_ended = writing("secure")
    plain_ended.set()
    plain.join(TIMEOUT)
    restart_all("required")
    secure_ended.set()
    secure.join(TIMEOUT)
    assert not failures
    for name, count in written.items():
        assert cluster[0].http.get_key(name).ok()["value"] == count
    assert Http(cluster[0].host, cluster[0].port).get("/health").status == 400


def test_clients_use_the_scheme_of_each_endpoint(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster().start()
    env = {"RAFT_TLS_CA": str(Certificates.make(tmp_path / "certs", "node_0").authority)}
    endpoints = ",".join(f"http://{node.address}" for node in cluster)
    shown = raft_server("client", "--endpoints", endpoints, "status", env=env)
    assert (shown.code, shown.out.count("follower")) == (0, 2), shown
    (port,) = free_ports(1)
    options = ["--port", str(port), "--endpoints", f"http://{cluster[0].address}"]
    dashboard = Process([server_binary(), "dashboard", *options], tmp_path / "dashboard.log", env=env)
    try:
        eventually(lambda: "Ctrl-C" in dashboard.output(), "the dashboard is served")
        with urllib.request.urlopen(
            f"http://localhost:{port}/api/dashboard/events", timeout=TIMEOUT
        ) as events:
            frames = (json.loads(line[6:]) for line in events if line.startswith(b"data: "))
            reached = ([member["reach"] for member in frame["members"]] for frame in frames)
            assert any(members == ["up"] * 3 for members in itertools.islice(reached, 30))
    finally:
        dashboard.kill()


def test_new_certificates_are_used_without_a_restart(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=TlsCluster).start()
    assert isinstance(cluster, TlsCluster)
    node, certificates = cluster[0], cluster.certificates

    def shown() -> bytes | None:
        with HttpsClient(node.host, node.port, certificates.context()).connect() as connection:
            return connection.getpeercert(binary_form=True)  # type: ignore[attr-defined,no-any-return]

    def expiry() -> float:
        return node.metrics()["raft_certificate_expiry_timestamp_seconds"]

    before, end = shown(), expiry()
    assert node.http.get("/health").status == 200
    (certificates.directory / "node_0.key").write_text("half a key")
    time.sleep(1.1)
    assert shown() == before, "what cannot be used is left alone"
    eventually(lambda: node.metrics()["raft_certificate_failed"] == 1, "the metrics say so")
    assert "certificate" in [reason["code"] for reason in node.why()["reasons"]]
    Certificates.make(certificates.directory, "node_0", "node_1", "node_2")
    eventually(lambda: shown() != before, "the new certificate is shown")
    assert node.http.get("/health").status == 200, "connections stay"
    assert expiry() > end > time.time()
    assert node.metrics()["raft_certificate_failed"] == 0
    cluster.wait_for_leader().kill()
    cluster.wait_for_leader()
    eventually(lambda: cluster.alive[0].http.set_key("k", 1).status == 200, "the members speak as before")


def test_an_expired_certificate_resumes_no_session(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=TlsCluster, arguments=["--tls-client-auth"]).start()
    assert isinstance(cluster, TlsCluster)
    node = cluster[0]
    cluster.certificates.expire(seconds=3)
    context = cluster.certificates.context("expired")
    session: ssl.SSLSession | None = None

    def asks() -> bool:
        """Whether the node responds. The TLS session is resumed from the last response."""
        nonlocal session
        with socket.create_connection((node.host, node.port), TIMEOUT) as plain:
            secure = context.wrap_socket(plain, server_hostname=node.host, session=session)
            assert secure.session_reused == (session is not None)
            secure.sendall(b"GET /livez HTTP/1.1\r\nhost: h\r\n\r\n")
            try:
                answered = secure.recv(4096).startswith(b"HTTP/1.1 200 ")
            except OSError:
                return False
            session = secure.session
            return answered

    assert asks()
    assert asks(), "a session is resumed while the certificate is valid"
    time.sleep(4.1)  # until it expires
    assert not asks()


def test_a_ca_alone_does_not_enable_tls(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--tls-ca", "ca.crt"]).start()[0]
    assert "does not use TLS" in node.log_text()


def test_members_that_do_not_trust_each_other_say_so(make_cluster: MakeCluster, tmp_path: Path) -> None:
    names = [f"node_{n}" for n in range(4)]
    ours, theirs = (Certificates.make(tmp_path / name, *names) for name in ("ours", "theirs"))
    cluster = make_cluster(4)
    half_ours = ["--tls-ca", ours.authority, *theirs.options("node_3")[2:]]
    started_with: list[tuple[list[str | Path], str]] = [
        (ours.options("node_0"), ""),
        ([], "it speaks TLS only, and this node does not use TLS"),
        (theirs.options("node_2"), "the certificate of node_0 was signed by another authority"),
        (half_ours, "it does not accept the certificate that it was shown: another authority signed it"),
    ]
    for node, (options, _) in zip(cluster, started_with, strict=True):
        cluster.arguments = [str(option) for option in options]
        node.start()
    for node, (_, error) in list(zip(cluster, started_with, strict=True))[1:]:
        advised = re.compile(f"node_0 cannot be reached at .*: {error}.* certificates from the same")
        eventually(lambda: advised.search(node.log_text()), f"{node} says why")  # noqa: B023


def test_a_client_with_a_ca_is_not_told_to_give_up_tls(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1).start()[0]
    authority = str(Certificates.make(tmp_path / "certs", "node_0").authority)
    for endpoint in (node.address, f"https://{node.address}"):
        options = ["--endpoints", endpoint, "--tls-ca", authority, "--timeout", "2s"]
        refused = raft_server("client", "get", "k", *options)
        assert f"does not speak TLS, but the CA certificate {authority} was given" in refused.err
        assert "http://" not in refused.err


def test_a_client_with_a_ca_is_told_only_to_change_its_scheme(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, kind=TlsCluster).start()
    options = ["--endpoints", f"http://{cluster[0].address}", "--tls-ca", str(cluster.certificates.authority)]
    refused = raft_server("client", "get", "k", *options)
    assert "use https://" in refused.err
    assert "RAFT_TLS_CA" not in refused.err


def test_callers_without_tls_are_told_which_files_they_need(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1, kind=TlsCluster).start()[0]
    for command in (["get", "k"], ["set", "k", "v"], ["watch", "k"], ["status"], ["why"]):
        refused = raft_server("client", "--endpoints", node.address, *command)
        assert "CA certificate in RAFT_TLS_CA" in refused.out + refused.err, command
    with RaftClient([node.address]) as client, pytest.raises(RaftError, match="RAFT_TLS_CA") as raised:
        client.get("k")
    assert raised.value.code == "bad_request"

    (port,) = free_ports(1)
    options = ["--join", node.address, "--ephemeral"]
    joining = Process([server_binary(), "new", str(port), *options], tmp_path / "joining.log")
    try:
        eventually(lambda: "--tls-ca, --tls-cert and --tls-key" in joining.output(), "it names the options")
        assert "use https://" not in joining.output()
    finally:
        joining.kill()

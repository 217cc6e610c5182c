"""Access tokens: authorization at the leader and at a follower, and enabling tokens in a running cluster."""

import contextlib
import itertools
import subprocess
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    LONG_REQUEST_TIMEOUT,
    TIMEOUT,
    Cluster,
    Http,
    MakeCluster,
    Unreachable,
    eventually,
)
from raft_harness.cluster import JoiningNode, Node
from raft_harness.peer_messages import APPEND, STREAM, VOTE
from raft_harness.ports import free_ports
from raft_harness.process import server_binary
from raft_harness.tls import Certificates, HttpsClient, TlsCluster
from raft_harness.watch_stream import Watch
from raft_py import RaftClient, RaftError, Tls

ROOT = "the-first-token-of-all"
ADMIN = {"authorization": f"Bearer {ROOT}"}


def job_requests(queue: str) -> list[tuple[str, str, Any]]:
    claim = {"id": "1", "token": 1}
    bodies: list[tuple[str, dict[str, Any]]] = [
        ("put", {"values": [1]}),
        ("put", {"values": [1], "unique": "key"}),
        ("claim", {}),
        ("report", {**claim, "progress": 1}),
        ("ack", {**claim, "result": 1}),
        ("release", claim),
        ("cancel", {"id": "1", "running": True}),
        ("failed/all", {"retry": True}),
    ]
    return [("POST", f"/api/queues/{path}", {"queue": queue, **body}) for path, body in bodies]


# What a caller needs: nothing, a role, or to be the member that the request names.
ROUTES: dict[str, list[tuple[str, str, Any]]] = {
    "nothing": [
        ("GET", "/health", None),
        ("GET", "/livez", None),
        ("GET", "/multiplex", None),
        ("GET", "/readyz", None),
        ("GET", "/openapi.json", None),
        ("GET", "/", None),
        ("GET", "/dashboard/main.js", None),
    ],
    "read": [
        ("GET", "/api/get/app/k", None),
        ("GET", "/api/get?key=app/k", None),
        ("GET", "/api/get/app/k?consistency=stale", None),
        ("GET", "/api/raw/app/k", None),
        ("GET", "/api/raw?key=app/k", None),
        ("GET", "/api/state_machine?prefix=app/", None),
        ("GET", "/api/keys?prefix=app/", None),
        ("POST", "/api/txn", {"if": [], "then": [{"get": {"key": "app/k"}}]}),
        ("GET", "/api/leases", None),
        ("GET", "/api/leases/1", None),
        ("GET", "/api/status", None),
        ("GET", "/api/quota", None),
        ("GET", "/api/queues", None),
        ("GET", "/api/queues/jobs?queue=app", None),
        ("GET", "/api/queues/counts?queue=app", None),
        ("GET", "/api/queues/wait?queue=app", None),
        ("GET", "/api/queues/job?queue=app&id=1", None),
        ("GET", "/api/why", None),
        ("GET", "/api/history", None),
        ("GET", "/api/members", None),
        ("GET", "/metrics", None),
        ("GET", "/api/watch?prefix=app/", None),
        ("GET", "/api/dashboard/contents?prefix=app/", None),
        ("GET", "/api/dashboard/sizes?prefix=app/", None),
        ("GET", "/api/dashboard/leases", None),
        ("GET", "/api/dashboard/objects", None),
        ("GET", "/api/dashboard/permissions", None),
    ],
    "write": [
        ("POST", "/api/set", {"key": "app/k", "value": 1}),
        ("PUT", "/api/raw/app/k", b"1"),
        ("PUT", "/api/raw?key=app/k", b"1"),
        ("POST", "/api/increment", {"key": "app/n"}),
        ("POST", "/api/delete", {"key": "app/n"}),
        ("POST", "/api/txn", {"then": [{"get": {"key": "app/k"}}], "else": [{"delete": {"key": "app/k"}}]}),
        ("POST", "/api/txn", {"then": [{"txn": {"else": [{"set": {"key": "app/k", "value": 1}}]}}]}),
        ("POST", "/api/queues/failed", {"queue": "app", "id": "1", "revision": 1, "retry": True}),
        ("POST", "/api/queues/write", {"queue": "app", "put": [{"value": 1}], "claim": {"limit": 1}}),
        *job_requests("app"),
        ("POST", "/api/session", {}),
        ("POST", "/api/leases", {"ttl_ms": 600_000}),
        ("POST", "/api/leases/1/keep", None),
        ("POST", "/api/leases/keep", {"leases": [1]}),
        ("DELETE", "/api/leases/1", None),
    ],
    "read all": [
        ("POST", "/api/txn", {"if": [{"key": "other", "absent": True}], "then": []}),
        ("GET", "/api/get/other", None),
        ("GET", "/api/queues?prefix=other", None),
        ("GET", "/api/queues/jobs?queue=other", None),
        ("GET", "/api/queues/counts?queue=other", None),
        ("GET", "/api/queues/wait?queue=other", None),
        ("GET", "/api/queues/job?queue=other&id=1", None),
        ("GET", "/api/state_machine", None),
        ("GET", "/api/keys", None),
        ("GET", "/api/keys?prefix=ap", None),
        ("GET", "/api/watch", None),
    ],
    "write all": [
        ("POST", "/api/queues/failed", {"queue": "other", "id": "1", "revision": 1, "retry": False}),
        ("POST", "/api/queues/write", {"queue": "other"}),
        ("POST", "/api/queues/write", {"queue": "other", "claim": {"limit": 1}}),
        *job_requests("other"),
        ("POST", "/api/set", {"key": "other", "value": 1}),
        ("POST", "/api/delete", {"prefix": ""}),
        ("POST", "/api/txn", {"then": [{"set": {"key": "app/k", "value": 1}}, {"get": {"key": "b"}}]}),
    ],
    "backup": [("GET", "/api/backup", None), ("POST", "/api/inspect", {})],
    "tokens": [("GET", "/api/tokens", None), ("DELETE", "/api/tokens/nobody", None)],
    "admin": [
        ("GET", "/api/recording", None),
        ("POST", "/api/snapshot", {}),
        ("POST", "/api/repair", {"object": "it", "from": "nobody"}),
        ("POST", "/api/bump_revision", {"revision": 1}),
        ("POST", "/api/transfer", {"node_id": "nobody"}),
        ("POST", "/api/members", {"node_id": "nobody", "promote": True}),
        ("DELETE", "/api/members/nobody", None),
        ("DELETE", "/api/members?node_id=nobody", None),
        ("POST", "/api/tokens", {"name": "app", "role": "read"}),
        ("DELETE", "/api/tokens/admin", None),
    ],
    "member": [
        ("POST", "/api/vote", VOTE),
        ("POST", "/api/append_entries", APPEND),
        ("GET", "/raft/stream", None),
    ],
}
ALL = set(ROUTES)
# What each caller may do. The others get 401 without a valid token, and 403 with one.
CALLERS = {
    "anonymous": {"nothing"},
    "client certificate": {"nothing"},
    "certificate of another node": {"nothing"},
    "member": {"nothing", "member"},
    "reader": {"nothing", "read", "read all"},
    "reader with a certificate": {"nothing", "read", "read all"},
    "writer of app/": {"nothing", "read", "write"},
    "backup": {"nothing", "read", "read all", "backup"},
    "admin of app/": {"nothing", "read", "write", "tokens"},
    "admin": ALL - {"member"},
    "first token": ALL - {"member"},
    "revoked": {"nothing"},
    "token of another cluster": {"nothing"},
    "member of another cluster": set(),
    "expired certificate": set(),
}


def add_token(http: Http, name: str, role: str, *prefixes: str) -> dict[str, str]:
    """Creates a token, and returns the header for it."""
    body = {"name": name, "role": role, "prefixes": list(prefixes)}
    created = http.request("POST", "/api/tokens", body, ADMIN).ok()
    assert created["name"] == name
    assert created["role"] == role
    assert created["prefixes"] == list(prefixes)
    return {"authorization": f"Bearer {created['token']}"}


def statuses_of(http: Http, headers: dict[str, str]) -> dict[str, set[int | None]]:
    """The statuses of all responses to this caller."""
    found: dict[str, set[int | None]] = {}
    for need, requests in ROUTES.items():
        for method, path, body in requests:
            more = STREAM if path == "/raft/stream" else {}
            if isinstance(body, bytes):
                more = {"content-type": "application/octet-stream"}
            try:
                if path.startswith("/api/watch"):
                    status: int | None = first_status(http, path, headers)
                else:
                    status = http.request(method, path, body, {**more, **headers}).status
            except (Unreachable, OSError):
                status = None
            if status == 101:
                http.close()
            found.setdefault(need, set()).add(status)
    return found


def first_status(http: Http, path: str, headers: dict[str, str]) -> int:
    """The status of a streaming response."""
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    with http.connect() as connection:
        connection.sendall(f"GET {path} HTTP/1.1\r\nhost: localhost\r\n{lines}\r\n".encode())
        return int(connection.recv(100).split()[1])


def state(http: Http) -> Any:
    """All state that requests could change."""
    paths = ["/api/keys", "/api/leases", "/api/members", "/api/tokens"]
    state = [http.request("GET", path, None, ADMIN).ok() for path in paths]
    for lease in state[1]["leases"]:
        del lease["remaining_ms"]
    return state


@pytest.fixture
def secure(make_cluster: MakeCluster, tmp_path: Path) -> TlsCluster:
    """A cluster with certificates and tokens."""
    (tmp_path / "token").write_text(f"{ROOT}\n")
    arguments = ["--token-file", tmp_path / "token", *LONG_ELECTION_TIMEOUTS]
    cluster = make_cluster(kind=TlsCluster, arguments=arguments, env=LONG_REQUEST_TIMEOUT)
    assert isinstance(cluster, TlsCluster)
    cluster.headers = ADMIN
    return cluster.start()


def test_permissions(secure: TlsCluster, tmp_path: Path) -> None:
    ours = secure.certificates
    ours.expire()
    strangers = Certificates.make(tmp_path / "strangers", "node_1")
    foreign = strangers.context("node_1")
    foreign.load_verify_locations(ours.authority)
    leader = secure.wait_for_leader()
    leader.http.set_key("app/k", 0).ok()
    tokens = {
        "reader": add_token(leader.http, "reader", "read"),
        "writer of app/": add_token(leader.http, "writer", "write", "app/"),
        "backup": add_token(leader.http, "backup", "backup"),
        "admin of app/": add_token(leader.http, "boss", "admin", "app/"),
        "admin": add_token(leader.http, "admin", "admin"),
        "revoked": add_token(leader.http, "revoked", "admin"),
        "first token": ADMIN,
        "token of another cluster": {"authorization": f"Bearer {ROOT}2"},
    }
    tokens["reader with a certificate"] = tokens["reader"]
    leader.http.request("DELETE", "/api/tokens/revoked", None, ADMIN).ok()
    time.sleep(1.1)  # until the certificate expires
    certificates = {
        "client certificate": ours.context("client"),
        "reader with a certificate": ours.context("client"),
        "certificate of another node": ours.context("node_2"),
        "member": ours.context("node_1"),
        "member of another cluster": foreign,
        "expired certificate": ours.context("expired"),
    }
    node = secure[0]
    for caller, allowed in CALLERS.items():
        before = state(node.http)
        speaker = HttpsClient(node.host, node.port, certificates.get(caller) or ours.context())
        found = statuses_of(speaker, tokens.get(caller, {}))
        speaker.close()
        if not allowed:
            assert found == {need: {None} for need in ROUTES}, caller
        is_known = caller in tokens and caller not in ("revoked", "token of another cluster")
        for need, statuses in found.items():
            if not allowed:
                continue
            if need in allowed:
                assert not statuses & {None, 401, 403}, (caller, need, statuses)
            elif need == "member" or is_known:
                assert statuses == {403}, (caller, need, statuses)
            else:
                assert statuses == {401}, (caller, need, statuses)
        if "write" not in allowed:
            assert state(node.http) == before, caller


@pytest.mark.full
def test_a_revoked_token_has_no_effect_at_a_node_that_is_behind(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = with_tokens(make_cluster, tmp_path)
    follower = cluster.followers()[0]
    writer = add_token(cluster.wait_for_leader().http, "app", "write")
    follower.http.request("POST", "/api/set", {"key": "k", "value": 1}, writer).ok()
    watch = Watch(follower, headers=writer)
    first = watch.next()
    assert first is not None
    assert first.kind == "progress"
    cluster.wait_for_leader().http.request("DELETE", "/api/tokens/app", None, ADMIN).ok()
    # The next request comes at once, whatever the follower has applied.
    for method, path, body in [("POST", "/api/set", {"key": "k", "value": 2}), ("GET", "/api/get/k", None)]:
        reply = follower.http.request(method, path, body, writer)
        assert (reply.status, reply.code) == (401, "unauthorized")
    assert follower.http.get_key("k").ok()["value"] == 1
    last = [event for event in watch if event.kind == "disconnected"]
    assert last[0].data["code"] == "unauthorized"


@pytest.mark.full
def test_a_new_token_works_at_every_node_at_once(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = with_tokens(make_cluster, tmp_path)
    for n in range(20):
        token = add_token(cluster[n % 3].http, f"t{n}", "read")
        assert cluster[(n + 1) % 3].http.request("GET", "/api/get/k", None, token).status == 200


@pytest.mark.full
def test_tokens_outlive_snapshots_and_restarts(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = with_tokens(make_cluster, tmp_path)
    token = add_token(cluster[0].http, "app", "read")
    cluster[0].http.post("/api/snapshot", {}).ok()
    cluster.kill_all()
    cluster.start()
    assert cluster[1].http.request("GET", "/api/get/k", None, token).status == 200
    assert cluster[1].http.get("/api/tokens").ok()["tokens"][0]["name"] == "app"
    said = "".join(node.log.read_text() for node in cluster)
    secret = token["authorization"].split()[1]
    assert secret not in said
    assert ROOT not in said


@pytest.mark.full
def test_certificates_and_tokens_change_while_clients_work(secure: TlsCluster) -> None:
    tls = Tls(ca=secure.certificates.authority)
    tokens = [add_token(secure[0].http, f"client{n}", "write")["authorization"].split()[1] for n in range(3)]
    written = [0, 0, 0]
    failures: list[RaftError] = []
    ended = threading.Event()

    def write(n: int) -> None:
        with RaftClient(secure.endpoints.split(","), timeout=20, tls=tls, token=tokens[n]) as client:
            while not ended.is_set():
                try:
                    client.set(f"k{n}", written[n] + 1)
                except RaftError as error:
                    failures.append(error)
                    return
                written[n] += 1

    threads = [threading.Thread(target=write, args=(n,)) for n in range(3)]
    for thread in threads:
        thread.start()
    for round_ in range(3):
        before = min(written)
        Certificates.make(secure.certificates.directory, *(node.node_id for node in secure))
        for n in range(10):
            add_token(secure[n % 3].http, f"t{n}", "read")
            secure[(n + 1) % 3].http.request("DELETE", f"/api/tokens/t{n}", None, ADMIN).ok()
        time.sleep(1.1)  # until the nodes have seen the new files
        # A transfer is aborted after one election timeout.
        eventually(lambda n=round_: secure[n].http.post("/api/transfer", {}).ok(), "another node leads")
        eventually(lambda: min(written) > before + 10 or bool(failures), "all clients go on")  # noqa: B023
    ended.set()
    for thread in threads:
        thread.join(30)
    assert not failures
    assert [secure[0].http.get_key(f"k{n}").ok()["value"] for n in range(3)] == written


def with_tokens(make_cluster: MakeCluster, tmp_path: Path, *arguments: str) -> Cluster:
    (tmp_path / "token").write_text(f"{ROOT}\r\n")
    cluster = make_cluster(arguments=["--token-file", tmp_path / "token", *arguments])
    cluster.headers = ADMIN
    return cluster.start()


@pytest.mark.full
def test_members_need_the_same_file(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = with_tokens(make_cluster, tmp_path)
    plain = Http(cluster[0].host, cluster[0].port)
    for headers in [{}, ADMIN]:
        assert plain.request("GET", "/raft/stream", None, {**STREAM, **headers}).status == 403
        assert plain.request("POST", "/api/vote", VOTE, headers).status == 403
        assert plain.request("POST", "/api/append_entries", APPEND, headers).status == 403
    node = cluster[2]
    assert node.stop() == 0
    (tmp_path / "other").write_text("the-token-of-another-cluster")
    command = [*node.command(), "--token-file", str(tmp_path / "other")]
    assert subprocess.run(command, timeout=TIMEOUT, capture_output=True, check=False).returncode == 2


@pytest.mark.full
def test_a_mode_without_a_file_is_no_protection(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--token-mode", "required"]).start()[0]
    assert "anyone can use this node" in node.log_text()


@pytest.mark.parametrize("has_data", [False, True])
@pytest.mark.full
def test_a_member_without_the_file_is_reported(
    make_cluster: MakeCluster, tmp_path: Path, has_data: bool
) -> None:
    """The leader rejects its messages. If its data says that tokens are required, it rejects the leader's."""
    cluster = with_tokens(make_cluster, tmp_path)
    eventually(lambda: any("need an access token" in it.log_text() for it in cluster), "tokens are required")
    cluster.wait_settled()
    forgetful = cluster.followers()[0]
    forgetful.http.post("/api/snapshot", {}).ok()
    assert forgetful.stop() == 0
    if not has_data:
        forgetful.wipe()
    cluster.arguments = []
    forgetful.start()

    def missed() -> bool:
        expected = "cannot authenticate members" if has_data else "is connected but has not responded"
        reasons = [reason for node in cluster.others(forgetful) for reason in node.why()["reasons"]]
        return any(expected in reason["detail"] for reason in reasons)

    eventually(missed, "the leader misses it")
    eventually(
        lambda: "start all nodes with the same --token-file" in forgetful.log_text(), "its log says why"
    )


@pytest.mark.full
def test_a_node_with_the_file_can_join(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = with_tokens(make_cluster, tmp_path)
    joined = JoiningNode(cluster, "node_3", free_ports(1)[0])
    cluster.nodes.append(joined)
    joined.start().wait_healthy()
    assert {member["node_id"] for member in joined.http.get("/api/members").ok()["members"]} >= {"node_3"}


@pytest.mark.full
def test_a_node_with_the_file_replaces_a_member_through_a_follower(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    """Without TLS, a client sends its token only to the endpoints that it was given."""
    cluster = with_tokens(make_cluster, tmp_path)
    old, follower = cluster.followers()
    old.kill()
    new = JoiningNode(cluster, "node_3", free_ports(1)[0])
    new.command = lambda: [  # type: ignore[method-assign]
        *(server_binary(), new.node_id, str(new.port), *cluster.arguments),
        *("--join", follower.address, "--replace", old.node_id),
    ]
    cluster.nodes.append(new.start())
    roles = {node.node_id: "voter" for node in cluster.alive}
    eventually(lambda: follower.member_roles() == roles, "it replaces the dead member")


class Writer:
    """Writes a key repeatedly through all nodes, and retries writes that may have failed."""

    def __init__(self, cluster: Cluster, key: str, headers: Mapping[str, str]) -> None:
        self.speakers = itertools.cycle([Http(node.host, node.port) for node in cluster])
        self.key, self.headers = key, headers
        self.written, self.failure, self.ended = 0, "", False
        self.thread = threading.Thread(target=self.run)
        self.thread.start()
        eventually(lambda: self.written > 10, f"{key} is written")

    def run(self) -> None:
        while not self.ended and not self.failure:
            self.write(self.written + 1)

    def write(self, value: int) -> None:
        headers = {**self.headers, "idempotency-key": f"{self.key}-{value}"}
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(Unreachable):
                reply = next(self.speakers).set_key(self.key, value, headers)
                if reply.status == 200:
                    self.written = value
                    return
                if reply.status not in (429, 503, 504):
                    self.failure = reply.body.decode()
                    return
            time.sleep(0.02)
        self.failure = f"{value} could not be written"

    def end(self) -> None:
        self.ended = True
        self.thread.join(TIMEOUT)
        assert not self.failure


@pytest.mark.full
def test_a_cluster_begins_to_use_tokens_while_it_is_used(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT)
    cluster = make_cluster().start()

    def restart_all(mode: str) -> None:
        cluster.arguments = ["--token-file", str(tmp_path / "token"), "--token-mode", mode]
        for node in cluster:
            assert node.stop() == 0
            node.start().wait_healthy()

    without = Writer(cluster, "without", {})
    restart_all("optional")
    assert not cluster[0].http.request("GET", "/api/tokens", None, ADMIN).ok()["required"]
    token = Writer(cluster, "with", add_token(cluster[0].http, "app", "write"))
    without.end()
    cluster.headers = ADMIN
    restart_all("required")
    token.end()
    assert Http(cluster[0].host, cluster[0].port).get("/api/get/with").status == 401
    for writer in (without, token):
        assert cluster[1].http.get_key(writer.key).ok()["value"] == writer.written


@pytest.mark.full
def test_the_token_in_the_file_is_replaced_while_the_cluster_is_used(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    """As docs/operations/security.md says: first both tokens are in the file, then only the new one."""
    cluster = with_tokens(make_cluster, tmp_path)
    writer = Writer(cluster, "k", add_token(cluster[0].http, "app", "write"))
    new = "the-one-after-this"
    for text in (f"{ROOT}\n{new}\n", new):
        (tmp_path / "token").write_text(text)
        for node in cluster:
            assert node.stop() == 0
            node.start()
            eventually(lambda: ready(node), f"{node} has caught up")  # noqa: B023
    writer.end()
    caller = Http(cluster[0].host, cluster[0].port)
    for token, status in ((new, 200), (ROOT, 401)):
        headers = {"authorization": f"Bearer {token}"}
        assert caller.request("GET", "/api/get/k", None, headers).status == status


def ready(node: Node) -> bool:
    """Whether a rolling upgrade may continue with the next node."""
    try:
        return Http(node.host, node.port).get("/readyz").status == 200
    except Unreachable:
        return False

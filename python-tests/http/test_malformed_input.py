"""Malformed, oversized, slow and hostile input leaves the node running, serving and unchanged."""

import contextlib
import json
import os
import random
import resource
import socket
import time
from collections.abc import Iterator
from typing import Any

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    TIMEOUT,
    Cluster,
    Http,
    Node,
    Unreachable,
    eventually,
    peer_messages,
)
from raft_harness.raw_sockets import send_raw, send_slowly, status_of
from raft_harness.tiers import full

JSON = {"content-type": "application/json"}
CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS


@pytest.fixture(params=[full("leader"), "follower"])
def target(request: pytest.FixtureRequest, shared_cluster: Cluster) -> Iterator[Node]:
    """A node that receives bad input. Afterwards, its state must be unchanged."""
    shared_cluster[0].http.set_key("precious", {"state": "unchanged"}).ok()
    before = shared_cluster.assert_stores_equal()
    leader = shared_cluster.wait_for_leader()
    node = leader if request.param == "leader" else shared_cluster.others(leader)[0]
    process, term = node.process, leader.status()["term"]
    index = {one.node_id: one.status()["last_log_index"] for one in shared_cluster}
    yield node
    assert node.process is process
    assert node.running, "the node is up"
    after = shared_cluster.assert_stores_equal()
    assert after == before, "its state is unchanged"
    assert {one.node_id: one.status()["last_log_index"] for one in shared_cluster} == index, "and its log"
    now = shared_cluster.wait_for_leader()
    assert (now, now.status()["term"]) == (leader, term), "nobody had to elect a leader"
    assert node.http.get_key("precious").ok()["value"] == {"state": "unchanged"}
    node.http.set_key("serving", random.random()).ok()
    assert "panicked" not in node.log_text()


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{",
        b"nonsense",
        b'{"key": "precious", "value": }',
        b'{"key": "precious", "value": 1',
        b'{"key": "precious", "value": 1} x',
        b'{"key": "precious", "value": 01}',
        b'{"key": "precious", "value": NaN}',
        b"{'key': 'precious', 'value': 1}",
        b'{"key": "precious", "value": "\xff"}',
        b'{"key": "precious", "value": "\\ud800"}',
        b"\x00" * 100,
        b"[" * 100_000,
        b'{"key": "precious", "value": ' + b"[" * 50_000 + b"]" * 50_000 + b"}",
    ],
    ids=lambda b: repr(b[:40]),
)
@pytest.mark.full
def test_bad_json(target: Node, body: bytes) -> None:
    reply = target.http.request("POST", "/api/set", body, JSON)
    assert (reply.status, reply.code) == (400, "bad_request")
    assert reply.json()["detail"]


@pytest.mark.parametrize(
    "body",
    [
        [],
        "precious",
        1,
        None,
        {},
        {"key": "precious"},
        {"value": 1},
        {"key": 1, "value": 1},
        {"key": None, "value": 1},
        {"key": ["precious"], "value": 1},
        {"key": "", "value": 1},
        {"key": "precious", "value": 1, "extra": 1},
        {"Key": "precious", "value": 1},
    ],
    ids=json.dumps,
)
@pytest.mark.full
def test_wrong_types_missing_and_unknown_fields(target: Node, body: Any) -> None:
    for path in ["/api/set", "/api/delete"]:
        if path == "/api/delete" and body == {"key": "precious"}:
            continue
        reply = target.http.post(path, json.dumps(body).encode(), JSON)
        assert (reply.status, reply.code) == (400, "bad_request"), (path, body)


@pytest.mark.full
def test_a_field_given_twice(target: Node) -> None:
    reply = target.http.post("/api/set", b'{"key":"precious","value":1,"value":2}', JSON)
    assert (reply.status, reply.code) == (400, "bad_request")


def test_keys_and_values_over_their_limits(target: Node) -> None:
    for key in ["k" * 4097, "é" * 2049, "k" * 1_000_000]:
        reply = target.http.set_key(key, 1)
        assert (reply.status, reply.code) == (413, "too_large")
    reply = target.http.get_key("k" * 4097)
    assert (reply.status, reply.code) == (413, "too_large")
    for size in [3 << 19, 3 << 20]:
        reply = target.http.set_key("precious", "x" * size)
        assert (reply.status, reply.code) == (413, "too_large")


@pytest.mark.full
def test_a_body_announced_far_too_large(target: Node) -> None:
    head = b"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n"
    answer = send_raw(target, head + b"content-length: 1000000000000\r\n\r\n{")
    assert status_of(answer) == 413
    assert status_of(send_raw(target, head + b"content-length: 99999999999999999999999\r\n\r\n{")) == 400
    assert status_of(send_raw(target, head + b"content-length: -1\r\n\r\n{")) == 400


def test_a_chunked_body_without_end(target: Node) -> None:
    head = b"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n"
    head += b"transfer-encoding: chunked\r\n\r\n"
    chunk = b"10000\r\n" + b"x" * 0x10000 + b"\r\n"
    answer = send_raw(target, [head, *[chunk] * 64])
    assert status_of(answer) in (413, None)


@pytest.mark.parametrize("method", ["PUT", "DELETE", "PATCH", "GET", "NONSENSE"])
@pytest.mark.full
def test_wrong_methods(target: Node, method: str) -> None:
    paths = (
        ["/api/set", "/api/delete", "/api/vote"] if method != "PUT" else ["/api/set", "/api/get/x", "/health"]
    )
    for path in paths:
        reply = target.http.request(method, path, b"{}", JSON)
        assert (reply.status, reply.code) == (405, "method_not_allowed"), path
        assert reply.headers["allow"]


@pytest.mark.full
def test_unknown_paths(target: Node) -> None:
    for path in ["/nothing", "/api", "/api/", "/api/set/", "/api/../etc/passwd", "//", "/%00"]:
        reply = target.http.get(path)
        assert (reply.status, reply.code) == (404, "not_found"), path


@pytest.mark.parametrize(
    "kind", ["text/plain", "application/x-www-form-urlencoded", "", "application/jsonx", "é"]
)
@pytest.mark.full
def test_wrong_content_types(target: Node, kind: str) -> None:
    body = b'{"key":"precious","value":1}'
    head = f"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-type: {kind}\r\ncontent-length: {len(body)}\r\n\r\n"
    answer = send_raw(target, head.encode() + body)
    assert status_of(answer) == 415
    assert b"unsupported_media_type" in answer


@pytest.mark.full
def test_no_content_type(target: Node) -> None:
    body = b'{"key":"precious","value":1}'
    answer = send_raw(
        target, f"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-length: {len(body)}\r\n\r\n".encode() + body
    )
    assert status_of(answer) == 415


@pytest.mark.full
def test_a_truncated_body(target: Node) -> None:
    head = (
        b"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 28\r\n\r\n"
    )
    for length in [0, 1, 27]:
        body = b'{"key":"precious","value":1}'[:length]
        answer = send_raw(target, head + body, close_write=True)
        assert status_of(answer) == 400
        assert_refused(answer)
        with target.http.connect() as sock:
            sock.sendall(head + body)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")  # a reset


@pytest.mark.parametrize(
    "data",
    [
        b"\r\n" * 1000,
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET /health HTTP/1.1\r\nno colon here\r\n\r\n",
        b"GET /health HTTP/1.1\r\nx: " + b"a" * 1_000_000 + b"\r\n\r\n",
        b"GET /" + b"a" * 1_000_000 + b" HTTP/1.1\r\n\r\n",
        b"GET /health HTTP/1.1\r\n" + b"x: y\r\n" * 10_000 + b"\r\n",
        b"POST /api/set HTTP/1.1\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n{}",
        b"POST /api/set HTTP/1.1\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\nGET /",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\0" * 500,
        b"GET /api/get/%zz HTTP/1.1\r\nhost: x\r\n\r\n",
        b"GET /api/get/%ff HTTP/1.1\r\nhost: x\r\n\r\n",
    ],
    ids=lambda d: repr(d[:40]),
)
def test_what_is_not_http(target: Node, data: bytes) -> None:
    # A client that closes after a complete request counts as disconnected.
    answer = send_raw(target, data, close_write=not data.endswith(b"\r\n\r\n"))
    # A client that is still sending when it is rejected may see a reset before the response.
    if answer or len(data) < 1000:
        assert_refused(answer)


def assert_refused(answer: bytes) -> None:
    """The response is a problem with a code and a reason, like every other error."""
    assert 400 <= (status_of(answer) or 0) < 500, answer[:300]
    head, _, body = answer.partition(b"\r\n\r\n")
    assert b"content-type: application/problem+json" in head
    problem = json.loads(body)
    assert problem["status"] == status_of(answer)
    assert problem["code"]
    assert problem["detail"]


@pytest.mark.full
def test_random_bytes(target: Node) -> None:
    chance = random.Random(8)
    for _ in range(200):
        assert_refused(send_raw(target, chance.randbytes(chance.randrange(1, 5000)), close_write=True))


def stream_head(target: Node, **other: str) -> bytes:
    """A request to open a peer stream. The arguments override the fields of a valid one."""
    caller = target.cluster.others(target)[0].node_id
    level = peer_messages.STREAM["raft-level"]
    headers = {"version": "3", "level": level, "node": caller, "to": target.node_id, "incarnation": "7"}
    headers.update(other)
    lines = ["GET /raft/stream HTTP/1.1", "host: x", "connection: upgrade", "upgrade: raft"]
    lines += [f"raft-{name}: {value}" for name, value in headers.items() if value]
    return "\r\n".join([*lines, "", ""]).encode()


@pytest.mark.parametrize(
    ("other", "status"),
    [
        ({"version": ""}, 400),
        ({"version": "1"}, 400),
        ({"level": "1"}, 400),
        ({"incarnation": ""}, 400),
        ({"incarnation": "x" * 100}, 400),
        ({"node": "(the node itself)"}, 403),
        ({"node": ""}, 400),
        ({"to": "node_9"}, 403),
    ],
    ids=str,
)
@pytest.mark.full
def test_a_stream_that_is_not_granted(target: Node, other: dict[str, str], status: int) -> None:
    if other.get("node"):
        other = {"node": target.node_id}
    answer = send_raw(target, stream_head(target, **other))
    assert status_of(answer) == status
    assert_refused(answer)


@pytest.mark.full
def test_messages_of_a_non_member_are_ignored(target: Node) -> None:
    """The sender may belong to a later configuration. Until the log says so, its messages have no effect."""
    before = target.status()
    assert status_of(send_raw(target, stream_head(target, node="stranger"), wait=5)) == 101
    after = target.status()
    assert [after[name] for name in ("term", "leader_id", "members")] == [
        before[name] for name in ("term", "leader_id", "members")
    ]


@pytest.mark.full
def test_random_bytes_after_the_upgrade(target: Node) -> None:
    """On an accepted stream, only the stream is closed."""
    chance = random.Random(9)
    frames = [chance.randbytes(chance.randrange(1, 3000)) for _ in range(30)]
    frames += [b"\xff" * 100, b"\0" * 100_000, b"\x7f\xff\xff\xff" + b"x" * 100]
    frames += [
        length.to_bytes(4, order) + b"x" * 64
        for length in (0, 64, 2**31, 2**32 - 1)
        for order in ("big", "little")
    ]
    for frame in frames:
        with target.http.connect() as sock:
            sock.settimeout(TIMEOUT)
            sock.sendall(stream_head(target))
            assert status_of(sock.recv(65536)) == 101, "it is granted, as to a member"
            with contextlib.suppress(OSError):
                sock.sendall(frame)
                sock.shutdown(socket.SHUT_WR)
                assert sock.recv(65536) == b""


@pytest.mark.parametrize("header", [b"X-Forwarded-For: ::1", b"Forwarded: for=unknown", b"Via: 1.1 proxy"])
@pytest.mark.full
def test_a_proxied_connection_is_not_multiplexed(target: Node, header: bytes) -> None:
    """The proxy could not apply its path rules to the calls."""
    with target.http.connect() as sock:
        head = b"GET /multiplex HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: raft-frames\r\n"
        sock.sendall(head + header + b"\r\n\r\n")
        assert status_of(sock.recv(65536)) == 200


@pytest.mark.parametrize("protocol", ["raft-frames", "raft-http2"])
def test_a_health_check_does_not_open_the_other_paths(target: Node, protocol: str) -> None:
    """A proxy may publish only that path."""
    headers = f"host: x\r\nconnection: upgrade\r\nupgrade: {protocol}\r\n"
    for path, status in [("/livez", 200), ("/readyz", 200), ("/health", 200), ("/multiplex", 101)]:
        with target.http.connect() as sock:
            sock.sendall(f"GET {path} HTTP/1.1\r\n{headers}\r\n".encode())
            assert status_of(sock.recv(65536)) == status, path


@pytest.mark.full
def test_random_bytes_instead_of_calls(target: Node) -> None:
    """Only the connection is closed."""
    head = b"GET /multiplex HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: raft-frames\r\n\r\n"
    chance = random.Random(10)
    frames = [chance.randbytes(chance.randrange(1, 3000)) for _ in range(30)]
    # A length, a call id, and an invalid call.
    frames += [
        length.to_bytes(4, "little") + bytes(8) + filling * 64
        for length in (0, 1, 64, 2**16 + 1, 2**32 - 1)
        for filling in (b"\0", b"\x03", b"\xff")
    ]
    for frame in frames:
        with target.http.connect() as sock:
            sock.settimeout(TIMEOUT)
            sock.sendall(head)
            assert status_of(sock.recv(65536)) == 101
            with contextlib.suppress(OSError):
                sock.sendall(frame)
                sock.shutdown(socket.SHUT_WR)
                assert sock.recv(65536) == b""
    assert target.http.get("/health").status == 200


@pytest.mark.full
def test_a_header_sent_one_byte_a_second(target: Node) -> None:
    """Many at a time. All are rejected with an error message, and other clients are not delayed."""
    socks = [target.http.connect() for _ in range(20)]
    data = b"GET /health HTTP/1.1\r\nhost: x\r\nx-slow: " + b"a" * 200 + b"\r\n\r\n"
    answers: dict[socket.socket, bytes] = {}
    began = time.monotonic()
    served_meanwhile = 0
    for n in range(len(data)):
        for sock in socks:
            if sock not in answers and (answer := trickle(sock, data[n : n + 1])) is not None:
                answers[sock] = answer
        assert target.http.get("/health").status == 200
        served_meanwhile += not answers
        if len(answers) == len(socks) or time.monotonic() - began > 40:
            break
        time.sleep(max(0.0, began + n + 1 - time.monotonic()))
    for sock in socks:
        sock.close()
    assert len(answers) == len(socks), f"{len(answers)} of {len(socks)} were turned away within 40 s"
    assert served_meanwhile > 1
    for answer in answers.values():
        assert status_of(answer) == 408
        assert_refused(answer)


def trickle(sock: socket.socket, byte: bytes) -> bytes | None:
    """Sends a byte. Returns the server's response, or None if it waits for more."""
    sock.setblocking(False)
    try:
        sock.send(byte)
        return sock.recv(4096)
    except BlockingIOError:
        return None
    except OSError:
        return b""


@pytest.mark.full
def test_a_body_sent_slowly(shared_cluster: Cluster) -> None:
    node = shared_cluster[0]
    with node.http.connect() as sock:
        head = b"POST /api/set HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n"
        sock.sendall(head + b"content-length: 999\r\n\r\n")
        took = send_slowly(sock, b"x" * 900, 1.0, most=3.0)
    assert took >= 1
    assert node.is_healthy()


@pytest.mark.deadline(180)
@pytest.mark.long
def test_ten_thousand_idle_connections(shared_cluster: Cluster) -> None:
    """They stay open for as long as it may take to open them all. New requests are served throughout."""
    count = 10_000
    health = b"GET /health HTTP/1.1\r\nhost: x\r\n"
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count + 500:
        pytest.skip(f"this machine allows a process {hard} open files: not enough for {count} connections")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    leader = shared_cluster.wait_for_leader()
    process, term = leader.process, leader.status()["term"]
    shared_cluster[0].http.set_key("precious", {"state": "unchanged"}).ok()
    idle: list[socket.socket] = []
    try:
        for n in range(count):
            sock = leader.http.connect()
            sock.sendall(health if n % 10 == 0 else health + b"\r\n")  # every tenth never ends
            if n % 10:
                assert sock.recv(4096).startswith(b"HTTP/1.1 200"), "after it, it may be idle for 75 s"
            idle.append(sock)
            if n % 2000 == 0:
                Http(leader.host, leader.port).set_key("idle", n).ok()
        eventually(lambda: open_files(leader) > 0.9 * count, "it holds them", 4)
        for node in shared_cluster:
            Http(node.host, node.port).set_key("idle", node.node_id).ok()
            assert Http(node.host, node.port).get_key("idle").ok()["value"] == node.node_id
    finally:
        for sock in idle:
            sock.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert leader.status()["term"] == term
    assert leader.process is process
    store = shared_cluster.assert_stores_equal()
    assert (store["precious"], store["idle"]) == ({"state": "unchanged"}, shared_cluster[-1].node_id)
    assert open_files(leader) < 1000 or eventually(
        lambda: open_files(leader) < 1000, "they are closed again", 30
    )


def open_files(node: Node) -> int:
    assert node.process is not None
    return len(os.listdir(f"/proc/{node.process.pid}/fd"))  # noqa: PTH208


VOTE = {**peer_messages.VOTE, "term": 1, "candidate_id": "node_0"}
APPEND = {**peer_messages.APPEND, "term": 1, "leader_id": "node_0"}


@pytest.mark.parametrize("term", [2**64 - 1, 2**63, 2**62 + 1, 10**9])
@pytest.mark.full
def test_a_vote_with_a_huge_term_from_a_non_member(target: Node, term: int) -> None:
    reply = target.http.post("/api/vote", {**VOTE, "candidate_id": "stranger", "term": term})
    assert (reply.status, reply.code) in [(403, "forbidden"), (400, "bad_request")]
    reply = target.http.post("/api/append_entries", {**APPEND, "leader_id": "stranger", "term": term})
    assert (reply.status, reply.code) in [(403, "forbidden"), (400, "bad_request")]


@pytest.mark.parametrize("term", [2**64 - 1, 2**64, -1, 1.5, "1", None])
@pytest.mark.full
def test_terms_that_no_member_sends(target: Node, term: Any) -> None:
    """A member's name can be spoofed, but a term that no election could have reached is still rejected."""
    for path, body in [("/api/vote", VOTE), ("/api/append_entries", APPEND)]:
        reply = target.http.post(path, {**body, "term": term})
        assert reply.status in (400, 403), (path, reply.body)


def test_bad_peer_calls(target: Node) -> None:
    bad: list[tuple[str, Any]] = [
        ("/api/vote", {}),
        ("/api/vote", {**VOTE, "extra": 1}),
        ("/api/vote", {**VOTE, "candidate_id": ""}),
        ("/api/vote", {**VOTE, "last_log_index": -1}),
        ("/api/append_entries", {}),
        ("/api/append_entries", {**APPEND, "entries": "x"}),
        ("/api/append_entries", {**APPEND, "entries": [{"nonsense": 1}]}),
        ("/api/append_entries", {**APPEND, "prev_log_index": 2**64 - 1}),
    ]
    for path, body in bad:
        reply = target.http.post(path, body)
        assert (reply.status, reply.code) == (400, "bad_request"), (path, body, reply.body)


@pytest.mark.full
def test_stale_peer_calls_change_nothing(target: Node) -> None:
    """A vote request and entries from an old term, with a member's name, are rejected as in Figure 2."""
    term = target.status()["term"]
    other = target.cluster.others(target)[0].node_id
    vote = target.http.post("/api/vote", {**VOTE, "candidate_id": other, "term": 0}).ok()
    assert vote == {"term": term, "vote_granted": False}
    append = target.http.post("/api/append_entries", {**APPEND, "leader_id": other, "term": 0}).ok()
    assert (append["term"], append["success"]) == (term, False)


@pytest.mark.full
def test_pipelined_requests(target: Node) -> None:
    """Pipelined requests get their responses in order."""
    with target.http.connect() as sock:
        sock.settimeout(TIMEOUT)
        sock.sendall(b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n" * 100)
        answer = b""
        while answer.count(b"HTTP/1.1 200") < 100:
            chunk = sock.recv(65536)
            assert chunk, answer[-500:]
            answer += chunk


@pytest.mark.full
def test_connection_churn(target: Node) -> None:
    for _ in range(500):
        with contextlib.suppress(Unreachable, OSError):
            target.http.connect().close()
    assert target.http.get("/health").status == 200

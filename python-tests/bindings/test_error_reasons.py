"""HTTP, Python, C and the CLI, which is the Rust client, give the same code and reason for an error."""

import ctypes
import json
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any, NamedTuple

import pytest
from raft_harness import TIMEOUT, Http, MakeCluster, Response, eventually
from raft_harness.c_header import constants
from raft_harness.c_toolchain import prefix
from raft_harness.cli import run_client
from raft_harness.libraft import Event, Library
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.proxy import ThrottlingProxy
from raft_harness.python_binding import solo
from raft_harness.releases import previous_server
from raft_py import RaftClient, RaftError, RaftNode

Error = tuple[str, str | None]
LIMITS = {"max_keys": 1, "max_value_bytes": 100}
OVERSIZED = "x" * 200
FUTURE_REVISION = ("bad_request", "future_revision")


class Caller(NamedTuple):
    """The calls of one interface. Each must fail, and returns its code and reason."""

    set: Callable[[str, str], Error]
    add_member: Callable[[str, str], Error]


class SessionLossProxy(ThrottlingProxy):
    """Opens each session under another name, so that the node does not know the client's."""

    def __init__(self, target: int) -> None:
        super().__init__(target, float("inf"))

    def _changed(self, request: bytes) -> bytes:
        return re.sub(rb'(\{"client":").', rb"\1Z", request)


def http_error(response: Response) -> Error:
    return response.json()["code"], response.json().get("reason")


def python_error(call: Callable[..., object], *arguments: object) -> Error:
    with pytest.raises(RaftError) as raised:
        call(*arguments)
    return raised.value.code, raised.value.reason


def cli_error(address: str, *arguments: str) -> Error:
    error = json.loads(run_client(address, *arguments, "--output", "json").one_line_error())
    assert error["error"]
    return error["code"], error["reason"]


def c_error(raft: Library, status: int) -> Error:
    reason = ctypes.string_at(raft.raft_last_error_reason()).decode()
    return ctypes.string_at(raft.raft_status_name(status)).decode(), reason or None


def python_caller(store: RaftNode | RaftClient) -> Caller:
    return Caller(lambda *it: python_error(store.set, *it), lambda *it: python_error(store.add_member, *it))


def c_caller(raft: Library, client: int) -> Caller:
    def set_text(key: str, text: str) -> Error:
        return c_error(raft, raft.raft_client_set_text(client, key.encode(), text.encode(), 60_000, None))

    def add_member(name: str, address: str) -> Error:
        status = raft.raft_client_add_member(client, name.encode(), address.encode(), False, 60_000)
        return c_error(raft, status)

    return Caller(set_text, add_member)


@contextmanager
def clients(port: int) -> Iterator[list[Caller]]:
    """Yields a client in Python, in C and in the CLI."""
    address = f"127.0.0.1:{port}"
    raft = Library(prefix().library)
    with ExitStack() as stack:
        python = stack.enter_context(RaftClient([address], timeout=TIMEOUT))
        client = raft.client(port)
        stack.callback(raft.raft_client_free, client)
        cli = Caller(
            lambda *it: cli_error(address, "set", *it), lambda *it: cli_error(address, "members", "add", *it)
        )
        yield [python_caller(python), c_caller(raft, client), cli]


def check_reasons(port: int, embedded: list[Caller]) -> None:
    """Provokes the errors of a single node with `LIMITS`."""
    learner = f"127.0.0.1:{free_ports(1)[0]}"
    with closing(Http("127.0.0.1", port)) as http, clients(port) as remote:
        http.set_key("first", 1).ok()
        plain = Caller(
            lambda *it: http_error(http.set_key(*it)),
            lambda name, address: http_error(
                http.post("/api/members", {"node_id": name, "address": address})
            ),
        )
        for caller in (plain, *remote, *embedded):
            assert caller.set("second", "x") == ("too_large", "store_full")
            assert caller.set("first", OVERSIZED) == ("too_large", None)
            assert caller.add_member("b", learner) == ("conflict", "started_as_single")
        session = {"Idempotency-Key": "unknown", "Idempotency-Sequence": "1"}
        assert http_error(http.set_key("first", 2, session)) == ("conflict", "session_expired")
    with SessionLossProxy(port) as proxy, clients(proxy.port) as remote:
        for caller in remote:
            assert caller.set("first", "x") == ("conflict", "session_expired")


def test_all_interfaces_give_the_same_reasons() -> None:
    with solo(**LIMITS) as node:
        check_reasons(node.port, [python_caller(node)])


@pytest.mark.long
@pytest.mark.deadline(4000)
def test_a_node_of_the_previous_release_gives_the_same_reasons(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, arguments=["--max-keys", "1", "--max-value-bytes", "100"])
    cluster[0].binary = previous_server()
    check_reasons(cluster.start()[0].port, [])
    with RaftClient([cluster[0].address], timeout=TIMEOUT) as client:
        assert client.get("missing") is None
        assert python_error(lambda: next(iter(client.watch("k", since=10**6)))) == FUTURE_REVISION


class Broken:
    def apply(self, _: object) -> None:
        raise OSError("the object fails")

    def query(self, query: object) -> None:
        pass


@pytest.mark.full
@pytest.mark.parametrize(
    ("settings", "call", "expected"),
    [
        ({"max_cluster_version": 1}, lambda store: store.increment("n"), ("conflict", "level_too_low")),
        ({}, lambda store: store.remove_member("other"), ("conflict", "no_such_member")),
        ({}, lambda store: store.remove_member("solo"), ("conflict", "last_voter")),
        ({}, lambda store: next(iter(store.watch("k", since=10**6))), FUTURE_REVISION),
    ],
)
def test_a_node_and_its_client_agree(settings: Any, call: Callable[[Any], object], expected: Error) -> None:
    with solo(**settings) as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        assert python_error(call, node) == python_error(call, client) == expected


@pytest.mark.full
def test_a_node_and_its_client_agree_on_a_halted_object() -> None:
    with solo(state_machine=Broken()) as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        with pytest.raises(RaftError):
            node.propose(1)
        for store in (node, client):
            assert (
                python_error(store.propose, 2) == python_error(store.query, 2) == ("failed", "object_halted")
            )


@pytest.mark.full
def test_an_event_of_a_queue_has_its_reason() -> None:
    raft = Library(prefix().library)
    with solo(**LIMITS) as node, ExitStack() as stack:
        node.set("first", 1)
        client = raft.client(node.port)
        stack.callback(raft.raft_client_free, client)
        queue = raft.made("raft_client_queue", client)
        stack.callback(raft.raft_queue_free, queue)
        event = Event(size=ctypes.sizeof(Event))
        raft.ok("raft_queue_set", queue, b"second", constants("raft_kind")["RAFT_KIND_BYTES"], b"x", 1, None)
        eventually(lambda: raft.raft_queue_next(queue, ctypes.addressof(event)), "the event arrives")
        assert c_error(raft, event.status) == ("too_large", "store_full")


def test_the_reference_lists_all_reasons() -> None:
    def names(path: str, pattern: str) -> set[str]:
        return set(re.findall(pattern, (REPOSITORY / path).read_text(), re.MULTILINE))

    reasons = names("raft-common/src/api/protocol/reason.rs", r'^    \w+ = "(\w+)",$')
    assert reasons == names("docs/reference/errors.md", r"^\| `\w+` \| `([a-z_]+)` \| (?!Cause and)")
    # A node finds the reasons of the core by their names.
    for path in ("raft-core/src/task.rs", "raft-core/src/members/change.rs"):
        assert set() < names(path, r'Refused::\w+(?: \{ \.\. \})? => "(\w+)"') <= reasons

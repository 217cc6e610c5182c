"""A read that no longer fits into a transaction's result never looks like a missing key."""

import json
from collections.abc import Iterator
from contextlib import closing

import pytest
from raft_harness import TIMEOUT, Http, Response
from raft_harness.cli import run_client
from raft_harness.python_binding import solo
from raft_py import Key, RaftNode, TooLargeError
from raft_py._kv.requests import first_match

KEYS = [f"big/{n}" for n in range(9)]
READS = [{"get": {"key": key}} for key in KEYS]
WRITE = {"increment": {"key": "n"}}


@pytest.fixture
def node() -> Iterator[RaftNode]:
    with solo() as node:
        for key in KEYS:
            node.set(key, bytes(1 << 20), timeout=TIMEOUT)
        yield node


def post(node: RaftNode, path: str, operations: list[object]) -> Response:
    with closing(Http("127.0.0.1", node.port)) as http:
        return http.post(path, {"then": operations})


def test_the_cli_says_whether_the_writes_were_applied(node: RaftNode) -> None:
    refused = run_client(node.address, "txn", json.dumps({"then": READS, "else": [WRITE]}))
    assert (refused.code, refused.out) == (2, "")
    assert "over 8 MiB, so nothing was changed" in refused.err

    applied = run_client(node.address, "txn", json.dumps({"then": [{"txn": {"then": READS}}, WRITE]}))
    assert (applied.code, node["n"]) == (2, 1), "1 would mean that a condition does not hold"
    assert "the transaction was applied, but" in applied.err
    assert json.loads(applied.out)["results"][1]["value"] == 1


@pytest.mark.full
@pytest.mark.parametrize("path", ["/api/txn", "/api/txn?consistency=stale"])
def test_a_transaction_without_writes_fails(node: RaftNode, path: str) -> None:
    refused = post(node, path, READS)
    assert refused.status == 413
    assert refused.json()["reason"] == "result_too_large"


@pytest.mark.full
def test_after_a_write_only_an_omitted_read_has_an_error(node: RaftNode) -> None:
    none_wanted = {"get": {"prefix": "big/", "limit": 0}}
    others = [{"get": {"key": "missing"}}, {"get": {"prefix": "big/", "count": True}}, WRITE]
    response = post(node, "/api/txn", [none_wanted, *READS, *others]).ok()
    first, *_, omitted, missing, counted, _ = response["results"]
    assert first == {"items": [], "count": 0, "more": True}
    assert omitted.keys() == {"error", "more"}
    assert "was applied" in omitted["error"]
    assert (missing, counted["count"]) == ({"items": [], "count": 0, "more": False}, len(KEYS))


def test_python_notices_an_omitted_read_in_a_nested_transaction(node: RaftNode) -> None:
    nested = first_match([([], [Key("n").increment(), *(Key(key).get() for key in KEYS)])])
    with pytest.raises(TooLargeError, match="was applied") as applied:
        node.txn([], [nested])
    assert applied.value.maybe_happened
    assert applied.value.code == "result_lost"


def test_the_json_of_the_cli_has_the_code_of_an_applied_transaction(node: RaftNode) -> None:
    applied = run_client(node.address, "-o", "json", "txn", json.dumps({"then": [*READS, WRITE]}))
    assert (applied.code, json.loads(applied.err)["code"]) == (2, "result_lost")

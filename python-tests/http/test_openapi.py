"""`/openapi.json` is a valid OpenAPI 3.1 document, and matches the nodes' actual responses."""

from typing import Any

import jsonschema
import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, Response

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
DOCUMENTED = {
    "/api/set": "post",
    "/api/get/{key}": "get",
    "/api/delete": "post",
    "/api/state_machine": "get",
    "/health": "get",
    "/api/status": "get",
    "/api/vote": "post",
    "/api/append_entries": "post",
    "/metrics": "get",
    "/api/quota": "get",
    "/api/why": "get",
    "/api/history": "get",
    "/api/recording": "get",
    "/api/transfer": "post",
    "/api/snapshot": "post",
    "/api/bump_revision": "post",
    "/api/repair": "post",
    "/api/inspect": "post",
    "/api/backup": "get",
    "/api/members": "get",
    "/api/members/{id}": "delete",
    "/openapi.json": "get",
}


@pytest.fixture
def document(shared_cluster: Cluster) -> dict[str, Any]:
    found: dict[str, Any] = shared_cluster[0].http.get("/openapi.json").ok()
    return found


@pytest.mark.full
def test_it_is_valid_openapi_3_1(document: dict[str, Any]) -> None:
    assert document["openapi"].startswith("3.1")
    OpenAPIV31SpecValidator(document).validate()


def test_generated_clients_have_a_type_with_all_fields(document: dict[str, Any]) -> None:
    """openapi-generator takes the parts of a `oneOf` in place of the fields beside it."""
    schemas = document["components"]["schemas"]
    for name, schema in schemas.items():
        if "properties" in schema:
            assert not {"oneOf", "anyOf", "allOf", "not", "if"} & schema.keys(), name
    operations = [operation for path in document["paths"].values() for operation in path.values()]
    ids = {operation["operationId"] for operation in operations}
    for operation in operations:
        # For TypeScript it adds these two names to each operation.
        assert f"{operation['operationId']}_raw" not in ids
        parameters = operation["operationId"].title().replace("_", "") + "Request"
        assert parameters not in schemas or parameters in str(operation["requestBody"])
        for content in operation.get("requestBody", {"content": {}})["content"].values():
            assert "schema" in content, "without one, it fails"


def test_every_documented_endpoint_is_in_it(document: dict[str, Any]) -> None:
    for path, method in DOCUMENTED.items():
        operation = document["paths"][path][method]
        assert operation.get("summary") or operation.get("description"), path
        assert "200" in operation["responses"], path


def check(document: dict[str, Any], path: str, method: str, reply: Response) -> None:
    """Validates a response against its schema in the document."""
    responses = document["paths"][path][method]["responses"]
    assert str(reply.status) in responses, f"{method} {path}: {reply.status} is not described"
    content = resolve(document, responses[str(reply.status)])["content"]
    kind = reply.headers["content-type"].split(";")[0]
    assert kind in content, f"{method} {path}: {kind} is not described for {reply.status}"
    schema = {"$ref": "#/schema", "schema": content[kind]["schema"], "components": document["components"]}
    jsonschema.Draft202012Validator(schema).validate(reply.json())


def resolve(document: dict[str, Any], part: dict[str, Any]) -> dict[str, Any]:
    while "$ref" in part:
        found: Any = document
        for name in part["$ref"].removeprefix("#/").split("/"):
            found = found[name]
        part = found
    return part


def test_responses_are_as_described(shared_cluster: Cluster, document: dict[str, Any]) -> None:
    http = shared_cluster[1].http
    check(document, "/api/set", "post", http.set_key("k", {"a": [1, None]}))
    check(document, "/api/get/{key}", "get", http.get_key("k"))
    check(document, "/api/get/{key}", "get", http.get_key("missing"))
    check(document, "/api/delete", "post", http.delete_key("k"))
    check(document, "/api/state_machine", "get", http.get("/api/state_machine"))
    check(document, "/api/session", "post", http.post("/api/session", {"client": "c"}))
    for fields in ({"put": [{"value": 1}, {"value": 2}]}, {"claim": {"limit": 1, "ttl_ms": 9000}}):
        check(document, "/api/queues/write", "post", http.post("/api/queues/write", {"queue": "q", **fields}))
    for path in ("/api/queues/wait", "/api/queues/counts", "/api/queues/jobs"):
        check(document, path, "get", http.get(f"{path}?queue=q"))
    (job,) = http.post("/api/queues/put", {"queue": "r", "values": [1]}).ok()["ids"]
    claimed = http.post("/api/queues/claim", {"queue": "r"})
    check(document, "/api/queues/claim", "post", claimed)
    claim = {"id": job, "token": claimed.ok()["jobs"][0]["token"]}
    steps: dict[str, dict[str, Any]] = {
        "report": {**claim, "progress": 1},
        "ack": {**claim, "result": None},
        "release": claim,
        "cancel": {"id": job},
        "put": {"values": [2]},
        "failed/all": {"retry": True},
    }
    for step, body in steps.items():
        check(
            document, f"/api/queues/{step}", "post", http.post(f"/api/queues/{step}", {"queue": "r", **body})
        )
        check(document, "/api/queues/job", "get", http.get(f"/api/queues/job?queue=r&id={job}"))
    check(document, "/api/queues/job", "get", http.get("/api/queues/job?queue=r&id=1"))
    check(document, "/api/snapshot", "post", http.post("/api/snapshot", {}))
    for node in shared_cluster:
        for path in ("/health", "/api/status", "/api/quota", "/api/why", "/api/history"):
            check(document, path, "get", node.http.get(path))
    stale = {"term": 0, "last_log_index": 0, "last_log_term": 0, "candidate_id": "node_0"}
    check(document, "/api/vote", "post", http.post("/api/vote", stale))
    entries = {"prev_log_index": 0, "prev_log_term": 0, "entries": [], "leader_commit": 0}
    append = {"term": 0, "leader_id": "node_0", **entries}
    check(document, "/api/append_entries", "post", http.post("/api/append_entries", append))


def test_problems_are_as_described(shared_cluster: Cluster, document: dict[str, Any]) -> None:
    http = shared_cluster[0].http
    text = {"content-type": "text/plain"}
    for path, reply, code in [
        ("/api/set", http.post("/api/set", {}), "bad_request"),
        ("/api/set", http.post("/api/set", b"{}", text), "unsupported_media_type"),
        ("/api/set", http.set_key("k" * 5000, 1), "too_large"),
        ("/api/set", http.set_key("k", 1, {"idempotency-key": "x", "idempotency-sequence": "1"}), "conflict"),
        ("/api/vote", http.post("/api/vote", {}), "bad_request"),
        ("/api/members", http.post("/api/members", {"node_id": "x", "promote": True}), "conflict"),
        ("/api/transfer", http.post("/api/transfer", {"node_id": "nobody"}), "conflict"),
        ("/api/snapshot", http.post("/api/snapshot", {"now": True}), "bad_request"),
    ]:
        assert reply.code == code
        check(document, path, "post", reply)


# Bodies, and whether the node accepts them.
BODIES: list[tuple[str, Any, bool]] = [
    ("/api/set", {"key": "k", "value": 1}, True),
    ("/api/set", {"key": "k", "key_base64": None, "value": 1, "lease": None, "ttl_ms": 9000}, True),
    ("/api/set", {"key_base64": "/w==", "value": 1, "if": {"version": {"less": 5}}}, True),
    ("/api/set", {"key": "k", "key_base64": "/w==", "value": 1}, False),
    ("/api/set", {"key_base64": "/x==", "value": 1}, False),
    ("/api/set", {"key": "k", "value": 1, "lease": 1, "ttl_ms": 9000}, False),
    ("/api/set", {"key": "k", "value": 1, "ttl_ms": 0}, False),
    ("/api/set", {"key": "k", "value": 1, "if": {}}, False),
    ("/api/set", {"key": "k", "value": 1, "if": {"version": "5"}}, False),
    ("/api/delete", {"from": "x", "to": "y"}, True),
    ("/api/delete", {"key": "k", "prefix": "k"}, False),
    ("/api/delete", {}, False),
    ("/api/increment", {"key": "n", "by": -(2**63)}, True),
    ("/api/increment", {"key": "n", "by": 2**63}, False),
    ("/api/txn", {"if": [{"key": "k", "present": True}], "then": [{"get": {"key": "k"}}]}, True),
    ("/api/txn", {"then": [{"txn": {"if": [{"prefix": "x", "absent": True}]}}]}, True),
    ("/api/txn", {"then": [{"txn": {"when": []}}]}, False),
    ("/api/txn", {"if": [{"key": "k"}]}, False),
    ("/api/txn", {"then": [{"get": {"key": "k"}, "delete": {"key": "k"}}]}, False),
    ("/api/txn", {"then": [{"get": {"key": "k", "order": "random"}}]}, False),
    ("/api/queues/write", {"queue": "q", "put": [{"value": None}, {}], "put_in": "else", "txn": {}}, True),
    ("/api/queues/write", {"queue": "q", "put": [{"value": 1, "priority": 10}]}, False),
    ("/api/queues/write", {"queue": "q", "claim": {"ttl_ms": 9000}}, False),
    ("/api/queues/write", {"grant": {"lease": 0, "ttl_ms": 9000}}, False),
    ("/api/queues/write", {"txn": {"when": []}}, False),
    ("/api/queues/put", {"queue": "q", "values": [None], "unique": "key", "period_ms": 1}, True),
    ("/api/queues/put", {"queue": "", "values": [1]}, False),
    ("/api/queues/claim", {"queue": "q", "max_attempts": None}, True),
    ("/api/queues/claim", {"queue": "q", "max_attempts": 0}, False),
    ("/api/queues/ack", {"queue": "q", "id": "1", "token": 1, "then": [{"delete": {"key": "k"}}]}, True),
    ("/api/queues/ack", {"queue": "q", "id": "1", "token": 0}, False),
    ("/api/leases", {"ttl_ms": 9000}, True),
    ("/api/leases", {"ttl_ms": 9000, "lease": 0}, False),
    ("/api/members", {"node_id": "node_0", "priority": 0}, True),
    ("/api/members", {"node_id": "node_0", "priority": 0, "promote": True}, False),
    ("/api/members", {"node_id": "node_0", "priority": 0, "learner": None}, True),
    ("/api/members", {"node_id": "node_0"}, False),
    ("/api/transfer", {"node": "node_0"}, False),
]


@pytest.mark.parametrize(("path", "body", "accepted"), BODIES)
@pytest.mark.full
def test_bodies_are_as_described(
    shared_cluster: Cluster, document: dict[str, Any], path: str, body: Any, accepted: bool
) -> None:
    reply = shared_cluster[0].http.post(path, body)
    assert (reply.status != 400) == accepted, reply.body
    schema = document["paths"][path]["post"]["requestBody"]["content"]["application/json"]["schema"]
    validator = jsonschema.Draft202012Validator({**schema, "components": document["components"]})
    assert validator.is_valid(body) == accepted


@pytest.mark.full
def test_a_session_with_the_name_of_a_write_is_as_described(
    shared_cluster: Cluster, document: dict[str, Any]
) -> None:
    http = shared_cluster[0].http
    http.set_key("k", 1, {"idempotency-key": "a-write"}).ok()
    reply = http.post("/api/session", {"client": "a-write"})
    assert reply.status == 422
    check(document, "/api/session", "post", reply)


@pytest.mark.full
def test_no_leader_is_as_described(cluster: Cluster, document: dict[str, Any]) -> None:
    survivor = cluster[0]
    for node in cluster.others(survivor):
        node.kill()
    reply = survivor.http.post("/api/set?timeout_ms=1000", {"key": "k", "value": 1})
    assert reply.code in ("no_leader", "timeout")
    check(document, "/api/set", "post", reply)
    reply = survivor.http.get("/api/get/k?timeout_ms=500")
    assert reply.code in ("no_leader", "timeout")
    check(document, "/api/get/{key}", "get", reply)

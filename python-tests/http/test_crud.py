"""Set, get and delete through every node, with every type of value."""

import json
from typing import Any

import pytest
from raft_harness import Cluster

VALUES: list[Any] = [
    "text",
    "",
    "1.0",
    "null",
    'é ‑ 🦀 \u0000 " \\ \n',
    0,
    -1,
    1.5,
    1e300,
    2**53 + 1,
    -(2**63),
    True,
    False,
    None,
    [],
    {},
    [1, [2, [3, None]]],
    {"a": 1, "b": {"c": [True, "x"]}},
    {"$base64": "not ours"},
    "x" * 100_000,
]
KEYS = [
    "k",
    "a/b/c",
    "with space",
    "é",
    "🦀",
    "100%",
    "?a=b&c#d",
    "..",
    "x" * 4096,
    "a\nb",
    "+",
    "%2F",
    '"\\',
]


@pytest.mark.parametrize("value", VALUES, ids=lambda v: json.dumps(v)[:20])
def test_a_value_keeps_its_type(shared_cluster: Cluster, value: Any) -> None:
    writer, *readers = shared_cluster.nodes
    answer = writer.http.set_key("typed", value).ok()
    for reader in readers:
        found = reader.http.get_key("typed").ok()
        assert found == {"key": "typed", "value": value, "found": True, "revision": answer["revision"]}
        assert type(found["value"]) is type(value)


@pytest.mark.parametrize("key", KEYS, ids=lambda k: k[:10])
def test_any_text_is_a_key(shared_cluster: Cluster, key: str) -> None:
    first, second, third = shared_cluster.nodes
    set_answer = first.http.set_key(key, 1).ok()
    assert set_answer.items() >= {"success": True, "key": key}.items()
    assert set_answer["revision"] > 0
    assert second.http.get_key(key).ok()["value"] == 1
    deleted = third.http.delete_key(key).ok()
    assert deleted == {"success": True, "key": key, "deleted": True, "revision": deleted["revision"]}
    assert deleted["revision"] > set_answer["revision"]
    assert first.http.get_key(key).ok() == {"key": key, "value": None, "found": False}


def test_every_node_takes_every_request(shared_cluster: Cluster) -> None:
    for writer in shared_cluster:
        for reader in shared_cluster:
            key = f"{writer.node_id}-{reader.node_id}"
            revision = writer.http.set_key(key, key).ok()["revision"]
            assert reader.http.get_key(key).ok() == {
                "key": key,
                "value": key,
                "found": True,
                "revision": revision,
            }
            assert reader.http.delete_key(key).ok()["deleted"] is True
            assert writer.http.get_key(key).ok()["found"] is False


def test_a_missing_key(shared_cluster: Cluster) -> None:
    for node in shared_cluster:
        assert node.http.get_key("missing").ok() == {"key": "missing", "value": None, "found": False}
        answer = node.http.delete_key("missing").ok()
        assert (answer["success"], answer["deleted"]) == (True, False)


def test_revisions_grow_and_belong_to_the_key(shared_cluster: Cluster) -> None:
    node = shared_cluster[1]
    first = node.http.set_key("r1", 1).ok()["revision"]
    second = node.http.set_key("r2", 1).ok()["revision"]
    third = node.http.set_key("r1", 1).ok()["revision"]
    assert first < second < third
    assert node.http.get_key("r1").ok()["revision"] == third
    assert node.http.get_key("r2").ok()["revision"] == second


def test_a_value_at_the_limit(shared_cluster: Cluster) -> None:
    largest = "x" * ((3 << 19) - 2)  # with its quotes, 1.5 MiB
    shared_cluster[0].http.set_key("large", largest).ok()
    assert shared_cluster[2].http.get_key("large").ok()["value"] == largest
    reply = shared_cluster[0].http.set_key("large", largest + "x")
    assert (reply.status, reply.code) == (413, "too_large")
    shared_cluster[0].http.delete_key("large").ok()


def test_raw_bytes(shared_cluster: Cluster) -> None:
    first, second, third = shared_cluster.nodes
    octets = {"content-type": "application/octet-stream"}
    for data, shown in [
        (b"", ""),
        (b"plain", "plain"),
        (b"\xff\x00\xfe", {"$base64": "/wD+"}),
    ]:
        first.http.request("PUT", "/api/raw/bytes", data, octets).ok()
        raw = second.http.get("/api/raw/bytes")
        assert (raw.status, raw.body) == (200, data)
        assert third.http.get_key("bytes").ok()["value"] == shown


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_json_in_the_encodings_of_windows(shared_cluster: Cluster, encoding: str) -> None:
    """A byte-order mark is not part of the JSON, and UTF-16 is detected. Binary values stay unchanged."""
    node = shared_cluster[0]
    json_content = {"content-type": "application/json"}
    text = json.dumps({"key": encoding, "value": {"é": "🦀"}}, ensure_ascii=False)
    node.http.request("POST", "/api/set", text.encode(encoding), json_content).ok()
    assert node.http.get_key(encoding).ok()["value"] == {"é": "🦀"}
    node.http.request("PUT", f"/api/raw/{encoding}", '"é"'.encode(encoding), json_content).ok()
    assert node.http.get_key(encoding).ok()["value"] == "é"
    octets = '"é"'.encode(encoding)
    node.http.request(
        "PUT", f"/api/raw/{encoding}", octets, {"content-type": "application/octet-stream"}
    ).ok()
    assert node.http.get(f"/api/raw/{encoding}").body == octets


def test_headers_make_a_write_conditional(shared_cluster: Cluster) -> None:
    http = shared_cluster[1].http
    json_type = {"content-type": "application/json"}
    http.set_key("tagged", 1).ok()
    first = http.get_key("tagged").headers["etag"]
    http.set_key("tagged", 2).ok()
    for outdated in ({"if-match": first}, {"if-none-match": "*"}):
        for reply in (
            http.set_key("tagged", 3, outdated),
            http.request("PUT", "/api/raw/tagged", b"3", {**json_type, **outdated}),
            http.post("/api/increment", {"key": "tagged"}, outdated),
            http.post("/api/delete", {"key": "tagged"}, outdated),
            http.set_key("tagged", 3, {**outdated, "idempotency-key": f"tagged {outdated}"}),
        ):
            assert reply.code == "condition_failed", reply.body
            assert reply.json()["current"]["value"] == 2
    assert http.set_key("tagged", 3, {"if-match": "3"}).code == "bad_request"
    current = http.get("/api/raw/tagged").headers["etag"]
    assert http.set_key("tagged", 3, {"if-match": current}).ok()["version"] == 3
    assert http.post("/api/delete", {"key": "tagged"}, {"if-match": "*"}).ok()["deleted"] is True
    http.set_key("tagged", 4, {"if-none-match": "*"}).ok()


@pytest.mark.parametrize(
    ("path", "body", "detail"),
    [
        ("set", '{"key":"k","value":1', "the body is not a JSON object: EOF while parsing an object"),
        ("set", "{'key':'k'}", "the body is not a JSON object: key must be a string"),
        ("set", '{"key":"k"}', "missing field `value`"),
        (
            "set",
            '{"key":"k","value":1,"ttl":5}',
            "field `ttl`: unknown field `ttl`, expected one of `if`, `key`, ",
        ),
        (
            "set",
            '{"key":"k","value":1,"ttl_ms":"5"}',
            'field `ttl_ms`: invalid type: string "5", expected a whole number',
        ),
        ("delete", '{"kee":"k"}', "field `kee`: unknown field `kee`, expected one of `if`, `key`, "),
        (
            "increment",
            '{"key":"k","by":0.5}',
            "field `by`: invalid type: floating point `0.5`, expected a whole number",
        ),
        ("txn", '{"if":{"key":"k"}}', "field `if`: invalid type: object, expected an array"),
    ],
)
def test_a_refusal_says_what_is_wrong_in_the_words_of_json(
    shared_cluster: Cluster, path: str, body: str, detail: str
) -> None:
    reply = shared_cluster[0].http.request(
        "POST", f"/api/{path}", body.encode(), {"content-type": "application/json"}
    )
    assert reply.code == "bad_request"
    assert reply.json()["detail"].startswith(detail)


def test_a_value_that_the_reader_has_is_not_sent_again(shared_cluster: Cluster) -> None:
    http = shared_cluster[1].http
    for path in ("/api/raw/known", "/api/get/known"):
        http.set_key("known", "x" * 100).ok()
        tag = http.get(path).headers["etag"]
        reply = http.request("GET", path, headers={"if-none-match": tag})
        assert (reply.status, reply.body, reply.headers["etag"]) == (304, b"", tag)
        assert "content-length" not in reply.headers
        http.set_key("known", "y").ok()
        assert http.request("GET", path, headers={"if-none-match": tag}).status == 200

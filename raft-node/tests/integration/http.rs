//! Tests the HTTP API of a running node, directly and through the client.

mod listings;
mod writes;

use std::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use raft_node::client::{Client, ClientError, Consistency, Value};
use raft_node::core::types::NodeId;
use raft_node::store::{Range, prefix};
use raft_node::{FailureCode, Node};
use serde_json::{Value as Json, json};

use crate::common::{TIMEOUT, client_config, solo, wait_until};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

struct TestNode {
    node: Node,
    address: String,
    runtime: tokio::runtime::Runtime,
}

/// A node's answer.
struct HttpResponse {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl HttpResponse {
    fn json(&self) -> Json {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("not JSON: {}", self.text()))
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl TestNode {
    /// Starts a cluster with one node, and waits until it leads and has raised the cluster version.
    fn start() -> TestNode {
        let mut config = solo("node_0");
        config.max_value_bytes = 1 << 20;
        let node = NodeBuilder::new(config).start(Machine::store()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let running = TestNode { address: node.listens_on().to_string(), node, runtime };
        wait_until("the cluster has formed", || {
            let status = running.get("/api/status").json();
            status["level"] == status["latest_level"] && running.get("/health").status == 200
        });
        running
    }

    /// Sends the bytes and reads until the node closes the connection.
    fn raw(&self, request: &[u8]) -> HttpResponse {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(request).unwrap();
        let mut result = Vec::new();
        stream.read_to_end(&mut result).unwrap();
        let end = result.windows(4).position(|part| part == b"\r\n\r\n").expect("a whole head");
        let head = String::from_utf8(result[..end].to_vec()).unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        HttpResponse { status, head: head.to_lowercase(), body: result[end + 4..].to_vec() }
    }

    fn send(&self, method: &str, target: &str, headers: &str, body: &[u8]) -> HttpResponse {
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {}\r\n\
             {headers}\r\n",
            body.len()
        );
        self.raw(&[head.as_bytes(), body].concat())
    }

    fn get(&self, target: &str) -> HttpResponse {
        self.send("GET", target, "", b"")
    }

    fn post(&self, target: &str, body: &str) -> HttpResponse {
        self.send("POST", target, "Content-Type: application/json\r\n", body.as_bytes())
    }

    fn post_with(&self, target: &str, headers: &str, body: &str) -> HttpResponse {
        let headers = format!("Content-Type: application/json\r\n{headers}");
        self.send("POST", target, &headers, body.as_bytes())
    }

    fn client(&self) -> Client {
        Client::new(client_config(vec![self.address.clone()])).unwrap()
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}

#[test]
fn the_documented_requests() {
    let node = TestNode::start();
    let set = node.post("/api/set", r#"{"key":"name","value":"Raft Cluster"}"#).json();
    let revision = set["revision"].as_u64().unwrap();
    assert_eq!((&set["success"], &set["key"]), (&json!(true), &json!("name")));
    let found = json!({"key": "name", "value": "Raft Cluster", "found": true, "revision": revision});
    let with_timeout = format!("/api/get/%6eame?timeout_ms={}", TIMEOUT.as_millis());
    for target in ["/api/get/name", "/api/get/name?consistency=stale", &with_timeout] {
        assert_eq!(node.get(target).json(), found, "{target}");
    }
    let listing = node.get("/api/state_machine").json();
    assert_eq!(listing, json!({"state_machine": {"name": "Raft Cluster"}, "revision": revision}));
    let deleted = node.post("/api/delete", r#"{"key":"name"}"#).json();
    assert_eq!(deleted, json!({"success": true, "key": "name", "deleted": true, "revision": revision + 1}));
    assert_eq!(node.get("/api/get/name").json(), json!({"key": "name", "value": null, "found": false}));
    let missing = node.post("/api/delete", r#"{"key":"name"}"#).json();
    assert_eq!((&missing["success"], &missing["deleted"]), (&json!(true), &json!(false)));
    let health = node.get("/health").json();
    let term = health["term"].as_u64().unwrap();
    let cluster_id = health["cluster_id"].as_str().unwrap();
    let leader = json!({"status": "ok", "node_id": "node_0", "state": "leader", "leader_id": "node_0",
        "term": term, "cluster_id": cluster_id, "health": "true"});
    assert_eq!(health, leader);
    let status = node.get("/api/status").json();
    assert_eq!((&status["state"], &status["leader_address"]), (&json!("leader"), &json!(node.address)));
    let hash = status["applied_hash"].as_str().unwrap();
    assert!(hash.len() == 16 && hash.bytes().all(|b| b.is_ascii_hexdigit()), "{hash}");
    assert!(node.get("/metrics").text().contains("\nraft_diverged 0\n"));
    assert_eq!(node.get("/api/why").json()["ok"], true);
}

#[test]
fn values_and_keys_round_trip() {
    let node = TestNode::start();
    for (key, value) in [
        ("number", "1.0"),
        ("big", "123456789012345678901234567890.5e400"),
        ("object", "{ \"a\" : [1, null, true] }"),
        ("a/b c?d#e%", "\"slashes\""),
        ("ключ", "\"\\u00e9\\ud83d\\ude00\""),
        ("\u{0}\n", "\"\""),
        ("\"\\🦀", "null"),
        ("%2F", "\"1.0\""),
        (&"k".repeat(4096), r#"{"$base64":"not ours"}"#),
    ] {
        let name = serde_json::to_string(key).unwrap();
        let set = node.post("/api/set", &format!("{{\"key\":{name},\"value\":{value}}}"));
        assert_eq!(set.status, 200, "{}", set.text());
        let path: String = key.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let got = node.get(&format!("/api/get/{path}")).text();
        assert!(got.contains(&format!("\"value\":{value},")), "{got}");
    }
    assert_eq!(node.get("/api/get/a/b%20c%3Fd%23e%25").json()["found"], true, "a slash may stand as it is");
}

#[test]
fn a_key_in_the_query_is_taken_as_it_is() {
    let node = TestNode::start();
    for (key, encoded) in [
        (".", "."),
        ("..", ".."),
        ("a/../b", "a/../b"),
        ("/", "%2F"),
        ("a//b", "a//b"),
        ("a b+c&d=e", "a+b%2Bc%26d%3De"),
        ("%2E%2e", "%252E%252e"),
        ("é?#", "%C3%A9?%23"),
    ] {
        let headers = "Content-Type: application/octet-stream\r\n";
        let put = node.send("PUT", &format!("/api/raw?key={encoded}"), headers, key.as_bytes());
        assert_eq!((put.status, &put.json()["key"]), (200, &json!(key)), "{}", put.text());
        assert_eq!(node.get(&format!("/api/raw?consistency=stale&key={encoded}")).text(), key);
        let got = node.get(&format!("/api/get?key={encoded}")).json();
        assert_eq!((&got["key"], &got["value"]), (&json!(key), &json!(key)));
    }
    assert_eq!(node.get("/api/state_machine").json()["state_machine"].as_object().unwrap().len(), 8);
    assert_eq!(node.get("/api/get?key=b").json()["found"], false);
    let gone = node.send("DELETE", "/api/members?node_id=..", "", b"");
    assert_eq!((gone.status, &gone.json()["reason"]), (409, &json!("no_such_member")), "{}", gone.text());
}

#[test]
fn binary_values_round_trip_through_every_endpoint() {
    let node = TestNode::start();
    node.post("/api/set", r#"{"key":"blob","value":{"$base64":"AP8="}}"#);
    let raw = node.get("/api/raw/blob");
    assert_eq!((raw.status, raw.body.as_slice()), (200, &[0, 255][..]));
    assert!(raw.head.contains("content-type: application/octet-stream"), "{}", raw.head);
    assert!(raw.head.contains("raft-revision: "), "{}", raw.head);
    assert_eq!(node.get("/api/get/blob").json()["value"], json!({"$base64": "AP8="}));
    let put = node.send("PUT", "/api/raw/text", "Content-Type: application/octet-stream\r\n", b"hi\"");
    assert_eq!(put.json()["success"], true);
    assert_eq!(node.get("/api/get/text").json()["value"], "hi\"");
    assert_eq!(
        node.get("/api/state_machine?bytes=base64").json()["state_machine"]["text"]["$base64"],
        "aGki"
    );
    let put = node.send("PUT", "/api/raw/json", "Content-Type: application/json\r\n", b" [1] ");
    assert_eq!(put.status, 200);
    let raw = node.get("/api/raw/json");
    assert_eq!(raw.text(), "[1]");
    assert!(raw.head.contains("content-type: application/json"), "{}", raw.head);
    let missing = node.get("/api/raw/missing");
    assert_eq!((missing.status, missing.json()["code"].as_str()), (404, Some("not_found")));
}

#[test]
fn a_forgotten_or_partial_body_leaves_the_value_alone() {
    let node = TestNode::start();
    let bytes = "Content-Type: application/octet-stream\r\n";
    let put = |version: &str, headers: &str, body: &str| {
        let head = format!("PUT /api/raw/k HTTP/{version}\r\nHost: h\r\nConnection: close\r\n{bytes}");
        node.raw(format!("{head}{headers}\r\n{body}").as_bytes())
    };
    assert_eq!(put("1.1", "Content-Length: 5\r\n", "value").status, 200);
    for version in ["1.0", "1.1"] {
        let forgotten = put(version, "", "");
        assert_eq!((forgotten.status, &forgotten.json()["code"]), (411, &json!("length_required")));
        let part = put(version, "Content-Length: 2\r\nContent-Range: bytes 0-1/5\r\n", "VA");
        assert_eq!((part.status, &part.json()["code"]), (400, &json!("bad_request")));
        assert_eq!(node.get("/api/raw/k").text(), "value");
    }
    assert_eq!(put("1.1", "Transfer-Encoding: chunked\r\n", "2\r\nhi\r\n0\r\n\r\n").status, 200);
    assert_eq!(node.get("/api/raw/k").text(), "hi");
    assert_eq!(put("1.1", "Content-Length: 0\r\n", "").status, 200);
    assert_eq!(node.get("/api/raw/k").text(), "");
}

const AS_JSON: &str = "Content-Type: application/json\r\n";
const AS_TEXT: &str = "Content-Type: text/plain\r\n";
const NUMBERED: &str = "Content-Type: application/json\r\nIdempotency-Sequence: 1\r\n";
const SET: &str = r#"{"key":"k","value":1}"#;
const TEXT_AS_TTL: &str = r#"{"key":"k","value":1,"ttl_ms":"5"}"#;
const BY_HALF: &str = r#"{"key":"k","by":0.5}"#;
const VOTE: &str =
    r#"{"term":18446744073709551615,"candidate_id":"eve","last_log_index":9,"last_log_term":9}"#;

const OLD_STREAM: &str = "connection: upgrade\r\nupgrade: raft\r\nraft-version: 1\r\n";

/// Request line, headers and body, then the expected status, code, and a part of the detail.
type Refusal = (&'static str, &'static str, &'static str, u16, &'static str, &'static str);

const REFUSALS: &[Refusal] = &[
    ("POST /api/set", AS_JSON, "{}", 400, "bad_request", "key"),
    ("POST /api/set", AS_JSON, r#"{"key":"","value":1}"#, 400, "bad_request", "empty"),
    ("POST /api/set", AS_JSON, r#"{"key":1,"value":1}"#, 400, "bad_request", "`key`"),
    ("POST /api/set", AS_JSON, r#"{"key":"k""#, 400, "bad_request", "not a JSON object: EOF while parsing"),
    ("POST /api/set", AS_JSON, "{'key':'k'}", 400, "bad_request", "not a JSON object: key must be a string"),
    ("POST /api/set", AS_JSON, r#"{"key":"k"}"#, 400, "bad_request", "missing field `value`"),
    ("POST /api/set", AS_JSON, r#"{"ttl":5}"#, 400, "bad_request", "`ttl`, expected one of `if`, `key`, "),
    ("POST /api/set", AS_JSON, TEXT_AS_TTL, 400, "bad_request", "string \"5\", expected a whole number"),
    ("POST /api/increment", AS_JSON, BY_HALF, 400, "bad_request", "`0.5`, expected a whole number"),
    ("POST /api/txn", AS_JSON, r#"{"if":{}}"#, 400, "bad_request", "`if`: invalid type: map, expected an"),
    ("POST /api/set?ttl=1", AS_JSON, SET, 400, "bad_request", "ttl"),
    ("POST /api/set?timeout_ms=0", AS_JSON, SET, 400, "bad_request", "timeout_ms"),
    ("POST /api/set", AS_TEXT, SET, 415, "unsupported_media_type", "text/plain"),
    ("POST /api/set", NUMBERED, SET, 400, "bad_request", "Idempotency-Key"),
    ("POST /api/delete", AS_JSON, r#"{"key":"a","x":1}"#, 400, "bad_request", "`x`"),
    ("GET /api/get/", "", "", 400, "bad_request", "empty"),
    ("GET /api/get", "", "", 400, "bad_request", "query parameter key"),
    ("GET /api/get?key=", "", "", 400, "bad_request", "empty"),
    ("GET /api/get/a?key=b", "", "", 400, "bad_request", "give it once"),
    ("GET /api/raw?key=a&key=b", "", "", 400, "bad_request", "more than once"),
    ("GET /api/raw?key=%ff", "", "", 400, "bad_request", "UTF-8"),
    ("PUT /api/raw", AS_JSON, "1", 400, "bad_request", "query parameter key"),
    ("POST /api/set?key=k", AS_JSON, SET, 400, "bad_request", "\"key\""),
    ("DELETE /api/members", "", "", 400, "bad_request", "query parameter node_id"),
    ("GET /api/get/%zz", "", "", 400, "bad_request", "%"),
    ("GET /api/get/%ff", "", "", 400, "bad_request", "UTF-8"),
    ("GET /api/get/k?consistency=maybe", "", "", 400, "bad_request", "consistency"),
    ("GET /api/state_machine?limit=0", "", "", 400, "bad_request", "limit"),
    ("GET /api/state_machine?limit=-1", "", "", 400, "bad_request", "limit"),
    ("GET /api/state_machine?prefix=%ff", "", "", 400, "bad_request", "UTF-8"),
    ("GET /api/status?x=1", "", "", 400, "bad_request", "\"x\""),
    ("GET /api/set", "", "", 405, "method_not_allowed", "POST"),
    ("PATCH /health", "", "", 405, "method_not_allowed", "GET"),
    ("GET /nothing", "", "", 404, "not_found", "openapi"),
    ("GET /raft/stream", "", "", 400, "bad_request", "Upgrade"),
    (
        "GET /raft/stream",
        OLD_STREAM,
        "",
        400,
        "bad_request",
        "version \"1\" of the stream, this node version 3",
    ),
    ("POST /api/vote", AS_JSON, VOTE, 403, "forbidden", "eve"),
    ("POST /api/vote", AS_JSON, r#"{"term":1}"#, 400, "bad_request", "candidate_id"),
    ("POST /api/append_entries", AS_JSON, "[]", 400, "bad_request", "object"),
];

fn check_refusal(node: &TestNode, (line, headers, body, status, code, part): Refusal) {
    let (method, target) = line.split_once(' ').unwrap();
    let result = node.send(method, target, headers, body.as_bytes());
    assert_eq!(result.status, status, "{line} {body}: {}", result.text());
    assert!(result.head.contains("content-type: application/problem+json"), "{}", result.head);
    let problem = result.json();
    assert_eq!((&problem["code"], &problem["status"]), (&json!(code), &json!(status)));
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains(part), "{line}: {detail}");
    assert_eq!(result.head.contains("\nallow: "), status == 405, "{}", result.head);
}

#[test]
fn bad_requests_are_refused_by_name_and_change_nothing() {
    let node = TestNode::start();
    let before = node.get("/api/status").json();
    for refusal in REFUSALS {
        check_refusal(&node, *refusal);
    }
    let long_key = "k".repeat(4097);
    let long = node.post("/api/set", &format!(r#"{{"key":"{long_key}","value":1}}"#));
    assert_eq!((long.status, node.get(&format!("/api/get/{long_key}")).status), (413, 413));
    let after = node.get("/api/status").json();
    for field in ["term", "voted_for", "last_log_index", "commit_index", "keys"] {
        assert_eq!(before[field], after[field], "{field}");
    }
}

#[test]
fn large_values_fit_and_larger_ones_are_refused_with_a_reason() {
    let node = TestNode::start();
    let text = "x".repeat((1 << 20) - 2);
    let fits = node.post("/api/set", &format!(r#"{{"key":"k","value":"{text}"}}"#));
    assert_eq!(fits.status, 200, "{}", fits.text());
    assert_eq!(node.get("/api/get/k").json()["value"], text);
    let value = "x".repeat((1 << 20) - 1);
    let just = node.post("/api/set", &format!(r#"{{"key":"k","value":"{value}"}}"#));
    assert_eq!(just.status, 413, "{}", just.text());
    // This client sends the whole body before it reads the answer.
    let far = node.post("/api/set", &format!(r#"{{"key":"k","value":"{}"}}"#, "x".repeat(8 << 20)));
    assert_eq!((far.status, far.json()["code"].as_str()), (413, Some("too_large")));
    let wrong = node.send("POST", "/api/set", "Content-Type: text/plain\r\n", &vec![b'x'; 8 << 20]);
    assert_eq!(wrong.status, 415);
    let nested = format!(r#"{{"key":"k","value":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert_eq!(node.post("/api/set", &nested).status, 400);
    assert_eq!(node.get("/health").status, 200);
}

#[test]
fn descriptions_and_metrics() {
    let node = TestNode::start();
    node.post("/api/set", r#"{"key":"k","value":1}"#);
    let api = node.get("/openapi.json").json();
    assert_eq!(api["openapi"], "3.1.0");
    let metrics = node.get("/metrics");
    assert!(metrics.head.contains("content-type: text/plain; version=0.0.4"), "{}", metrics.head);
    let text = metrics.text();
    let line = "raft_http_requests_total{method=\"POST\",route=\"/api/set\",status=\"2xx\"} 1";
    assert!(text.lines().any(|found| found == line), "{text}");
    assert!(text.contains("\nraft_is_leader 1\n") && text.contains("\nraft_keys 1\n"), "{text}");
    let head = node.send("HEAD", "/api/get/k", "", b"");
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert!(node.get("/").text().starts_with("<!doctype html>"));
}

#[test]
fn reads_are_not_cacheable_and_options_is_supported() {
    let node = TestNode::start();
    for target in [
        "/api/get/k",
        "/api/raw/k",
        "/api/state_machine",
        "/api/status",
        "/api/why",
        "/health",
        "/metrics",
        "/nothing",
    ] {
        let result = node.get(target);
        assert!(result.head.contains("\r\ncache-control: no-store"), "{target}: {}", result.head);
    }
    assert!(node.get("/dashboard/main.js").head.contains("\r\ncache-control: no-cache"));
    let check = node.raw(b"OPTIONS / HTTP/1.0\r\n\r\n");
    assert_eq!((check.status, check.body.len()), (204, 0));
    assert!(check.head.contains("\r\nallow: get, head, options"), "{}", check.head);
}

#[test]
fn figure_2_is_answered_by_the_consensus_core() {
    let node = TestNode::start();
    let term = node.get("/health").json()["term"].as_u64().unwrap();
    let vote = r#"{"term":0,"candidate_id":"node_0","last_log_index":0,"last_log_term":0}"#;
    let result = node.post("/api/vote", vote);
    assert!(result.status == 403 || result.json()["vote_granted"] == false, "{}", result.text());
    let append =
        r#"{"term":0,"leader_id":"eve","prev_log_index":0,"prev_log_term":0,"entries":[],"leader_commit":0}"#;
    assert_eq!(node.post("/api/append_entries", append).status, 403);
    assert_eq!(node.get("/health").json()["term"], term);
}

#[test]
fn noise_and_idle_connections_do_no_harm() {
    let node = TestNode::start();
    let mut idle = Vec::new();
    // The other tests of this process need descriptors too.
    for turn in 0..100_u32 {
        let mut stream = TcpStream::connect(&node.address).unwrap();
        if turn % 4 == 0 {
            let noise: Vec<u8> = (0..64).map(|byte: u32| (byte * 7 + turn * 13) as u8).collect();
            let _ = stream.write_all(&noise);
        }
        idle.push(stream);
    }
    assert_eq!(node.post("/api/set", r#"{"key":"k","value":1}"#).status, 200);
    assert_eq!(node.get("/health").status, 200);
}

#[test]
fn the_client_over_a_running_node() {
    let node = TestNode::start();
    node.runtime.block_on(use_the_client(&node, node.client()));
}

async fn use_the_client(node: &TestNode, client: Client) {
    let store = client.store();
    let first = store.set("a", Value::Json("{\"x\": 1.0}".into())).await.unwrap();
    let second = store.set("b/é", vec![0_u8, 255]).await.unwrap();
    assert!(second.revision > first.revision);
    let item = store.get("a").await.unwrap().unwrap();
    assert_eq!((item.value, item.revision), (Value::Json("{\"x\": 1.0}".into()), first.revision));
    assert_eq!(store.get("b/é").await.unwrap().unwrap().value, Value::Bytes(vec![0, 255].into()));
    assert_eq!(store.get("c").await.unwrap(), None);
    store.set("c", b"").await.unwrap();
    assert_eq!(store.get("c").await.unwrap().unwrap().value, Value::Bytes("".into()));
    assert!(store.delete("c").await.unwrap().deleted);
    let page = store.range(Range::new(prefix("")).limit(1)).await.unwrap();
    let entries: Vec<_> = page.items.into_iter().map(|item| (item.key, item.value)).collect();
    assert_eq!(entries, [("a".into(), Some(Value::Json("{\"x\": 1.0}".into())))]);
    assert!(page.more);
    let listed = store.range(Range::new(prefix("")).keys_only()).await.unwrap().items;
    assert_eq!(listed.into_iter().map(|item| item.key).collect::<Vec<_>>(), ["a", "b/é"]);
    assert!(store.delete("a").await.unwrap().deleted);
    assert!(!store.delete("a").await.unwrap().deleted);
    assert_eq!(client.status().await.unwrap().keys, 1);
    assert_eq!(client.status_of_all().await[0].status.as_ref().unwrap().state, "leader");
    assert_eq!(client.health(&node.address).await.unwrap().leader_id.as_deref(), Some("node_0"));
    assert!(client.why().await.unwrap().ok);
    let large = store.set("k", vec![0_u8; (1 << 20) + 1]).await.unwrap_err();
    assert_eq!(large.code, FailureCode::TooLarge, "{large:?}");
    node.node.stop().await;
    let client = client.with_timeout(Duration::from_millis(300)).with_consistency(Consistency::Stale);
    let gone = client.store().get("a").await.unwrap_err();
    assert_eq!(gone.code, FailureCode::Unreachable, "{gone:?}");
}

#[test]
fn the_recording_comes_as_a_stream() {
    let node = TestNode::start();
    node.post("/api/set", r#"{"key":"k","value":1}"#);
    let result = node.get("/api/recording");
    assert_eq!(result.status, 200);
    assert!(result.head.contains("\r\ntransfer-encoding: chunked"), "{}", result.head);
    assert!(result.head.contains("filename=\"node_0.raftrec\""), "{}", result.head);
    // The last chunk shows that the answer is complete.
    assert!(result.body.ends_with(b"\r\n0\r\n\r\n"));
    let head = node.send("HEAD", "/api/recording", "", b"");
    assert_eq!((head.status, head.body.len()), (200, 0));
    node.runtime.block_on(async {
        let mut download = node.client().recording().await.unwrap();
        assert_eq!(download.node_id().map(NodeId::as_str), Some("node_0"));
        let mut bytes = 0;
        while let Some(some) = download.next().await.unwrap() {
            bytes += some.len();
        }
        assert!(bytes > 500, "{bytes}");
        let readers = [node.node.recording().await.unwrap(), node.node.recording().await.unwrap()];
        let busy = node.client().recording().await.unwrap_err();
        assert_matches!(busy, ClientError::Problem { status: 429, .. });
        drop(readers);
        assert!(node.client().recording().await.is_ok());
    });
}

#[test]
fn a_truncated_recording_is_not_mistaken_for_a_complete_one() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read(&mut [0; 1000]).unwrap();
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\
                    Content-Disposition: attachment; filename=\"../x.raftrec\"\r\n\r\n";
        stream.write_all(format!("{head}4\r\npart\r\n").as_bytes()).unwrap();
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::new(client_config(vec![address])).unwrap();
        let mut download = client.recording().await.unwrap();
        assert_eq!(download.node_id(), None, "no node has such a name");
        assert_eq!(download.next().await.unwrap().unwrap(), "part");
        let error = download.next().await.unwrap_err();
        assert!(error.to_string().contains("broke off"), "{error}");
    });
    node.join().unwrap();
}

//! Tests the dashboard of a node and the standalone one, with pages that may and may not use them.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use raft_node::client::ClientConfig;
use raft_node::config::Storage;
use raft_node::core::access::TokenRole;
use raft_node::core::types::NodeId;
use raft_node::dashboard::StandaloneDashboard;
use raft_node::node::{NewToken, WriteOptions};
use raft_node::{Config, Node};
use serde_json::Value as Json;
use socket2::{Domain, Socket, Type};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::common::{TIMEOUT, client_config, free_port, solo, wait_until};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

/// An address at which nobody listens, and no other test can.
struct UnreachablePort(Socket);

impl UnreachablePort {
    fn new() -> UnreachablePort {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        UnreachablePort(socket)
    }

    fn address(&self) -> String {
        self.0.local_addr().unwrap().as_socket().unwrap().to_string()
    }
}

/// A member of a cluster of two. The other member, at address `other`, does not exist.
struct LeaderlessNode {
    node: Node,
    port: u16,
    other: String,
    nobody: UnreachablePort,
    runtime: Runtime,
}

impl LeaderlessNode {
    fn start() -> LeaderlessNode {
        let port = free_port();
        let nobody = UnreachablePort::new();
        let other = nobody.address();
        let id = |text| NodeId::new(text).unwrap();
        let mut config = Config::new(id("node_0"), port);
        config.peers =
            BTreeMap::from([(id("node_0"), format!("127.0.0.1:{port}")), (id("node_1"), other.clone())]);
        config.storage = Storage::Ephemeral;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LeaderlessNode {
            node: NodeBuilder::new(config).start(Machine::store()).unwrap(),
            port,
            other,
            nobody,
            runtime,
        }
    }
}

impl Drop for LeaderlessNode {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}

fn send(port: u16, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Sends a request. Returns the headers in lower case, and the body.
fn ask(port: u16, method: &str, target: &str, headers: &str, body: &str) -> (String, String) {
    let length = body.len();
    let request = format!(
        "{method} {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\
         {headers}\r\n{body}"
    );
    let mut result = String::new();
    send(port, &request).read_to_string(&mut result).unwrap();
    let (head, body) = result.split_once("\r\n\r\n").unwrap();
    (head.to_lowercase(), body.to_owned())
}

fn watch_events(port: u16) -> TcpStream {
    send(port, "GET /api/dashboard/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

/// Reads events until one satisfies the condition.
fn event(stream: &mut TcpStream, fits: impl Fn(&Json) -> bool) -> Json {
    let mut text = String::new();
    let deadline = Instant::now() + TIMEOUT;
    let mut buffer = [0; 4096];
    while Instant::now() < deadline {
        let count = stream.read(&mut buffer).unwrap();
        assert!(count > 0, "the stream ended: {text}");
        text.push_str(std::str::from_utf8(&buffer[..count]).unwrap());
        for line in text.lines().filter_map(|line| line.strip_prefix("data: ")) {
            if let Some(found) = serde_json::from_str(line).ok().filter(&fits) {
                return found;
            }
        }
    }
    panic!("no such event in {text}");
}

#[test]
fn a_node_serves_the_page_under_a_strict_policy() {
    let lonely = LeaderlessNode::start();
    let (head, body) = ask(lonely.port, "GET", "/", "", "");
    assert!(head.starts_with("http/1.1 200") && body.starts_with("<!doctype html>"), "{head}");
    for line in [
        "content-type: text/html; charset=utf-8",
        "x-content-type-options: nosniff",
        "referrer-policy: no-referrer",
        "x-frame-options: deny",
    ] {
        assert!(head.lines().any(|found| found == line), "{line} is not in\n{head}");
    }
    let policy = head.lines().find_map(|line| line.strip_prefix("content-security-policy: ")).unwrap();
    for part in ["default-src 'none'", "style-src 'self'", "frame-ancestors 'none'", "form-action 'none'"] {
        assert!(policy.split("; ").any(|found| found == part), "{part} is not in {policy}");
    }
    let sources = policy.split("; ").find(|part| part.starts_with("connect-src ")).unwrap();
    assert!(sources.split(' ').any(|source| source == lonely.other), "{sources}");
    let (head, _) = ask(lonely.port, "GET", "/dashboard/main.js", "", "");
    assert!(head.contains("content-type: text/javascript"), "{head}");
    assert!(ask(lonely.port, "GET", "/dashboard/none.js", "", "").0.starts_with("http/1.1 404"));
}

#[test]
fn the_stream_reports_the_members_and_why_there_is_no_leader() {
    let lonely = LeaderlessNode::start();
    let mut stream = watch_events(lonely.port);
    let found = event(&mut stream, |event| {
        let [own, other] = [&event["members"][0], &event["members"][1]];
        other["reach"] == "down" && own["why"]["reasons"][0]["code"].is_string()
    });
    assert_eq!(found["served_by"], "node_0");
    let [own, other] = [&found["members"][0], &found["members"][1]];
    assert_eq!((&own["node_id"], &own["reach"]), (&"node_0".into(), &"up".into()));
    assert_eq!(own["status"]["leader_id"], Json::Null);
    assert!(Duration::from_millis(own["age_ms"].as_u64().unwrap()) < TIMEOUT);
    assert_eq!((&other["address"], &other["status"]), (&lonely.other.clone().into(), &Json::Null));
    assert!(other["error"].as_str().unwrap().contains("refused"), "{other}");
}

#[test]
fn a_member_that_accepts_connections_without_responding_is_silent() {
    let lonely = LeaderlessNode::start();
    // The kernel accepts the connection, but nobody answers.
    lonely.nobody.0.listen(8).unwrap();
    event(&mut watch_events(lonely.port), |event| event["members"][1]["reach"] == "silent");
}

#[test]
fn viewer_slots_are_bounded_and_released() {
    let lonely = LeaderlessNode::start();
    let mut viewers: Vec<TcpStream> = (0..64).map(|_| watch_events(lonely.port)).collect();
    for viewer in &mut viewers {
        event(viewer, |_| true);
    }
    let (head, body) = ask(lonely.port, "GET", "/api/dashboard/events", "", "");
    assert!(head.starts_with("http/1.1 429") && body.contains("overloaded"), "{head}\n{body}");
    drop(viewers);
    wait_until("a place is given back", || {
        let mut start = [0; 12];
        watch_events(lonely.port).read_exact(&mut start).unwrap();
        &start == b"HTTP/1.1 200"
    });
}

#[test]
fn a_stream_does_not_delay_the_nodes_stop() {
    let lonely = LeaderlessNode::start();
    let mut stream = watch_events(lonely.port);
    event(&mut stream, |_| true);
    lonely.runtime.block_on(lonely.node.stop());
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).unwrap();
    assert!(rest.ends_with(b"0\r\n\r\n"), "it was cut off instead of ended");
}

/// A cluster of one that requires tokens, with two that its owner has made.
struct AuthenticatedNode {
    node: Node,
    port: u16,
    runtime: Runtime,
    /// For keys that begin with `web/` or `app/`.
    some: String,
    all: String,
    _file: tempfile::NamedTempFile,
}

impl AuthenticatedNode {
    fn start() -> AuthenticatedNode {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "the-first-token-of-all").unwrap();
        let mut config = solo("node_0");
        config.access.token_file = Some(file.path().to_owned());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let node = NodeBuilder::new(config).start(Machine::store()).unwrap();
        let port = node.listens_on().port();
        let token = |name: &str, prefixes: &[&str]| {
            let prefixes = prefixes.iter().map(ToString::to_string).collect();
            let token = NewToken { name: name.into(), role: TokenRole::Read, prefixes };
            runtime.block_on(node.add_token(token, WriteOptions::default())).unwrap().text
        };
        let some = token("some", &["web/", "app/"]);
        let all = token("all", &[]);
        AuthenticatedNode { node, port, some, all, _file: file, runtime }
    }
}

impl Drop for AuthenticatedNode {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}

#[test]
fn the_stream_ends_once_its_token_is_revoked() {
    let closed = AuthenticatedNode::start();
    let token = &closed.all;
    let request = format!(
        "GET /api/dashboard/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n"
    );
    let mut stream = send(closed.port, &request);
    event(&mut stream, |event| event["members"][0]["reach"] == "up");
    closed.runtime.block_on(closed.node.revoke_token("all".into(), WriteOptions::default())).unwrap();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    let (_, last) = rest.rsplit_once("event: disconnected\ndata: ").unwrap();
    assert!(last.contains("revoked") && last.contains(r#""status":401"#), "{last}");
}

#[test]
fn a_member_that_refuses_the_dashboards_token_is_not_called_down() {
    let closed = AuthenticatedNode::start();
    let port = free_port();
    let config = client_config(vec![format!("127.0.0.1:{}", closed.port)]);
    let alone = StandaloneDashboard::bind(port, config).unwrap();
    let (_stop, stopped) = watch::channel(false);
    closed.runtime.spawn(alone.serve(stopped));
    let seen = std::thread::spawn(move || {
        event(&mut watch_events(port), |event| event["members"][0]["reach"] == "refused")
    });
    while !seen.is_finished() {
        closed.runtime.block_on(async { tokio::time::sleep(Duration::from_millis(5)).await });
    }
    assert!(seen.join().unwrap()["members"][0]["error"].as_str().unwrap().contains("token"));
}

#[test]
fn unauthenticated_callers_do_not_learn_the_addresses_of_the_members() {
    let closed = AuthenticatedNode::start();
    let (head, _) = ask(closed.port, "GET", "/", "", "");
    assert!(head.contains("connect-src *;") && !head.contains(&closed.port.to_string()), "{head}");
}

#[test]
fn the_contents_are_limited_to_the_tokens_prefixes() {
    let closed = AuthenticatedNode::start();
    for key in ["app/1", "other", "web/1", "web/2"] {
        closed.runtime.block_on(closed.node.store().set(key, 1)).unwrap();
    }
    let token = format!("Authorization: Bearer {}\r\n", closed.some);
    let list = |query: &str| {
        let (_, body) = ask(closed.port, "GET", &format!("/api/dashboard/contents?{query}"), &token, "");
        let page: Json = serde_json::from_str(&body).unwrap();
        let Some(items) = page["items"].as_array() else { return format!("{}", page["detail"]) };
        let keys: Vec<&str> = items.iter().map(|item| item["key"].as_str().unwrap()).collect();
        format!("{} {}", keys.join(" "), page["more"])
    };
    assert_eq!(list(""), "app/1 web/1 web/2 false");
    assert_eq!(list("limit=1"), "app/1 true");
    assert_eq!(list("limit=1&after=app/1"), "web/1 true");
    assert_eq!(list("limit=2&after=app/1"), "web/1 web/2 false");
    assert_eq!(list("prefix=w"), "web/1 web/2 false");
    assert_eq!(list("prefix=web/2"), "web/2 false");
    assert!(
        list("prefix=o").contains("the token some is only for keys that begin with"),
        "{}",
        list("prefix=o")
    );
}

#[test]
fn only_the_origins_of_members_may_read_and_write() {
    let lonely = LeaderlessNode::start();
    let ours = format!("Origin: http://{}\r\n", lonely.other);
    let theirs = "Origin: http://evil.example\r\n";
    let wants = "Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: content-type\r\n";
    let (head, _) = ask(lonely.port, "OPTIONS", "/api/set", &format!("{ours}{wants}"), "");
    let allowed = format!("access-control-allow-origin: http://{}", lonely.other);
    assert!(head.starts_with("http/1.1 204") && head.contains(&allowed), "{head}");
    let (head, _) = ask(lonely.port, "OPTIONS", "/api/set", &format!("{theirs}{wants}"), "");
    assert!(head.starts_with("http/1.1 204") && !head.contains("access-control"), "{head}");
    let (head, _) = ask(lonely.port, "GET", "/api/status", &ours, "");
    assert!(head.contains(&allowed) && head.contains("vary: origin"), "{head}");
    let (head, _) = ask(lonely.port, "GET", "/api/status", theirs, "");
    assert!(!head.contains("access-control"), "{head}");
    let plain = format!("{theirs}Content-Type: text/plain\r\n");
    let (head, _) = ask(lonely.port, "POST", "/api/set", &plain, r#"{"key":"k","value":1}"#);
    assert!(head.starts_with("http/1.1 415"), "a page may send this without asking: {head}");
    let mut result = String::new();
    let rebound = "GET /api/status HTTP/1.1\r\nHost: evil.example\r\nConnection: close\r\n\r\n";
    send(lonely.port, rebound).read_to_string(&mut result).unwrap();
    assert!(result.starts_with("HTTP/1.1 403") && result.contains("forbidden"), "{result}");
}

/// A cluster with one node, and a standalone dashboard for it.
struct TwoNodeCluster {
    node: Node,
    port: u16,
    runtime: Runtime,
    _dead: UnreachablePort,
    _stop: watch::Sender<bool>,
}

impl TwoNodeCluster {
    fn start() -> TwoNodeCluster {
        let node = NodeBuilder::new(solo("node_0")).start(Machine::store()).unwrap();
        let dead = UnreachablePort::new();
        let port = free_port();
        let client = client_config(vec![dead.address(), node.listens_on().to_string()]);
        let alone = StandaloneDashboard::bind(port, client).unwrap();
        assert_eq!(alone.url(), format!("http://localhost:{port}"));
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (stop, stopped) = watch::channel(false);
        runtime.spawn(alone.serve(stopped));
        TwoNodeCluster { node, port, runtime, _dead: dead, _stop: stop }
    }
}

impl Drop for TwoNodeCluster {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}

#[test]
fn a_standalone_dashboard_shows_its_nodes_and_proxies_to_a_live_one() {
    let pair = TwoNodeCluster::start();
    let (head, body) = ask(pair.port, "GET", "/", "", "");
    assert!(body.starts_with("<!doctype html>") && head.contains("connect-src 'self';"), "{head}");
    let found = event(&mut watch_events(pair.port), |event| {
        event["members"][0]["reach"] == "down" && event["members"][1]["status"]["state"] == "leader"
    });
    assert_eq!((&found["served_by"], &found["members"][1]["node_id"]), (&Json::Null, &"node_0".into()));

    let json = "Content-Type: application/json\r\nIdempotency-Key: once\r\n";
    let set = r#"{"key":"a b","value":1.0}"#;
    let (head, first) =
        ask(pair.port, "POST", &format!("/api/set?timeout_ms={}", TIMEOUT.as_millis()), json, set);
    assert!(head.starts_with("http/1.1 200"), "{head}\n{first}");
    let (_, again) = ask(pair.port, "POST", "/api/set", json, set);
    assert_eq!(first, again, "the same write happened twice");
    let (head, body) = ask(pair.port, "GET", "/api/raw/a%20b", "", "");
    assert_eq!(body, "1.0");
    assert!(head.contains("raft-revision: ") && head.contains("content-type: application/json"), "{head}");
    let (_, body) = ask(pair.port, "GET", "/api/raw?key=a%20b", "", "");
    assert_eq!(body, "1.0");
    let (_, body) = ask(pair.port, "GET", "/api/state_machine?prefix=a%20&limit=5", "", "");
    assert!(body.contains(r#"{"a b":1.0}"#), "{body}");
    let (_, body) = ask(pair.port, "GET", "/api/dashboard/contents?prefix=a%20&limit=5", "", "");
    assert!(body.contains(r#"{"items":[{"key":"a b","bytes":false,"start":"1.0","length":3,"#), "{body}");
    let (head, body) = ask(pair.port, "GET", "/api/raw/none", "", "");
    assert!(head.starts_with("http/1.1 404") && body.contains("not_found"), "{head}\n{body}");
    let delete = "Content-Type: application/json\r\n";
    let (_, body) = ask(pair.port, "POST", "/api/delete", delete, r#"{"key":"a b"}"#);
    assert!(body.contains(r#""deleted":true"#), "{body}");
}

#[test]
fn a_standalone_dashboard_refuses_invalid_and_unproxied_requests() {
    let pair = TwoNodeCluster::start();
    let json = "Content-Type: application/json\r\n";
    let numbered = format!("{json}Idempotency-Key: a\r\nIdempotency-Sequence: 1\r\n");
    let set = r#"{"key":"k","value":1}"#;
    for (method, target, headers, body, status) in [
        ("POST", "/api/set", "Content-Type: text/plain\r\n", set, 415),
        ("POST", "/api/set?ttl=1", json, set, 400),
        ("POST", "/api/set", json, "{", 400),
        ("POST", "/api/set", numbered.as_str(), set, 400),
        ("POST", "/api/vote", json, "{}", 404),
        ("GET", "/raft/stream", "", "", 404),
        ("DELETE", "/api/get/k", "", "", 405),
        (
            "OPTIONS",
            "/api/set",
            "Origin: http://localhost:1\r\nAccess-Control-Request-Method: POST\r\n",
            "",
            204,
        ),
    ] {
        let (head, text) = ask(pair.port, method, target, headers, body);
        assert!(head.starts_with(&format!("http/1.1 {status}")), "{method} {target}: {head}\n{text}");
        assert!(!head.contains("access-control"), "{head}");
    }
    let mut result = String::new();
    let rebound = "GET / HTTP/1.1\r\nHost: evil.example:8080\r\nConnection: close\r\n\r\n";
    send(pair.port, rebound).read_to_string(&mut result).unwrap();
    assert!(result.starts_with("HTTP/1.1 403"), "{result}");
}

#[test]
fn a_port_in_use_is_reported_before_anything_is_served() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let error = StandaloneDashboard::bind(port, ClientConfig::default()).unwrap_err().to_string();
    assert!(error.contains(&port.to_string()) && error.contains("listens there"), "{error}");
}

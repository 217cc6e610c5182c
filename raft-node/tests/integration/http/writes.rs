//! Tests the headers and encodings of writes: idempotency keys, sessions, entity tags and UTF-16.

use serde_json::json;

use super::{AS_JSON, HttpResponse, SET, TestNode};

const DELETE: &str = r#"{"key":"k"}"#;

fn reason(response: &HttpResponse) -> (u16, String) {
    let problem = response.json();
    assert_eq!(problem["code"], "conflict");
    (response.status, problem["reason"].as_str().unwrap().to_owned())
}

fn etag(response: &HttpResponse) -> &str {
    response.head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap()
}

#[test]
fn a_retried_write_gets_the_first_response() {
    let node = TestNode::start();
    let mut revisions = Vec::new();
    for (name, path, body) in [("a", "/api/set", SET), ("b", "/api/set", SET), ("c", "/api/delete", DELETE)] {
        let key = format!("Idempotency-Key: {name}\r\n");
        let first = node.post_with(path, &key, body).json();
        node.post("/api/set", r#"{"key":"k","value":2}"#);
        assert_eq!(node.post_with(path, &key, body).json(), first);
        let other = node.post_with("/api/set", &key, r#"{"key":"k","value":3}"#);
        assert_eq!(reason(&other), (422, "command_differs".into()));
        assert_eq!(node.get("/api/get/k").json()["value"], 2);
        revisions.push(first["revision"].as_u64().unwrap());
    }
    assert!(revisions.is_sorted_by(|a, b| a < b), "{revisions:?}");
}

fn numbered(number: impl std::fmt::Display, below: u64) -> String {
    format!("Idempotency-Key: s\r\nIdempotency-Sequence: {number}\r\nIdempotency-Answered-Below: {below}\r\n")
}

#[test]
fn numbered_writes_need_their_session_and_happen_once() {
    let node = TestNode::start();
    let set = |number: u64, value: u64| {
        node.post_with("/api/set", &numbered(number, 1), &format!(r#"{{"key":"k","value":{value}}}"#))
    };
    let open = || assert_eq!(node.post("/api/session", r#"{"client":"s"}"#).json(), json!({"success": true}));
    assert_eq!(reason(&set(1, 1)), (409, "session_expired".into()));
    assert_eq!(node.get("/api/get/k").json()["found"], false);
    open();
    let in_any_order = || [3, 1, 2].map(|number| set(number, number).json());
    let first = in_any_order();
    open();
    assert_eq!(in_any_order(), first);
    assert_eq!(reason(&set(1, 9)), (422, "command_differs".into()));
    assert_eq!(node.get("/api/get/k").json()["value"], 2);
    assert_eq!(node.post_with("/api/delete", &numbered(4, 4), DELETE).json()["deleted"], true);
    assert_eq!(reason(&set(1, 1)), (409, "sequence_reused".into()));
    assert_eq!(node.get("/api/get/k").json()["found"], false);
}

#[test]
fn invalid_idempotency_keys_and_sessions_are_refused() {
    let node = TestNode::start();
    node.post("/api/session", r#"{"client":"s"}"#);
    let long = "x".repeat(129);
    let writes = [
        "Idempotency-Key: \r\n".to_owned(),
        format!("Idempotency-Key: {long}\r\n"),
        "Idempotency-Key: s\r\nIdempotency-Answered-Below: 1\r\n".to_owned(),
        numbered(0, 0),
        numbered("x", 0),
        numbered(-1, 0),
        numbered(1_u128 << 64, 0),
        numbered(1, 2),
    ];
    let long = format!(r#"{{"client":"{long}"}}"#);
    let sessions = ["{}", r#"{"client":""}"#, r#"{"client":1}"#, &long, r#"{"client":"c","more":1}"#];
    let writes = writes.iter().map(|headers| ("/api/set", headers.as_str(), SET));
    for (path, headers, body) in writes.chain(sessions.map(|body| ("/api/session", "", body))) {
        let refused = node.post_with(path, headers, body);
        assert_eq!(
            (refused.status, &refused.json()["code"]),
            (400, &json!("bad_request")),
            "{headers}{body}"
        );
    }
    assert_eq!(node.get("/api/get/k").json()["found"], false);
}

#[test]
fn headers_make_a_write_conditional() {
    let node = TestNode::start();
    node.post("/api/set", SET);
    let outdated = format!("If-Match: {}\r\n", etag(&node.get("/api/get/k")));
    node.post("/api/set", r#"{"key":"k","value":2}"#);
    for (key, condition) in [("a", outdated.as_str()), ("b", "If-None-Match: *\r\n")] {
        for refused in [
            node.post_with("/api/set", condition, SET),
            node.send("PUT", "/api/raw/k", &format!("{AS_JSON}{condition}"), b"3"),
            node.post_with("/api/increment", condition, DELETE),
            node.post_with("/api/delete", condition, DELETE),
            node.post_with("/api/set", &format!("{condition}Idempotency-Key: {key}\r\n"), SET),
        ] {
            let problem = refused.json();
            assert_eq!(
                (&problem["code"], &problem["current"]["value"]),
                (&json!("condition_failed"), &json!(2))
            );
        }
    }
    assert_eq!(node.post_with("/api/set", "If-Match: 3\r\n", SET).status, 400);
    let current = format!("If-Match: {}\r\n", etag(&node.get("/api/raw/k")));
    assert_eq!(node.post_with("/api/set", &current, SET).json()["version"], 3);
    assert_eq!(node.post_with("/api/delete", "If-Match: *\r\n", DELETE).json()["deleted"], true);
    assert_eq!(node.post_with("/api/set", "If-None-Match: *\r\n", SET).status, 200);
}

#[test]
fn only_a_write_to_its_key_changes_an_entity_tag() {
    let node = TestNode::start();
    for path in ["/api/raw/k", "/api/get/k"] {
        node.post("/api/set", SET);
        let first = node.get(path);
        node.post("/api/set", r#"{"key":"other","value":1}"#);
        let read = || node.send("GET", path, &format!("If-None-Match: {}\r\n", etag(&first)), b"");
        let unchanged = read();
        assert_eq!((unchanged.status, unchanged.body.len(), etag(&unchanged)), (304, 0, etag(&first)));
        assert!(!unchanged.head.contains("content-length"), "{}", unchanged.head);
        node.post("/api/set", SET);
        assert_eq!(read().status, 200);
    }
}

#[test]
fn json_may_have_the_encodings_of_windows_and_bytes_stay_unchanged() {
    let node = TestNode::start();
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        node.send("POST", "/api/set", AS_JSON, &encode(r#"{"key":"k","value":{"é":"🦀"}}"#));
        assert_eq!(node.get("/api/get/k").json()["value"], json!({"é": "🦀"}));
        let text = encode("\"é\"");
        node.send("PUT", "/api/raw/k", AS_JSON, &text);
        assert_eq!(node.get("/api/get/k").json()["value"], "é");
        node.send("PUT", "/api/raw/k", "Content-Type: application/octet-stream\r\n", &text);
        assert_eq!(node.get("/api/raw/k").body, text);
    }
}

#[test]
fn json_in_another_encoding_is_refused_with_the_cause() {
    let node = TestNode::start();
    let text = r#"{"key":"k","value":"v"}"#;
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (body, cause) in [
        (text.encode_utf16().flat_map(u16::to_be_bytes).collect(), "UTF-16 without a byte-order mark"),
        ([b"\xff\xfe", &little[..], b" "].concat(), "is not UTF-8"),
        (little, "UTF-16 without a byte-order mark"),
        (b"{\"key\":\"k\",\"value\":\"\xe9\"}".to_vec(), "is not UTF-8"),
    ] {
        for (method, path) in [("POST", "/api/set"), ("PUT", "/api/raw/k")] {
            let response = node.send(method, path, AS_JSON, &body);
            assert_eq!(response.status, 400);
            assert!(response.json()["detail"].as_str().unwrap().contains(cause), "{}", response.json());
        }
    }
    assert_eq!(node.get("/api/raw/k").status, 404);
}

//! Tests the order and the pages of listings.

use serde_json::{Value as Json, json};

use super::TestNode;

#[test]
fn listings_are_paged() {
    let node = TestNode::start();
    for name in ["a/1", "a/2", "a/3", "b"] {
        node.post("/api/set", &format!(r#"{{"key":"{name}","value":0}}"#));
    }
    let page = node.get("/api/state_machine?prefix=a/&limit=2").json();
    assert_eq!(page["state_machine"], json!({"a/1": 0, "a/2": 0}));
    assert_eq!((&page["more"], &page["after"]), (&json!(true), &json!("a/2")));
    let rest = node.get("/api/state_machine?prefix=a/&limit=2&after=a%2F2").json();
    assert_eq!(rest["state_machine"], json!({"a/3": 0}));
    assert!(rest.get("more").is_none() && rest.get("after").is_none());
    let keys = node.get("/api/state_machine?values=false&consistency=stale").json();
    assert_eq!(keys["keys"], json!(["a/1", "a/2", "a/3", "b"]));
}

#[test]
fn keys_are_listed_in_the_order_of_their_bytes() {
    let node = TestNode::start();
    for name in ["p/🦀", "p/é", "p/~", "p/1", "q"] {
        node.post("/api/set", &format!(r#"{{"key":"{name}","value":0}}"#));
    }
    for (query, expected) in [
        ("prefix=p/", r#"{"p/1":0,"p/~":0,"p/é":0,"p/🦀":0}"#),
        ("prefix=p/%C3%A9", r#"{"p/é":0}"#),
        ("prefix=p/&limit=2&after=p/15", r#"{"p/~":0,"p/é":0}"#),
        ("prefix=nothing", "{}"),
    ] {
        let text = node.get(&format!("/api/state_machine?{query}")).text();
        assert!(text.starts_with(&format!(r#"{{"state_machine":{expected},"#)), "{query}: {text}");
    }
}

#[test]
fn a_loop_reads_exactly_the_selected_keys() {
    let node = TestNode::start();
    let set = |key: &str| format!(r#"{{"set":{{{key},"value":0}}}}"#);
    let names =
        [r#""key":"a""#, r#""key":"b/1""#, r#""key_base64":"Yi//""#, r#""key":"b/2""#, r#""key":"c""#];
    let body = format!(r#"{{"then":[{}]}}"#, names.map(set).join(","));
    assert_eq!(node.post("/api/txn", &body).status, 200);
    let key = |item: &Json| item.get("key").or(item.get("key_base64")).unwrap().as_str().unwrap().to_owned();
    for (order, expected) in [("ascending", ["b/1", "b/2", "Yi//"]), ("descending", ["Yi//", "b/2", "b/1"])] {
        for selected in ["prefix=b/", "from=b&to=c"] {
            let mut found = Vec::new();
            let mut after = "after=".to_owned();
            loop {
                let page = node.get(&format!("/api/keys?{selected}&order={order}&limit=1&{after}")).json();
                found.extend(page["items"].as_array().unwrap().iter().map(key));
                after = match (page["after"].as_str(), page["after_base64"].as_str()) {
                    (Some(key), None) => format!("after={key}"),
                    (None, Some(key)) => format!("after_base64={key}"),
                    _ => break,
                };
                assert!(found.len() < 9, "it has no end");
            }
            assert_eq!(found, expected, "{selected} {order}");
        }
    }
    let foreign = node.get("/api/keys?prefix=b/&limit=1&after=a").json();
    assert_eq!(foreign["items"][0]["key"], "b/1");
    for wrong in ["after_base64=x", "after=a&after_base64=YQ=="] {
        assert_eq!(node.get(&format!("/api/keys?{wrong}")).status, 400, "{wrong}");
    }
}

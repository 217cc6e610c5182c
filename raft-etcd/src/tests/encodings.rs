use bytes::Bytes;
use raft_core::types::{ClusterId, NodeId};

use crate::messages::*;
use crate::{Code, Error, Message as _, cluster_id, json, member_id};

#[test]
fn json_is_written_as_the_gateway_writes_it() {
    let kv = KeyValue { key: "foo".into(), mod_revision: 7, value: "b".into(), ..KeyValue::default() };
    let events = vec![Event { kind: EventType::DELETE, kv: Some(kv), prev_kv: None }, Event::default()];
    let header = Some(ResponseHeader { member_id: u64::MAX, ..ResponseHeader::default() });
    let cancel_reason = "\"{".to_owned();
    let response = WatchResponse { header, watch_id: -1, cancel_reason, events, ..WatchResponse::default() };
    let text = concat!(
        r#"{"header":{"member_id":"18446744073709551615"},"watch_id":"-1","cancel_reason":"\"{","events":"#,
        r#"[{"type":"DELETE","kv":{"key":"Zm9v","mod_revision":"7","value":"Yg=="}},{}]}"#
    );
    assert_eq!(String::from_utf8(json::to_vec(&response)).unwrap(), text);
    assert_eq!(json::to_stream_line(&response), format!("{{\"result\":{text}}}\n").as_bytes());
    assert_eq!(json::from_slice(text.as_bytes()), Ok(response));
    let lease =
        LeaseTimeToLiveResponse { id: 1, granted_ttl: 2, keys: vec!["a".into()], ..Default::default() };
    assert_eq!(json::to_vec(&lease), br#"{"ID":"1","grantedTTL":"2","keys":["YQ=="]}"#);
    assert_eq!(json::to_vec(&HashResponse { header: None, hash: 5 }), br#"{"hash":5}"#);
}

#[test]
fn json_is_read_in_every_spelling() {
    let text = br#"{"compare":[{"target":"MOD","result":2,"modRevision":5,"key":"_w"}],"other":[1],
        "success":[{"requestPut":{"key":"/w==","lease":"9","value":null}}]}"#;
    let request: TxnRequest = json::from_slice(text).unwrap();
    let key = Bytes::from_static(&[255]);
    let compare = Compare { result: 2, target: 2, key: key.clone(), mod_revision: 5, ..Compare::default() };
    assert_eq!(request.compare, [compare]);
    assert_eq!(request.success[0].request_put, Some(PutRequest { key, lease: 9, ..PutRequest::default() }));
    assert_eq!(json::from_slice(b" "), Ok(Empty {}));
}

#[test]
fn bad_json_names_the_field() {
    for (text, reason) in [
        (r#"{"success":[{"request_put":{"key":"a b"}}]}"#, "success: request_put: key: expected base64"),
        (r#"{"compare":[{"target":"SIZE"}]}"#, "target: expected one of VERSION, CREATE"),
        (r#"{"compare":[{"lease":1.5}]}"#, "lease: expected a whole number"),
        ("[]", "expected an object"),
        ("{", "EOF"),
        (&r#"{"success":[{"request_txn":"#.repeat(1000), "recursion limit"),
    ] {
        let error = json::from_slice::<TxnRequest>(text.as_bytes()).unwrap_err();
        assert!(error.code == Code::InvalidArgument && error.text.contains(reason), "{error}");
    }
}

#[test]
fn a_stream_of_json_is_read_one_message_at_a_time() {
    let text = br#"{"ID":1} {"ID":"#;
    assert_eq!(json::first(text), Ok(Some((LeaseKeepAliveRequest { id: 1 }, 8))));
    assert_eq!(json::first::<LeaseKeepAliveRequest>(&text[8..]), Ok(None));
    assert!(json::first::<LeaseKeepAliveRequest>(b"}").is_err());
}

#[test]
fn a_choice_has_the_bytes_of_a_oneof() {
    // A compare of the mod revision with 0 for the keys from a to b, and a put of a.
    let bytes = b"\x0a\x0b\x10\x02\x1a\x01a\x30\x00\x82\x04\x01b\x12\x05\x12\x03\x0a\x01a";
    let expected = serde_json::json!({
        "compare": [{"target": "MOD", "key": "a", "range_end": "b"}],
        "success": [{"request_put": {"key": "a"}}],
    });
    assert_eq!(TxnRequest::decode(&bytes[..]).unwrap(), super::message(expected));
    let progress = WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() };
    assert_eq!(progress.encode_to_vec(), b"\x1a\x00");
}

#[test]
fn errors_have_the_forms_of_the_gateway() {
    let text = "\"etcdserver: no leader\"";
    assert_eq!(
        Error::NO_LEADER.to_json(),
        format!(r#"{{"error":{text},"code":14,"message":{text}}}"#).as_bytes()
    );
    let line: serde_json::Value = serde_json::from_slice(&Error::NO_LEADER.to_stream_line()).unwrap();
    assert_eq!((&line["error"]["grpc_code"], &line["error"]["http_code"]), (&14.into(), &503.into()));
}

#[test]
fn ids_never_change() {
    assert_eq!(member_id(&NodeId::new("node_0").unwrap()), 7_393_287_365_805_368_233);
    assert_eq!(cluster_id(ClusterId(1)), 2_806_482_627_441_532_945);
}

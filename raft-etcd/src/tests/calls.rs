use raft_core::types::Level;
use serde_json::{Value, json};

use super::{SingleNodeBackend, done, message};
use crate::Error;
use crate::calls::*;
use crate::messages::*;

fn get(node: &SingleNodeBackend, request: Value) -> Result<RangeResponse, Error> {
    done(range(node, message(request)))
}

fn run(node: &SingleNodeBackend, request: Value) -> Result<TxnResponse, Error> {
    done(txn(node, message(request)))
}

/// The keys in one word, the count, and whether there are more.
fn summary(response: &RangeResponse) -> (String, i64, bool) {
    let keys = response.kvs.iter().map(|kv| str::from_utf8(&kv.key).unwrap()).collect();
    (keys, response.count, response.more)
}

fn set(key: &str) -> Value {
    json!({"request_put": {"key": key}})
}

fn delete(key: &str, end: &str) -> Value {
    json!({"request_delete_range": {"key": key, "range_end": end}})
}

#[test]
fn a_new_store_has_the_revision_1() {
    let node = SingleNodeBackend::new();
    assert_eq!(get(&node, json!({"key": "a", "revision": 1})).unwrap().header.unwrap().revision, 1);
    assert_eq!(get(&node, json!({"key": "a", "revision": 2})), Err(Error::FUTURE));
    assert_eq!(done(hash_kv(&node, HashKvRequest { revision: 1 })).unwrap().compact_revision, -1);
    for revision in [0, 1] {
        done(compact(&node, CompactionRequest { revision, physical: false })).unwrap();
    }
}

#[test]
fn a_long_range_keeps_its_order() {
    let node = SingleNodeBackend::new();
    let keys: Vec<String> = (0..9000).map(|n| format!("{n:04}")).collect();
    for key in &keys {
        node.put(key, "");
    }
    for sort_target in ["KEY", "MOD"] {
        let found = get(&node, json!({"key": "0", "range_end": "a", "sort_target": sort_target})).unwrap();
        assert!(summary(&found) == (keys.concat(), 9000, false), "{sort_target}");
    }
}

#[test]
fn a_range_filters_and_sorts_before_its_limit() {
    let node = SingleNodeBackend::new();
    for (key, value) in [("c", "1"), ("a", "3"), ("e", "5"), ("b", "2"), ("d", "0"), ("c", "4")] {
        node.put(key, value);
    }
    for (mut request, keys, count, more) in [
        (json!({}), "abcde", 5, false),
        (json!({"limit": 3}), "abc", 5, true),
        (json!({"limit": 5, "sort_order": "DESCEND"}), "edcba", 5, false),
        (json!({"limit": 2, "sort_target": "CREATE"}), "ca", 5, true),
        (json!({"sort_target": "VALUE", "keys_only": true}), "dbace", 5, false),
        (json!({"sort_target": "VERSION", "sort_order": "DESCEND"}), "cabde", 5, false),
        (json!({"limit": 2, "min_mod_revision": 6}), "cd", 5, false),
        (json!({"limit": 1, "count_only": true}), "", 5, false),
        (json!({"limit": 2, "revision": 4}), "ac", 3, true),
    ] {
        request["key"] = json!("\0");
        request["range_end"] = json!("\0");
        let alone = get(&node, request.clone()).unwrap();
        assert_eq!(summary(&alone), (keys.to_owned(), count, more), "{request}");
        assert!(alone.kvs.iter().all(|kv| kv.value.is_empty() == (request["keys_only"] == true)));
        assert_eq!(alone.header.as_ref().unwrap().revision, 7);
        let within = run(&node, json!({"success": [{"request_range": request}]})).unwrap();
        assert_eq!(within.responses[0].response_range, Some(alone));
    }
    assert_eq!(node.last(), 7, "reads need no log entry");
}

#[test]
fn bad_transactions_are_refused_before_they_run() {
    let node = SingleNodeBackend::new();
    let nested = |success, failure| json!({"request_txn": {"success": success, "failure": failure}});
    let gets = |count| json!(vec![json!({"request_range": {"key": "a"}}); count]);
    for (branch, error) in [
        (json!([set("a"), set("a")]), Some(Error::DUPLICATE_KEY)),
        (json!([set("d"), delete("a", "e"), delete("b", "c")]), Some(Error::DUPLICATE_KEY)),
        (json!([set("c"), delete("a", "c"), delete("d", "e"), delete("a", "")]), None),
        (json!([set("a"), nested(json!([]), json!([delete("a", "")]))]), Some(Error::DUPLICATE_KEY)),
        (json!([nested(json!([set("a")]), json!([set("a")]))]), None),
        (json!([set("")]), Some(Error::EMPTY_KEY)),
        (
            json!([set(&"k".repeat(4097))]),
            Some(Error::too_large("the key has 4097 bytes, and the limit is 4096")),
        ),
        (json!([{}]), Some(Error::KEY_NOT_FOUND)),
        (json!([{"request_range": {"key": "a", "sort_order": 3}}]), Some(Error::INVALID_SORT)),
        (json!([nested(gets(127), gets(0))]), None),
        (json!([nested(gets(128), gets(0))]), Some(Error::TOO_MANY_OPERATIONS)),
    ] {
        assert_eq!(run(&node, json!({"failure": branch})).err(), error, "{branch}");
    }
}

#[test]
fn a_long_range_in_a_transaction_sees_only_the_earlier_writes() {
    let node = SingleNodeBackend::new();
    for key in ["a", "b", "c", "d", "e", "f"] {
        node.put(key, vec![7; 3 << 20]);
    }
    let all = json!({"request_range": {"key": "a", "range_end": "z"}});
    let operations = [all.clone(), delete("e", ""), set("g"), all, delete("f", ""), set("h")];
    let responses = run(&node, json!({"success": operations})).unwrap().responses;
    let seen = |position: usize| summary(responses[position].response_range.as_ref().unwrap());
    assert_eq!(seen(0), ("abcdef".to_owned(), 6, false));
    assert_eq!(seen(3), ("abcdfg".to_owned(), 6, false));

    let operations = [delete("g", "i"), set("z"), set("e"), operations[0].clone()];
    let responses = run(&node, json!({"success": operations})).unwrap().responses;
    assert_eq!(summary(responses[3].response_range.as_ref().unwrap()), ("abcde".to_owned(), 5, false));
}

#[test]
fn an_unknown_revision_fails_a_transaction_before_it_writes() {
    let node = SingleNodeBackend::new();
    let future = json!([{"request_range": {"key": "a", "revision": 9}}]);
    assert!(run(&node, json!({"failure": future})).unwrap().succeeded);
    assert_eq!(run(&node, json!({"success": future})), Err(Error::FUTURE));
    assert_eq!(run(&node, json!({"success": [set("a"), future[0]]})), Err(Error::FUTURE));
    assert_eq!(node.last(), 1);
}

#[test]
fn calls_that_change_no_key_keep_the_revision_at_both_levels() {
    for level in [Level::TRANSACTIONS, Level::RIGHTS] {
        let node = SingleNodeBackend::at(level);
        let revision = node.put("a", "1");
        let granted = done(lease_grant(&node, LeaseGrantRequest { ttl: -1, id: 0 })).unwrap();
        assert!(granted.id > 1 << 32 && granted.ttl == 2, "{granted:?}");
        let kept = done(lease_keep_alive(&node, &[5, granted.id])).unwrap();
        let kept: Vec<_> = kept.into_iter().map(Result::unwrap).collect();
        assert_eq!((kept[0].id, kept[0].ttl, kept[1].ttl), (5, 0, 2));
        let headers = [
            granted.header,
            kept[1].header.clone(),
            done(delete_range(&node, message(json!({"key": "b"})))).unwrap().header,
            done(lease_revoke(&node, LeaseRevokeRequest { id: granted.id })).unwrap().header,
        ];
        assert_eq!(headers.map(|header| header.unwrap().revision), [revision; 4]);
    }
}

#[test]
fn a_lower_level_refuses_unsupported_calls() {
    for (level, missing) in [(Level::TRANSACTIONS, Error::NOT_CAPABLE), (Level::RIGHTS, Error::KEY_NOT_FOUND)]
    {
        let node = SingleNodeBackend::at(level);
        assert_eq!(done(put(&node, message(json!({"key": "a", "ignore_lease": true})))), Err(missing));
        let request = CompactionRequest { revision: node.put("a", "1"), physical: true };
        assert_eq!(
            done(compact(&node, request)).err(),
            (level < Level::RIGHTS).then_some(Error::NOT_CAPABLE)
        );
    }
    assert_eq!(
        done(put(&SingleNodeBackend::at(Level::RUNS), message(json!({"key": "a"})))),
        Err(Error::NOT_CAPABLE)
    );
}

#[test]
fn a_lease_has_its_limits_and_its_keys() {
    let node = SingleNodeBackend::new();
    let grant = |ttl, id| done(lease_grant(&node, LeaseGrantRequest { ttl, id })).map(|granted| granted.ttl);
    assert_eq!(grant(9_000_000_001, 1), Err(Error::TTL_TOO_LARGE));
    assert_eq!(grant(9_000_000_000, 1), Ok(316_224_000));
    assert_eq!((grant(5, -3), grant(5, -3)), (Ok(5), Err(Error::LEASE_EXISTS)));
    done(put(&node, message(json!({"key": "a", "lease": -3})))).unwrap();
    let ask = |id| done(lease_time_to_live(&node, LeaseTimeToLiveRequest { id, keys: true })).unwrap();
    assert_eq!((ask(-3).granted_ttl, ask(-3).keys), (5, vec!["a".into()]));
    assert_eq!((ask(0).ttl, ask(2).ttl), (-1, -1));
    assert_eq!(done(lease_leases(&node)).unwrap().leases, [LeaseStatus { id: 1 }, LeaseStatus { id: -3 }]);
}

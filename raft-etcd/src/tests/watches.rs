use raft_core::kv::{Key, Keys};
use raft_core::types::LogIndex;
use serde_json::{Value, json};

use super::{SingleNodeBackend, done, message};
use crate::messages::{WatchCreateRequest, WatchResponse};
use crate::watch::{MESSAGE_BYTES, Response, Stream};
use crate::{Error, MemberIdentity, Message as _, calls};

/// Creates a watch, and gives it all changes so far.
fn watch(stream: &mut Stream, node: &SingleNodeBackend, request: Value) {
    let Some(opening) = stream.create(message(request), LogIndex(node.last())) else { return };
    let id = opening.id;
    let changes = node.changes(opening.keys.clone(), opening.since).unwrap();
    stream.opened(opening);
    stream.add(id, &changes.into_iter().collect());
}

fn sent(stream: &mut Stream) -> Vec<WatchResponse> {
    std::iter::from_fn(|| stream.next_response(MemberIdentity::default())).map(checked).collect()
}

/// Returns the whole message, after comparing it with the encodings of its parts.
fn checked(response: Response) -> WatchResponse {
    let mut parts = response.head.encode_to_vec();
    parts.extend(response.events.concat());
    let whole = response.whole();
    assert_eq!(parts, whole.encode_to_vec());
    whole
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().unwrap().revision
}

#[test]
fn watches_get_free_ids_or_a_refusal() {
    let node = SingleNodeBackend::new();
    let mut stream = Stream::new(MESSAGE_BYTES);
    let requests = [
        json!({"watch_id": 1}),
        json!({}),
        json!({}),
        json!({"watch_id": 2}),
        json!({"key": "b", "range_end": "b"}),
        json!({"start_revision": -1}),
    ];
    requests.into_iter().for_each(|request| watch(&mut stream, &node, request));
    stream.refuse(&Error::PERMISSION_DENIED, LogIndex(1));
    let responses = sent(&mut stream);
    assert!(responses.iter().all(|sent| sent.created && sent.canceled == (sent.watch_id == -1)));
    let found: Vec<_> = responses.iter().map(|sent| (sent.watch_id, sent.cancel_reason.as_str())).collect();
    let expected = [
        (1, ""),
        (0, ""),
        (2, ""),
        (-1, "mvcc: duplicate watch ID provided on the WatchStream"),
        (-1, "mvcc: watcher range is empty"),
        (-1, "etcdserver: mvcc: required revision has been compacted"),
        (-1, "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
    ];
    assert_eq!(found, expected);
    assert!(stream.cancel(1, LogIndex(1)) && !stream.cancel(1, LogIndex(1)));
    assert!(stream.compacted(2, LogIndex(6), LogIndex(9)));
    let ends: Vec<_> =
        sent(&mut stream).iter().map(|sent| (sent.watch_id, sent.canceled, sent.compact_revision)).collect();
    assert_eq!(ends, [(1, true, 0), (2, true, 7)]);
}

#[test]
fn a_watch_keeps_only_the_start_of_a_long_key_and_selects_the_same_keys() {
    let longest = "k".repeat(Key::MAX_LEN);
    let long = |last: &str| format!("{longest}{longest}{last}");
    let stored = ["a", &longest[1..], &longest, "l"];
    for (key, range_end, expected) in [
        (long("a"), String::new(), [false, false, false, false]),
        (long("a"), long("b"), [false, false, false, false]),
        (long("a"), "\0".to_owned(), [false, false, false, true]),
        ("b".to_owned(), long("a"), [false, true, true, false]),
        (longest.clone(), String::new(), [false, false, true, false]),
    ] {
        let request =
            WatchCreateRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let keys = Stream::new(MESSAGE_BYTES).create(request, LogIndex(1)).unwrap().keys;
        assert_eq!(stored.map(|key| keys.contains(key.as_bytes())), expected);
        let longest_bound = match keys {
            Keys::One(key) => key.len(),
            Keys::Range { from, to } => from.len().max(to.unwrap_or_default().len()),
        };
        assert!(longest_bound <= Key::MAX_LEN + 1, "{longest_bound}");
    }
}

#[test]
fn a_compaction_up_to_its_start_does_not_end_a_watch() {
    let mut stream = Stream::new(MESSAGE_BYTES);
    watch(&mut stream, &SingleNodeBackend::new(), json!({"start_revision": 9}));
    assert!(!stream.compacted(0, LogIndex(8), LogIndex(12)));
    assert_eq!(sent(&mut stream).len(), 1);
    assert!(stream.compacted(0, LogIndex(9), LogIndex(12)));
}

#[test]
fn a_watch_of_a_new_store_begins_after_the_revision_1() {
    let mut stream = Stream::new(MESSAGE_BYTES);
    for start_revision in [0, 2] {
        let opening = stream.create(message(json!({"start_revision": start_revision})), LogIndex::ZERO);
        stream.opened(opening.unwrap());
    }
    assert!(!stream.compacted(0, LogIndex(1), LogIndex(2)), "a compaction at 2 keeps all that it wants");
    stream.request_progress(LogIndex::ZERO);
    stream.report_progress(|_| LogIndex::ZERO);
    assert_eq!(sent(&mut stream).last().map(|last| (last.watch_id, revision(last))), Some((-1, 1)));
}

#[test]
fn only_fragments_divide_a_revision() {
    let node = SingleNodeBackend::new();
    for key in ["a", "b", "c"] {
        node.put(key, [0; 60]);
    }
    done(calls::delete_range(&node, message(json!({"key": "a", "range_end": "z"})))).unwrap();
    let parts = |fragment: bool| -> Vec<_> {
        let mut stream = Stream::new(180);
        let request = json!({"key": "a", "range_end": "z", "start_revision": 2, "fragment": fragment});
        watch(&mut stream, &node, request);
        assert!(stream.bytes() > 3 * 180);
        sent(&mut stream)[1..].iter().map(|sent| (revision(sent), sent.events.len(), sent.fragment)).collect()
    };
    assert_eq!(parts(false), [(3, 2, false), (4, 1, false), (5, 3, false)]);
    assert_eq!(parts(true), [(3, 2, false), (4, 1, false), (5, 2, true), (5, 1, false)]);
}

#[test]
fn progress_waits_for_the_slowest_watch_and_never_precedes_a_start() {
    let node = SingleNodeBackend::new();
    node.put("a", "1");
    node.put("a", "2");
    let mut stream = Stream::new(MESSAGE_BYTES);
    watch(&mut stream, &node, json!({"key": "a", "start_revision": 2, "progress_notify": true}));
    watch(&mut stream, &node, json!({"key": "b", "start_revision": 2, "progress_notify": true}));
    sent(&mut stream);
    let reports = |stream: &mut Stream| -> Vec<_> {
        sent(stream).iter().map(|sent| (sent.watch_id, revision(sent))).collect()
    };
    stream.request_progress(LogIndex(2));
    stream.report_progress(|id| LogIndex(if id == 0 { 3 } else { 2 }));
    assert_eq!((reports(&mut stream), stream.owes_progress()), (vec![], true));
    stream.report_progress(|_| LogIndex(3));
    assert_eq!((reports(&mut stream), stream.owes_progress()), (vec![(-1, 3)], false));

    watch(&mut stream, &node, json!({"key": "a", "start_revision": 9, "progress_notify": true}));
    sent(&mut stream);
    stream.request_progress(LogIndex(3));
    stream.report_progress(|_| LogIndex(3));
    stream.notify_progress(|_| LogIndex(3));
    assert_eq!((reports(&mut stream), stream.owes_progress()), (vec![(1, 3)], false));
    stream.notify_progress(|_| LogIndex(3));
    assert_eq!(reports(&mut stream), [(0, 3), (1, 3)]);
}

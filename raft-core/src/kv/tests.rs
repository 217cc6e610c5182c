//! Tests of transactions, leases, listings and changes together, against a plain model.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::state_machine::{Committed, StateMachine};
use crate::types::{Level, LogIndex, Time};

mod history_limit;
mod job_queues;
mod lease_clock;
mod lease_ids;
mod lock_keys;
mod requests;
mod typed_order;
mod work;

fn store() -> Store {
    let mut store = Store::new();
    store.level_raised(Level::TRANSACTIONS);
    store
}

fn run(store: &mut Store, index: u64, command: &Command) -> Answer {
    let command = command.encode();
    let results = store.apply(&[Committed { index: LogIndex(index), command: &command }]);
    Answer::decode(&results[0])
}

fn ask(store: &Store, query: &Query) -> QueryAnswer {
    QueryAnswer::decode(&store.query(&query.encode()))
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn json(text: &str) -> Value {
    Value::Json(bytes(text))
}

fn set(key: &str, value: &str) -> Operation {
    attached(key, value, Attach::Nothing)
}

fn attached(key: &str, value: &str, lease: Attach) -> Operation {
    Operation::Set(Set { key: bytes(key), value: Some(json(value)), lease, previous: false })
}

fn increment(key: &str, by: i64) -> Operation {
    Operation::Increment { key: bytes(key), by }
}

fn delete(keys: Keys) -> Operation {
    Operation::Delete { keys, previous: true }
}

fn get(key: &str) -> Operation {
    Operation::Get(listing(Keys::One(bytes(key))))
}

fn listing(keys: Keys) -> Listing {
    Listing { keys, descending: false, limit: u32::MAX, show: ListingContent::Values }
}

fn condition(key: &str, is: Comparison, operand: Operand) -> Condition {
    Condition { keys: Keys::One(bytes(key)), is, operand }
}

fn transact(store: &mut Store, index: u64, conditions: Vec<Condition>, then: Vec<Operation>) -> Answer {
    run(store, index, &Command::Transact(Transaction::new(conditions, then, vec![])))
}

fn results(result: Answer) -> Vec<OperationResult> {
    match result {
        Answer::Transacted(TransactionResult { results, .. }) => results,
        other => panic!("not the result of a transaction: {other:?}"),
    }
}

/// All keys with their values, as text.
fn content(store: &Store, revision: Option<u64>) -> Vec<(String, String)> {
    let query = Query::Range { listing: listing(Keys::all()), revision: revision.map(LogIndex) };
    match ask(store, &query) {
        QueryAnswer::Listed(ListingResult::Page { page, .. }) => page.items.iter().map(pair).collect(),
        other => panic!("not a page: {other:?}"),
    }
}

fn pair(item: &KeyValue) -> (String, String) {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let value = match item.value.as_ref() {
        Some(Value::Json(data) | Value::Bytes(data)) => text(data),
        None => String::new(),
    };
    (text(&item.key), value)
}

fn properties(store: &Store, key: &str) -> Option<(u64, u64, u64, Option<u64>)> {
    let query = Query::Range { listing: listing(Keys::One(bytes(key))), revision: None };
    let QueryAnswer::Listed(ListingResult::Page { page, .. }) = ask(store, &query) else { panic!("no page") };
    page.items
        .first()
        .map(|item| (item.revision.0, item.created.0, item.version, item.lease.map(|lease| lease.0)))
}

#[test]
fn the_level_begins_with_one_version_of_each_key() {
    let mut store = Store::new();
    let plain = Command::Set { key: Key::new("a").unwrap(), value: json("1") };
    assert_eq!([run(&mut store, 1, &plain), run(&mut store, 2, &plain)], [Answer::Set, Answer::Set]);
    let refused = transact(&mut store, 3, vec![], vec![set("a", "2")]);
    assert_eq!(refused, Answer::Unreadable, "older releases cannot read it either");
    let before = store.digest();
    store.level_raised(Level::TRANSACTIONS);
    assert_eq!((store.digest(), properties(&store, "a")), (before, Some((2, 2, 1, None))));
    let written = WrittenKey { created: LogIndex(2), version: 2, lease: None };
    assert_eq!(run(&mut store, 5, &plain), Answer::Written(written));
    assert_eq!(properties(&store, "a"), Some((5, 2, 2, None)));
    run(&mut store, 6, &Command::Delete { key: Key::new("a").unwrap() });
    run(&mut store, 7, &plain);
    assert_eq!(properties(&store, "a"), Some((7, 7, 1, None)), "a new key");
}

#[test]
fn conditions_compare_all_properties() {
    use Comparison::{Equal, Greater, Less, Not};
    let mut store = store();
    transact(&mut store, 4, vec![], vec![set("a", "{\"x\": 10}"), set("b", "9")]);
    transact(&mut store, 6, vec![], vec![set("b", "10")]);
    let cases = [
        ("b", Equal, Operand::Revision(6), true),
        ("b", Greater, Operand::Revision(6), false),
        ("b", Equal, Operand::Created(4), true),
        ("b", Less, Operand::Version(3), true),
        ("b", Equal, Operand::Lease(0), true),
        ("b", Greater, Operand::Value(json("9")), true),
        ("b", Equal, Operand::Value(json("10.0")), true),
        ("b", Not, Operand::Value(json("10")), false),
        ("a", Equal, Operand::Value(json("{\"x\":10}")), true),
        ("a", Equal, Operand::Value(Value::Bytes(bytes("{\"x\":10}"))), false),
        ("missing", Equal, Operand::Version(0), true),
        ("missing", Less, Operand::Revision(1), true),
        ("missing", Not, Operand::Value(json("1")), false),
    ];
    for (index, (key, is, operand, expected)) in (10..).zip(cases) {
        let message = format!("{key} {is:?} {operand:?}");
        let result = transact(&mut store, index, vec![condition(key, is, operand)], vec![get("a")]);
        let Answer::Transacted(TransactionResult { succeeded, results }) = result else {
            panic!("{result:?}")
        };
        assert_eq!((succeeded, results.len()), (expected, usize::from(expected)), "{message}");
    }
    let all_new = Condition { keys: Keys::all(), is: Greater, operand: Operand::Revision(5) };
    let result = transact(&mut store, 50, vec![all_new], vec![]);
    assert_eq!(
        result,
        Answer::Transacted(TransactionResult { succeeded: false, results: vec![] }),
        "a is older"
    );
}

#[test]
fn nested_transactions_see_the_state_before_all_operations() {
    let mut store = store();
    let block = |conditions, then, otherwise| Block { conditions, then, otherwise };
    let blocks = vec![
        block(
            vec![Condition::absent(bytes("a"))],
            vec![set("a", "1"), Operation::Transact(2), get("a")],
            vec![Operation::Transact(1)],
        ),
        block(vec![], vec![increment("n", 5)], vec![]),
        block(vec![Condition::absent(bytes("a"))], vec![set("b", "2")], vec![set("c", "3")]),
    ];
    let command = Command::Transact(Transaction { blocks: blocks.clone() });
    let got = results(run(&mut store, 1, &command));
    assert_eq!(content(&store, None), [("a", "1"), ("b", "2")].map(|(k, v)| (k.into(), v.into())));
    assert_eq!(got[1], OperationResult::Transacted { succeeded: true, operations: 1 });
    let OperationResult::Got(page) = &got[3] else { panic!("{got:?}") };
    assert_eq!(pair(&page.items[0]), ("a".into(), "1".into()), "operations see earlier ones");
    let got = results(run(&mut store, 2, &command));
    let written = WrittenKey { created: LogIndex(2), version: 1, lease: None };
    assert_eq!(got[1], OperationResult::Incremented { value: 5, written });

    // Trees only: no block runs itself, runs twice, or is never run.
    for (nested, others) in [(0, 1), (1, 0), (3, 1)] {
        let mut blocks = blocks.clone();
        blocks[0].then[1] = Operation::Transact(nested);
        blocks[0].otherwise = vec![Operation::Transact(others)];
        let result = run(&mut store, 3, &Command::Transact(Transaction { blocks }));
        assert_eq!(result, Answer::Unreadable, "{nested} {others}");
    }
    assert_eq!(run(&mut store, 4, &Command::Transact(Transaction { blocks: vec![] })), Answer::Unreadable);
}

#[test]
fn a_transaction_that_cannot_run_changes_nothing() {
    let mut store = store();
    transact(&mut store, 1, vec![], vec![set("a", "1"), set("t", "\"x\""), set("m", "9223372036854775807")]);
    let before = (content(&store, None), store.digest());
    let keep = Set { key: bytes("x"), value: None, lease: Attach::Nothing, previous: false };
    let cases = [
        (vec![set("b", "1"), set("b", "2")], Refusal::ChangedTwice(bytes("b"))),
        (vec![delete(Keys::starting_with(b"a")), increment("a", 1)], Refusal::ChangedTwice(bytes("a"))),
        (vec![set("b", "1"), increment("t", 1)], Refusal::NoNumber(bytes("t"))),
        (vec![set("b", "1"), increment("m", 1)], Refusal::OutOfRange(bytes("m"))),
        (vec![set("b", "1"), Operation::Set(keep)], Refusal::NoSuchKey(bytes("x"))),
        (vec![attached("b", "1", Attach::Lease(LeaseId(7)))], Refusal::NoSuchLease(LeaseId(7))),
    ];
    for (index, (operations, refusal)) in (2..).zip(cases) {
        assert_eq!(transact(&mut store, index, vec![], operations), Answer::Refused(refusal));
        assert_eq!((content(&store, None), store.digest()), before);
    }
    let longest = Operation::Set(Set {
        key: vec![b'k'; Key::MAX_LEN + 1].into(),
        value: Some(json("1")),
        lease: Attach::Nothing,
        previous: false,
    });
    assert_eq!(transact(&mut store, 9, vec![], vec![longest]), Answer::Unreadable);
}

#[test]
fn a_command_deletes_only_so_many_keys() {
    let mut store = store();
    for index in 0..=Store::MAX_DELETED {
        let key = Key::new(&format!("{index:06}")).unwrap();
        run(&mut store, index + 1, &Command::Set { key, value: json("1") });
    }
    let at = Store::MAX_DELETED + 2;
    let most = Store::MAX_DELETED;
    let result = transact(&mut store, at, vec![], vec![delete(Keys::all())]);
    assert_eq!(result, Answer::Refused(Refusal::TooManyKeys { most }));
    let all_but_first =
        Operation::Delete { keys: Keys::Range { from: bytes("000001"), to: None }, previous: false };
    let got = results(transact(&mut store, at + 1, vec![], vec![all_but_first]));
    assert_eq!(got, [OperationResult::Deleted { count: most, previous: vec![] }]);
}

#[test]
fn a_result_has_a_limited_number_of_previous_values() {
    let mut store = store();
    let large = |name: String, previous| {
        let value = Some(Value::Bytes(vec![0; 1 << 20].into()));
        Operation::Set(Set { key: name.into(), value, lease: Attach::Nothing, previous })
    };
    let all = |previous| (0..9).map(|n| large(format!("{n}"), previous)).collect();
    transact(&mut store, 1, vec![], all(false));
    let most = Store::PAGE_BYTES as u64;
    assert_eq!(transact(&mut store, 2, vec![], all(true)), Answer::Refused(Refusal::AnswerTooLong { most }));
    let deletion = vec![delete(Keys::all())];
    assert_eq!(transact(&mut store, 3, vec![], deletion), Answer::Refused(Refusal::AnswerTooLong { most }));
}

#[test]
fn revoking_a_lease_deletes_its_keys() {
    let mut store = store();
    store.time_is(Time::from_micros(0));
    let granted = run(&mut store, 1, &Command::Grant { lease: None, ttl_ms: 1000 });
    assert_eq!(granted, Answer::Leased { lease: LeaseId(1), ttl_ms: 1000 });
    let again = run(&mut store, 2, &Command::Grant { lease: Some(LeaseId(1)), ttl_ms: 5 });
    assert_eq!(again, Answer::Refused(Refusal::LeaseExists(LeaseId(1))));
    let lease = Attach::Lease(LeaseId(1));
    transact(
        &mut store,
        3,
        vec![],
        vec![attached("a", "1", lease), attached("b", "2", lease), set("c", "3")],
    );
    assert_eq!(properties(&store, "a"), Some((3, 3, 1, Some(1))));
    transact(&mut store, 4, vec![], vec![set("b", "4"), increment("a", 1)]);
    assert_eq!(properties(&store, "a"), Some((4, 3, 2, Some(1))), "an increment keeps the lease");
    assert_eq!(properties(&store, "b"), Some((4, 3, 2, None)), "a plain write takes it away");
    assert_eq!(run(&mut store, 5, &Command::Revoke { lease: LeaseId(1) }), Answer::Ended { keys: 1 });
    let left: Vec<String> = content(&store, None).into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, ["b", "c"]);
    let unknown = run(&mut store, 6, &Command::Keep { lease: LeaseId(1) });
    assert_eq!(unknown, Answer::Refused(Refusal::NoSuchLease(LeaseId(1))));
}

#[test]
fn a_lease_for_one_key_ends_with_it() {
    let mut store = store();
    let leases = |store: &Store| match ask(store, &Query::Leases { after: LeaseId(0), limit: 9, keys: true })
    {
        QueryAnswer::Leases(leases) => {
            leases.into_iter().map(|lease| (lease.lease.0, lease.keys.len())).collect()
        }
        other => panic!("{other:?}"),
    };
    let new = Attach::New { ttl_ms: 50 };
    transact(&mut store, 7, vec![], vec![attached("a", "1", new), attached("b", "1", new)]);
    assert_eq!(leases(&store), [(7, 1), (8, 1)]);
    transact(&mut store, 8, vec![], vec![attached("a", "2", new)]);
    let all: Vec<(u64, usize)> = leases(&store);
    assert_eq!(all, [(8, 1), (9, 1)], "each write begins a new time");
    transact(&mut store, 9, vec![], vec![delete(Keys::all())]);
    assert_eq!(leases(&store), []);
}

/// Otherwise a key would keep a lease that does not exist, would never end, and no snapshot could be
/// restored.
#[test]
fn a_lease_that_was_made_for_one_key_can_get_others() {
    let mut store = store();
    transact(&mut store, 7, vec![], vec![attached("a", "1", Attach::New { ttl_ms: 50 })]);
    let shared = attached("b", "1", Attach::Lease(LeaseId(7)));
    transact(&mut store, 8, vec![], vec![delete(Keys::One(bytes("a"))), shared]);
    assert_eq!(properties(&store, "b"), Some((8, 8, 1, Some(7))));
    assert_eq!(run(&mut store, 9, &Command::Revoke { lease: LeaseId(7) }), Answer::Ended { keys: 1 });
    assert_eq!(content(&store, None), []);
}

#[test]
fn a_lease_expires_after_its_ttl_unless_it_is_renewed() {
    let mut store = store();
    let at = |ms: u64| Time::ZERO + Duration::from_millis(ms);
    store.time_is(at(0));
    run(&mut store, 1, &Command::Grant { lease: Some(LeaseId(5)), ttl_ms: 100 });
    transact(&mut store, 2, vec![], vec![attached("a", "1", Attach::Lease(LeaseId(5)))]);
    assert_eq!(store.next_due(), Some(at(100)));
    store.time_is(at(99));
    assert_eq!(store.due(), None);
    store.time_is(at(100));
    let expire = store.due().unwrap();
    assert_eq!((store.due(), store.next_due()), (None, None), "once is enough");
    // The client kept it before the leader's command came into the log.
    run(&mut store, 3, &Command::Keep { lease: LeaseId(5) });
    let apply = |store: &mut Store, index, command: &Bytes| {
        Answer::decode(&store.apply(&[Committed { index: LogIndex(index), command }])[0])
    };
    assert_eq!(apply(&mut store, 4, &expire), Answer::Ended { keys: 0 });
    assert_eq!((store.next_due(), content(&store, None).len()), (Some(at(200)), 1));
    store.time_is(at(150));
    store.restart_timers();
    store.time_is(at(249));
    assert_eq!(store.due(), None, "a new leader gives it its full time");
    store.time_is(at(250));
    let expire = store.due().unwrap();
    assert_eq!(apply(&mut store, 5, &expire), Answer::Ended { keys: 1 });
    assert_eq!(content(&store, None), []);
}

#[test]
fn leases_that_expire_together_are_revoked_in_batches() {
    let mut store = store();
    let at = |ms: u64| Time::ZERO + Duration::from_millis(ms);
    store.time_is(at(0));
    for index in 1..=1500 {
        run(&mut store, index, &Command::Grant { lease: None, ttl_ms: 100 });
    }
    for key in 0..20_000 {
        let lease = LeaseId(key / 8000 + 1);
        transact(
            &mut store,
            2000 + key,
            vec![],
            vec![attached(&format!("{key}"), "1", Attach::Lease(lease))],
        );
    }
    store.time_is(at(50));
    store.restart_timers();
    store.time_is(at(149));
    assert_eq!((store.due(), store.leases.remaining(LeaseId(1))), (None, Duration::from_millis(1)));
    store.time_is(at(150));
    let mut index = 30_000;
    let mut ended = Vec::new();
    while let Some(expire) = store.due() {
        assert_eq!((store.due(), store.next_due()), (None, None), "one command at a time");
        index += 1;
        let Answer::Ended { keys } =
            Answer::decode(&store.apply(&[Committed { index: LogIndex(index), command: &expire }])[0])
        else {
            panic!("not ended")
        };
        ended.push((keys, store.leases.all.len()));
    }
    assert_eq!(ended, [(16_000, 1498), (4000, 474), (0, 0)]);
}

/// The changes as text: `+key=value` for a new value, `-key` for a deletion.
fn changes(store: &Store, keys: Keys, after: u64) -> Vec<(u64, Vec<String>)> {
    let query = Query::Changes { keys, after: LogIndex(after), previous: false };
    let QueryAnswer::Changes(page) = ask(store, &query) else { panic!("no changes") };
    let text = |changed: &Changed| {
        let (key, value) = pair(&changed.now);
        if changed.deleted { format!("-{key}") } else { format!("+{key}={value}") }
    };
    page.changes.iter().map(|one| (one.revision.0, one.changes.iter().map(text).collect())).collect()
}

#[test]
fn each_revision_is_one_event() {
    let mut store = store();
    transact(&mut store, 2, vec![], vec![set("a/1", "1"), set("b", "1")]);
    transact(&mut store, 5, vec![], vec![delete(Keys::starting_with(b"a/")), set("a", "7")]);
    let all = changes(&store, Keys::all(), 0);
    assert_eq!(all, [(2, vec!["+a/1=1".into(), "+b=1".into()]), (5, vec!["-a/1".into(), "+a=7".into()])]);
    assert_eq!(changes(&store, Keys::One(bytes("b")), 2), []);
    assert_eq!(changes(&store, Keys::starting_with(b"a/"), 2), [(5, vec!["-a/1".into()])]);
}

#[test]
fn old_revisions_are_reported_as_compacted() {
    let mut store = store();
    let large = Value::Bytes(vec![7; 1 << 20].into());
    for index in 1..=100 {
        let key = Key::new("a").unwrap();
        run(&mut store, index, &Command::Set { key, value: large.clone() });
    }
    let after = |after| Query::Changes { keys: Keys::all(), after: LogIndex(after), previous: false };
    let QueryAnswer::Compacted { oldest } = ask(&store, &after(1)) else { panic!("it keeps all") };
    assert_matches!(ask(&store, &after(oldest.0)), QueryAnswer::Changes(page) if page.more);
    let old = Query::Range { listing: listing(Keys::all()), revision: Some(LogIndex(1)) };
    assert_eq!(ask(&store, &old), QueryAnswer::Listed(ListingResult::Compacted { oldest }));
    let future = Query::Range { listing: listing(Keys::all()), revision: Some(LogIndex(101)) };
    assert_eq!(ask(&store, &future), QueryAnswer::Listed(ListingResult::Future { current: LogIndex(100) }));
}

#[derive(Clone, Debug)]
enum TestOperation {
    Set(u8, u8, bool),
    Add(u8),
    Delete(u8, u8),
    Revoke,
}

fn step() -> impl Strategy<Value = TestOperation> {
    prop_oneof![
        4 => (0..12_u8, any::<u8>(), any::<bool>())
            .prop_map(|(key, value, leased)| TestOperation::Set(key, value, leased)),
        2 => (0..12_u8).prop_map(TestOperation::Add),
        2 => (0..12_u8, 0..12_u8).prop_map(|(from, to)| TestOperation::Delete(from, to)),
        1 => Just(TestOperation::Revoke),
    ]
}

fn name(key: u8) -> String {
    format!("{key:02}")
}

fn command(step: &TestOperation) -> Command {
    let operation = match step {
        TestOperation::Set(key, value, false) => set(&name(*key), &format!("{value}")),
        TestOperation::Set(key, value, true) => {
            attached(&name(*key), &format!("{value}"), Attach::Lease(LeaseId(1)))
        }
        TestOperation::Add(key) => increment(&name(*key), 1),
        TestOperation::Delete(from, to) => {
            delete(Keys::Range { from: name(*from).into(), to: Some(name(*to).into()) })
        }
        TestOperation::Revoke => return Command::Revoke { lease: LeaseId(1) },
    };
    Command::Transact(Transaction::new(vec![], vec![operation], vec![]))
}

#[test]
fn the_next_key_stays_within_the_selection() {
    let names = ["a", "b", "b\0", "b/1", "b/2", "b/\u{7f}", "c", "d"];
    let selections = [
        Keys::all(),
        Keys::starting_with(b"b/"),
        Keys::Range { from: "b".into(), to: Some("c".into()) },
        Keys::Range { from: "c".into(), to: Some("b".into()) },
        Keys::One("b".into()),
    ];
    for keys in selections {
        for after in ["", "a", "b", "b/1", "b/3", "c", "e"] {
            for descending in [false, true] {
                let (before, rest) = keys.split_after(after.as_bytes(), descending);
                for name in names {
                    let follows = if descending { name < after } else { name > after };
                    let is_in = |keys: &Keys| keys.contains(name.as_bytes());
                    let expected = (is_in(&keys) && !follows, is_in(&keys) && follows);
                    assert_eq!((is_in(&before), is_in(&rest)), expected, "{keys:?} {after:?} {name:?}");
                }
                assert!(before.are_within(&keys) && rest.are_within(&keys), "{keys:?} {after:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Whatever is applied: earlier revisions can be listed, page by page and in both directions, the changes
    /// lead from any state to any later one, and a restored snapshot gives the same store.
    #[test]
    fn history_listings_and_snapshots_agree(
        steps in proptest::collection::vec(step(), 1..60),
        limit in 1..5_u32,
    ) {
        let mut store = store();
        let mut states = vec![(0, content(&store, None))];
        for (index, step) in (2..).zip(&steps) {
            let lease = Command::Grant { lease: Some(LeaseId(1)), ttl_ms: 1000 };
            run(&mut store, 2 * index, &lease);
            run(&mut store, 2 * index + 1, &command(step));
            states.push((2 * index + 1, content(&store, None)));
        }
        for (index, expected) in &states {
            prop_assert_eq!(&content(&store, Some(*index.min(&store.revision.0))), expected);
            for descending in [false, true] {
                prop_assert_eq!(&paged(&store, *index.min(&store.revision.0), limit, descending), expected);
            }
            let mut replayed: BTreeMap<String, String> = expected.iter().cloned().collect();
            for change in changes(&store, Keys::all(), *index).into_iter().flat_map(|(_, changes)| changes) {
                match change.split_once('=') {
                    Some((key, value)) => drop(replayed.insert(key[1..].into(), value.into())),
                    None => drop(replayed.remove(&change[1..])),
                }
            }
            prop_assert_eq!(&replayed.into_iter().collect::<Vec<_>>(), &states.last().unwrap().1);
        }
        let mut other = store.copied();
        prop_assert_eq!(other.digest(), store.digest());
        for step in &steps {
            let command = command(step);
            prop_assert_eq!(run(&mut store, 1000, &command), run(&mut other, 1000, &command));
        }
        prop_assert_eq!((other.digest(), content(&other, None)), (store.digest(), content(&store, None)));
    }
}

/// All keys at a revision, read with several queries.
fn paged(store: &Store, revision: u64, limit: u32, descending: bool) -> Vec<(String, String)> {
    let mut keys = Keys::all();
    let mut all = Vec::new();
    loop {
        let listing = Listing { keys: keys.clone(), descending, limit, show: ListingContent::Values };
        let result = ask(store, &Query::Range { listing, revision: Some(LogIndex(revision)) });
        let QueryAnswer::Listed(ListingResult::Page { page, .. }) = result else { panic!("{result:?}") };
        all.extend(page.items.iter().map(pair));
        match page.items.last().filter(|_| page.more) {
            Some(last) => keys = keys.split_after(&last.key, descending).1,
            None => break,
        }
    }
    if descending {
        all.reverse();
    }
    all
}

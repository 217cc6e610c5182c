//! Tests of the store's snapshots.

use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use core::assert_matches;

use proptest::prelude::*;

use super::super::{Command, Key, Query, QueryAnswer, Value};
use super::*;
use crate::state_machine::{Committed, StateMachine};

fn run(store: &mut Store, index: u64, command: &Command) {
    store.apply(&[Committed { index: LogIndex(index), command: &command.encode() }]);
}

fn set(key: &str, value: Vec<u8>) -> Command {
    Command::Set { key: Key::new(key).unwrap(), value: Value::Bytes(value.into()) }
}

fn delete(key: &str) -> Command {
    Command::Delete { key: Key::new(key).unwrap() }
}

/// The complete content of a store, as it answers a query.
fn content(store: &Store) -> QueryAnswer {
    let list = Query::List { prefix: "".into(), after: None, limit: u32::MAX, values: true };
    QueryAnswer::decode(&store.query(&list.encode()))
}

/// The remaining pieces, without the empty ones.
fn pieces(store: &mut Store) -> Vec<Bytes> {
    core::iter::from_fn(|| store.next_piece()).filter(|piece| !piece.is_empty()).collect()
}

fn restored(store: &mut Store, pieces: &[Bytes]) -> Result<(), RestoreError> {
    pieces.iter().try_for_each(|piece| store.restore_piece(piece))?;
    store.restored()
}

fn filled(keys: u64, value: usize) -> Store {
    let mut store = Store::new();
    (0..keys).for_each(|n| run(&mut store, n + 1, &set(&format!("{n:08}"), vec![n as u8; value])));
    store
}

#[test]
fn a_store_round_trips_through_a_snapshot() {
    for (keys, value) in [(0, 0), (1, 0), (1, 1 << 20), (7000, 10), (300, 1000), (3, 65_536)] {
        let mut store = filled(keys, value);
        store.freeze();
        let taken = pieces(&mut store);
        store.thaw();
        let mut other = filled(5, 5);
        restored(&mut other, &taken).unwrap();
        assert_eq!((content(&other), other.digest()), (content(&store), store.digest()), "{keys} {value}");
        assert_eq!(store.next_piece(), None);
        let data: usize = taken.iter().map(Bytes::len).sum();
        let max = PIECE_BYTES + Key::MAX_LEN + value + 64;
        assert!(taken.iter().all(|piece| piece.len() <= max), "{keys} {value}");
        assert!(taken.len() <= 2 + data / PIECE_BYTES, "{keys} {value}: {} pieces", taken.len());
    }
}

#[test]
fn a_raised_revision_changes_no_key() {
    for has_transactions in [false, true] {
        let mut store = filled(3, 10);
        store.has_transactions = has_transactions;
        store.freeze();
        let mut taken = pieces(&mut store);
        let items = |store: &Store| match content(store) {
            QueryAnswer::Page(page) => (page.entries, page.revision),
            other => panic!("not a page: {other:?}"),
        };
        let (entries, revision) = items(&store);
        assert_eq!(revision, LogIndex(3));
        taken[0] = raise_revision(&taken[0], LogIndex(1 << 50)).unwrap();
        assert_eq!(raise_revision(&taken[1], LogIndex(1 << 50)), None);
        restored(&mut store, &taken).unwrap();
        assert_eq!(items(&store), (entries, LogIndex(1 << 50)));
        assert_eq!(store.oldest(), LogIndex(1 << 50));
    }
}

#[test]
fn the_old_state_remains_until_the_restore_is_complete() {
    let mut store = filled(2000, 100);
    store.freeze();
    let taken = pieces(&mut store);
    let mut other = filled(3, 3);
    let before = (content(&other), other.digest());
    for piece in &taken {
        other.restore_piece(piece).unwrap();
        assert_eq!((content(&other), other.digest()), before);
    }
    other.abandon_restore();
    assert_eq!(
        restored(&mut other, &taken[1..]).unwrap_err().to_string(),
        "the pieces of the store are not in order"
    );
    assert_eq!((content(&other), other.digest()), before);
    restored(&mut other, &taken).unwrap();
    assert_eq!(content(&other), content(&store));
}

#[test]
fn invalid_pieces_are_refused_and_discarded() {
    let mut store = filled(2000, 100);
    store.freeze();
    let taken = pieces(&mut store);
    let swapped = [taken[0].clone(), taken[2].clone(), taken[1].clone()];
    let short = &taken[..taken.len() - 1];
    let version = [Bytes::from_static(&[9, 0])];
    let mut cut = taken.clone();
    cut[1] = cut[1].slice(..cut[1].len() - 1);
    let mut flipped = taken.clone();
    let mut bytes = flipped[1].to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    flipped[1] = bytes.into();
    let cases: [(&[Bytes], &str); 8] = [
        (&[], "the first piece of the store is missing"),
        (&taken[1..], "the pieces of the store are not in order"),
        (&swapped, "the keys of the store are not in order"),
        (short, "2000 keys with digest"),
        (&version, "a piece of the store is of another version"),
        (&[Bytes::new()], "a piece of the store is of another version"),
        (&cut, "a piece of the store cannot be read"),
        (&flipped, "2000 keys with digest"),
    ];
    for (pieces, expected) in cases {
        let mut other = filled(3, 3);
        let before = content(&other);
        let reason = restored(&mut other, pieces).unwrap_err().to_string();
        assert!(reason.starts_with(expected), "{reason}");
        assert_eq!(content(&other), before);
        restored(&mut other, &taken).unwrap();
    }
    // Cut the piece at every place within an item.
    for missing in 1..113 {
        let mut other = Store::new();
        other.restore_piece(&taken[0]).unwrap();
        let cut = taken[1].slice(..taken[1].len() - missing);
        let reason = other.restore_piece(&cut).unwrap_err().to_string();
        assert_eq!(reason, "a piece of the store cannot be read", "{missing} bytes are missing");
    }
}

#[test]
fn a_piece_ends_with_the_item_that_makes_it_long_enough() {
    let first = |value: usize| {
        let mut store = filled(2, value);
        store.freeze();
        pieces(&mut store)[1].len()
    };
    let lengths: Vec<usize> = (PIECE_BYTES - 40..PIECE_BYTES).map(first).collect();
    assert!(lengths.iter().all(|length| *length >= PIECE_BYTES), "{lengths:?}");
    assert!(lengths.contains(&PIECE_BYTES), "one item was just enough: {lengths:?}");
}

#[test]
fn a_replaced_state_is_freed_incrementally() {
    let mut store = filled(3000, 1);
    let mut empty = Store::new();
    empty.freeze();
    let nothing = pieces(&mut empty);
    restored(&mut store, &nothing).unwrap();
    let left = |store: &Store| store.snapshots.discarded.left();
    assert_eq!((store.digest(), left(&store)), (empty.digest(), 3000));
    store.time_is(crate::types::Time::ZERO);
    assert_eq!(left(&store), 3000 - MAX_FREED_KEYS);
    store.time_is(crate::types::Time::ZERO);
    store.time_is(crate::types::Time::ZERO);
    assert_eq!(left(&store), 0);
}

#[test]
fn an_abandoned_restore_is_freed_although_nothing_is_applied() {
    let mut from = filled(100, 1);
    let mut to = Store::new();
    from.freeze();
    for piece in pieces(&mut from) {
        to.restore_piece(&piece).expect("a good piece");
    }
    to.abandon_restore();
    assert_eq!(to.snapshots.discarded.left(), 100);
    to.time_is(crate::types::Time::ZERO);
    assert_eq!(to.snapshots.discarded.left(), 0);
}

#[test]
fn an_abandoned_snapshot_releases_its_freeze() {
    let mut store = filled(5000, 100);
    store.freeze();
    store.next_piece();
    store.next_piece();
    (0..5000).for_each(|n| run(&mut store, 6000 + n, &delete(&format!("{n:08}"))));
    store.thaw();
    assert!(store.snapshots.discarded_changes.left() > 4000);
    store.freeze();
    let mut other = filled(1, 1);
    restored(&mut other, &pieces(&mut store)).unwrap();
    assert_eq!((content(&other), other.digest()), (content(&store), store.digest()));
}

/// A call stays short even if many new keys lie between two old ones.
#[test]
fn a_slow_piece_is_produced_over_several_calls() {
    let mut store = Store::new();
    run(&mut store, 1, &set("a", vec![1]));
    run(&mut store, 2, &set("z", vec![2]));
    store.freeze();
    (0..2 * MAX_SCANNED_KEYS as u64).for_each(|n| run(&mut store, 3 + n, &set(&format!("m{n}"), vec![])));
    let lengths: Vec<usize> = core::iter::from_fn(|| store.next_piece()).map(|piece| piece.len()).collect();
    assert_matches!(lengths[..], [_, 0, 0, 14], "{lengths:?}");
}

#[derive(Clone, Debug)]
enum TestOperation {
    Set(u8, u16),
    Delete(u8),
    Piece,
}

fn step() -> impl Strategy<Value = TestOperation> {
    prop_oneof![
        (any::<u8>(), any::<u16>()).prop_map(|(key, length)| TestOperation::Set(key, length)),
        any::<u8>().prop_map(TestOperation::Delete),
        Just(TestOperation::Piece),
    ]
}

fn apply(store: &mut Store, index: u64, step: &TestOperation) {
    match step {
        TestOperation::Set(key, length) => {
            run(store, index, &set(&format!("{key}"), vec![*key; usize::from(*length)]))
        }
        TestOperation::Delete(key) => run(store, index, &delete(&format!("{key}"))),
        TestOperation::Piece => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn the_pieces_are_those_of_the_freeze_whatever_is_applied_meanwhile(
        before in proptest::collection::vec(step(), 0..60),
        after in proptest::collection::vec(step(), 0..60),
    ) {
        let mut store = Store::new();
        (1..).zip(&before).for_each(|(index, step)| apply(&mut store, index, step));
        store.freeze();
        let still = pieces(&mut store);
        let at_freeze = content(&store);
        let digest = store.digest();
        store.thaw();

        store.freeze();
        let mut taken = vec![];
        for (index, step) in (1000..).zip(&after) {
            apply(&mut store, index, step);
            if matches!(step, TestOperation::Piece) {
                taken.extend(store.next_piece().filter(|piece| !piece.is_empty()));
            }
        }
        taken.extend(pieces(&mut store));
        prop_assert_eq!(&taken, &still);
        restored(&mut store, &taken).unwrap();
        prop_assert_eq!((content(&store), store.digest()), (at_freeze, digest));
    }
}

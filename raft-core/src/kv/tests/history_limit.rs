//! The history's memory after deletes that exceed its size limit.

use super::*;

const LIMIT: usize = 4 << 20;

fn apply(store: &mut Store, command: &Command) {
    let command = command.encode();
    store.apply(&[Committed { index: store.revision().next(), command: &command }]);
}

/// Writes one and a half times the limit in values of this size, and deletes them at once.
fn fill_and_clear(store: &mut Store, value_bytes: usize) {
    for number in 0..LIMIT * 3 / 2 / value_bytes {
        let key = Key::new(&format!("cache/{number}")).unwrap();
        apply(store, &Command::Set { key, value: Value::Bytes(vec![0; value_bytes].into()) });
    }
    let delete = Operation::Delete { keys: Keys::starting_with(b"cache/"), previous: false };
    apply(store, &Command::Transact(Transaction::new(vec![], vec![delete], vec![])));
}

fn small_store() -> Store {
    let mut store = Store::with_history(LIMIT);
    store.level_raised(Level::LATEST);
    store
}

#[test]
fn the_values_of_an_oversized_delete_are_freed() {
    // A delete of many keys is staged in blocks.
    for value_bytes in [1 << 20, 1 << 10] {
        let mut store = small_store();
        for round in 0..3 {
            fill_and_clear(&mut store, value_bytes);
            let kept: usize = store.history.after(LogIndex::ZERO).map(|change| change.bytes(false)).sum();
            assert!(kept <= LIMIT, "{kept} bytes after round {round} with values of {value_bytes}");
        }
    }
}

#[test]
fn a_watch_of_other_keys_continues_across_an_oversized_delete() {
    let mut store = small_store();
    fill_and_clear(&mut store, 1 << 20);
    let before_delete = store.revision().prev();
    assert!(store.remembers_changes(&Keys::starting_with(b"other/"), before_delete));
    assert!(!store.remembers_changes(&Keys::starting_with(b"cache/"), before_delete));
}

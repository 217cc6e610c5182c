//! Proves that keys did not change in revisions that the history has evicted, so that their watch can resume.
//!
//! A write shows in the revision of its key. A deletion leaves nothing in the store, so the history keeps
//! tombstones for longer than other changes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::history::Change;
use super::keys::Keys;
use super::store::Store;
use crate::types::LogIndex;

/// No proof is attempted for more keys, because it has to fit into a turn.
const MAX_KEYS: usize = 100_000;

/// Revisions that are this far apart may be from before and after a restore, which loses writes without a
/// trace. The stored data of older releases does not mark a restored store as compacted.
const RESTORE_GAP: u64 = 500_000_000;

/// The deletions among the evicted changes.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    deleted: VecDeque<(LogIndex, Box<[u8]>)>,
    bytes: usize,
    /// Deletions up to this revision may be missing.
    complete_after: LogIndex,
}

impl Tombstones {
    pub(super) fn after(revision: LogIndex) -> Tombstones {
        Tombstones { complete_after: revision, ..Tombstones::default() }
    }

    /// Adds a deletion, and drops the oldest ones beyond `max_bytes`.
    pub(super) fn add(&mut self, deletion: &Change, max_bytes: usize) {
        let cost = |key: &[u8]| size_of::<(LogIndex, Box<[u8]>)>() + key.len();
        self.bytes += cost(deletion.key());
        self.deleted.push_back((deletion.revision(), deletion.key().into()));
        while self.bytes > max_bytes
            && let Some((revision, key)) = self.deleted.pop_front()
        {
            self.bytes -= cost(&key);
            self.complete_after = revision;
        }
    }

    fn may_have(&self, keys: &Keys, after: LogIndex) -> bool {
        let mut later = self.deleted.iter().rev().take_while(|(revision, _)| *revision > after);
        after < self.complete_after || later.any(|(_, key)| keys.contains(key))
    }
}

impl Store {
    /// Whether none of the evicted changes after a revision was to these keys, and all later ones are known.
    pub(super) fn evicted_only_other_keys(&self, keys: &Keys, after: LogIndex) -> bool {
        let evicted = self.history.evicted();
        if after.next() < self.compacted
            || evicted.0.saturating_sub(after.0) >= RESTORE_GAP
            || !self.history.is_complete(keys, evicted)
            || self.count(keys) > MAX_KEYS
        {
            return false;
        }
        let Some(staged) = self.history.staged(keys) else { return false };
        let later = self.history.after(evicted).chain(staged).chain(&self.unpublished);
        let replaced = later.filter_map(Change::before).filter(|item| keys.contains(item.key()));
        // The revisions that the keys had where the history begins.
        let mut revisions =
            self.select(keys).chain(replaced).map(|item| item.revision).filter(|at| *at <= evicted);
        if let Keys::One(_) = keys
            && let Some(revision) = revisions.next()
        {
            return revision <= after;
        }
        !self.history.tombstones.may_have(keys, after) && revisions.all(|revision| revision <= after)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use alloc::{format, vec};

    use bytes::Bytes;

    use super::*;
    use crate::kv::{Command, Key, Request, Value};
    use crate::state_machine::{Committed, StateMachine as _};
    use crate::types::Level;

    fn new_store() -> Store {
        let mut store = Store::with_history(0);
        store.level_raised(Level::LATEST);
        store
    }

    fn apply(store: &mut Store, command: &Bytes) {
        store.apply(&[Committed { index: store.revision().next(), command }]);
    }

    /// Sets a key to a value of this size, or deletes it.
    fn write(store: &mut Store, key: &str, size: Option<usize>) {
        let key = Key::new(key).unwrap();
        let command = match size {
            Some(size) => Command::Set { key, value: Value::Bytes(vec![0; size].into()) },
            None => Command::Delete { key },
        };
        apply(store, &command.encode());
    }

    fn evict_all(store: &mut Store) {
        (0..6).for_each(|_| write(store, "filler", Some(1 << 20)));
    }

    fn one(key: &'static str) -> Keys {
        Keys::One(key.into())
    }

    #[test]
    fn a_watch_resumes_exactly_if_it_missed_nothing() {
        for seed in 0..20 {
            let mut store = new_store();
            let mut changes = Vec::new();
            for step in 0..24 {
                let random = crate::hash::of_words([seed, step]);
                let (key, before) = (["a1", "a2", "b1", "b2"][random as usize % 4], store.revision());
                write(&mut store, key, (random % 3 > 0).then_some(1));
                changes.extend((store.revision() > before).then_some((store.revision(), key)));
                if step == seed {
                    evict_all(&mut store);
                }
            }
            for keys in [one("a1"), one("b2"), one("never"), Keys::starting_with(b"a")] {
                for after in (0..store.revision().0).map(LogIndex) {
                    let evicted = after.next()..=store.remembers_after();
                    let missed =
                        changes.iter().any(|(at, key)| evicted.contains(at) && keys.contains(key.as_bytes()));
                    assert_eq!(
                        store.remembers_changes(&keys, after),
                        !missed,
                        "{seed}: {keys:?} after {after}"
                    );
                }
            }
        }
    }

    #[test]
    fn without_tombstones_only_an_existing_key_is_provably_unchanged() {
        let mut store = new_store();
        write(&mut store, "a", Some(1));
        for n in 0..100 {
            [Some(1), None].into_iter().for_each(|size| write(&mut store, &format!("{n:4000}"), size));
        }
        evict_all(&mut store);
        for store in [&store.copied(), &store] {
            let selections = [one("a"), one("never"), Keys::starting_with(b"a")];
            assert_eq!(
                selections.map(|keys| store.remembers_changes(&keys, LogIndex(1))),
                [true, false, false]
            );
        }
        apply(&mut store, &Request::Compact { revision: LogIndex(3) }.encode());
        assert!(!store.remembers_changes(&one("a"), LogIndex(1)));
    }

    #[test]
    fn no_watch_resumes_across_a_restore() {
        let mut store = new_store();
        write(&mut store, "a", Some(1));
        store.freeze();
        let mut restored = new_store();
        while let Some(piece) = store.next_piece() {
            restored
                .restore_piece(&crate::kv::raise_revision(&piece, LogIndex(1000)).unwrap_or(piece))
                .unwrap();
        }
        restored.restored().unwrap();
        write(&mut restored, "b", Some(1));
        assert!(!restored.copied().remembers_changes(&one("a"), LogIndex(5)));
    }
}

//! Tracks which of etcd's keys the cluster has, and plans the writes that are missing.
//!
//! etcd's locks and elections belong to the key that was created first. So the cluster gets the keys that
//! have leases in the order of their creation, each at a revision of its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Write, size};
use crate::messages::KeyValue;

/// The limits of one transaction: writes, and bytes of keys and values.
const MAX_BATCH_WRITES: usize = 1000;
const MAX_BATCH_BYTES: usize = 512 << 10;

/// What the cluster has of a key, in etcd's revisions. The default stands for a key that may have any
/// value, or be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeyVersion {
    created: i64,
    changed: i64,
    lease: i64,
    /// The size of key and value.
    bytes: usize,
}

impl KeyVersion {
    fn of(item: &KeyValue) -> KeyVersion {
        KeyVersion {
            created: item.create_revision,
            changed: item.mod_revision,
            lease: item.lease,
            bytes: size(item),
        }
    }
}

/// All keys that the cluster may have.
#[derive(Debug, Default)]
pub struct KeyIndex(BTreeMap<Bytes, KeyVersion>);

impl KeyIndex {
    /// Begins with the keys that the cluster has already, whose values are not known.
    #[must_use]
    pub fn new(existing: &[Bytes]) -> KeyIndex {
        KeyIndex(existing.iter().map(|key| (key.clone(), KeyVersion::default())).collect())
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns how many of these keys the cluster lacks.
    #[must_use]
    pub fn count_missing(&self, keys: &[Bytes]) -> usize {
        keys.iter().filter(|key| !self.0.contains_key(*key)).count()
    }

    /// Returns the keys in order, each with the length of key and value.
    pub fn sizes(&self) -> impl ExactSizeIterator<Item = (&Bytes, usize)> {
        self.0.iter().map(|(key, known)| (key, known.bytes))
    }

    /// Notes that these leases have expired in the cluster, so that their keys are written again.
    pub fn note_expired(&mut self, leases: &BTreeSet<i64>) {
        for known in self.0.values_mut().filter(|known| leases.contains(&known.lease)) {
            *known = KeyVersion::default();
        }
    }

    /// Notes that these writes may happen from now on.
    pub fn note_sent(&mut self, writes: &[Write]) {
        self.0.extend(writes.iter().map(|write| (write.key().clone(), KeyVersion::default())));
    }

    /// Notes that these writes have happened.
    pub fn note_applied(&mut self, writes: &[Write]) {
        for write in writes {
            match write {
                Write::Put(item) => self.0.insert(item.key.clone(), KeyVersion::of(item)),
                Write::Delete(key) => self.0.remove(key),
            };
        }
    }

    /// Returns the writes that turn the known keys into `items`, which are in the order of their keys.
    #[must_use]
    pub fn differences(&self, mut items: Vec<KeyValue>) -> Vec<Write> {
        let is_deleted = |key: &&Bytes| items.binary_search_by(|item| item.key.cmp(key)).is_err();
        let mut writes: Vec<Write> = self.0.keys().filter(is_deleted).cloned().map(Write::Delete).collect();
        // Keys with leases must be created in the same order as in etcd. If one is missing, delete those that
        // etcd created after it, and create them again.
        let first_new =
            items.iter().filter(|item| self.creates_leased_key(item)).map(|item| item.create_revision).min();
        let must_create =
            |item: &KeyValue| item.lease != 0 && first_new.is_some_and(|first| item.create_revision >= first);
        let again = items.iter().filter(|item| must_create(item) && self.0.contains_key(&item.key));
        writes.extend(again.map(|item| Write::Delete(item.key.clone())));
        items.retain(|item| must_create(item) || self.0.get(&item.key) != Some(&KeyVersion::of(item)));
        items.sort_by_key(|item| (item.lease != 0).then_some(item.create_revision));
        writes.extend(items.into_iter().map(Write::Put));
        writes
    }

    /// Returns the first writes, as many as can be one transaction. There must be at least one.
    #[must_use]
    pub fn first_batch<'a>(&self, writes: &'a [Write]) -> &'a [Write] {
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        let mut leased_keys = 0;
        let mut count = 0;
        for write in writes.iter().take(MAX_BATCH_WRITES) {
            bytes += write.size();
            leased_keys += usize::from(matches!(write, Write::Put(item) if self.creates_leased_key(item)));
            let is_new_key = keys.insert(write.key());
            if !is_new_key || bytes > MAX_BATCH_BYTES || leased_keys > 1 {
                break;
            }
            count += 1;
        }
        &writes[..count.max(1)]
    }

    /// Whether writing this item creates a key with a lease.
    fn creates_leased_key(&self, item: &KeyValue) -> bool {
        item.lease != 0 && self.0.get(&item.key).is_none_or(|known| known.created != item.create_revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &'static str, created: i64, changed: i64, lease: i64) -> KeyValue {
        KeyValue {
            key: key.into(),
            create_revision: created,
            mod_revision: changed,
            lease,
            ..KeyValue::default()
        }
    }

    /// The transactions, with a dash before each deleted key.
    fn planned(known: &[KeyValue], items: &[KeyValue]) -> Vec<String> {
        let mut known = KeyIndex(known.iter().map(|item| (item.key.clone(), KeyVersion::of(item))).collect());
        let writes = known.differences(items.to_vec());
        let name = |write: &Write| {
            let sign = if matches!(write, Write::Delete(_)) { "-" } else { "" };
            format!("{sign}{}", write.key().escape_ascii())
        };
        let mut rest = &writes[..];
        let mut batches = Vec::new();
        while !rest.is_empty() {
            let batch = known.first_batch(rest);
            batches.push(batch.iter().map(name).collect::<Vec<_>>().join(" "));
            known.0.retain(|key, _| batch.iter().all(|write| write.key() != key));
            rest = &rest[batch.len()..];
        }
        batches
    }

    #[test]
    fn keys_with_leases_are_created_sequentially_in_order() {
        let items = [item("a", 9, 9, 1), item("b", 8, 8, 0), item("c", 3, 12, 2), item("d", 2, 2, 0)];
        assert_eq!(planned(&[], &items), ["b d c", "a"]);
    }

    #[test]
    fn a_comparison_writes_only_what_differs() {
        let known = [item("a", 2, 2, 0), item("b", 3, 3, 0), item("c", 4, 4, 1), item("d", 5, 5, 0)];
        let items = [item("a", 2, 2, 0), item("b", 3, 7, 0), item("c", 4, 4, 1), item("e", 8, 8, 1)];
        assert_eq!(planned(&known, &items), ["-d b e"]);
    }

    #[test]
    fn a_lost_key_stays_ahead_of_later_ones() {
        let known = [item("first", 2, 2, 1), item("lost", 0, 0, 0), item("next", 4, 4, 3)];
        let items = [item("first", 2, 2, 1), item("lost", 3, 3, 2), item("next", 4, 4, 3)];
        assert_eq!(planned(&known, &items), ["-lost -next", "lost", "next"]);
    }

    #[test]
    fn a_transaction_may_have_the_maximum_of_writes_and_bytes() {
        let batched = |writes: &[Write]| KeyIndex::default().first_batch(writes).len();
        for count in MAX_BATCH_WRITES - 1..=MAX_BATCH_WRITES + 1 {
            let writes = Vec::from_iter((0..count).map(|key| Write::Delete(key.to_string().into())));
            assert_eq!(batched(&writes), count.min(MAX_BATCH_WRITES));
        }
        let pair = |bytes: usize| [1, bytes - 1].map(|length| Write::Delete(vec![0; length].into()));
        let sizes = [MAX_BATCH_BYTES - 1, MAX_BATCH_BYTES, MAX_BATCH_BYTES + 1];
        assert_eq!(sizes.map(|bytes| batched(&pair(bytes))), [2, 2, 1]);
    }
}

//! Reads an ordered map in steps, as it was at one moment, while the map changes.
//!
//! Freezing copies nothing. A cursor moves over the keys. Before the owner changes a key that the cursor has
//! not reached, it saves the key's old value here. So the cursor always finds the state at the freeze.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Bound;

/// A map or a set whose keys are in order. A set has an empty value for each key.
pub(crate) trait OrderedMap<K, V> {
    fn last(&self) -> Option<&K>;

    fn range<'a>(&'a self, bounds: (Bound<&K>, Bound<&K>)) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: 'a,
        V: 'a;
}

impl<K: Ord, V> OrderedMap<K, V> for BTreeMap<K, V> {
    fn last(&self) -> Option<&K> {
        self.last_key_value().map(|(key, _)| key)
    }

    fn range<'a>(&'a self, bounds: (Bound<&K>, Bound<&K>)) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: 'a,
        V: 'a,
    {
        BTreeMap::range(self, bounds)
    }
}

/// The state of a frozen map, relative to the current one.
#[derive(Clone, Debug)]
pub(crate) struct FrozenMap<K, V> {
    /// The last key that has been read.
    cursor: Option<K>,
    /// The last key at the freeze. Later keys are new and do not matter. `None` once everything has been
    /// read.
    last: Option<K>,
    /// The old values of keys that the cursor has not reached and that have changed since; `None` for new
    /// keys.
    before: BTreeMap<K, Option<V>>,
}

impl<K: Ord + Clone, V: Clone> FrozenMap<K, V> {
    pub(crate) fn new(map: &impl OrderedMap<K, V>) -> FrozenMap<K, V> {
        let last = map.last().cloned();
        FrozenMap { cursor: None, last, before: BTreeMap::new() }
    }

    /// Must be called before a key changes, with its current value.
    pub(crate) fn save(&mut self, key: &K, value: Option<&V>) {
        let is_read = self.cursor.as_ref().is_some_and(|cursor| key <= cursor);
        let is_wanted = self.last.as_ref().is_some_and(|last| key <= last);
        if is_wanted && !is_read && !self.before.contains_key(key) {
            self.before.insert(key.clone(), value.cloned());
        }
    }

    /// The old value that was saved for a key.
    pub(crate) fn saved_mut(&mut self, key: &K) -> Option<&mut V> {
        self.before.get_mut(key)?.as_mut()
    }

    /// Passes the next keys and their old values to `receive`, in order. Stops when it returns
    /// [`ScanControl::Enough`], or after `looks` keys. Returns whether any are left.
    pub(crate) fn read(
        &mut self,
        map: &impl OrderedMap<K, V>,
        looks: usize,
        mut receive: impl FnMut(&K, &V) -> ScanControl,
    ) -> bool {
        let Some(last) = &self.last else { return false };
        let start = self.cursor.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut now = map.range((start, Bound::Included(last))).peekable();
        let mut before = self.before.iter().peekable();
        let mut cursor = None;
        for _ in 0..looks {
            let saved = before.next_if(|(key, _)| now.peek().is_none_or(|(current, _)| key <= current));
            let (key, value) = match saved {
                Some((key, saved)) => {
                    now.next_if(|(current, _)| *current == key);
                    (key, saved.as_ref())
                }
                None => match now.next() {
                    Some((key, value)) => (key, Some(value)),
                    None => {
                        cursor = Some(last);
                        break;
                    }
                },
            };
            cursor = Some(key);
            let Some(value) = value else { continue };
            if receive(key, value) == ScanControl::Enough {
                break;
            }
        }
        let cursor = cursor.cloned();
        drop(now);
        self.move_to(cursor);
        self.last.is_some()
    }

    fn move_to(&mut self, cursor: Option<K>) {
        let Some(cursor) = cursor else { return };
        while self.before.first_key_value().is_some_and(|(key, _)| *key <= cursor) {
            self.before.pop_first();
        }
        if self.last.as_ref() == Some(&cursor) {
            self.last = None;
        }
        self.cursor = Some(cursor);
    }

    /// The saved values that are left, so that the caller can free them in steps.
    pub(crate) fn into_rest(self) -> BTreeMap<K, Option<V>> {
        self.before
    }
}

/// Whether the receiver wants more keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanControl {
    More,
    Enough,
}

/// Unneeded maps or sets that are freed in steps. Freeing a million keys at once would block the node for too
/// long.
pub(crate) struct DiscardedMaps<M: IntoIterator>(Vec<M::IntoIter>);

impl<M: IntoIterator> Default for DiscardedMaps<M> {
    fn default() -> DiscardedMaps<M> {
        DiscardedMaps(Vec::new())
    }
}

/// A copy does not need the maps that are being freed.
impl<M: IntoIterator> Clone for DiscardedMaps<M> {
    fn clone(&self) -> DiscardedMaps<M> {
        DiscardedMaps::default()
    }
}

impl<M: IntoIterator> fmt::Debug for DiscardedMaps<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Discarded({})", self.0.len())
    }
}

impl<M: IntoIterator> DiscardedMaps<M> {
    pub(crate) fn add(&mut self, map: M) {
        let keys = map.into_iter();
        if keys.size_hint().1 != Some(0) {
            self.0.push(keys);
        }
    }

    /// Frees up to this many keys.
    #[inline]
    pub(crate) fn free(&mut self, keys: usize) {
        if !self.0.is_empty() {
            self.free_last(keys);
        }
    }

    #[cold]
    fn free_last(&mut self, keys: usize) {
        let Some(map) = self.0.last_mut() else { return };
        if map.by_ref().take(keys).count() < keys {
            self.0.pop();
        }
    }

    #[cfg(test)]
    pub(crate) fn left(&self) -> usize {
        self.0.iter().map(|keys| keys.size_hint().0).sum()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use proptest::prelude::*;

    use super::*;

    fn map(pairs: &[(u8, u32)]) -> BTreeMap<u8, u32> {
        pairs.iter().copied().collect()
    }

    /// Changes a map as its owner must while it is frozen.
    fn change(map: &mut BTreeMap<u8, u32>, frozen: &mut FrozenMap<u8, u32>, key: u8, value: Option<u32>) {
        frozen.save(&key, map.get(&key));
        match value {
            Some(value) => drop(map.insert(key, value)),
            None => drop(map.remove(&key)),
        }
    }

    fn rest(frozen: &mut FrozenMap<u8, u32>, map: &BTreeMap<u8, u32>) -> Vec<(u8, u32)> {
        let mut reported = vec![];
        while frozen.read(map, 2, |key, value| {
            reported.push((*key, *value));
            ScanControl::More
        }) {}
        reported
    }

    #[test]
    fn keys_changed_ahead_of_the_cursor_keep_their_frozen_values() {
        let mut now = map(&[(2, 20), (4, 40), (6, 60)]);
        let mut frozen = FrozenMap::new(&now);
        for (key, value) in [(2, None), (4, Some(41)), (4, Some(42)), (5, Some(50)), (1, Some(10))] {
            change(&mut now, &mut frozen, key, value);
        }
        assert_eq!(rest(&mut frozen, &now), [(2, 20), (4, 40), (6, 60)]);
        assert_eq!(frozen.into_rest().len(), 0);
    }

    #[test]
    fn changes_behind_the_cursor_or_beyond_the_end_are_not_copied() {
        let mut now = map(&[(2, 20), (4, 40)]);
        let mut frozen = FrozenMap::new(&now);
        assert!(frozen.read(&now, 9, |_, _| ScanControl::Enough), "one is left");
        for (key, value) in [(2, Some(21)), (1, Some(10)), (5, Some(50)), (9, Some(90))] {
            change(&mut now, &mut frozen, key, value);
        }
        assert!(frozen.before.is_empty());
        assert_eq!(rest(&mut frozen, &now), [(4, 40)]);
        change(&mut now, &mut frozen, 3, Some(30));
        assert!(frozen.before.is_empty(), "all is told");
    }

    #[test]
    fn new_keys_in_between_do_not_make_a_call_long() {
        let mut now = map(&[(0, 1), (255, 2)]);
        let mut frozen = FrozenMap::new(&now);
        for key in 1..=254 {
            change(&mut now, &mut frozen, key, Some(0));
        }
        let mut calls = 0;
        let mut reported = 0;
        while frozen.read(&now, 16, |_, _| {
            reported += 1;
            ScanControl::More
        }) {
            calls += 1;
        }
        assert_eq!((calls, reported), (256 / 16 - 1, 2));
    }

    #[test]
    fn an_empty_map_yields_nothing() {
        let mut now = BTreeMap::new();
        let mut frozen = FrozenMap::new(&now);
        change(&mut now, &mut frozen, 1, Some(1));
        assert!(!frozen.read(&now, 9, |_, _| panic!("told of a key that was not there")));
    }

    #[test]
    fn discarded_values_are_freed_incrementally() {
        let mut discarded = DiscardedMaps::default();
        discarded.add(map(&[(1, 1), (2, 2), (3, 3)]));
        discarded.add(map(&[(4, 4)]));
        discarded.add(map(&[]));
        let left: Vec<usize> = (0..4)
            .map(|_| {
                discarded.free(2);
                discarded.left()
            })
            .collect();
        assert_eq!(left, [3, 1, 0, 0]);
    }

    proptest! {
        #[test]
        fn the_frozen_state_is_read_despite_concurrent_changes(
            start in proptest::collection::btree_map(0..20_u8, any::<u32>(), 0..20),
            steps in proptest::collection::vec((0..22_u8, any::<Option<u32>>(), 0..4_usize), 0..60),
        ) {
            let mut now = start.clone();
            let mut frozen = FrozenMap::new(&now);
            let mut reported = vec![];
            for (key, value, looks) in steps {
                change(&mut now, &mut frozen, key, value);
                frozen.read(&now, looks, |key, value| {
                    reported.push((*key, *value));
                    if value % 2 == 0 { ScanControl::Enough } else { ScanControl::More }
                });
            }
            reported.extend(rest(&mut frozen, &now));
            prop_assert_eq!(reported, start.into_iter().collect::<Vec<_>>());
        }
    }
}

//! An index that finds the watchers of a key without a linear scan. An item may be a whole group of watchers.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use bytes::Bytes;
use raft_core::kv::Keys;

/// Watchers by their keys.
#[derive(Debug)]
pub(super) struct WatcherIndex<T> {
    keys: HashMap<Bytes, Vec<T>>,
    /// The watchers of ranges, by the prefix that all keys of the range have. A range that lacks some keys
    /// with its prefix is stored too, and compared with each such key.
    prefixes: BTreeMap<Bytes, Vec<(Option<Keys>, T)>>,
}

enum KeySelector {
    Key(Bytes),
    /// The keys with this prefix, or only those of them that are in the range.
    Prefix(Bytes, Option<Keys>),
}

impl KeySelector {
    fn of(keys: &Keys) -> KeySelector {
        match keys {
            Keys::One(key) => KeySelector::Key(key.clone()),
            Keys::Range { from, .. } if *keys == Keys::starting_with(from) => {
                KeySelector::Prefix(from.clone(), None)
            }
            Keys::Range { from, to: Some(to) } if to.strip_suffix(&[0]) == Some(from) => {
                KeySelector::Key(from.clone())
            }
            Keys::Range { from, to } => {
                let prefix = from.slice(..to.as_ref().map_or(0, |to| common_length(from, to)));
                KeySelector::Prefix(prefix, Some(keys.clone()))
            }
        }
    }
}

impl<T> Default for WatcherIndex<T> {
    fn default() -> WatcherIndex<T> {
        WatcherIndex { keys: HashMap::new(), prefixes: BTreeMap::new() }
    }
}

impl<T> WatcherIndex<T> {
    pub(super) fn add(&mut self, keys: &Keys, watcher: T) {
        match KeySelector::of(keys) {
            KeySelector::Key(key) => self.keys.entry(key).or_default().push(watcher),
            KeySelector::Prefix(prefix, range) => {
                self.prefixes.entry(prefix).or_default().push((range, watcher))
            }
        }
    }

    /// Finds the watcher of these keys that `is_it` recognizes.
    pub(super) fn find(&mut self, keys: &Keys, is_it: impl Fn(&T) -> bool) -> Option<&mut T> {
        match KeySelector::of(keys) {
            KeySelector::Key(key) => self.keys.get_mut(&key)?.iter_mut().find(|watcher| is_it(watcher)),
            KeySelector::Prefix(prefix, _) => {
                let mut watchers = self.prefixes.get_mut(&prefix)?.iter_mut().map(|(_, watcher)| watcher);
                watchers.find(|watcher| is_it(watcher))
            }
        }
    }

    /// Removes the watcher of these keys that `is_it` recognizes.
    pub(super) fn remove(&mut self, keys: &Keys, is_it: impl Fn(&T) -> bool) {
        match KeySelector::of(keys) {
            KeySelector::Key(key) => {
                let Some(watchers) = self.keys.get_mut(&key) else { return };
                remove_first(watchers, is_it);
                if watchers.is_empty() {
                    self.keys.remove(&key);
                }
            }
            KeySelector::Prefix(prefix, _) => {
                let Some(watchers) = self.prefixes.get_mut(&prefix) else { return };
                remove_first(watchers, |(_, watcher)| is_it(watcher));
                if watchers.is_empty() {
                    self.prefixes.remove(&prefix);
                }
            }
        }
    }

    /// All watchers.
    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        let of_ranges = self.prefixes.values().flatten().map(|(_, watcher)| watcher);
        self.keys.values().flatten().chain(of_ranges)
    }

    /// Calls `found` with each watcher of a key.
    pub(super) fn each<'a>(&'a self, key: &[u8], mut found: impl FnMut(&'a T)) {
        if let Some(watchers) = self.keys.get(key) {
            watchers.iter().for_each(&mut found);
        }
        // Every prefix of a text comes before it. The last known prefix up to `bound` either is one of
        // `bound`, or shows how long the remaining ones can be.
        let mut bound = key;
        let up_to = |bound| (Bound::Unbounded, Bound::Included(bound));
        while let Some((prefix, watchers)) = self.prefixes.range::<[u8], _>(up_to(bound)).next_back() {
            let common = common_length(prefix, bound);
            if common < prefix.len() {
                bound = &bound[..common];
                continue;
            }
            for (range, watcher) in watchers {
                if range.as_ref().is_none_or(|range| range.contains(key)) {
                    found(watcher);
                }
            }
            match common.checked_sub(1) {
                Some(shorter) => bound = &bound[..shorter],
                None => return,
            }
        }
    }
}

/// The number of bytes with which both texts begin.
fn common_length(one: &[u8], other: &[u8]) -> usize {
    std::iter::zip(one, other).take_while(|(a, b)| a == b).count()
}

/// Removes the first watcher that `is_it` recognizes. The order of the others may change.
fn remove_first<T>(watchers: &mut Vec<T>, is_it: impl Fn(&T) -> bool) {
    if let Some(position) = watchers.iter().position(is_it) {
        watchers.swap_remove(position);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of up to four of these bytes.
    fn texts() -> Vec<Bytes> {
        let mut all: Vec<Vec<u8>> = vec![Vec::new()];
        for position in 0.. {
            if all[position].len() == 4 {
                break;
            }
            for byte in [0, 1, 255] {
                all.push([&all[position][..], &[byte]].concat());
            }
        }
        all.into_iter().map(Bytes::from).collect()
    }

    #[test]
    fn the_index_finds_exactly_the_watchers_whose_selection_has_the_key() {
        let texts = texts();
        let mut state = 1_u64;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        for round in 0..200 {
            let mut index = WatcherIndex::default();
            let mut selections: Vec<Option<Keys>> = Vec::new();
            for watcher in 0..random(20) {
                let [one, other] = [(); 2].map(|()| texts[random(texts.len())].clone());
                let keys = match random(4) {
                    0 => Keys::One(one),
                    1 => Keys::Range { from: one, to: Some(other) },
                    2 => Keys::Range { to: Some([&one[..], &[0]].concat().into()), from: one },
                    _ => Keys::starting_with(&one),
                };
                index.add(&keys, watcher);
                selections.push(Some(keys));
            }
            for gone in 0..selections.len() / 3 {
                let keys = selections[gone].take().unwrap();
                index.remove(&keys, |watcher| *watcher == gone);
            }
            for key in &texts {
                let mut found = Vec::new();
                index.each(key, |watcher| found.push(*watcher));
                found.sort_unstable();
                let has_key = |(watcher, keys): (usize, &Option<Keys>)| {
                    keys.as_ref().is_some_and(|keys| keys.contains(key)).then_some(watcher)
                };
                let expected: Vec<usize> = selections.iter().enumerate().filter_map(has_key).collect();
                assert_eq!(found, expected, "round {round}: {key:?} in {selections:?}");
            }
            assert_eq!(index.all().count(), selections.iter().flatten().count());
        }
    }
}

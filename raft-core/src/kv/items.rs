//! The store's items, ordered by their keys.
//!
//! The map has a copy of each key. A search compares only these copies, and short ones lie in the map's own
//! nodes, so many of them fit into the processor's cache. The items do not, because each lies in the command
//! that set it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, btree_map};
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::Bound;

use super::keys::Bounds;
use super::stored_item::StoredItem;
use crate::snapshot::OrderedMap;

/// The maximum length of a key that is stored inline.
const MAX_INLINE_KEY: usize = 22;

/// A copy of a key, ordered by its bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MapKey {
    /// The bytes, then zeros, and the length in the last byte. These arrays are in the same order as the
    /// keys.
    Short([u8; MAX_INLINE_KEY + 1]),
    Long(Box<[u8]>),
}

impl MapKey {
    fn new(key: &[u8]) -> MapKey {
        MapKey::short(key).unwrap_or_else(|| MapKey::Long(key.into()))
    }

    fn short(key: &[u8]) -> Option<MapKey> {
        let mut bytes = [0; MAX_INLINE_KEY + 1];
        bytes[..MAX_INLINE_KEY].get_mut(..key.len())?.copy_from_slice(key);
        bytes[MAX_INLINE_KEY] = key.len() as u8;
        Some(MapKey::Short(bytes))
    }

    fn bytes(&self) -> &[u8] {
        match self {
            MapKey::Short(bytes) => &bytes[..usize::from(bytes[MAX_INLINE_KEY])],
            MapKey::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for MapKey {
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Ord for MapKey {
    #[inline]
    fn cmp(&self, other: &MapKey) -> Ordering {
        let (MapKey::Short(one), MapKey::Short(other)) = (self, other) else {
            return self.bytes().cmp(other.bytes());
        };
        // Three comparisons of numbers cost less than a call of `memcmp`. The last two overlap.
        let word = |bytes: &[u8], at: usize| bytes[at..].first_chunk().copied().map_or(0, u64::from_be_bytes);
        let order = |at| word(one, at).cmp(&word(other, at));
        order(0).then_with(|| order(8)).then_with(|| order(MAX_INLINE_KEY - 7))
    }
}

impl PartialOrd for MapKey {
    fn partial_cmp(&self, other: &MapKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Debug, Default)]
pub(super) struct Items(BTreeMap<MapKey, StoredItem>);

impl Items {
    pub(super) fn get(&self, key: &[u8]) -> Option<&StoredItem> {
        match MapKey::short(key) {
            Some(short) => self.0.get(&short),
            None => self.0.get(key),
        }
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut StoredItem> {
        match MapKey::short(key) {
            Some(short) => self.0.get_mut(&short),
            None => self.0.get_mut(key),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Adds an item, in place of the one with the same key.
    pub(super) fn insert(&mut self, stored: StoredItem) {
        self.0.insert(MapKey::new(stored.key()), stored);
    }

    /// Removes an item and returns it.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<StoredItem> {
        self.0.remove(key)
    }

    /// The items whose keys are within bounds, in order.
    pub(super) fn range<'a>(
        &'a self,
        bounds: Bounds<'_>,
    ) -> impl DoubleEndedIterator<Item = &'a StoredItem> + use<'a> {
        self.0.range::<[u8], _>(bounds).map(|(_, stored)| stored)
    }

    pub(super) fn last(&self) -> Option<&StoredItem> {
        self.0.last_key_value().map(|(_, stored)| stored)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl IntoIterator for Items {
    type Item = (MapKey, StoredItem);
    type IntoIter = btree_map::IntoIter<MapKey, StoredItem>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// For snapshots, the items are a set.
impl OrderedMap<StoredItem, ()> for Items {
    fn last(&self) -> Option<&StoredItem> {
        Items::last(self)
    }

    fn range<'a>(
        &'a self,
        (start, end): (Bound<&StoredItem>, Bound<&StoredItem>),
    ) -> impl Iterator<Item = (&'a StoredItem, &'a ())>
    where
        StoredItem: 'a,
    {
        Items::range(self, (start.map(StoredItem::key), end.map(StoredItem::key))).map(|stored| (stored, &()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    proptest::proptest! {
        /// The keys have a long common beginning, and zeros where short ones are filled up.
        #[test]
        fn copies_are_ordered_as_keys(common in vec(0..2_u8, 0..24), ends in vec(vec(0..3_u8, 0..4), 2)) {
            let keys = [0, 1].map(|n| [&common[..], &ends[n]].concat());
            let copies = [0, 1].map(|n| MapKey::new(&keys[n]));
            assert_eq!(copies[0].bytes(), keys[0]);
            assert_eq!(copies[0].cmp(&copies[1]), keys[0].cmp(&keys[1]));
        }
    }
}

//! The store's items, ordered by their keys.
//!
//! The map has a copy of each key. A search compares only these copies, and short ones lie in the map's own
//! nodes, so many of them fit into the processor's cache. The items do not, because each lies in the command
//! that set it.
//!
//! A second map divides the keys into blocks and has the size of each, so that counting a range visits only
//! the keys at its ends.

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

/// A block with more keys is split.
const MAX_BLOCK_KEYS: usize = if cfg!(test) { 16 } else { 512 };
/// A block with fewer keys joins the one before it.
const MIN_BLOCK_KEYS: usize = MAX_BLOCK_KEYS / 4;

#[derive(Debug)]
pub(super) struct Items {
    map: BTreeMap<MapKey, StoredItem>,
    /// The number of keys from each of these up to the next. The first block begins at the empty key.
    blocks: BTreeMap<MapKey, usize>,
}

impl Default for Items {
    fn default() -> Items {
        Items { map: BTreeMap::new(), blocks: [(MapKey::new(&[]), 0)].into() }
    }
}

impl Items {
    pub(super) fn get(&self, key: &[u8]) -> Option<&StoredItem> {
        match MapKey::short(key) {
            Some(short) => self.map.get(&short),
            None => self.map.get(key),
        }
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut StoredItem> {
        match MapKey::short(key) {
            Some(short) => self.map.get_mut(&short),
            None => self.map.get_mut(key),
        }
    }

    /// Adds an item, in place of the one with the same key.
    pub(super) fn insert(&mut self, stored: StoredItem) {
        let btree_map::Entry::Vacant(place) = self.map.entry(MapKey::new(stored.key())) else {
            return drop(self.map.insert(MapKey::new(stored.key()), stored));
        };
        let (start, size) = block_of(&mut self.blocks, place.insert(stored).key());
        *size += 1;
        if let Some((middle, rest)) = split(&self.map, start, size) {
            self.blocks.insert(middle, rest);
        }
    }

    /// Removes an item and returns it.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<StoredItem> {
        let removed = self.map.remove(key)?;
        let (start, size) = block_of(&mut self.blocks, key);
        *size -= 1;
        if *size < MIN_BLOCK_KEYS && !start.bytes().is_empty() {
            let start = MapKey::new(start.bytes());
            let joining = *size;
            self.blocks.remove(&start);
            let (start, size) = block_of(&mut self.blocks, key);
            *size += joining;
            if let Some((middle, rest)) = split(&self.map, start, size) {
                self.blocks.insert(middle, rest);
            }
        }
        Some(removed)
    }

    /// The number of keys within bounds.
    pub(super) fn count(&self, bounds: Bounds<'_>) -> usize {
        let mut blocks = self.blocks.range::<[u8], _>(bounds);
        let Some((last, _)) = blocks.next_back() else { return self.range(bounds).count() };
        let first = blocks.clone().next().map_or(last, |(start, _)| start);
        self.range((bounds.0, Bound::Excluded(first.bytes()))).count()
            + blocks.map(|(_, size)| size).sum::<usize>()
            + self.range((Bound::Included(last.bytes()), bounds.1)).count()
    }

    /// The items whose keys are within bounds, in order.
    pub(super) fn range<'a>(
        &'a self,
        bounds: Bounds<'_>,
    ) -> impl DoubleEndedIterator<Item = &'a StoredItem> + use<'a> {
        self.map.range::<[u8], _>(bounds).map(|(_, stored)| stored)
    }

    pub(super) fn len(&self) -> usize {
        self.map.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }
}

/// The first key and the size of the block that a key belongs to.
fn block_of<'a>(blocks: &'a mut BTreeMap<MapKey, usize>, key: &[u8]) -> (&'a MapKey, &'a mut usize) {
    let mut earlier = blocks.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
    earlier.next_back().expect("the first block begins at the empty key")
}

/// Halves a block if it is too large. Returns the first key and the size of the second half.
fn split(map: &BTreeMap<MapKey, StoredItem>, start: &MapKey, size: &mut usize) -> Option<(MapKey, usize)> {
    if *size <= MAX_BLOCK_KEYS {
        return None;
    }
    let kept = *size / 2;
    let (middle, _) = map.range::<MapKey, _>(start..).nth(kept)?;
    Some((MapKey::new(middle.bytes()), core::mem::replace(size, kept) - kept))
}

impl IntoIterator for Items {
    type Item = (MapKey, StoredItem);
    type IntoIter = btree_map::IntoIter<MapKey, StoredItem>;

    fn into_iter(self) -> Self::IntoIter {
        self.map.into_iter()
    }
}

/// For snapshots, the items are a set.
impl OrderedMap<StoredItem, ()> for Items {
    fn last(&self) -> Option<&StoredItem> {
        self.map.last_key_value().map(|(_, stored)| stored)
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

    use super::super::stored_item::ValueRef;
    use super::*;
    use crate::types::LogIndex;

    proptest::proptest! {
        #[test]
        fn ranges_are_counted_by_blocks_of_bounded_size(
            steps in vec((0..=u8::MAX, 1..40_u8, proptest::bool::ANY), 0..40),
        ) {
            let mut items = Items::default();
            for (first, length, is_added) in steps {
                let end = first.saturating_add(length);
                for key in first..=end {
                    if is_added {
                        items.insert(StoredItem::of(&[key], ValueRef::Bytes(&[]), LogIndex(1)));
                    } else {
                        items.remove(&[key]);
                    }
                }
                let (from, to) = ([first / 2], [end]);
                for end in [Bound::Excluded(&to[..]), Bound::Included(&to[..]), Bound::Unbounded] {
                    let bounds = (Bound::Included(&from[..]), end);
                    assert_eq!(items.count(bounds), items.range(bounds).count());
                }
                assert_eq!(items.blocks.values().sum::<usize>(), items.len());
                assert!(items.blocks.values().all(|size| *size <= MAX_BLOCK_KEYS));
                assert!(items.blocks.values().skip(1).all(|size| *size >= MIN_BLOCK_KEYS));
            }
        }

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

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// A key and a value.
type Item = (u16, u32);

impl Keyed for Item {
    type Key = u16;
    type OwnedKey = u16;

    fn key(&self) -> &u16 {
        &self.0
    }

    fn copy_key(&self) -> u16 {
        self.0
    }
}

/// Applies each operation to a set and to a `BTreeMap`, and compares the results.
#[derive(Default)]
struct Compared {
    set: BlockSet<Item>,
    model: BTreeMap<u16, Item>,
    next_value: u32,
}

impl Compared {
    fn insert(&mut self, key: u16) {
        self.next_value += 1;
        let item = (key, self.next_value);
        assert_eq!(self.set.insert(item), self.model.insert(key, item));
        self.check_key(key);
    }

    fn remove(&mut self, key: u16) {
        assert_eq!(self.set.remove(&key), self.model.remove(&key));
        self.check_key(key);
    }

    fn check_key(&mut self, key: u16) {
        for near in key.saturating_sub(1)..=key + 1 {
            assert_eq!(self.set.get(&near), self.model.get(&near));
            assert_eq!(self.set.get_mut(&near), self.model.get_mut(&near));
        }
        assert_eq!(self.set.last(), self.model.values().next_back());
        assert_eq!((self.set.len(), self.set.is_empty()), (self.model.len(), self.model.is_empty()));
        assert!(self.set.first.len() <= MAX_BLOCK_LEN);
        for block in self.set.later.values() {
            assert!((MIN_BLOCK_LEN..=MAX_BLOCK_LEN).contains(&block.len()));
            assert!(block.capacity() <= 2 * block.len() + GROWTH);
        }
    }

    /// Compares the ranges between two keys, with every kind of bound.
    fn check_ranges(&self, low: u16, high: u16) {
        for start in [Bound::Included(&low), Bound::Excluded(&low), Bound::Unbounded] {
            for end in [Bound::Included(&high), Bound::Excluded(&high), Bound::Unbounded] {
                let bounds = (start, end);
                if low == high && bounds == (Bound::Excluded(&low), Bound::Excluded(&high)) {
                    continue; // `BTreeMap` panics.
                }
                let expected = || self.model.range::<u16, _>(bounds).map(|(_, item)| item);
                assert!(self.set.range(bounds).eq(expected()), "{bounds:?}");
                assert!(self.set.range(bounds).rev().eq(expected().rev()), "{bounds:?}");
                assert_eq!(self.set.count(bounds), expected().count(), "{bounds:?}");
            }
        }
    }

    /// Compares the ranges that begin or end at the first key of a block.
    fn check_block_starts(&self) {
        for &start in self.set.later.keys() {
            self.check_ranges(start, start);
            self.check_ranges(start / 2, start);
            self.check_ranges(start, start + 20);
        }
    }

    fn finish(self) {
        assert!(self.set.iter().eq(self.model.values()));
        let mut items = self.set.into_iter();
        for (left, item) in (1..=self.model.len()).rev().zip(self.model.into_values()) {
            assert_eq!(items.len(), left);
            assert_eq!(items.next(), Some(item));
        }
        assert_eq!(items.next(), None);
    }
}

proptest! {
    #[test]
    fn runs_of_ascending_and_descending_keys_match_a_btree_map(
        runs in vec((0..250_u16, 0..80_u16, 1..4_usize, any::<bool>(), any::<bool>()), 0..20),
    ) {
        let mut compared = Compared::default();
        for (first, length, step, is_added, is_descending) in runs {
            let mut keys: Vec<u16> = (first..=first + length).step_by(step).collect();
            if is_descending {
                keys.reverse();
            }
            for key in keys {
                if is_added {
                    compared.insert(key);
                } else {
                    compared.remove(key);
                }
            }
            compared.check_ranges(first / 2, first + length);
        }
        compared.check_block_starts();
        compared.finish();
    }

    #[test]
    fn a_queue_matches_a_btree_map(bursts in vec((0..60_u16, 0..60_u16), 0..20)) {
        let mut compared = Compared::default();
        let mut queued = 0..0;
        for (pushed, popped) in bursts {
            for _ in 0..pushed {
                compared.insert(queued.end);
                queued.end += 1;
            }
            for key in queued.by_ref().take(popped.into()) {
                compared.remove(key);
            }
            compared.check_ranges(queued.start, queued.end);
        }
        compared.check_block_starts();
        compared.finish();
    }
}

#[test]
fn ascending_keys_leave_no_unused_capacity_behind() {
    let mut set = BlockSet::<Item>::default();
    for key in 0..1000 {
        set.insert((key, 0));
    }
    let capacity = set.first.capacity() + set.later.values().map(Vec::capacity).sum::<usize>();
    assert!(capacity <= set.len() + GROWTH, "{capacity}");
}

/// The blocks of the other tests are too short for the longest stride.
#[test]
fn the_search_in_strides_matches_a_binary_search() {
    let keys: Vec<usize> = (0..130).collect();
    for len in 0..=keys.len() {
        for wanted in 0..=len + 1 {
            let is_before = |key: &usize| *key < wanted;
            assert_eq!(partition_point(&keys[..len], is_before), keys[..len].partition_point(is_before));
        }
    }
}

//! Finds the changes of selected keys in the history. Otherwise each page of an earlier revision would pass
//! all later changes, and a whole listing would take the square of their number.
//!
//! Reads sort the history's blocks when they need them, so writes pay nothing.

use alloc::collections::{VecDeque, vec_deque};
use alloc::vec::Vec;

use super::block_queue::Block;
use super::history::Change;
use super::keys::Keys;
use super::stored_item::StoredItem;

/// How many blocks one query sorts. Each takes up to a millisecond.
const MAX_SORTED_BLOCKS: usize = 2;

/// Positions of a block's changes, in the order of their keys.
#[derive(Debug, Default)]
pub(super) struct BlockIndex {
    /// For each key, the first change that replaced or deleted an item.
    replacements: Vec<u32>,
    creations: Vec<u32>,
    deletions: Vec<u32>,
}

impl BlockIndex {
    fn of(changes: &VecDeque<Change>) -> BlockIndex {
        let mut sorted: Vec<(&[u8], u32)> = changes.iter().map(Change::key).zip(0..).collect();
        sorted.sort_unstable();
        let mut index = BlockIndex::default();
        let mut last_replaced = None;
        for (key, position) in sorted {
            let change = &changes[position as usize];
            match change.growth() {
                1 => index.creations.push(position),
                -1 => index.deletions.push(position),
                _ => {}
            }
            if change.before().is_some() && last_replaced != Some(key) {
                index.replacements.push(position);
                last_replaced = Some(key);
            }
        }
        index
    }
}

/// A block of changes with its index.
#[derive(Clone, Copy)]
struct IndexedBlock<'a> {
    changes: &'a VecDeque<Change>,
    index: &'a BlockIndex,
}

impl<'a> IndexedBlock<'a> {
    /// The part of one of the index's lists that has the selected keys.
    fn select(self, positions: &'a [u32], keys: &Keys) -> &'a [u32] {
        let (Keys::One(first) | Keys::Range { from: first, .. }) = keys;
        let key = |position: &u32| self.changes[*position as usize].key();
        let rest = &positions[positions.partition_point(|position| key(position) < &first[..])..];
        &rest[..rest.partition_point(|position| keys.contains(key(position)))]
    }

    fn growth(self, keys: &Keys) -> isize {
        let count = |positions| self.select(positions, keys).len().cast_signed();
        count(&self.index.creations) - count(&self.index.deletions)
    }

    fn replaced(self, keys: &Keys) -> impl DoubleEndedIterator<Item = &'a StoredItem> + use<'a> {
        let positions = self.select(&self.index.replacements, keys);
        positions.iter().filter_map(move |position| self.changes[*position as usize].before())
    }
}

/// The changes after a revision, in no order.
pub(super) struct LaterChanges<'a> {
    indexed: Vec<IndexedBlock<'a>>,
    others: Vec<vec_deque::Iter<'a, Change>>,
}

impl<'a> LaterChanges<'a> {
    /// Takes the changes at both ends, and the whole blocks between them. Sorts a few of those.
    pub(super) fn new(
        ends: impl Iterator<Item = vec_deque::Iter<'a, Change>>,
        blocks: impl Iterator<Item = &'a Block<Change, BlockIndex>>,
    ) -> LaterChanges<'a> {
        let mut later = LaterChanges { indexed: Vec::new(), others: ends.collect() };
        let mut sorted = 0;
        for Block { items: changes, index } in blocks {
            if index.get().is_none() && sorted < MAX_SORTED_BLOCKS {
                index.get_or_init(|| BlockIndex::of(changes));
                sorted += 1;
            }
            match index.get() {
                Some(index) => later.indexed.push(IndexedBlock { changes, index }),
                None => later.others.push(changes.iter()),
            }
        }
        later
    }

    fn unsorted(&self) -> impl Iterator<Item = &'a Change> {
        self.others.iter().cloned().flatten()
    }

    /// By how much these changes have raised the number of the selected keys.
    pub(super) fn growth(&self, keys: &Keys) -> isize {
        let unsorted = self.unsorted().filter(|change| change.growth() != 0 && keys.contains(change.key()));
        let indexed = self.indexed.iter().map(|block| block.growth(keys));
        unsorted.map(Change::growth).chain(indexed).sum()
    }

    /// For each block with an index, the oldest replaced item of each selected key, in the order of the keys.
    pub(super) fn replaced_in_order(
        &self,
        keys: &Keys,
    ) -> impl Iterator<Item = impl DoubleEndedIterator<Item = &'a StoredItem> + use<'a>> {
        self.indexed.iter().map(|block| block.replaced(keys))
    }

    /// The items that all other changes have replaced.
    pub(super) fn replaced_unsorted(&self) -> impl Iterator<Item = &'a StoredItem> {
        self.unsorted().filter_map(Change::before)
    }
}

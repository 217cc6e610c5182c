//! The store's items, ordered by their keys.
//!
//! The map has a copy of each key. A search compares only these copies. They are short, so many of them fit
//! into the processor's cache. The items do not, because each lies in the command that set it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, btree_map};
use core::ops::Bound;

use super::keys::Bounds;
use super::stored::Stored;
use crate::snapshot::Ordered;

#[derive(Debug, Default)]
pub(super) struct Items(BTreeMap<Box<[u8]>, Stored>);

impl Items {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Stored> {
        self.0.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Stored> {
        self.0.get_mut(key)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    /// Adds an item, in place of the one with the same key.
    pub(super) fn insert(&mut self, stored: Stored) {
        self.0.insert(stored.key().into(), stored);
    }

    /// Removes an item and returns it.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Stored> {
        self.0.remove(key)
    }

    /// The items whose keys are within bounds, in order.
    pub(super) fn range<'a>(
        &'a self,
        bounds: Bounds<'_>,
    ) -> impl DoubleEndedIterator<Item = &'a Stored> + use<'a> {
        self.0.range::<[u8], _>(bounds).map(|(_, stored)| stored)
    }

    pub(super) fn last(&self) -> Option<&Stored> {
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
    type Item = (Box<[u8]>, Stored);
    type IntoIter = btree_map::IntoIter<Box<[u8]>, Stored>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// For snapshots, the items are a set.
impl Ordered<Stored, ()> for Items {
    fn last(&self) -> Option<&Stored> {
        Items::last(self)
    }

    fn range<'a>(
        &'a self,
        (start, end): (Bound<&Stored>, Bound<&Stored>),
    ) -> impl Iterator<Item = (&'a Stored, &'a ())>
    where
        Stored: 'a,
    {
        Items::range(self, (start.map(Stored::key), end.map(Stored::key))).map(|stored| (stored, &()))
    }
}

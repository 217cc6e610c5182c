//! Lists keys, as they are or as they were at an earlier revision.

use alloc::boxed::Box;
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::keys::{Keys, Listing, ListingContent, Page};
use super::store::Store;
use super::stored_item::StoredItem;
use super::work::{self, RESULT_WORK};
use crate::types::LogIndex;

/// The maximum number of keys in a page of an earlier revision, which have to be sorted.
const MAX_EARLIER_KEYS: u32 = 1 << 14;

/// While a page of an earlier revision is merged, each source skips this many newer items at a time.
const SKIPPED_AT_ONCE: usize = 64;

type ItemIter<'a> = Box<dyn DoubleEndedIterator<Item = &'a StoredItem> + 'a>;

/// The response to a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingResult {
    /// The keys.
    Page {
        /// The keys.
        page: Page,
        /// The revision that they show.
        revision: LogIndex,
    },
    /// The server does not know the state at the revision any more.
    Compacted {
        /// The oldest revision that it knows.
        oldest: LogIndex,
    },
    /// The server has not reached the revision yet.
    Future {
        /// Its revision.
        current: LogIndex,
    },
}

impl Store {
    pub(super) fn stored(&self, key: &[u8]) -> Option<&StoredItem> {
        self.items.get(key)
    }

    /// The selected keys, in order.
    pub(super) fn select(&self, keys: &Keys) -> ItemIter<'_> {
        match keys {
            Keys::One(key) => Box::new(self.stored(key).into_iter()),
            Keys::Range { .. } if let Some(bounds) = keys.bounds() => Box::new(self.items.range(bounds)),
            Keys::Range { .. } => Box::new(core::iter::empty()),
        }
    }

    /// The selected keys in order, each with the length of its value. Unlike a query, this copies nothing.
    pub fn key_sizes(&self, keys: &Keys) -> impl Iterator<Item = (&[u8], usize)> {
        self.select(keys).map(|stored| (stored.key(), stored.value_len()))
    }

    /// Lists keys. The page ends after about `max` bytes.
    pub(super) fn listing(&self, listing: &Listing, max: usize) -> Page {
        if listing.show == ListingContent::Count {
            return Page { count: self.count(&listing.keys) as u64, ..Page::default() };
        }
        self.fill(in_order(self.select(&listing.keys), listing), listing, max)
    }

    pub(super) fn count(&self, keys: &Keys) -> usize {
        self.work.add(work::of_count(self.items.len()));
        keys.bounds().map_or(0, |bounds| self.items.count(bounds))
    }

    /// The oldest revision that can be read.
    pub(super) fn oldest_state(&self) -> LogIndex {
        self.history.begins().max(self.compacted)
    }

    /// Lists keys as they were at a revision.
    pub(super) fn listing_at(&self, listing: &Listing, revision: Option<LogIndex>) -> ListingResult {
        let current = self.revision;
        let revision = revision.unwrap_or(current);
        if revision > current {
            return ListingResult::Future { current };
        }
        if revision < self.oldest_state() {
            return ListingResult::Compacted { oldest: self.oldest_state() };
        }
        if revision == current {
            return ListingResult::Page { page: self.listing(listing, Self::PAGE_BYTES), revision };
        }
        ListingResult::Page { page: self.earlier(listing, revision), revision }
    }

    /// Lists the items that have not changed since a revision, together with those that were replaced since.
    fn earlier<'a>(&'a self, listing: &Listing, revision: LogIndex) -> Page {
        let keys = &listing.keys;
        if listing.show == ListingContent::Count {
            let growth = self.history.later_changes(revision).growth(keys);
            let count = self.count(keys).saturating_add_signed(-growth);
            return Page { count: count as u64, ..Page::default() };
        }
        let listing = Listing { limit: listing.limit.min(MAX_EARLIER_KEYS), ..listing.clone() };
        // Each key has at most one such item, because only its first later change has replaced one that old.
        let existed = move |stored: &&StoredItem| stored.revision <= revision;
        if let Keys::One(key) = keys
            && self.stored(key).as_ref().is_some_and(existed)
        {
            return self.listing(&listing, Self::PAGE_BYTES);
        }
        // A source that skipped all newer items at once could pass far beyond the page.
        let thinned = |source: ItemIter<'a>| {
            let visited = source.inspect(|_| self.work.add(1)).zip(1..);
            let kept = visited.filter(move |(stored, nth)| existed(stored) || nth % SKIPPED_AT_ONCE == 0);
            kept.map(|(stored, _)| stored)
        };
        let sources = self.sources(&listing, revision).into_iter().map(thinned).collect();
        if listing.descending {
            self.fill(merge(sources, Reverse).filter(existed), &listing, Self::PAGE_BYTES)
        } else {
            self.fill(merge(sources, |stored| stored).filter(existed), &listing, Self::PAGE_BYTES)
        }
    }

    /// The items that can be on a page of an earlier revision. Each source is in the order of the page.
    fn sources(&self, listing: &Listing, revision: LogIndex) -> Vec<ItemIter<'_>> {
        let keys = &listing.keys;
        let later = self.history.later_changes(revision);
        let unsorted = later.replaced_unsorted().filter(|stored| stored.revision <= revision);
        let selected = unsorted.inspect(|_| self.work.add(1)).filter(|stored| keys.contains(stored.key()));
        // One more than the limit shows whether more keys follow.
        let first = first_in_order(selected, listing.limit as usize + 1, listing.descending);
        let mut sources = Vec::from([Box::new(first.into_iter()), in_order(self.select(keys), listing)]);
        sources.extend(later.replaced_in_order(keys).map(|replaced| in_order(Box::new(replaced), listing)));
        sources
    }

    /// Makes a page of the first items.
    fn fill<'a>(&self, items: impl Iterator<Item = &'a StoredItem>, listing: &Listing, max: usize) -> Page {
        let mut page = Page::default();
        let mut bytes = 0;
        for stored in items {
            if page.count >= u64::from(listing.limit) || bytes >= max {
                page.more = true;
                break;
            }
            let item = if listing.show == ListingContent::Keys {
                stored.without_value()
            } else {
                stored.key_value()
            };
            bytes += item.size();
            page.items.push(item);
            page.count += 1;
        }
        self.work.add(page.count * RESULT_WORK);
        page
    }
}

fn in_order<'a>(ascending: ItemIter<'a>, listing: &Listing) -> ItemIter<'a> {
    if listing.descending { Box::new(ascending.rev()) } else { ascending }
}

/// Merges sources that are each sorted by `order`.
fn merge<'a, K: Ord>(
    mut sources: Vec<impl Iterator<Item = &'a StoredItem>>,
    order: impl Fn(&'a StoredItem) -> K,
) -> impl Iterator<Item = &'a StoredItem> {
    let count = sources.len();
    let mut advance = move |source: usize| {
        let stored = sources[source].next()?;
        Some(Reverse((order(stored), source, stored)))
    };
    let mut heads: BinaryHeap<_> = (0..count).filter_map(&mut advance).collect();
    core::iter::from_fn(move || {
        let Reverse((_, source, stored)) = heads.pop()?;
        heads.extend(advance(source));
        Some(stored)
    })
}

/// Returns the first `count` items, which is at least 1, in the order of their keys. Takes linear time, and
/// memory for twice as many.
fn first_in_order<'a>(
    items: impl Iterator<Item = &'a StoredItem>,
    count: usize,
    descending: bool,
) -> Vec<&'a StoredItem> {
    let order = |a: &&StoredItem, b: &&StoredItem| if descending { b.cmp(a) } else { a.cmp(b) };
    let mut first = Vec::new();
    let mut last = None;
    for stored in items {
        if last.is_none_or(|last| order(&stored, &last).is_lt()) {
            first.push(stored);
        }
        if first.len() == 2 * count {
            last = Some(*first.select_nth_unstable_by(count - 1, order).1);
            first.truncate(count);
        }
    }
    first.sort_unstable_by(order);
    first.truncate(count);
    first
}

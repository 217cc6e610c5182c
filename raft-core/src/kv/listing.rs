//! Lists keys, as they are or as they were at an earlier revision.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Keys, Listing, ListingContent, Page};
use super::store::Store;
use super::stored_item::StoredItem;
use super::work::{self, RESULT_WORK};
use crate::types::LogIndex;

/// The maximum number of keys in a page of an earlier revision, which have to be sorted.
const MAX_EARLIER_KEYS: u32 = 1 << 14;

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
    pub(super) fn select(&self, keys: &Keys) -> Box<dyn DoubleEndedIterator<Item = &StoredItem> + '_> {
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
        self.fill(self.select_in_order(listing), listing, max)
    }

    fn select_in_order(&self, listing: &Listing) -> Box<dyn DoubleEndedIterator<Item = &StoredItem> + '_> {
        let items = self.select(&listing.keys);
        if listing.descending { Box::new(items.rev()) } else { items }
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
    /// This passes the later changes at most once.
    fn earlier(&self, listing: &Listing, revision: LogIndex) -> Page {
        if listing.show == ListingContent::Count {
            let growth = self.history.growth_since(revision, &listing.keys);
            let count = self.count(&listing.keys).saturating_add_signed(-growth);
            return Page { count: count as u64, ..Page::default() };
        }
        let listing = Listing { limit: listing.limit.min(MAX_EARLIER_KEYS), ..listing.clone() };
        // One more than the limit shows whether more keys follow.
        let wanted = listing.limit as usize + 1;
        let visit = |_: &&StoredItem| self.work.add(1);
        let current = self.select_in_order(&listing).inspect(visit);
        let unchanged = current.filter(|stored| stored.revision <= revision).take(wanted);
        let replaced = self.history.replaced_since(revision).inspect(visit);
        let items = unchanged.chain(replaced.filter(|stored| listing.keys.contains(stored.key())));
        let max = if let Keys::One(_) = listing.keys { 1 } else { usize::MAX };
        let first = first_in_order(items.take(max), wanted, listing.descending);
        self.fill(first.into_iter(), &listing, Self::PAGE_BYTES)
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

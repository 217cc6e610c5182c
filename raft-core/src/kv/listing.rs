//! Lists keys, as they are or as they were at an earlier revision.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Keys, Listing, ListingContent, Page};
use super::store::Store;
use super::stored_item::StoredItem;
use crate::types::LogIndex;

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
            Keys::Range { .. } => match keys.bounds() {
                Some(bounds) => Box::new(self.items.range(bounds)),
                None => Box::new(core::iter::empty()),
            },
        }
    }

    /// Lists keys. The page ends after about `most` bytes.
    pub(super) fn listing(&self, listing: &Listing, most: usize) -> Page {
        if listing.show == ListingContent::Count && listing.keys == Keys::all() {
            return Page { count: self.items.len() as u64, ..Page::default() };
        }
        fill(self.select(&listing.keys), listing, most)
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

    fn earlier(&self, listing: &Listing, revision: LogIndex) -> Page {
        if listing.show == ListingContent::Count {
            return self.earlier_count(&listing.keys, revision);
        }
        let mut left = listing.keys.clone();
        loop {
            // The current page shows how far to look for changes. It has other keys than the earlier one,
            // so the result may be shorter than the limit although more keys follow.
            let now = Listing { show: ListingContent::Keys, keys: left.clone(), ..listing.clone() };
            let now = self.listing(&now, Self::PAGE_BYTES);
            let (near, rest) = match now.items.last().filter(|_| now.more) {
                Some(end) => {
                    let (near, rest) = left.split_after(&end.key, listing.descending);
                    (near, Some(rest))
                }
                None => (left, None),
            };
            let mut then = self.history.undo(revision, &near);
            for stored in self.select(&near) {
                then.entry(stored.clone()).or_insert_with(|| Some(stored.clone()));
            }
            let items: Vec<&StoredItem> = then.values().flatten().collect();
            let mut page = fill(Box::new(items.into_iter()), listing, Self::PAGE_BYTES);
            match rest {
                Some(rest) if page.items.is_empty() && listing.limit > 0 => left = rest,
                rest => {
                    page.more |= rest.is_some();
                    return page;
                }
            }
        }
    }

    fn earlier_count(&self, keys: &Keys, revision: LogIndex) -> Page {
        let mut count = self.select(keys).count();
        for (stored, before) in self.history.undo(revision, keys) {
            count += usize::from(before.is_some());
            count -= usize::from(self.items.contains(stored.key()));
        }
        Page { count: count as u64, ..Page::default() }
    }
}

/// Makes a page of the first items, or of the last ones.
fn fill<'a>(
    items: Box<dyn DoubleEndedIterator<Item = &'a StoredItem> + 'a>,
    listing: &Listing,
    most: usize,
) -> Page {
    if listing.show == ListingContent::Count {
        return Page { count: items.count() as u64, ..Page::default() };
    }
    let items = if listing.descending { Box::new(items.rev()) } else { items };
    let mut page = Page::default();
    let mut bytes = 0;
    for stored in items {
        if page.count >= u64::from(listing.limit) || bytes >= most {
            page.more = true;
            break;
        }
        let item =
            if listing.show == ListingContent::Keys { stored.without_value() } else { stored.key_value() };
        bytes += item.size();
        page.items.push(item);
        page.count += 1;
    }
    page
}

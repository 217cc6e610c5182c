//! Reads ranges of keys.

use raft_common::backend::PageRequest;
use raft_common::failure::Failure;
use raft_core::kv::{Listing, ListingContent};

use super::convert::key_bytes;
use super::txn::check_keys;
use super::{IntoKeys, KeyValue, Revision, Store};

/// Which keys to read, and how. By default: all selected keys with their values, in ascending byte order.
#[derive(Clone, Debug)]
#[must_use]
pub struct Range(pub(super) PageRequest);

impl Range {
    /// Selects keys. Through a client, a prefix and the bounds of a range must be UTF-8.
    pub fn new(keys: impl IntoKeys) -> Range {
        let keys = keys.into_keys();
        let listing = Listing { keys, descending: false, limit: u32::MAX, show: ListingContent::Values };
        Range(PageRequest { listing, after: None, revision: None })
    }

    /// Returns at most this many keys. It must be at least 1.
    pub fn limit(mut self, limit: u32) -> Range {
        self.0.listing.limit = limit;
        self
    }

    /// Starts with the last key.
    pub fn descending(mut self) -> Range {
        self.0.listing.descending = true;
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Range {
        self.0.listing.show = ListingContent::Keys;
        self
    }

    /// Returns only the number of keys.
    pub fn count_only(mut self) -> Range {
        self.0.listing.show = ListingContent::Count;
        self
    }

    /// Continues after the last key of an earlier response. An empty key starts at the beginning.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Range {
        self.0.after = Some(key_bytes(key)).filter(|key| !key.is_empty());
        self
    }

    /// Reads the keys as they were at a revision.
    pub fn at_revision(mut self, revision: Revision) -> Range {
        self.0.revision = Some(revision);
        self
    }
}

impl<K: IntoKeys> From<K> for Range {
    fn from(keys: K) -> Range {
        Range::new(keys)
    }
}

/// The result of [`Store::range`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeResponse {
    /// The keys, in the requested order.
    pub items: Vec<KeyValue>,
    /// The number of items, or with [`Range::count_only`] that of all selected keys.
    pub count: u64,
    /// Whether more keys follow beyond the limit.
    pub more: bool,
    /// The revision that was read. Pass it to [`Store::watch_since`] to get all later changes.
    pub revision: Revision,
}

impl Store {
    /// Reads keys, all at one revision. A large range takes several requests, each with the full timeout.
    ///
    /// # Errors
    /// `Compacted` if the revision is no longer in the history.
    pub async fn range(&self, range: impl Into<Range>) -> Result<RangeResponse, Failure> {
        let Range(mut request) = range.into();
        check_keys(&request.listing.keys)?;
        if request.listing.limit == 0 {
            return Err(Failure::bad_request("the limit of a range is 0: it must be at least 1"));
        }
        let mut response = RangeResponse::default();
        loop {
            let (page, revision) = self.backend.page(request.clone(), self.options).await?;
            let length = u32::try_from(page.items.len()).unwrap_or(u32::MAX);
            request.listing.limit = request.listing.limit.saturating_sub(length);
            request.after = page.items.last().map(|item| item.key.clone());
            response.revision = *request.revision.get_or_insert(revision);
            response.count += page.count;
            response.more = page.more;
            response.items.extend(page.items);
            if !page.more || length == 0 || request.listing.limit == 0 {
                return Ok(response);
            }
        }
    }

    /// Reads a key with its revisions, version and lease. Returns `None` if it is not set.
    pub async fn entry(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Failure> {
        Ok(self.range(key.as_ref()).await?.items.pop())
    }
}

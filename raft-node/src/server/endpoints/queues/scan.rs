//! Visits keys and jobs in batches, so that the replica serves other requests in between. The store may
//! change between two batches.

use std::collections::VecDeque;

use raft_common::api::job_queue::{CLAIMS, ITEMS, is_delay};
use raft_core::kv::job_keys::is_job_id;
use raft_core::kv::{Excerpt, Key, Keys, Listing, ListingContent, Store, Value};

use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, Consistency, ListRequest, ReadOptions};
use crate::server::http::query::JobState;

const BATCH_KEYS: u32 = 1024;
/// How much of each value a scan reads. It suffices for a counter, a claim and usually a task's status.
const SCAN_BYTES: u32 = 32;
/// How much of a single value is read.
const VALUE_BYTES: u32 = 128 << 10;

/// Reads the store with the caller's permissions.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    node: &'a AuthorizedNode,
    /// Those of a local read.
    pub(super) options: ReadOptions,
}

impl<'a> Reader<'a> {
    /// Checks that the caller may read a prefix. That makes the node catch up, so later reads are local.
    pub(super) async fn new(
        node: &'a AuthorizedNode,
        prefix: &str,
        options: ReadOptions,
    ) -> Result<Self, RequestError> {
        Reader { node, options }.get(prefix).await?;
        Ok(Reader { node, options: ReadOptions { consistency: Consistency::Stale, ..options } })
    }

    pub(super) async fn get(self, key: &str) -> Result<Option<Excerpt>, RequestError> {
        let request = ListRequest { prefix: key.to_owned(), after: None, limit: 1, values: true };
        let first = self.node.excerpts(request, VALUE_BYTES, self.options).await?.entries.pop();
        Ok(first.filter(|(found, _)| found.as_str() == key).map(|(_, excerpt)| excerpt))
    }

    pub(super) async fn count(self, prefix: &str) -> Result<u64, RequestError> {
        let keys = Keys::starting_with(prefix.as_bytes());
        let listing = Listing { keys, descending: false, limit: 1, show: ListingContent::Count };
        Ok(self.node.read_range(listing, None, self.options).await?.0.count)
    }

    /// Visits the keys with a prefix. `after` is the rest of a key.
    pub(super) fn scan(self, prefix: String, after: Option<&str>) -> Scan<'a> {
        let after = after.map(|rest| format!("{prefix}{rest}"));
        Scan { reader: self, prefix, after, batch: VecDeque::new(), more: true }
    }
}

/// A cursor over the keys with a prefix.
pub(super) struct Scan<'a> {
    reader: Reader<'a>,
    prefix: String,
    /// The next batch begins after this key.
    pub(super) after: Option<String>,
    pub(super) batch: VecDeque<(Key, Excerpt)>,
    more: bool,
}

impl Scan<'_> {
    /// Reads a batch if the last one is used up. Returns whether a key is left.
    pub(super) async fn fill(&mut self) -> Result<bool, RequestError> {
        if self.batch.is_empty() && self.more {
            tokio::task::yield_now().await;
            let prefix = self.prefix.clone();
            let after = self.after.take();
            let request = ListRequest { prefix, after, limit: BATCH_KEYS, values: true };
            let page = self.reader.node.excerpts(request, SCAN_BYTES, self.reader.options).await?;
            self.after = page.entries.last().map(|(key, _)| key.as_str().to_owned());
            self.batch = page.entries.into();
            self.more = page.more;
        }
        Ok(!self.batch.is_empty())
    }

    /// Moves the start of the next batch past the keys for which `is_skipped` is true. That is much cheaper
    /// than reading them, because it copies nothing.
    pub(super) async fn skip_while(&mut self, is_skipped: fn(&str) -> bool) -> Result<(), RequestError> {
        while let Some(after) = self.after.as_ref().filter(|_| self.more) {
            let rest = Keys::starting_with(self.prefix.as_bytes()).split_after(after.as_bytes(), false).1;
            let last_skipped = move |store: &Store| {
                let batch = store.key_sizes(&rest).take(BATCH_KEYS as usize);
                let texts = batch.map_while(|(key, _)| str::from_utf8(key).ok());
                texts.take_while(|key| is_skipped(key)).last().map(str::to_owned)
            };
            let Some(last) = self.reader.node.handle().read_store(last_skipped).await? else { break };
            self.after = Some(last);
        }
        Ok(())
    }

    /// Returns the current key without the prefix, and the beginning of its value.
    pub(super) async fn peek(&mut self) -> Result<Option<(&str, &Value)>, RequestError> {
        self.fill().await?;
        Ok(self.batch.front().map(|(key, value)| (&key.as_str()[self.prefix.len()..], &value.start)))
    }
}

/// Returns the first IDs of a queue's running or delayed jobs, which the index only counts. It stops at the
/// last claim, and ignores one whose item was deleted.
pub(super) async fn claimed_ids(
    reader: Reader<'_>,
    queue: &str,
    after: Option<&str>,
    state: JobState,
    limit: usize,
) -> Result<Vec<String>, RequestError> {
    let [mut items, mut claims] = [ITEMS, CLAIMS].map(|it| reader.scan(format!("{queue}{it}"), after));
    let mut ids = Vec::new();
    while ids.len() < limit
        && let Some((id, claim)) = claims.peek().await?
    {
        if is_job_id(id.as_bytes()) && is_delay(claim) == (state == JobState::Delayed) {
            while items.peek().await?.is_some_and(|(item, _)| item < id) {
                items.batch.pop_front();
            }
            let has_item = items.peek().await?.is_some_and(|(item, _)| item == id);
            ids.extend(has_item.then(|| id.to_owned()));
        }
        claims.batch.pop_front();
    }
    Ok(ids)
}

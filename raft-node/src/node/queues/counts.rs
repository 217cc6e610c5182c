//! Counts a queue's jobs from the store's index, and finds items that are no jobs.

use bytes::Bytes;
use raft_common::api::job_queue::{ID_START, is_failed_job};
use raft_core::kv::job_keys::{CLAIMS, FAILED, ITEMS, is_job_id, job_key};
use raft_core::kv::{JobCounts, Keys, Listing, ListingContent, ListingResult, Query, QueryAnswer, Store};
use raft_core::state_machine::StateMachine as _;
use serde::Serialize;
use utoipa::ToSchema;

use super::{check_name, folder_keys};
use crate::node::{AuthorizedNode, ReadOptions, RequestError};

/// The event loop visits so many keys before it serves other requests.
const BATCH_KEYS: usize = 1024;

/// The number of a queue's jobs in each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = JobCounts)]
pub(crate) struct QueueCounts {
    pub(crate) waiting: u64,
    pub(crate) running: u64,
    pub(crate) delayed: u64,
    pub(crate) failed: u64,
}

/// The keys of a folder that [`AuthorizedNode::search_folder`] has found.
#[derive(Default)]
struct Matches {
    first: Option<Bytes>,
    count: u64,
}

impl AuthorizedNode {
    /// Counts the jobs of a queue. That takes about the same time for any number of them.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub(crate) async fn count_jobs(
        &self,
        queue: &str,
        options: ReadOptions,
    ) -> Result<QueueCounts, RequestError> {
        let name = queue.as_bytes();
        check_name(name)?;
        for folder in [ITEMS, CLAIMS] {
            self.caller.check_keys(|token| token.has_keys(&folder_keys(name, folder)))?;
        }
        let failed = self.count_failed(name, options).await?;
        let JobCounts { waiting, running, delayed } = self.indexed_counts(name).await?;
        Ok(QueueCounts { waiting, running, delayed, failed })
    }

    /// Reads this node's index. It checks no permissions, and does not make the node catch up.
    pub(super) async fn indexed_counts(&self, queue: &[u8]) -> Result<JobCounts, RequestError> {
        let name = queue.to_vec();
        self.node.read_store(move |store| store.job_counts(&name)).await
    }

    /// Visits the keys only if some of them may not be jobs.
    async fn count_failed(&self, queue: &[u8], options: ReadOptions) -> Result<u64, RequestError> {
        let all = folder_keys(queue, FAILED);
        if self.count_keys(all.clone(), options).await? == 0 {
            return Ok(0);
        }
        let numbered = Keys::starting_with(&job_key(queue, FAILED, ID_START.as_bytes()));
        let count_both = move |store: &Store| [all, numbered].map(|keys| count_in(store, keys));
        if let [Some(keys), Some(jobs)] = self.node.read_store(count_both).await?
            && keys == jobs
        {
            return Ok(keys);
        }
        Ok(self.search_folder(queue, FAILED, is_failed_job).await?.count)
    }

    /// Returns the first item that is not delivered, because its name is no ID. It visits the items only if
    /// the index has fewer jobs. It checks no permissions, and does not make the node catch up.
    pub(crate) async fn find_ignored_item(&self, queue: &str) -> Result<Option<String>, RequestError> {
        let name = queue.as_bytes();
        let owned_name = name.to_vec();
        // A write between two reads would make the numbers differ.
        let has_only_jobs = move |store: &Store| {
            let JobCounts { waiting, running, delayed } = store.job_counts(&owned_name);
            count_in(store, folder_keys(&owned_name, ITEMS)) == Some(waiting + running + delayed)
        };
        if self.node.read_store(has_only_jobs).await? {
            return Ok(None);
        }
        // As in `failed/`, the keys of a nested queue are no items.
        let is_ignored = |id: &[u8]| !is_job_id(id) && is_failed_job(id);
        let found = self.search_folder(name, ITEMS, is_ignored).await?;
        Ok(found.first.map(|key| String::from_utf8_lossy(&key).into_owned()))
    }

    pub(super) async fn count_keys(&self, keys: Keys, options: ReadOptions) -> Result<u64, RequestError> {
        Ok(self.read_range(counting(keys), None, options).await?.0.count)
    }

    /// Passes the rest of each key in a folder to `is_match`. The store may change between two batches.
    async fn search_folder(
        &self,
        queue: &[u8],
        folder: &str,
        is_match: fn(&[u8]) -> bool,
    ) -> Result<Matches, RequestError> {
        let prefix_len = queue.len() + folder.len();
        let mut rest = Some(folder_keys(queue, folder));
        let mut matches = Matches::default();
        while let Some(keys) = rest {
            let search_batch = move |store: &Store| {
                let mut last = None;
                let mut visited = 0;
                for (key, _) in store.key_sizes(&keys).take(BATCH_KEYS) {
                    if is_match(&key[prefix_len..]) {
                        matches.first.get_or_insert_with(|| Bytes::copy_from_slice(key));
                        matches.count += 1;
                    }
                    last = Some(key);
                    visited += 1;
                }
                // A short batch is the last one, or the search would follow a busy producer for ever.
                let last = last.filter(|_| visited == BATCH_KEYS);
                (matches, last.map(|last| keys.clone().split_after(last, false).1))
            };
            (matches, rest) = self.node.read_store(search_batch).await?;
        }
        Ok(matches)
    }
}

fn counting(keys: Keys) -> Listing {
    Listing { keys, descending: false, limit: 1, show: ListingContent::Count }
}

/// Counts keys without visiting them. Returns `None` if the store refuses the query.
fn count_in(store: &Store, keys: Keys) -> Option<u64> {
    let query = Query::Range { listing: counting(keys), revision: None };
    match QueryAnswer::decode(&store.query(&query.encode())) {
        QueryAnswer::Listed(ListingResult::Page { page, .. }) => Some(page.count),
        _ => None,
    }
}

//! What the event loop and the watchers of a node share: a queue of changes for each watcher, and an index of
//! the keys that they watch.
//!
//! A slow watcher's queue is discarded, and it continues from the store's history. So it costs little memory,
//! and never delays a write. Its watch ends only if the changes that it needs were compacted.

mod batch;
mod groups;
mod index;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use raft_core::kv::{Change, Changes};
use raft_core::types::LogIndex;
use raft_fork::sync::Mutex;

use crate::api::error::RequestError;
use crate::node::access::Caller;
pub(crate) use batch::{ChangeBatch, SelectedChanges};
pub(crate) use groups::DispatchCounts;
use groups::WatcherGroups;
#[cfg(feature = "etcd")]
pub(crate) use queue::ChangeBatches;
pub(crate) use queue::{ChangeSource, Subscription, TARGET_BATCH_BYTES, WatchNotifier};

/// All watchers of a node, with their metrics.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    /// The maximum number of concurrent watchers.
    limit: usize,
    refused: AtomicU64,
    table: Mutex<WatcherTable>,
    open: AtomicUsize,
    /// All changes up to this revision were dispatched.
    seen: AtomicU64,
    reported: AtomicU64,
    too_slow: AtomicU64,
}

#[derive(Debug, Default)]
struct WatcherTable {
    groups: WatcherGroups,
    /// Why the node serves no watchers any more.
    ended: Option<RequestError>,
}

/// The metrics of a node's watchers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchMetrics {
    /// The active watchers.
    pub(crate) open: u64,
    /// The revisions that watchers got.
    pub(crate) reported: u64,
    /// The watchers that fell so far behind that their changes were compacted.
    pub(crate) too_slow: u64,
    /// The watchers that were rejected because of the limit.
    pub(crate) refused: u64,
}

impl Watchers {
    pub(crate) fn new(limit: usize) -> Arc<Watchers> {
        Arc::new(Watchers { limit, ..Watchers::default() })
    }

    pub(crate) fn metrics(&self) -> WatchMetrics {
        WatchMetrics {
            open: self.open.load(Ordering::Relaxed) as u64,
            reported: self.reported.load(Ordering::Relaxed),
            too_slow: self.too_slow.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
        }
    }

    /// Whether nobody watches.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.load(Ordering::Relaxed) == 0
    }

    /// Adds a watcher.
    ///
    /// # Errors
    /// `TooManyWatchers`, or why the node serves none any more.
    pub(crate) fn add(&self, subscription: &Arc<Subscription>) -> Result<(), RequestError> {
        let mut table = self.table.lock();
        if let Some(ended) = &table.ended {
            return Err(ended.clone());
        }
        if self.open.load(Ordering::Relaxed) >= self.limit {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(RequestError::TooManyWatchers { limit: self.limit });
        }
        self.open.fetch_add(1, Ordering::Relaxed);
        table.groups.add(subscription);
        Ok(())
    }

    /// Removes a watcher that was added.
    pub(crate) fn remove(&self, subscription: &Arc<Subscription>) {
        self.table.lock().groups.remove(subscription);
        self.open.fetch_sub(1, Ordering::Relaxed);
    }

    /// Dispatches changes: all those after the revision `seen`, up to `revision`.
    pub(crate) fn dispatch<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change>,
        revision: LogIndex,
    ) -> DispatchCounts {
        let counts = self.table.lock().groups.dispatch(changes);
        self.seen.store(revision.0, Ordering::Release);
        counts
    }

    /// Lets all watchers read the history, because the changes after the revision `seen` cannot be
    /// dispatched.
    pub(crate) fn send_to_history(&self, seen: LogIndex) {
        for subscription in self.table.lock().groups.watchers() {
            subscription.queue().switch_to_history(seen);
            subscription.wake();
        }
    }

    /// A watcher has taken all changes up to this revision.
    pub(crate) fn reached(&self, subscription: &Subscription) -> LogIndex {
        // Read this first: what was dispatched before is in the queue by now.
        let seen = LogIndex(self.seen.load(Ordering::Acquire));
        let queue = subscription.queue();
        let is_current = queue.source == ChangeSource::Live && queue.is_empty();
        if is_current { queue.taken.max(seen) } else { queue.taken }
    }

    /// Takes the next change of a watcher.
    pub(crate) fn take(&self, subscription: &Subscription) -> Option<Changes> {
        let changes = subscription.queue().take()?;
        self.reported.fetch_add(1, Ordering::Relaxed);
        Some(changes)
    }

    /// Takes all changes that are ready for a watcher.
    #[cfg(feature = "etcd")]
    pub(crate) fn take_all(&self, subscription: &Subscription) -> Option<ChangeBatches> {
        let all = subscription.queue().take_all()?;
        self.reported.fetch_add(all.iter().map(|batch| batch.revisions).sum(), Ordering::Relaxed);
        Some(all)
    }

    /// Ends a watch whose changes were compacted.
    pub(crate) fn end_compacted(&self, subscription: &Subscription, oldest: LogIndex) {
        let mut queue = subscription.queue();
        self.too_slow.fetch_add(u64::from(queue.was_current), Ordering::Relaxed);
        queue.ended.get_or_insert(RequestError::Compacted { oldest });
        subscription.wake();
    }

    /// Ends the watches of all callers that satisfy the condition.
    pub(crate) fn end_those(&self, why: &RequestError, of: impl Fn(&Caller) -> bool) {
        end(&self.table.lock(), why, of);
    }

    /// Ends all watches. With `permanently`, refuses new ones, too.
    pub(crate) fn end(&self, why: &RequestError, permanently: bool) {
        let mut table = self.table.lock();
        end(&table, why, |_| true);
        if permanently {
            table.ended.get_or_insert_with(|| why.clone());
        }
    }
}

fn end(table: &WatcherTable, why: &RequestError, of: impl Fn(&Caller) -> bool) {
    for subscription in table.groups.watchers().filter(|subscription| of(&subscription.caller)) {
        subscription.queue().ended.get_or_insert_with(|| why.clone());
        subscription.wake();
    }
}

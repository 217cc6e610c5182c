//! One watcher, and the changes that wait for it.

use std::collections::VecDeque;
use std::sync::Arc;

use raft_core::kv::{Changes, Keys};
use raft_core::types::LogIndex;
use raft_fork::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use super::batch::{ChangeBatch, SelectedChanges};
use crate::api::error::RequestError;
use crate::node::access::Caller;

/// About how many bytes of changes wait for a watcher before it has to read the history.
const MAX_QUEUED_BYTES: usize = 512 << 10;
/// The approximate size of a batch, from the history or under heavy load. Waking the watcher is then a small
/// part of the work, and its queue has capacity for the next changes.
pub(crate) const TARGET_BATCH_BYTES: usize = MAX_QUEUED_BYTES / 3;

/// Where a watcher gets its next changes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ChangeSource {
    /// From the history, once its queue is empty. It has to ask for them.
    #[default]
    History,
    /// From the history. It has asked.
    HistoryRequested,
    /// The event loop dispatches each change.
    Live,
}

/// Notifies a task with many watchers which of them has changes.
#[derive(Debug)]
pub(crate) struct WatchNotifier {
    pub(crate) sender: mpsc::UnboundedSender<i64>,
    pub(crate) id: i64,
}

/// What the event loop and one watcher share.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) keys: Keys,
    /// Whether the watcher gets what the keys held before.
    pub(crate) previous: bool,
    /// Who watches.
    pub(crate) caller: Caller,
    queue: Mutex<WatchQueue>,
    /// Wakes the watcher, unless it has a [`WatchNotifier`].
    pub(crate) notify: Notify,
    notifier: Option<WatchNotifier>,
}

impl Subscription {
    /// A watcher that has everything up to the revision `since`.
    pub(crate) fn new(
        keys: Keys,
        previous: bool,
        since: LogIndex,
        caller: Caller,
        notifier: Option<WatchNotifier>,
    ) -> Arc<Subscription> {
        Arc::new(Subscription {
            keys,
            previous,
            caller,
            queue: Mutex::new(WatchQueue::new(since)),
            notify: Notify::new(),
            notifier,
        })
    }

    /// Tells the watcher to look at its queue.
    pub(crate) fn wake(&self) {
        match &self.notifier {
            // Ignore the error: the task has ended.
            Some(WatchNotifier { sender, id }) => _ = sender.send(*id),
            None => self.notify.notify_one(),
        }
    }

    /// Whether both watchers get the same changes.
    pub(crate) fn is_like(&self, other: &Subscription) -> bool {
        self.previous == other.previous && self.keys == other.keys
    }

    pub(crate) fn queue(&self) -> MutexGuard<'_, WatchQueue> {
        self.queue.lock()
    }
}

/// Batches in their order.
pub(crate) type ChangeBatches = VecDeque<Arc<ChangeBatch>>;

/// Whether no queue takes these changes. A single revision cannot be divided, so it may have any size.
pub(super) fn is_too_large(selected: &SelectedChanges<'_>) -> bool {
    selected.bytes > MAX_QUEUED_BYTES && selected.revisions > 1
}

/// The changes that wait for one watcher.
#[derive(Debug, Default)]
pub(crate) struct WatchQueue {
    /// The watcher may have taken a part of the first one.
    batches: ChangeBatches,
    bytes: usize,
    pub(crate) source: ChangeSource,
    /// The watcher has taken everything up to this revision.
    pub(crate) taken: LogIndex,
    /// Once the queue is empty, the watcher has taken everything up to this revision.
    up_to: LogIndex,
    /// Whether the watcher has ever been up to date.
    pub(crate) was_current: bool,
    /// Why the watch ends after the last change.
    pub(crate) ended: Option<RequestError>,
}

impl WatchQueue {
    fn new(since: LogIndex) -> WatchQueue {
        WatchQueue { taken: since, up_to: since, ..WatchQueue::default() }
    }

    /// About how many bytes wait.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether the watcher has to ask for changes from the history.
    pub(crate) fn needs_history(&self) -> bool {
        self.is_empty() && self.source == ChangeSource::History
    }

    /// Adds changes that are dispatched. `batch` returns them, unless they are too large. Returns whether the
    /// watcher has to be woken.
    pub(super) fn add<'a>(
        &mut self,
        selected: &SelectedChanges<'_>,
        batch: impl Fn() -> Option<&'a Arc<ChangeBatch>>,
    ) -> bool {
        if self.source != ChangeSource::Live {
            return false;
        }
        match batch().filter(|batch| self.is_empty() || self.bytes + batch.bytes <= MAX_QUEUED_BYTES) {
            None => self.forget(selected),
            Some(batch) if batch.after >= self.up_to => self.push(Arc::clone(batch)),
            // The watcher has joined the others within these changes, or after them.
            Some(_) => match selected.after(self.up_to).batch() {
                Some(rest) => self.push(rest),
                None => return false,
            },
        }
        true
    }

    /// Adds changes from the history.
    pub(crate) fn push(&mut self, batch: Arc<ChangeBatch>) {
        self.bytes += batch.bytes;
        self.batches.push_back(batch);
    }

    /// Forgets what waits and the changes after it, because the history still has them.
    fn forget(&mut self, next: &SelectedChanges<'_>) {
        let after = self.batches.front().map(|batch| batch.after);
        let after = after.or(next.changes.first().map(|change| change.revision().prev()));
        self.taken = self.taken.max(after.unwrap_or_default());
        self.batches = VecDeque::new();
        self.bytes = 0;
        self.source = ChangeSource::History;
        self.up_to = self.taken;
    }

    /// Reports that nothing is dispatched any more. Everything up to `seen` was.
    pub(super) fn switch_to_history(&mut self, seen: LogIndex) {
        if self.source == ChangeSource::Live {
            self.source = ChangeSource::History;
            self.reached(self.up_to.max(seen));
        }
    }

    /// Reports that everything up to this revision was added.
    pub(crate) fn reached(&mut self, revision: LogIndex) {
        self.up_to = revision;
        if self.is_empty() {
            self.taken = revision;
        }
    }

    /// Takes the next revision.
    pub(super) fn take(&mut self) -> Option<Changes> {
        let batch = self.batches.front()?;
        let rest = &batch.changes[batch.changes.partition_point(|(of, _)| *of <= self.taken)..];
        let &(revision, _) = rest.first()?;
        let changes = rest.iter().take_while(|(of, _)| *of == revision).map(|(_, changed)| changed.clone());
        let next = Changes { revision, changes: changes.collect() };
        if revision == batch.last {
            self.bytes -= batch.bytes;
            self.batches.pop_front();
        }
        self.record_taken(revision);
        Some(next)
    }

    /// Takes all batches. A watcher uses either this or [`WatchQueue::take`].
    #[cfg(feature = "etcd")]
    pub(super) fn take_all(&mut self) -> Option<ChangeBatches> {
        let revision = self.batches.back()?.last;
        let taken = std::mem::take(&mut self.batches);
        self.bytes = 0;
        self.record_taken(revision);
        Some(taken)
    }

    /// Records that the watcher has taken everything up to this revision.
    fn record_taken(&mut self, revision: LogIndex) {
        self.taken = revision;
        if self.is_empty() {
            self.taken = self.taken.max(self.up_to);
            // An idle watcher keeps no memory.
            self.batches = VecDeque::new();
        }
    }
}

//! One watcher, and the changes that wait for it.

use std::collections::VecDeque;
use std::sync::Arc;

use raft_core::kv::{Changes, Keys};
use raft_core::types::LogIndex;
use raft_fork::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use super::batch::{Batch, Picked};
use crate::api::error::RequestError;
use crate::node::access::Caller;

/// About how many bytes of changes wait for a watcher before it has to read the history.
const FULL: usize = 512 << 10;
/// About how many bytes a watcher gets at once, from the history or in a flood. Waking it is then a small
/// part of the work, and its queue has room for what happens next.
pub(crate) const PORTION: usize = FULL / 3;

/// Where a watcher gets its next changes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// From the history, once its queue is empty. It has to ask for them.
    #[default]
    History,
    /// From the history. It has asked.
    Asked,
    /// The event loop hands out each change.
    Turns,
}

/// Tells a task with many watchers which of them has news.
#[derive(Debug)]
pub(crate) struct Bell {
    pub(crate) rings: mpsc::UnboundedSender<i64>,
    pub(crate) id: i64,
}

/// What the event loop and one watcher share.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) keys: Keys,
    /// Whether the watcher gets what the keys held before.
    pub(crate) previous: bool,
    /// Who watches.
    pub(crate) caller: Caller,
    queue: Mutex<Queue>,
    /// Wakes the watcher, unless it has a bell.
    pub(crate) news: Notify,
    bell: Option<Bell>,
}

impl Watched {
    /// A watcher that has everything up to the revision `since`.
    pub(crate) fn new(
        keys: Keys,
        previous: bool,
        since: LogIndex,
        caller: Caller,
        bell: Option<Bell>,
    ) -> Arc<Watched> {
        Arc::new(Watched {
            keys,
            previous,
            caller,
            queue: Mutex::new(Queue::new(since)),
            news: Notify::new(),
            bell,
        })
    }

    /// Tells the watcher to look at its queue.
    pub(crate) fn wake(&self) {
        match &self.bell {
            // Ignore the error: the task has ended.
            Some(Bell { rings, id }) => _ = rings.send(*id),
            None => self.news.notify_one(),
        }
    }

    /// Whether both watchers get the same changes.
    pub(crate) fn is_like(&self, other: &Watched) -> bool {
        self.previous == other.previous && self.keys == other.keys
    }

    pub(crate) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

/// Batches in their order.
pub(crate) type Batches = VecDeque<Arc<Batch>>;

/// Whether no queue takes these changes. A single revision cannot be divided, so it may have any size.
pub(super) fn is_too_large(picked: &Picked<'_>) -> bool {
    picked.bytes > FULL && picked.revisions > 1
}

/// The changes that wait for one watcher.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The watcher may have taken a part of the first one.
    batches: Batches,
    bytes: usize,
    pub(crate) source: Source,
    /// The watcher has taken everything up to this revision.
    pub(crate) taken: LogIndex,
    /// Once the queue is empty, the watcher has taken everything up to this revision.
    up_to: LogIndex,
    /// Whether the watcher has ever been up to date.
    pub(crate) was_current: bool,
    /// Why the watch ends after the last change.
    pub(crate) ended: Option<RequestError>,
}

impl Queue {
    fn new(since: LogIndex) -> Queue {
        Queue { taken: since, up_to: since, ..Queue::default() }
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
    pub(crate) fn must_ask(&self) -> bool {
        self.is_empty() && self.source == Source::History
    }

    /// Adds changes that are handed out. `batch` returns them, unless they are too large. Returns whether
    /// the watcher has to be woken.
    pub(super) fn add<'a>(
        &mut self,
        picked: &Picked<'_>,
        batch: impl Fn() -> Option<&'a Arc<Batch>>,
    ) -> bool {
        if self.source != Source::Turns {
            return false;
        }
        match batch().filter(|batch| self.is_empty() || self.bytes + batch.bytes <= FULL) {
            None => self.forget(picked),
            Some(batch) if batch.after >= self.up_to => self.push(Arc::clone(batch)),
            // The watcher has joined the others within these changes, or after them.
            Some(_) => match picked.after(self.up_to).batch() {
                Some(rest) => self.push(rest),
                None => return false,
            },
        }
        true
    }

    /// Adds changes from the history.
    pub(crate) fn push(&mut self, batch: Arc<Batch>) {
        self.bytes += batch.bytes;
        self.batches.push_back(batch);
    }

    /// Forgets what waits and the changes after it, because the history still has them.
    fn forget(&mut self, next: &Picked<'_>) {
        let after = self.batches.front().map(|batch| batch.after);
        let after = after.or(next.changes.first().map(|change| change.revision().prev()));
        self.taken = self.taken.max(after.unwrap_or_default());
        (self.batches, self.bytes) = (VecDeque::new(), 0);
        (self.source, self.up_to) = (Source::History, self.taken);
    }

    /// Reports that nothing is handed out any more. Everything up to `seen` was.
    pub(super) fn leave_turns(&mut self, seen: LogIndex) {
        if self.source == Source::Turns {
            self.source = Source::History;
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
        self.has_given(revision);
        Some(next)
    }

    /// Takes all batches. A watcher uses either this or [`Queue::take`].
    #[cfg(feature = "etcd")]
    pub(super) fn take_all(&mut self) -> Option<Batches> {
        let revision = self.batches.back()?.last;
        let taken = std::mem::take(&mut self.batches);
        self.bytes = 0;
        self.has_given(revision);
        Some(taken)
    }

    /// Notes that the watcher has taken everything up to this revision.
    fn has_given(&mut self, revision: LogIndex) {
        self.taken = revision;
        if self.is_empty() {
            self.taken = self.taken.max(self.up_to);
            // An idle watcher keeps no memory.
            self.batches = VecDeque::new();
        }
    }
}

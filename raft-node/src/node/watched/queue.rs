//! The changes that wait for one watcher.

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::sync::Arc;

use raft_core::kv::{Changed, Changes};
use raft_core::types::LogIndex;

use crate::api::error::RequestError;

/// About how many bytes of changes wait for a watcher before it has to read the history.
const FULL: usize = 256 << 10;
/// How many bytes a watcher gets from the history at once. So there is room for what happens next.
pub(crate) const HALF_FULL: usize = FULL / 2;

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

/// A change that all watchers of its key share.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) changed: Changed,
    /// Its event in gRPC, once a watcher has needed it.
    #[cfg(feature = "etcd")]
    pub(crate) event: std::sync::OnceLock<Vec<u8>>,
}

impl Shown {
    pub(crate) fn new(changed: Changed) -> Arc<Shown> {
        Arc::new(Shown {
            changed,
            #[cfg(feature = "etcd")]
            event: std::sync::OnceLock::new(),
        })
    }
}

impl Borrow<Changed> for Shown {
    fn borrow(&self) -> &Changed {
        &self.changed
    }
}

/// Changes, each with its revision.
pub(crate) type Revisions = VecDeque<(LogIndex, Arc<Shown>)>;

/// The changes that wait for one watcher.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    changes: Revisions,
    /// How many of them belong to complete revisions.
    ready: usize,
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
    pub(super) fn new(since: LogIndex) -> Queue {
        Queue { taken: since, up_to: since, ..Queue::default() }
    }

    /// About how many bytes wait.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Whether the watcher has to ask for changes from the history.
    pub(crate) fn must_ask(&self) -> bool {
        self.is_empty() && self.source == Source::History
    }

    /// Adds a change that is handed out. Returns whether [`Queue::complete`] must follow.
    pub(super) fn add(&mut self, revision: LogIndex, shown: &Arc<Shown>) -> bool {
        if self.source != Source::Turns || revision <= self.up_to {
            return false;
        }
        let is_alone = || self.changes.front().is_none_or(|(first, _)| *first == revision);
        if self.bytes + shown.changed.cost() > FULL && !is_alone() {
            self.forget();
            return true;
        }
        let is_first = self.changes.len() == self.ready;
        self.push(revision, Arc::clone(shown));
        is_first
    }

    /// Adds a change from the history.
    pub(crate) fn push(&mut self, revision: LogIndex, shown: Arc<Shown>) {
        self.bytes += shown.changed.cost();
        self.changes.push_back((revision, shown));
    }

    /// Forgets what waits, because the history still has it.
    fn forget(&mut self) {
        if let Some((first, _)) = self.changes.front() {
            self.taken = self.taken.max(first.prev());
        }
        (self.changes, self.ready, self.bytes) = (VecDeque::new(), 0, 0);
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
        if self.changes.is_empty() {
            self.taken = revision;
        }
    }

    /// Lets the watcher take what was added.
    pub(crate) fn complete(&mut self) {
        self.ready = self.changes.len();
    }

    /// Takes the next revision.
    pub(super) fn take(&mut self) -> Option<Changes> {
        let &(revision, _) = self.changes.front().filter(|_| self.ready > 0)?;
        let count = self.changes.iter().take_while(|(of, _)| *of == revision).count();
        let changes = self.changes.drain(..count).map(|(_, shown)| match Arc::try_unwrap(shown) {
            Ok(shown) => shown.changed,
            Err(shared) => shared.changed.clone(),
        });
        let next = Changes { revision, changes: changes.collect() };
        self.ready -= count;
        self.has_given(revision, next.changes.iter().map(Changed::cost).sum());
        Some(next)
    }

    /// Takes all complete revisions.
    #[cfg(feature = "etcd")]
    pub(super) fn take_all(&mut self) -> Option<Revisions> {
        let &(revision, _) = self.changes.get(self.ready.checked_sub(1)?)?;
        let rest = self.changes.split_off(std::mem::take(&mut self.ready));
        let taken = std::mem::replace(&mut self.changes, rest);
        self.has_given(revision, taken.iter().map(|(_, shown)| shown.changed.cost()).sum());
        Some(taken)
    }

    /// Notes that the watcher has taken so many bytes, up to this revision.
    fn has_given(&mut self, revision: LogIndex, bytes: usize) {
        self.bytes -= bytes;
        self.taken = revision;
        if self.changes.is_empty() {
            self.taken = self.taken.max(self.up_to);
            // An idle watcher keeps no memory.
            self.changes = VecDeque::new();
        }
    }
}

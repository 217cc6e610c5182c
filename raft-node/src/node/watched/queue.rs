//! The changes that wait for one watcher.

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

/// The changes that wait for one watcher.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Each with its revision. All watchers of a key share its change.
    changes: VecDeque<(LogIndex, Arc<Changed>)>,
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
    pub(super) fn add(&mut self, revision: LogIndex, changed: &Arc<Changed>) -> bool {
        if self.source != Source::Turns || revision <= self.up_to {
            return false;
        }
        let is_alone = || self.changes.front().is_none_or(|(first, _)| *first == revision);
        if self.bytes + changed.cost() > FULL && !is_alone() {
            self.forget();
            return true;
        }
        let is_first = self.changes.len() == self.ready;
        self.push(revision, Arc::clone(changed));
        is_first
    }

    /// Adds a change from the history.
    pub(crate) fn push(&mut self, revision: LogIndex, changed: Arc<Changed>) {
        self.bytes += changed.cost();
        self.changes.push_back((revision, changed));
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

    pub(super) fn take(&mut self) -> Option<Changes> {
        let &(revision, _) = self.changes.front().filter(|_| self.ready > 0)?;
        let count = self.changes.iter().take_while(|(of, _)| *of == revision).count();
        let changes = self.changes.drain(..count).map(|(_, changed)| Arc::unwrap_or_clone(changed));
        let next = Changes { revision, changes: changes.collect() };
        self.ready -= count;
        self.bytes -= next.changes.iter().map(Changed::cost).sum::<usize>();
        self.taken = revision;
        if self.changes.is_empty() {
            self.taken = self.taken.max(self.up_to);
            // An idle watcher keeps no memory.
            self.changes = VecDeque::new();
        }
        Some(next)
    }
}

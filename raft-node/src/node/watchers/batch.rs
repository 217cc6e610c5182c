//! Changes that several watchers get together.

use std::sync::Arc;

use raft_core::kv::{Change, Changed};
use raft_core::types::LogIndex;

/// The changes that are selected for a batch, borrowed from the store.
#[derive(Debug)]
pub(crate) struct SelectedChanges<'a> {
    pub(super) changes: Vec<&'a Change>,
    /// Whether the batch gets what the keys held before.
    previous: bool,
    /// About how many bytes of memory the batch will keep in use.
    pub(crate) bytes: usize,
    pub(super) revisions: u64,
}

/// The changes of one or more whole revisions. Keys and values share the store's memory.
#[derive(Debug)]
pub(crate) struct ChangeBatch {
    /// The revision before the first one.
    pub(super) after: LogIndex,
    /// The last revision.
    pub(super) last: LogIndex,
    /// About how many bytes of memory the changes use.
    pub(crate) bytes: usize,
    #[cfg(feature = "etcd")]
    pub(super) revisions: u64,
    pub(crate) changes: Vec<(LogIndex, Changed)>,
    /// This copies the values, so it waits until a client is ready for them.
    #[cfg(feature = "etcd")]
    events: std::sync::OnceLock<raft_etcd::Events>,
}

impl<'a> SelectedChanges<'a> {
    pub(crate) fn new(previous: bool) -> SelectedChanges<'a> {
        SelectedChanges { changes: Vec::new(), previous, bytes: 0, revisions: 0 }
    }

    pub(crate) fn push(&mut self, change: &'a Change) {
        let is_next = self.changes.last().is_none_or(|last| last.revision() < change.revision());
        self.revisions += u64::from(is_next);
        self.bytes += size_of::<Changed>() + change.bytes(self.previous);
        self.changes.push(change);
    }

    /// Selects the changes after a revision.
    pub(super) fn after(&self, revision: LogIndex) -> SelectedChanges<'a> {
        let mut later = SelectedChanges::new(self.previous);
        let first = self.changes.partition_point(|change| change.revision() <= revision);
        self.changes[first..].iter().for_each(|change| later.push(change));
        later
    }

    /// Creates the batch, unless nothing was selected.
    pub(crate) fn batch(&self) -> Option<Arc<ChangeBatch>> {
        let (first, last) = self.changes.first().zip(self.changes.last())?;
        let shown = self.changes.iter().map(|change| (change.revision(), change.show(self.previous)));
        Some(Arc::new(ChangeBatch {
            after: first.revision().prev(),
            last: last.revision(),
            bytes: self.bytes,
            #[cfg(feature = "etcd")]
            revisions: self.revisions,
            changes: shown.collect(),
            #[cfg(feature = "etcd")]
            events: std::sync::OnceLock::new(),
        }))
    }
}

#[cfg(feature = "etcd")]
impl ChangeBatch {
    /// Returns the changes as etcd's events.
    pub(crate) fn events(&self) -> &raft_etcd::Events {
        self.events.get_or_init(|| raft_etcd::Events::new(&self.changes))
    }
}

//! The key-value store, with a record of the commands that it executes.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use raft_core::kv::Store;
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::LogIndex;

/// The executed commands that no check has seen yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExecutedCommands(Arc<Mutex<Vec<(LogIndex, Bytes)>>>);

impl ExecutedCommands {
    /// Removes and returns the recorded commands.
    pub(crate) fn take(&self) -> Vec<(LogIndex, Bytes)> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A [`Store`] that records its commands in [`ExecutedCommands`].
#[derive(Debug)]
pub(crate) struct RecordedStore {
    store: Store,
    records: ExecutedCommands,
}

impl RecordedStore {
    pub(crate) fn new(records: &ExecutedCommands) -> RecordedStore {
        RecordedStore { store: Store::new(), records: records.clone() }
    }
}

impl StateMachine for RecordedStore {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let executed = batch.iter().map(|committed| (committed.index, committed.command.clone()));
        self.records.0.lock().unwrap_or_else(PoisonError::into_inner).extend(executed);
        self.store.apply(batch)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.store.query(query)
    }

    fn digest(&self) -> u64 {
        self.store.digest()
    }
}

//! The key-value store alone.

use bytes::Bytes;
use raft_core::kv::Store;
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Level, LogIndex};

use crate::Cluster;

/// The state machine of the key-value store, without replication.
pub struct StoreAlone {
    store: Store,
    last: LogIndex,
}

impl Default for StoreAlone {
    fn default() -> StoreAlone {
        let mut store = Store::new();
        store.level_raised(Level::LATEST);
        StoreAlone { store, last: LogIndex::ZERO }
    }
}

impl Cluster for StoreAlone {
    fn commit(&mut self, commands: &[Bytes], batch: usize) {
        // No batch extends past an index at which the state hash includes the digest.
        for batch in commands.chunks(batch.min(64)) {
            let first = self.last.next().0;
            let batch: Vec<Committed<'_>> = (first..)
                .zip(batch)
                .map(|(index, command)| Committed { index: LogIndex(index), command })
                .collect();
            self.last = LogIndex(self.last.0 + batch.len() as u64);
            std::hint::black_box(self.store.apply(&batch));
            std::hint::black_box(self.store.digest());
        }
    }
}

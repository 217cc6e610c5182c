//! Checks that servers which have applied the log up to the same index have the same state hash there,
//! regardless of crashes and batches. Otherwise the hash chain of `raft_core::replica` would report a
//! divergence that does not exist, or miss one.

use std::collections::BTreeMap;

use raft_core::types::{LogIndex, StateHash};

use super::ServerView;

#[derive(Default)]
pub(crate) struct StateHashChecker {
    known: BTreeMap<LogIndex, StateHash>,
    /// Whether an object may have been removed. The hash is then 0 until it restarts at that entry.
    pub(super) has_removal: bool,
}

impl StateHashChecker {
    /// Returns the state hash at an index, if a server's step ended there.
    pub(crate) fn at(&self, index: LogIndex) -> Option<StateHash> {
        self.known.get(&index).copied()
    }

    pub(crate) fn check(&mut self, server: &ServerView<'_>) {
        let applied = server.replica.last_applied();
        let hash = server.replica.applied_hash();
        // Corrupted memory may cause a difference. The other servers have to notice it: see
        // `world/memory_corruption.rs`.
        if server.memory.is_damaged() || server.corrupt_entry.is_some_and(|entry| entry.index <= applied) {
            return;
        }
        // The object has to heal: see `world/faulty_followers.rs`.
        if server.has_diverged_object {
            return;
        }
        if !server.replica.has_state_hash() || (self.has_removal && hash == StateHash(0)) {
            return;
        }
        let first = *self.known.entry(applied).or_insert(hash);
        assert_eq!(first, hash, "State Hash: {} has another state at {applied}", server.id);
    }
}

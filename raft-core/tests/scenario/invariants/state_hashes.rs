//! Servers that have applied the same entries have the same state hash, whatever restarts came before. No
//! server with intact memory is considered diverged. This is how the servers themselves check State Machine
//! Safety (paper §5.4.3).

use std::collections::BTreeMap;

use raft_core::types::{LogIndex, StateHash};

use super::super::cluster::Node;

#[derive(Default)]
pub(crate) struct StateHashes {
    known: BTreeMap<LogIndex, StateHash>,
    /// Whether a server may consider itself diverged. A server with corrupt memory can outvote the others.
    expected: bool,
}

impl StateHashes {
    pub(crate) fn expect_divergence(&mut self) {
        self.expected = true;
    }

    pub(crate) fn check(&mut self, node: &Node) {
        let Some(replica) = &node.replica else { return };
        self.expected |= node.memory.is_damaged();
        if !self.expected {
            assert_eq!(replica.diverged(), None, "{} takes itself for diverged", node.id);
        }
        if !node.memory.is_damaged() {
            let index = replica.last_applied();
            let hash = replica.applied_hash();
            let known = *self.known.entry(index).or_insert(hash);
            assert_eq!(known, hash, "{} has another state hash at {index}", node.id);
        }
    }
}

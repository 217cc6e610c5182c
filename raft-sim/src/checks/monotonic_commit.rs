//! Checks that a server's commit index never decreases (paper Figure 2). It starts again from zero after a
//! restart.

use raft_core::types::{LogIndex, NodeId};

pub(crate) struct MonotonicCommit {
    commit_index: Vec<LogIndex>,
}

impl MonotonicCommit {
    pub(crate) fn new(servers: usize) -> MonotonicCommit {
        MonotonicCommit { commit_index: vec![LogIndex::ZERO; servers] }
    }

    pub(crate) fn on_start(&mut self, at: usize) {
        self.commit_index[at] = LogIndex::ZERO;
    }

    pub(crate) fn check(&mut self, at: usize, id: &NodeId, commit_index: LogIndex) {
        let before = std::mem::replace(&mut self.commit_index[at], commit_index);
        assert!(
            before <= commit_index,
            "Commit: the commit index of {id} went back from {before} to {commit_index}"
        );
    }
}

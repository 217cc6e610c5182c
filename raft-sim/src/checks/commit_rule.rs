//! Checks that a leader commits by counting replicas only for entries of its own term (paper §5.4.2, Figure
//! 8). A violation rarely causes visible harm, so this checks the rule itself.

use raft_core::consensus::Consensus;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, NodeId, Term};

pub(crate) struct CommitRule {
    /// For each server that led after its last step: its term, and its commit index then.
    led: Vec<Option<(Term, LogIndex)>>,
}

impl CommitRule {
    pub(crate) fn new(servers: usize) -> CommitRule {
        CommitRule { led: vec![None; servers] }
    }

    pub(crate) fn on_start(&mut self, at: usize) {
        self.led[at] = None;
    }

    pub(crate) fn check(&mut self, at: usize, id: &NodeId, consensus: &Consensus) {
        let before = self.led[at].take();
        if consensus.role() != Role::Leader {
            return;
        }
        let term = consensus.term();
        let commit_index = consensus.commit_index();
        if let Some((_, known)) = before.filter(|(led, known)| *led == term && commit_index > *known) {
            let counted = consensus.log().term_at(commit_index);
            assert_eq!(
                counted,
                Some(term),
                "Commit Rule: {id} leads term {term} and commits from {known} to {commit_index} by counting"
            );
        }
        self.led[at] = Some((term, commit_index));
    }
}

//! Checks that each server votes for at most one candidate in a given term (paper §5.2), even after crashes
//! and lost disks. Only votes that the server has sent count.
//!
//! A server whose disk was rolled back has forgotten its votes, and may vote again until it learns of this.
//! Such a vote must not help to elect a leader.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::message::Message;
use raft_core::types::{Incarnation, NodeId, Term};

use super::ServerView;

#[derive(Default)]
pub(crate) struct OneVotePerTerm {
    /// The votes by voter, term and incarnation. A server that lost its disk has a new incarnation. It may
    /// vote again only after a membership change that was committed without it, so its earlier votes do not
    /// matter then.
    votes: BTreeMap<(NodeId, Term, Incarnation), NodeId>,
    /// Servers that have forgotten votes and do not know it yet.
    lost_votes: BTreeSet<NodeId>,
}

impl OneVotePerTerm {
    /// Records that a server's disk was rolled back.
    pub(crate) fn on_rollback(&mut self, id: &NodeId) {
        self.lost_votes.insert(id.clone());
    }

    /// Records that the server knows this now, or that the cluster has admitted it again.
    pub(crate) fn on_rollback_detected(&mut self, id: &NodeId) {
        self.lost_votes.remove(id);
    }

    pub(crate) fn sends(&mut self, from: &ServerView<'_>, to: &NodeId, message: &Message) {
        match message {
            Message::RequestVote(request) if !request.pre_vote => self.vote(from, request.term, from.id),
            Message::VoteReply(reply) if !reply.pre_vote && reply.refusal.is_none() => {
                self.vote(from, reply.term, to);
            }
            _ => {}
        }
    }

    fn vote(&mut self, voter: &ServerView<'_>, term: Term, candidate: &NodeId) {
        if self.lost_votes.contains(voter.id) {
            return;
        }
        let id = voter.id.clone();
        let incarnation = voter.replica.consensus().incarnation();
        let first = self.votes.entry((id, term, incarnation)).or_insert_with(|| candidate.clone());
        assert_eq!(first, candidate, "One Vote: {} voted twice in term {term}", voter.id);
    }

    /// Whether a server has sent its vote for this candidate, and the vote counts.
    pub(crate) fn has_voted(&self, voter: &NodeId, term: Term, candidate: &NodeId) -> bool {
        if voter == candidate {
            return !self.lost_votes.contains(voter);
        }
        let any = (voter.clone(), term, Incarnation(0))..=(voter.clone(), term, Incarnation(u64::MAX));
        self.votes.range(any).any(|(_, voted_for)| voted_for == candidate)
    }
}

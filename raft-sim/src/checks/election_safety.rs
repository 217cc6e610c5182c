//! Election Safety: at most one leader can be elected in a given term (paper §5.2). Also checks that a
//! majority voted for the leader, and during a change of the voters a majority of both groups (§6).

use std::collections::BTreeMap;

use raft_core::consensus::Consensus;
use raft_core::replica::Role;
use raft_core::types::{NodeId, Term};

use super::one_vote_per_term::OneVotePerTerm;
use super::quorum;

#[derive(Default)]
pub(crate) struct ElectionSafety {
    leaders: BTreeMap<Term, Leader>,
}

struct Leader {
    at: usize,
    /// Whether no other server may lead this term. A server that is the only voter leads before its disk
    /// knows the term, and sends nothing until then. If it loses power first, the term may have another
    /// leader.
    is_settled: bool,
}

impl ElectionSafety {
    /// Returns the leader of this term.
    pub(crate) fn leader_of(&self, term: Term) -> Option<usize> {
        self.leaders.get(&term).map(|leader| leader.at)
    }

    /// Returns whether this server has just become leader.
    pub(crate) fn check(
        &mut self,
        (at, id): (usize, &NodeId),
        consensus: &Consensus,
        votes: &OneVotePerTerm,
        is_durable: bool,
    ) -> bool {
        if consensus.role() != Role::Leader {
            return false;
        }
        let term = consensus.term();
        if let Some(leader) =
            self.leaders.get_mut(&term).filter(|leader| leader.at == at || leader.is_settled)
        {
            assert_eq!(leader.at, at, "Election Safety: {id} is a second leader in term {term}");
            leader.is_settled |= is_durable;
            return false;
        }
        let configuration = consensus.configuration();
        let is_only_voter = quorum::is_quorum(configuration, |voter| voter == id);
        self.leaders.insert(term, Leader { at, is_settled: is_durable || !is_only_voter });
        let has = |voter: &NodeId| votes.has_voted(voter, term, id);
        assert!(
            quorum::is_quorum(configuration, has),
            "Election Safety: {id} leads term {term}, and no majority voted for it: {configuration:?}"
        );
        true
    }
}

//! Decides whether this server votes for a candidate (paper §5.2, §5.4.1, dissertation §4.2.3).

use super::{Consensus, RoleState};
use crate::message::{Message, RequestVote, VoteRefusal, VoteReply};
use crate::notice::{Role, RoleReason};
use crate::types::{EntryId, NodeId};

impl Consensus {
    /// Answers a candidate, unless this server abstains. The response is sent only once the vote is durable.
    pub(crate) fn answer_candidate(&mut self, from: &NodeId, request: &RequestVote) {
        if self.abstains() {
            return;
        }
        let reply = self.handle_request_vote(from, request);
        self.send(from, Message::VoteReply(reply));
    }

    /// Grants or refuses a vote, and returns the response.
    pub(crate) fn handle_request_vote(&mut self, from: &NodeId, request: &RequestVote) -> VoteReply {
        let refusal = self.reason_to_refuse(from, request);
        if refusal.is_none() && !request.pre_vote {
            if request.term > self.term() {
                self.adopt_term(request.term, None, RoleReason::LaterTermOfCandidate);
            }
            self.grant(from);
        } else if refusal.is_none() {
            self.yield_to(from, request);
        } else if !request.pre_vote && request.term > self.term() && !self.keeps_its_term(refusal.as_ref()) {
            // The candidate's log is behind, but its later term counts anyway (paper §5.1).
            self.adopt_term(request.term, None, RoleReason::LaterTermOfCandidate);
        }
        let term = if request.pre_vote && refusal.is_none() { request.term } else { self.term() };
        VoteReply { term, pre_vote: request.pre_vote, refusal }
    }

    /// Whether this server ignores the later term of a candidate that it refuses. With a hanging disk it
    /// could not store the new term, so it adopts the term only if that ends its own leadership.
    fn keeps_its_term(&self, refusal: Option<&VoteRefusal>) -> bool {
        match refusal {
            Some(VoteRefusal::LeaderAlive { .. } | VoteRefusal::NotAdmitted) => true,
            Some(VoteRefusal::CannotStore) => self.role() != Role::Leader,
            _ => false,
        }
    }

    pub(super) fn grant(&mut self, candidate: &NodeId) {
        assert!(
            self.hard_state.voted_for.as_ref().is_none_or(|voted_for| voted_for == candidate),
            "one vote a term (paper §5.2)"
        );
        if self.hard_state.voted_for.as_ref() != Some(candidate) {
            self.hard_state.voted_for = Some(candidate.clone());
            self.hard_state_changed = true;
        }
        self.reset_election_deadline();
    }

    fn reason_to_refuse(&self, from: &NodeId, request: &RequestVote) -> Option<VoteRefusal> {
        if !self.admission.is_admitted() {
            return Some(VoteRefusal::NotAdmitted);
        }
        if self.disk.is_hung() {
            return Some(VoteRefusal::CannotStore);
        }
        if request.term < self.term() || (request.pre_vote && request.term == self.term()) {
            return Some(VoteRefusal::OldTerm);
        }
        if !request.transfer
            && let Some(leader) = self.active_leader()
        {
            return Some(VoteRefusal::LeaderAlive { leader: leader.clone() });
        }
        if !request.pre_vote
            && request.term == self.term()
            && let Some(candidate) = self.hard_state.voted_for.as_ref().filter(|voted_for| *voted_for != from)
        {
            return Some(VoteRefusal::VotedFor { candidate: candidate.clone() });
        }
        let last = EntryId { index: request.last_log_index, term: request.last_log_term };
        if !self.log.is_up_to_date(request.last_log_term, request.last_log_index)
            || !self.could_follow(from, request.last_log_term)
            || self.lacks_committed_entries(last)
        {
            let last_log_index = self.log.last_index();
            let last_log_term = self.log.last_term();
            return Some(VoteRefusal::LogBehind { last_log_index, last_log_term });
        }
        None
    }

    /// Whether a log that ends with `last` lacks entries that a connected voter of this history has
    /// committed. Every rightful leader has them (paper Figure 3), so only rolled-back voters would elect it.
    fn lacks_committed_entries(&self, last: EntryId) -> bool {
        self.connected.iter().any(|peer| {
            self.configuration().votes(peer)
                && self.may_share_cluster_with(peer)
                && !self.has_forked_from(peer)
                && self.may_have_committed_beyond(peer, last)
        })
    }

    /// The leader, if it was heard within the minimum election timeout. A server that cannot hear this leader
    /// must not depose it (dissertation §4.2.3). A leader counts itself as alive: if it loses its quorum,
    /// check-quorum makes it step down.
    pub(super) fn active_leader(&self) -> Option<&NodeId> {
        match (&self.role, self.leader_heard) {
            (RoleState::Leader(_), _) => Some(&self.id),
            (_, Some(heard)) if self.now.since(heard) < self.timing.election_timeout_min => self.leader(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::admission::tests::{named, start_with};
    use super::super::{Configuration, Start};
    use super::*;
    use crate::lineage::Lineage;
    use crate::types::{ClusterId, Level, LogIndex, Term};

    /// Whether `n2` votes for `n1`, whose log ends at index 3 like its own. `peer` has reported this commit
    /// index, in a lineage that `edit` may change.
    fn grants(peer: &str, is_connected: bool, committed: u64, edit: fn(&mut Lineage)) -> bool {
        let start = start_with(3, Configuration::new(["n1", "n2", "n3"].map(named)));
        let mut voter = Consensus::new(Start { admitted: true, supported: Level::LATEST, ..start });
        let mut lineage = voter.lineage();
        lineage.committed.index = LogIndex(committed);
        edit(&mut lineage);
        voter.note_lineage(&named(peer), &lineage, Level::LATEST);
        if is_connected {
            voter.peer_connected(&named(peer));
        }
        let (last_log_index, last_log_term) = (LogIndex(3), Term(1));
        let request =
            RequestVote { term: Term(2), last_log_index, last_log_term, pre_vote: true, transfer: false };
        voter.handle_request_vote(&named("n1"), &request).refusal.is_none()
    }

    #[test]
    fn a_candidate_needs_what_a_connected_voter_has_committed() {
        assert!(!grants("n3", true, 4, |_| {}));
        assert!(grants("n3", true, 3, |_| {}), "it has all committed entries");
        assert!(grants("n3", false, 4, |_| {}), "the voter is gone");
        assert!(grants("n4", true, 4, |_| {}), "it is no voter");
        assert!(grants("n3", true, 4, |it| it.cluster_id = Some(ClusterId(8))), "it is of another cluster");
        let fork = |it: &mut Lineage| {
            it.terms.insert(Term(1), crate::lineage::TermStart::first_of(ClusterId(9 << 48)));
        };
        assert!(grants("n3", true, 4, fork), "it has forked");
    }
}

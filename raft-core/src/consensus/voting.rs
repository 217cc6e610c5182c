//! Decides whether this server votes for a candidate (paper §5.2, §5.4.1, dissertation §4.2.3).

use super::{Consensus, RoleState};
use crate::message::{RequestVote, VoteRefusal, VoteReply};
use crate::notice::{Role, role_reason};
use crate::types::NodeId;

impl Consensus {
    /// Answers a candidate. The response is sent only once the vote is durable.
    pub(crate) fn handle_request_vote(&mut self, from: &NodeId, request: &RequestVote) -> VoteReply {
        let refusal = self.reason_to_refuse(from, request);
        if refusal.is_none() && !request.pre_vote {
            if request.term > self.term() {
                self.adopt_term(request.term, None, role_reason::LATER_TERM_OF_CANDIDATE);
            }
            self.grant(from);
        } else if refusal.is_none() {
            self.yield_to(from, request);
        } else if !request.pre_vote && request.term > self.term() && !self.keeps_its_term(refusal.as_ref()) {
            // The candidate's log is behind, but its later term counts anyway (paper §5.1).
            self.adopt_term(request.term, None, role_reason::LATER_TERM_OF_CANDIDATE);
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
        if !self.log.is_up_to_date(request.last_log_term, request.last_log_index)
            || !self.could_follow(from, request.last_log_term)
        {
            let last_log_index = self.log.last_index();
            let last_log_term = self.log.last_term();
            return Some(VoteRefusal::LogBehind { last_log_index, last_log_term });
        }
        None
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

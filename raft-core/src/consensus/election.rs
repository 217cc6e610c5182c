//! When a server starts an election, and how it wins (paper §5.2, dissertation §9.6).

use alloc::collections::BTreeMap;
use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::{Consensus, FollowerState, RoleState, Startup, Votes};
use crate::message::{Message, RequestVote, VoteReply};
use crate::notice::{Notice, Role, RoleReason};
use crate::types::{NodeId, Term, Time};

/// After a leader's process died, the follower with the highest priority and lowest id starts an election at
/// once, the next one this much later, and so on. The delay is long enough for the first to win, so that they
/// do not split the vote.
const MIN_STAGGER: Duration = Duration::from_millis(12);

impl Consensus {
    /// When this server starts an election, unless it leads, or hears from a leader first.
    #[must_use]
    pub fn election_deadline(&self) -> Time {
        self.election_deadline
    }

    /// Chooses a new election timeout. It is random so that split votes are rare (paper §5.2).
    pub(super) fn reset_election_deadline(&mut self) {
        let min = self.timing.election_timeout_min;
        let max = self.timing.election_timeout_max;
        let spread = u64::try_from((max - min).as_micros()).unwrap_or(u64::MAX).max(1);
        let timeout = min + Duration::from_micros(self.rng.next_u64() % spread);
        self.election_deadline = self.now + timeout + self.election_delay();
    }

    /// The extra time that this server waits before it starts an election. A server with a full disk, or with
    /// an object that has not caught up since the start, waits longer: it should lead only if no other can.
    fn election_delay(&self) -> Duration {
        let is_behind = self.has_objects && Some(self.applied.index) < self.first_leader_commit;
        let is_hindered = self.disk.is_full() || is_behind || matches!(self.startup, Startup::Objects(_));
        if is_hindered { self.timing.election_timeout_max } else { Duration::ZERO }
    }

    /// Postpones a due election, because this server is still starting.
    pub(crate) fn postpone_election(&mut self) {
        if self.now >= self.election_deadline {
            self.reset_election_deadline();
        }
    }

    /// Handles an election timeout: no leader was heard in time.
    pub(super) fn election_timeout(&mut self) {
        self.reset_election_deadline();
        if self.disk.is_hung() {
            return;
        }
        self.admit_if_recorded();
        if self.abstains() {
            return;
        }
        self.campaign_for_readmission();
        if !self.may_campaign() {
            return self.forget_leader();
        }
        if let RoleState::PreCandidate(votes) | RoleState::Candidate(votes) = &mut self.role {
            self.last_refusals = core::mem::take(&mut votes.refused);
        }
        self.leader_heard = None;
        self.campaign(Role::PreCandidate, false);
        if let Some(until) = self.eager_until {
            let again =
                self.now + self.stagger() * u32::try_from(self.configuration().voter_count()).unwrap_or(1);
            if again < until {
                self.election_deadline = self.election_deadline.min(again);
            } else {
                self.eager_until = None;
            }
        }
    }

    /// Clears the leader. A server that may not start an election waits for the next leader.
    pub(super) fn forget_leader(&mut self) {
        self.leader_heard = None;
        match &mut self.role {
            RoleState::Follower(following) => following.leader = None,
            RoleState::Leader(_) => {}
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => self.step_down(RoleReason::NoLongerVoter),
        }
    }

    /// Becomes a pre-candidate or candidate and asks every voter for its vote.
    pub(super) fn campaign(&mut self, role: Role, transfer: bool) {
        let votes = Votes { granted: [self.id.clone()].into(), refused: BTreeMap::new(), transfer };
        let term = self.term().next();
        if role == Role::Candidate {
            self.reset_election_deadline();
            self.hard_state.term = term;
            self.hard_state.voted_for = Some(self.id.clone());
            self.hard_state_changed = true;
            self.role = RoleState::Candidate(votes);
        } else {
            self.role = RoleState::PreCandidate(votes);
        }
        let reason = match role {
            Role::Candidate if transfer => RoleReason::Transfer,
            Role::Candidate => RoleReason::PreVoteWon,
            _ => RoleReason::NoLeaderHeard,
        };
        self.notify(Notice::RoleChanged { role, term: self.term(), reason });
        let request = RequestVote {
            term,
            last_log_index: self.log.last_index(),
            last_log_term: self.log.last_term(),
            pre_vote: role == Role::PreCandidate,
            transfer,
        };
        for peer in self.other_voters() {
            if request.pre_vote {
                self.share_lineage_with(&peer);
            }
            self.send(&peer, Message::RequestVote(request.clone()));
        }
        self.count_votes();
    }

    /// Handles a voter's response.
    pub(crate) fn handle_vote_reply(&mut self, from: &NodeId, reply: VoteReply) {
        if reply.refusal.is_some() && reply.term > self.term() {
            return self.adopt_term(reply.term, None, RoleReason::LaterTermOfVoter);
        }
        let asked = match self.role {
            RoleState::PreCandidate(_) => reply.pre_vote,
            RoleState::Candidate(_) => !reply.pre_vote,
            _ => false,
        };
        // A granted pre-vote echoes the proposed term. Every other response carries the voter's own term.
        let expected =
            if reply.pre_vote && reply.refusal.is_none() { self.term().next() } else { self.term() };
        if !asked || (reply.refusal.is_none() && reply.term != expected) {
            return;
        }
        if let RoleState::PreCandidate(votes) | RoleState::Candidate(votes) = &mut self.role {
            match reply.refusal {
                None => {
                    votes.refused.remove(from);
                    votes.granted.insert(from.clone());
                }
                Some(refusal) => {
                    votes.refused.insert(from.clone(), refusal);
                }
            }
        }
        self.count_votes();
    }

    fn count_votes(&mut self) {
        let (RoleState::PreCandidate(votes) | RoleState::Candidate(votes)) = &self.role else { return };
        let has_majority = self.configuration().has_majority(|id| votes.granted.contains(id));
        if !has_majority || self.awaits_peers() {
            return;
        }
        let transfer = votes.transfer;
        match self.role() {
            Role::PreCandidate => self.campaign(Role::Candidate, transfer),
            _ => self.become_leader(),
        }
    }

    /// Moves to `term` and becomes a follower (paper §5.1: "if a server's current term is smaller, it updates
    /// it").
    pub(super) fn adopt_term(&mut self, term: Term, leader: Option<&NodeId>, reason: RoleReason) {
        assert!(term >= self.term(), "terms only grow");
        if term > self.term() {
            self.hard_state.term = term;
            self.hard_state.voted_for = None;
            self.hard_state_changed = true;
            self.leader_heard = None;
        }
        if !matches!(self.role, RoleState::Follower(_)) {
            self.notify(Notice::RoleChanged { role: Role::Follower, term, reason });
            self.reset_election_deadline();
        }
        self.role =
            RoleState::Follower(FollowerState { leader: leader.cloned(), ..FollowerState::default() });
        if let Some(leader) = leader {
            self.eager_until = None;
            self.last_refusals.clear();
            self.handshakes.note_leader();
            self.notify(Notice::Following { leader: leader.clone(), term });
        }
    }

    /// The time that a candidate needs until its requests for real votes have arrived, with some margin.
    fn stagger(&self) -> Duration {
        MIN_STAGGER.max(self.latency.voter_round_trip(self.configuration()) * 2)
    }

    /// Ends this server's pre-vote in favour of a rival to whom it has just granted one. On a slow link, two
    /// election timeouts often expire within one round trip. Both pre-votes would succeed, and split the
    /// vote. Of two rivals with equal logs, only the one with the higher id yields.
    pub(super) fn yield_to(&mut self, rival: &NodeId, request: &RequestVote) {
        let has_equal_log =
            (request.last_log_term, request.last_log_index) == (self.log.last_term(), self.log.last_index());
        if matches!(self.role, RoleState::PreCandidate(_))
            && self.stagger() > MIN_STAGGER
            && (!has_equal_log || *rival < self.id)
        {
            self.step_down(RoleReason::OtherPreCandidate);
        }
    }

    /// How many voters start an election before this one once `leader` is gone: all with a higher priority,
    /// and those with the same priority and a lower id.
    fn rank_without(&self, leader: &NodeId) -> usize {
        let current = self.configuration();
        let place = |id: &NodeId| (core::cmp::Reverse(current.priority_of(id)), id.clone());
        let own = place(&self.id);
        current.voters().filter(|id| *id != leader && place(id) < own).count()
    }

    /// Handles the end of a stream to a peer. If the leader's process died, its followers start an election
    /// without waiting for the timeout. That is safe, because Raft allows an election at any time.
    pub(crate) fn peer_disconnected(&mut self, peer: &NodeId, process_died: bool) {
        self.connected.remove(peer);
        self.admission.disconnected(peer, self.now);
        self.levels.disconnected(peer);
        self.forget_latency_of(peer);
        if !process_died || self.leader() != Some(peer) {
            return;
        }
        let wait = self.stagger() * u32::try_from(self.rank_without(peer)).unwrap_or(0);
        self.leader_heard = None;
        if let RoleState::Follower(following) = &mut self.role {
            following.leader = None;
        }
        self.eager_until = Some(self.now + self.timing.election_timeout_max);
        self.election_deadline = self.now + wait + self.election_delay();
    }
}

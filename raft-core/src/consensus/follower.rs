//! How a follower handles the leader's entries (paper §5.3).

use super::configuration_history::configuration_in;
use super::{Configuration, Consensus, RoleState, Startup};
use crate::message::{AppendEntries, AppendReply, AppendResult, Message, Round};
use crate::notice::RoleReason;
use crate::types::{Applied, LogIndex, NodeId, Term};

impl Consensus {
    /// The lowest commit index that a leader has sent to this process. It covers all missed entries.
    #[must_use]
    pub fn first_leader_commit(&self) -> Option<LogIndex> {
        self.first_leader_commit
    }

    /// How far this server has applied the log, for its leader. A server that is starting reports index 0, so
    /// that it is not asked to take over. So does one that knows its state hash to be wrong.
    fn reported_applied(&self) -> Applied {
        if matches!(self.startup, Startup::Store(_)) || self.has_wrong_hash {
            Applied::default()
        } else {
            self.applied
        }
    }

    /// Handles a leader's entries or heartbeat. A refusal is sent at once. A success is reported at the next
    /// flush, so that one response can cover many messages.
    pub(crate) fn handle_append_entries(&mut self, from: &NodeId, append: AppendEntries) {
        let round = append.round;
        match self.append_from_leader(from, append) {
            AppendResult::Matched { .. } => {}
            result => self.refuse_entries(from, round, result),
        }
    }

    /// Tells a leader at once why this server has not accepted its message.
    pub(super) fn refuse_entries(&mut self, leader: &NodeId, round: Round, result: AppendResult) {
        let reply = AppendReply { term: self.term(), round, result, applied: self.reported_applied() };
        self.send(leader, Message::AppendReply(reply));
    }

    /// Appends the entries if they follow on from this server's log, and returns how the two logs compare.
    /// `Matched` covers only durable entries.
    pub(crate) fn append_from_leader(&mut self, from: &NodeId, append: AppendEntries) -> AppendResult {
        let usurps = self.is_led_by_another(from, append.term);
        let is_over = append.term < self.term();
        if is_over || usurps || !is_well_formed(&append) || self.contradicts_settled_entries(from, &append) {
            return AppendResult::StaleTerm;
        }
        self.record_leader_contact(from, append.term);
        let append = self.without_discarded_entries(append);
        if self.log.term_at(append.prev_log_index) != Some(append.prev_log_term) {
            return self.conflict(&append);
        }
        let leader_commit = append.leader_commit;
        if self.first_leader_commit.is_none_or(|first| leader_commit < first) {
            self.first_leader_commit = Some(leader_commit);
        }
        let round = append.round;
        let is_heartbeat = append.entries.is_empty();
        let end = LogIndex(append.prev_log_index.0 + append.entries.len() as u64);
        self.take_entries(append);
        let durable = self.log.durable();
        let RoleState::Follower(following) = &mut self.role else { unreachable!("just became a follower") };
        following.verified = following.verified.max(end);
        // New entries are acknowledged once they are durable. All other messages are answered at the next
        // flush.
        following.reply_due |= is_heartbeat || round > following.round || end <= durable;
        following.round = following.round.max(round);
        // The smaller of the leader's commit index and the last entry known to match the leader's (paper
        // Figure 2).
        self.commit_index = self.commit_index.max(leader_commit.min(following.verified));
        AppendResult::Matched { match_index: following.verified.min(durable) }
    }

    /// Whether this server already has another leader in this term. A term has at most one leader (paper
    /// §5.2, election safety), so the sender is not the leader.
    pub(super) fn is_led_by_another(&self, from: &NodeId, term: Term) -> bool {
        term == self.term() && self.leader().is_some_and(|leader| leader != from)
    }

    /// Records contact with the leader of this term or of a later one.
    pub(super) fn record_leader_contact(&mut self, from: &NodeId, term: Term) {
        if term > self.term() || self.leader() != Some(from) {
            self.adopt_term(term.max(self.term()), Some(from), RoleReason::LeaderIsAlive);
        }
        self.admission.forget_removal();
        self.restart_election_timer();
    }

    /// Drops the part of the message that lies at or before the log's base. Those entries are committed, so
    /// the leader has the same ones (paper Figure 3, leader completeness). The entry at the base was already
    /// compared.
    fn without_discarded_entries(&self, mut append: AppendEntries) -> AppendEntries {
        let base = self.log.base();
        if append.prev_log_index < base.index {
            append.entries.retain(|entry| entry.index > base.index);
            (append.prev_log_index, append.prev_log_term) = (base.index, base.term);
        }
        append
    }

    fn take_entries(&mut self, append: AppendEntries) {
        for entry in append.entries {
            match self.log.term_at(entry.index) {
                Some(term) if term == entry.term => {}
                Some(_) => {
                    assert!(entry.index > self.commit_index, "what is committed is never removed");
                    self.truncate_log(entry.index);
                    self.append_to_log(entry);
                }
                None => self.append_to_log(entry),
            }
        }
    }

    /// Finds an earlier index at which the logs may agree. Leader and follower each skip a whole term at a
    /// time (paper §5.3, end).
    fn conflict(&self, append: &AppendEntries) -> AppendResult {
        let from = append.prev_log_index.prev().min(self.log.last_index());
        let hint_index = self.log.last_index_at_most(from, append.prev_log_term);
        let hint_term = self.log.term_at(hint_index).unwrap_or_default();
        AppendResult::Conflict { rejected: append.prev_log_index, hint_index, hint_term }
    }

    /// Whether the message contradicts an entry that is committed here, or an entry that the same leader sent
    /// earlier in its term. A leader never sends such a message (paper Figure 3, leader completeness and
    /// append-only), so the sender is not the leader.
    fn contradicts_settled_entries(&self, from: &NodeId, append: &AppendEntries) -> bool {
        let vouched = match &self.role {
            RoleState::Follower(following)
                if append.term == self.term() && following.leader.as_ref() == Some(from) =>
            {
                following.verified
            }
            _ => LogIndex::ZERO,
        };
        let stands = self.commit_index.max(vouched);
        let differs = |index: LogIndex, term: Term| {
            index <= stands && self.log.term_at(index).is_some_and(|ours| ours != term)
        };
        let mut settled = append.entries.iter().take_while(|entry| entry.index <= stands);
        differs(append.prev_log_index, append.prev_log_term)
            || settled.any(|entry| differs(entry.index, entry.term))
    }

    /// Reports the durable entries to the leader if a response is due.
    pub(super) fn report_to_leader(&mut self) {
        let term = self.term();
        let durable = self.log.durable();
        let applied = self.reported_applied();
        let durable = self.acknowledgeable(durable);
        let RoleState::Follower(following) = &mut self.role else { return };
        if !core::mem::take(&mut following.reply_due) {
            return;
        }
        let Some(leader) = following.leader.clone() else { return };
        let match_index = following.verified.min(durable);
        following.reported = match_index;
        let round = following.round;
        let result = AppendResult::Matched { match_index };
        let reply = AppendReply { term, round, result, applied };
        self.send(&leader, Message::AppendReply(reply));
    }
}

/// Whether the entries are contiguous, their terms never fall, and every configuration among them is valid.
fn is_well_formed(append: &AppendEntries) -> bool {
    if append.prev_log_index.0.checked_add(append.entries.len() as u64).is_none() {
        return false;
    }
    let mut previous = (append.prev_log_index, append.prev_log_term);
    for entry in &append.entries {
        let follows =
            entry.index == previous.0.next() && entry.term >= previous.1 && entry.term <= append.term;
        if !follows || !configuration_in(entry).is_none_or(Configuration::is_sound) {
            return false;
        }
        previous = (entry.index, entry.term);
    }
    true
}

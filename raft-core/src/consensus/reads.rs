//! Linearizable reads that append nothing to the log (ReadIndex, dissertation §6.4).
//!
//! For a read, the leader notes its commit index. One round of heartbeats then confirms that it was still the
//! leader after the read arrived. Many reads share a round. A follower's read needs no round if that follower
//! and the leader are a quorum.

use super::leader::COMMIT_NOTIFY_DELAY;
use super::progress::ReplicationState;
use super::{Consensus, RoleState};
use crate::message::Round;
use crate::notice::RoleReason;
use crate::types::{Incarnation, LogIndex, NodeId};

impl Consensus {
    /// Starts a round of heartbeats. Returns it with the commit index that a read arriving at this moment
    /// must see.
    ///
    /// Returns `None` if this server does not lead. A new leader also returns `None` until it has committed
    /// an entry of its own term, because it does not know before then which entries are committed (step 1 of
    /// §6.4).
    pub(crate) fn begin_round(&mut self) -> Option<(Round, LogIndex)> {
        let now = self.now;
        let commit_index = self.commit_index;
        let RoleState::Leader(leadership) = &mut self.role else { return None };
        if commit_index < leadership.term_start {
            return None;
        }
        if leadership.round == Round::LAST {
            self.step_down(RoleReason::RoundsExhausted);
            return None;
        }
        leadership.round = Round(leadership.round.0 + 1);
        for progress in leadership.progress.values_mut() {
            progress.heartbeat_due = now;
        }
        Some((leadership.round, commit_index))
    }

    /// Returns the read index for a follower, if its request already confirms this server's leadership.
    ///
    /// A follower asks only the leader of its own term. So when its reads arrived, neither of the two had
    /// voted in a later term than this leader's. If they are a quorum, no later leader existed then.
    ///
    /// Unlike an acknowledgement, the request does not name the follower's durable position. So the follower
    /// must have acknowledged entries since it last connected, which would have revealed a disk rollback.
    pub(crate) fn confirm_read_with(&mut self, peer: &NodeId, incarnation: Incarnation) -> Option<LogIndex> {
        let is_quorum = self.configuration().has_majority(|id| *id == self.id || id == peer);
        let counts = self.may_count(peer, incarnation) && !self.is_gone_back(peer);
        if !is_quorum || !counts || self.peer_in_competing_cluster().is_some() {
            return None;
        }
        let RoleState::Leader(leadership) = &mut self.role else { return None };
        let progress = leadership.progress.get_mut(peer)?;
        let has_acknowledged = matches!(progress.state, ReplicationState::Replicate(_));
        if !has_acknowledged || self.commit_index < leadership.term_start {
            return None;
        }
        // The follower cannot serve its reads before it knows the commit index.
        if progress.heartbeat_due <= self.now + COMMIT_NOTIFY_DELAY {
            progress.heartbeat_due = self.now;
        }
        Some(self.commit_index)
    }

    /// The latest round in which a majority confirmed that this server leads.
    pub(crate) fn confirmed_round(&self) -> Option<Round> {
        let RoleState::Leader(leadership) = &self.role else { return None };
        let echoed = |id: &NodeId| match leadership.progress.get(id) {
            Some(progress) => progress.round,
            None => leadership.round,
        };
        Some(self.configuration().reached_by_majority(echoed))
    }
}

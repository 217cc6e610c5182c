//! Linearizable reads that append nothing to the log (ReadIndex, dissertation §6.4).
//!
//! For a read, the leader notes its commit index. One round of heartbeats then confirms that it was still the
//! leader after the read arrived. Many reads share a round.

use super::{Consensus, RoleState};
use crate::message::Round;
use crate::types::{LogIndex, NodeId};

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
            self.step_down("its term has used up the numbers of heartbeat rounds");
            return None;
        }
        leadership.round = Round(leadership.round.0 + 1);
        for progress in leadership.progress.values_mut() {
            progress.heartbeat_due = now;
        }
        Some((leadership.round, commit_index))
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

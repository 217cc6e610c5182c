//! Decides which entries are committed (paper §5.3, §5.4.2).

use super::{Consensus, RoleState};
use crate::entry::Payload;
use crate::types::{LogIndex, NodeId};

impl Consensus {
    /// The leader's last rule in Figure 2: commit up to index `n` if `n` is above the commit index, a
    /// majority has entry `n` on disk, and that entry is *of the current term*.
    ///
    /// This also commits all earlier entries, whatever their terms. A leader never commits an entry of an
    /// earlier term by counting replicas (paper §5.4.2, Figure 8).
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(leadership) = &self.role else { return };
        if self.commit_index == self.log.last_index() {
            return;
        }
        let match_index = |id: &NodeId| {
            if *id == self.id {
                // The leader's own copy counts once it is durable (dissertation §10.2.1).
                self.acknowledgeable(self.log.durable())
            } else {
                leadership.progress.get(id).map_or(LogIndex::ZERO, |progress| progress.match_index)
            }
        };
        let n = self.configuration().reached_by_majority(match_index);
        if n > self.commit_index && self.log.term_at(n) == Some(self.term()) {
            self.commit_index = n;
            self.schedule_commit_notification();
        }
    }

    /// Returns how far this server's log, synced up to `durable`, may count towards a quorum. If its data
    /// directory is gone, it must not help to commit any change. No-ops and snapshot marks change nothing,
    /// and a new leader needs its no-op to confirm reads and backups.
    #[inline]
    pub(super) fn acknowledgeable(&self, durable: LogIndex) -> LogIndex {
        if !self.disk.is_gone() {
            return durable;
        }
        let changes_nothing = |index: LogIndex| {
            self.log
                .get(index)
                .is_some_and(|entry| matches!(entry.payload, Payload::Noop | Payload::Snapshot))
        };
        let mut last = self.commit_index.min(durable);
        while last < durable && changes_nothing(last.next()) {
            last = last.next();
        }
        last
    }

    /// Commits what this leader's disk has just stored, if it can. Usually no follower has those entries yet.
    pub(super) fn count_own_copy(&mut self) {
        let RoleState::Leader(leadership) = &self.role else { return };
        if leadership.progress.values().any(|progress| progress.match_index > self.commit_index)
            || self.configuration().voters().all(|id| *id == self.id)
        {
            self.advance_commit();
        }
    }
}

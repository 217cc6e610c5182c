//! Lets a leader skip the search for the next membership change in each turn.
//!
//! The membership is *idle* if the search has found nothing, and neither time nor replication can change
//! that. It stays idle until there is a new configuration, an introduction or a refusal.

use super::super::{Consensus, MemberRole, Promotion, RoleState};

impl Consensus {
    /// Whether this server leads, and the membership is idle.
    pub(super) fn is_membership_idle(&self) -> bool {
        let idle_at = self.leadership().and_then(|leadership| leadership.changes.idle_at);
        let is_membership_idle = idle_at == Some(self.configurations.index());
        debug_assert!(
            !is_membership_idle || self.next_by_introduction().or(self.next_by_refusal()).is_none()
        );
        is_membership_idle
    }

    /// Marks the membership as idle, if it is. The search must just have found nothing.
    pub(super) fn begin_membership_idle(&mut self) {
        let current = self.configurations.current();
        let own = current.priority_of(&self.id);
        let nobody_waits = current.members().all(|(_, member)| match member.role {
            MemberRole::Learner => member.promotion == Promotion::No,
            MemberRole::Voter | MemberRole::Leaving => member.priority <= own,
        });
        let is_settled = nobody_waits
            && self.has_met_first_members()
            && !current.members().any(|(id, _)| self.admission.refusals().contains_key(id))
            && !self.admission.introduced().values().any(|introduction| introduction.is_another_disk);
        if let RoleState::Leader(leadership) = &mut self.role {
            let is_membership_idle = is_settled && leadership.changes.departing.is_empty();
            leadership.changes.idle_at = is_membership_idle.then_some(self.configurations.index());
        }
    }

    /// Makes a leader search again, because a peer has said something about itself or about this server.
    pub(in super::super) fn end_membership_idle(&mut self) {
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.changes.idle_at = None;
        }
    }
}

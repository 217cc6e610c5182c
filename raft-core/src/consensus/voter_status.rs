//! The voter status that may be relied on during a membership change.
//!
//! A configuration is in effect as soon as it is in the log (paper §6), but the next leader may still remove
//! it. While a member is being promoted, decisions also need the outgoing voters. So operators who perform a
//! rolling restart have to wait until the promotion is committed, and so does a server that stops.

use super::{AdmissionState, Configuration, Consensus, Member, MemberRole};
use crate::types::{LogIndex, NodeId};

impl Consensus {
    /// The role of a member, or `None` if this server knows no such member. A member is a voter only once the
    /// cluster can do without the voters that it had before: the change that lets it vote is committed and
    /// complete, and the member still has the disk that the change names.
    #[must_use]
    pub fn role_of(&self, id: &NodeId) -> Option<MemberRole> {
        let current = self.configuration();
        let role = current.member(id)?.role;
        let (index, committed) = self.configurations.at(self.commit_index);
        // Until this server knows what is committed, it uses the configuration in effect.
        let is_settled = votes_throughout(current, id)
            && (index == LogIndex::ZERO || votes_throughout(committed, id))
            && !self.has_lost_its_disk(id);
        Some(if role == MemberRole::Voter && !is_settled { MemberRole::Learner } else { role })
    }

    /// Whether this server does not vote yet, but will once it has caught up and the others have committed
    /// the change.
    #[must_use]
    pub fn awaits_its_vote(&self) -> bool {
        self.awaits_vote(&self.id)
    }

    /// The same for any member.
    #[must_use]
    pub fn awaits_vote(&self, id: &NodeId) -> bool {
        let is_to_vote = self.configuration().member(id).is_some_and(Member::is_to_vote);
        is_to_vote && self.role_of(id) == Some(MemberRole::Learner)
    }

    /// Whether the roles of all members are those in the configuration in effect.
    #[must_use]
    pub fn are_roles_settled(&self) -> bool {
        let introduced = self.admission.introduced();
        self.configurations.index() <= self.commit_index
            && !self.configuration().is_joint()
            && self.admission.is_admitted()
            && !introduced.values().any(|introduction| introduction.is_another_disk)
    }

    /// The servers whose disks this one remembers. They are or were members.
    pub fn acquaintances(&self) -> impl Iterator<Item = &NodeId> {
        self.admission.recorded().chain(self.disks.remembered())
    }

    /// Whether a voter has another disk than the one that the configuration means.
    pub(super) fn has_lost_its_disk(&self, id: &NodeId) -> bool {
        if *id == self.id {
            return match self.admission.standing() {
                AdmissionState::Admitted => false,
                // The first members of a new cluster vote once they have met.
                AdmissionState::Waiting { .. } => {
                    self.configurations.index() > LogIndex::ZERO || self.admission.awaited_by().is_some()
                }
                AdmissionState::Wiped { .. } | AdmissionState::Suspended { .. } => true,
            };
        }
        let named = self.configuration().member(id).and_then(|member| member.incarnation);
        let introduction = self.admission.introduced().get(id);
        introduction.is_some_and(|introduction| {
            introduction.is_another_disk && named != Some(introduction.incarnation)
        })
    }

    /// Whether the members are changing in such a way that the others can decide without this server once the
    /// change is complete, but not before. If a member lost its data, and this server stopped permanently
    /// before the member has its vote again, no quorum would be left.
    #[must_use]
    pub fn is_needed_for_change(&self) -> bool {
        let current = self.configuration();
        let (_, committed) = self.configurations.at(self.commit_index);
        let is_there = |id: &NodeId| *id != self.id && self.connected.contains(id);
        let holds = |id: &NodeId| is_there(id) && !self.has_lost_its_disk(id);
        let others_decide = |c: &Configuration| c.has_majority(holds);
        if !current.votes(&self.id) || (others_decide(current) && others_decide(committed)) {
            return false;
        }
        let can_go_on = current.has_majority(|id| *id == self.id || holds(id));
        can_go_on && self.intended().has_majority(is_there)
    }

    /// The configuration after all changes that are in progress. Learners that are unreachable do not delay
    /// any.
    fn intended(&self) -> Configuration {
        let mut next = self.configuration().settled();
        let is_coming = |id: &NodeId| *id == self.id || self.connected.contains(id);
        let coming: alloc::vec::Vec<NodeId> = next
            .members()
            .filter(|(id, member)| self.may_promote(member) && is_coming(id))
            .map(|(id, _)| id.clone())
            .collect();
        for id in coming {
            next = next.promoting(&id).settled();
        }
        next
    }
}

/// Whether a member votes before and after the change that a configuration is part of.
fn votes_throughout(configuration: &Configuration, id: &NodeId) -> bool {
    configuration.is_voter(id) && (!configuration.is_joint() || configuration.outgoing().any(|out| out == id))
}

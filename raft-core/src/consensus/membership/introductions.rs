//! Finds the changes that a leader makes on its own: it records the new disks and addresses of members.

use alloc::borrow::Cow;

use crate::consensus::Consensus;
use crate::members::{Configuration, Member, MemberRole};
use crate::types::NodeId;

impl Consensus {
    /// Adds to the configuration what members have announced about themselves: a new disk or address.
    pub(super) fn next_by_introduction(&self) -> Option<Configuration> {
        let current = self.configuration();
        // Copied only if there is something new, because this is called in every turn.
        let mut next = Cow::Borrowed(current);
        let mut update = |id: &NodeId, change: &dyn Fn(&mut Member)| {
            if let Some(member) = next.to_mut().members.get_mut(id) {
                change(member);
            }
        };
        for (id, introduction) in self.admission.unlisted() {
            // This peer introduced itself before this server's log listed it as a member.
            if current.member(id).is_some_and(Member::is_unnamed)
                && !self.is_superseded(id, introduction, introduction.is_another_disk)
            {
                update(id, &|member| member.incarnation = Some(introduction.incarnation));
            }
        }
        for (id, introduction) in self.admission.introduced() {
            let Some(member) = current.member(id) else { continue };
            // This server may have received it before it learned that the host was replaced.
            if self.is_superseded(id, introduction, introduction.is_another_disk) {
                continue;
            }
            if member.incarnation != Some(introduction.incarnation) {
                match member.role {
                    MemberRole::Learner => {
                        update(id, &|member| member.incarnation = Some(introduction.incarnation))
                    }
                    MemberRole::Voter if introduction.is_another_disk && self.may_demote(id) => {
                        return Some(current.demoting(id, introduction.incarnation));
                    }
                    MemberRole::Voter | MemberRole::Leaving => {}
                }
            }
            let has_moved = !introduction.address.is_empty() && introduction.address != member.address;
            let is_its_disk =
                !introduction.is_another_disk || member.incarnation == Some(introduction.incarnation);
            if has_moved && is_its_disk && self.has_met_first_members() {
                update(id, &|member| member.address.clone_from(&introduction.address));
            }
        }
        match next {
            Cow::Borrowed(_) => None,
            Cow::Owned(next) => Some(next),
        }
    }

    /// Returns a configuration that names the voters' disks, if a member refuses this leader because it has
    /// recorded a different disk for the leader, perhaps during an earlier cluster. The member accepts a
    /// leader whose disk the configuration names. The new configuration names this leader's disk and the
    /// disks of the voters that the leader reaches, whose responses it counts already.
    pub(super) fn next_by_refusal(&self) -> Option<Configuration> {
        let current = self.configuration();
        let refuses = |id: &NodeId| self.admission.is_refused_for_its_disk(id, self.incarnation);
        if !current.members().any(|(id, _)| refuses(id)) {
            return None;
        }
        let mut next = current.clone();
        let unnamed = |member: &Member| member.role == MemberRole::Voter && member.incarnation.is_none();
        for (id, member) in next.members.iter_mut().filter(|(_, member)| unnamed(member)) {
            member.incarnation = if *id == self.id {
                Some(self.incarnation)
            } else {
                self.admission.known(id).filter(|_| self.is_reachable(id))
            };
        }
        (next != *current).then_some(next)
    }

    /// Whether a voter that returned with another disk may become a learner: the leader no longer reaches its
    /// old process, and the other voters can commit the change without it.
    fn may_demote(&self, id: &NodeId) -> bool {
        let holds = |voter: &NodeId| voter != id && self.is_reachable(voter);
        let rest = self.configuration().demoting(id, self.incarnation);
        !self.is_reachable(id) && rest.has_majority(holds)
    }
}

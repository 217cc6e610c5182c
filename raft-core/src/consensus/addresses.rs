//! Decides at which addresses the members are, if a server was started with others than its log has.
//!
//! A server is *relocated* if it was started with a new address for itself and for every other member that it
//! was told of. Then the whole cluster has moved, or its data directories were copied. The original may still
//! run at the old addresses, and could not tell a copy from a member. So a relocated server never uses them.

use super::{Configuration, Consensus};
use crate::types::NodeId;

impl Consensus {
    /// Whether this server ignores the addresses in its log, because it was started with only new ones.
    #[must_use]
    pub fn is_relocated(&self) -> bool {
        let listed = || self.configuration().members().filter(|(id, _)| !self.given_address(id).is_empty());
        self.has_moved()
            && listed().count() > 1
            && listed().all(|(id, member)| member.address != self.given_address(id))
    }

    /// The address of a member that this server was started with; empty if none was given.
    pub(super) fn given_address(&self, id: &NodeId) -> &str {
        self.given_members.member(id).map_or("", |member| &member.address)
    }

    fn has_moved(&self) -> bool {
        let given = self.given_address(&self.id);
        !given.is_empty() && self.configuration().member(&self.id).is_some_and(|own| own.address != given)
    }

    /// Returns a configuration with this leader's address, if that is new. A relocated leader replaces all
    /// addresses in one step, because no server counts as relocated afterwards. An address that it does not
    /// know stays empty until that member introduces itself.
    pub(super) fn next_by_own_address(&self) -> Option<Configuration> {
        if !self.has_moved() || !self.has_met_first_members() {
            return None;
        }
        let is_relocated = self.is_relocated();
        let mut next = self.configuration().clone();
        for (id, member) in next.members.iter_mut().filter(|(id, _)| is_relocated || **id == self.id) {
            let introduced = self.admission.introduced().get(id).filter(|hello| !hello.address.is_empty());
            member.address = introduced.map_or(self.given_address(id), |hello| &hello.address).into();
        }
        Some(next)
    }
}

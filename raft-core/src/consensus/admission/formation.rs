//! Keeps a cluster from forming, or first growing, while another one may exist.
//!
//! A server cannot tell a new cluster from a lost disk, nor a planned growth from an old or wrong data
//! directory. Its peers can, but an unreachable one may be the one that knows. So a server with an empty log,
//! and a sole voter, lead only while they are connected to all their listed peers, and none of those has
//! conflicting data. Once a cluster has had two voters, a quorum is enough.
//!
//! A *standalone* server's settings name no other server, so it has nobody to ask, and bootstraps a new
//! cluster if it loses its disk. The old cluster must not be able to continue then. So a standalone sole
//! voter promotes no learner.

use super::super::{Consensus, Member, Promotion};
use crate::types::NodeId;

impl Consensus {
    /// The listed peers that keep this server from leading: they are unreachable, or have conflicting data.
    pub fn awaited_peers(&self) -> impl Iterator<Item = &NodeId> {
        let listed = self.other_initial_members().chain(self.possible_voters());
        listed.filter(|id| self.awaits_connection_to(id) || self.has_conflicting_data(id))
    }

    /// Whether a listed peer keeps this server from leading.
    pub(in super::super) fn awaits_peers(&self) -> bool {
        self.awaited_peers().next().is_some()
    }

    /// Whether this server does not even ask for pre-votes, because it awaits a peer. An initial member of a
    /// cluster that exists already still asks, because the others record its disk only then (`bootstrap.rs`).
    pub(in super::super) fn defers_campaign(&self) -> bool {
        self.admission.awaited_by.is_none() && self.awaits_peers()
    }

    /// The servers with which this one would bootstrap a cluster. Only handshakes show their data.
    fn other_initial_members(&self) -> impl Iterator<Item = &NodeId> {
        let is_new = self.handshakes.are_reported() && self.is_first_member_without_log();
        self.configuration().voters().filter(move |id| is_new && **id != self.id)
    }

    /// A learner that has never responded is not awaited. Earlier releases added such learners, and led
    /// without them.
    fn awaits_connection_to(&self, peer: &NodeId) -> bool {
        !self.connected.contains(peer) && !self.is_unconfirmed_member(peer)
    }

    /// Whether a connected peer has data that this server's log cannot account for.
    #[must_use]
    pub fn has_conflicting_data(&self, peer: &NodeId) -> bool {
        if !self.connected.contains(peer) {
            return false;
        }
        let is_member_in_log = !self.is_first_member_without_log() && self.configuration().contains(peer);
        if is_member_in_log { self.is_of_other_cluster(peer) } else { self.has_reported_data(peer) }
    }

    /// Whether this server is standalone and the only voter, and therefore promotes no learner.
    #[must_use]
    pub fn holds_promotions(&self) -> bool {
        self.admission.is_standalone && self.configuration().has_majority(|id| *id == self.id)
    }

    /// Whether this server would let a member vote once it has caught up. A replacement leaves one voter, so
    /// a standalone server may be replaced.
    pub(in super::super) fn may_promote(&self, member: &Member) -> bool {
        match member.promotion {
            Promotion::No => false,
            Promotion::Voter => !self.holds_promotions(),
            Promotion::InPlaceOf(_) => true,
        }
    }

    pub(crate) fn set_standalone(&mut self) {
        self.admission.is_standalone = true;
    }
}

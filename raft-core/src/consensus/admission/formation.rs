//! Keeps a cluster from forming, or first growing, while a listed peer may have another one.
//!
//! A server cannot tell a new cluster from a lost disk, nor a planned growth from an old or wrong data
//! directory. Its peers can, but an unreachable one may be the one that knows. So a server with an empty log,
//! and a sole voter, lead only while they are connected to all their listed peers, and none of those has
//! conflicting data. Once a cluster has had two voters, a quorum is enough.

use super::super::{Consensus, Member, Promotion};
use crate::types::NodeId;

impl Consensus {
    /// The listed peers that keep this server from leading: they are unreachable, or have conflicting data.
    #[doc(hidden)]
    pub fn awaited_peers(&self) -> impl Iterator<Item = &NodeId> {
        let is_new = self.handshakes.are_reported() && self.is_first_member_without_log();
        let initial = self.configuration().voters().filter(move |id| is_new && **id != self.id);
        // A learner that has never responded has no later state. Earlier releases added such learners, and
        // led without them.
        let is_missing = |id: &NodeId| !self.connected.contains(id) && !self.is_unconfirmed_member(id);
        initial
            .chain(self.possible_voters())
            .filter(move |id| is_missing(id) || self.has_conflicting_data(id))
    }

    /// Whether a connected peer has data that this server's log cannot account for.
    #[doc(hidden)]
    #[must_use]
    pub fn has_conflicting_data(&self, peer: &NodeId) -> bool {
        let has_replicated = !self.is_first_member_without_log() && self.configuration().contains(peer);
        self.connected.contains(peer)
            && if has_replicated { self.is_of_other_cluster(peer) } else { self.has_reported_data(peer) }
    }

    /// Whether this sole voter holds back the promotion of learners. Its settings name no other server, so it
    /// would bootstrap a second cluster beside them if it lost its disk. It may still be replaced.
    #[doc(hidden)]
    #[must_use]
    pub fn holds_promotions(&self) -> bool {
        self.admission.is_standalone && self.configuration().has_majority(|id| *id == self.id)
    }

    /// Whether this server would let a member vote once it has caught up.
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

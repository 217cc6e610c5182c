//! Keeps the bootstrap member of a cluster from leading alone after a disk rollback.
//!
//! If its disk is restored from before the others joined, its log names it as the only voter, and it needs no
//! other vote. Only its settings show that there are others: it was started to join them. So it does not
//! start an election until it is told that no later cluster exists. If it was started with a peer list
//! instead, it may also be about to grow. It then waits for those peers (`formation.rs`).
//!
//! The last voter of a cluster that has shrunk may have the same settings, and nobody left to ask. It knows
//! that it has had other voters, and leads.

use super::super::{Configuration, Consensus, Member};
use crate::types::{LogIndex, NodeId};

impl Consensus {
    /// Whether this server is the only voter in its log, and does not start an election because its cluster
    /// may have grown since.
    #[must_use]
    pub fn is_waiting_for_its_cluster(&self) -> bool {
        self.admission.expects_others
            && self.configuration().votes(&self.id)
            && self.admission.peers.is_empty()
            && !self.configurations.all().any(|configuration| self.has_other_voters(configuration))
    }

    pub(crate) fn expect_other_voters(&mut self, expects: bool) {
        self.admission.expects_others = expects;
    }

    /// Whether this server has been the only member of its cluster from the start.
    pub(in super::super) fn has_never_had_peers(&self) -> bool {
        self.acquaintances().next().is_none()
            && !self.configurations.all_from_log().any(|it| self.has_other_members(it))
    }

    /// Whether this server has been the only voter of its cluster from the start.
    pub(in super::super) fn has_always_voted_alone(&self) -> bool {
        self.admission.peers.is_empty()
            && self.configurations.index() > LogIndex::ZERO
            && self.configuration().votes(&self.id)
            && !self.configurations.all_from_log().any(|it| self.has_other_voters(it))
    }

    /// Whether a peer is a member, or is about to be added from this sole voter's peer list.
    pub(in super::super) fn expects_as_member(&self, peer: &NodeId) -> bool {
        let current = self.configuration();
        current.contains(peer)
            || (self.is_listed(peer) && self.has_always_voted_alone() && !self.has_other_members(current))
    }

    /// Whether this sole voter has added a peer that has never taken part. The peer may belong to another
    /// cluster, or to a later state of this one.
    pub(in super::super) fn is_unconfirmed_member(&self, peer: &NodeId) -> bool {
        self.has_always_voted_alone() && self.configuration().member(peer).is_some_and(Member::is_unnamed)
    }

    /// Records that this server has had peers, if the next configuration leaves it as the only voter or the
    /// only member. Any peer record shows that, and outlives compaction. The server may know no other disk,
    /// so it records its own.
    pub(in super::super) fn record_if_left_alone(&mut self, next: &Configuration) {
        let loses = |has_others: fn(&Consensus, &Configuration) -> bool| {
            (!self.knows_configuration() || has_others(self, self.configuration())) && !has_others(self, next)
        };
        if (loses(Self::has_other_voters) || loses(Self::has_other_members))
            && self.admission.peers.is_empty()
        {
            self.record_peer(&self.id.clone(), self.incarnation);
        }
    }

    fn has_other_members(&self, configuration: &Configuration) -> bool {
        configuration.members().any(|(id, _)| *id != self.id)
    }

    pub(in super::super) fn has_other_voters(&self, configuration: &Configuration) -> bool {
        configuration.members().any(|(id, _)| *id != self.id && configuration.votes(id))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{named, start};
    use super::*;
    use crate::consensus::MemberRole;

    #[test]
    fn a_server_records_that_it_had_peers_when_the_last_other_voter_or_member_leaves() {
        let alone = Configuration::new([named("n2")]);
        let [voter, learner] = [MemberRole::Voter, MemberRole::Learner]
            .map(|role| alone.clone().with(&named("n1"), Member { role, ..Member::default() }));
        for (before, next, is_recorded) in [
            (&voter, &learner, true),
            (&learner, &alone, true),
            (&voter, &voter, false),
            (&alone, &alone, false),
        ] {
            let mut server = Consensus::new(start(before.clone()));
            server.record_if_left_alone(next);
            assert_eq!(!server.admission.peers.is_empty(), is_recorded, "{before:?} to {next:?}");
        }
    }
}

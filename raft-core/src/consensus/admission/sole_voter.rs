//! Keeps the bootstrap member of a cluster from leading alone after a disk rollback.
//!
//! If its disk is restored from before the others joined, its log names it as the only voter, and it needs no
//! other vote. Only its settings show that there are others: it was started to join them. So it does not
//! start an election until it is told that no later cluster exists.
//!
//! The last voter of a cluster that has shrunk may have the same settings, and nobody left to ask. It knows
//! that it has had other voters, and leads.

use super::super::{Configuration, Consensus};
use crate::log::Record;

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

    /// Makes the election due now if this server has bootstrapped its cluster, and has never had a peer.
    pub(in super::super) fn skip_election_timeout_if_alone(&mut self) {
        let is_alone = self.acquaintances().next().is_none()
            && self.configurations.all().all(|all| all.members().all(|(id, _)| *id == self.id));
        if is_alone && self.may_campaign() {
            self.election_deadline = self.now;
        }
    }

    /// Records that this server has had other voters, if the next configuration leaves it as the only one.
    /// Any peer record shows that, and outlives compaction. The server may know no other disk, so it records
    /// its own.
    pub(in super::super) fn record_if_left_alone(&mut self, next: &Configuration) {
        let had_others = !self.knows_configuration() || self.has_other_voters(self.configuration());
        if had_others && !self.has_other_voters(next) && self.admission.peers.is_empty() {
            self.admission.peers.insert(self.id.clone(), self.incarnation);
            self.record(Record::Peer { node_id: self.id.clone(), incarnation: self.incarnation });
        }
    }

    fn has_other_voters(&self, configuration: &Configuration) -> bool {
        configuration.members().any(|(id, _)| *id != self.id && configuration.votes(id))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{named, start};
    use super::*;
    use crate::consensus::{Observation, Start};
    use crate::types::Incarnation;

    #[test]
    fn only_a_restarted_server_that_has_never_had_peers_skips_its_election_timeout() {
        let leads_at_once = |members: &[&str], admitted, prepare: fn(&mut Consensus)| {
            let members = Configuration::new(members.iter().copied().map(named));
            let mut consensus = Consensus::new(Start { admitted, ..start(members) });
            prepare(&mut consensus);
            consensus.observe(Observation::NoPeersExpected);
            let is_due = consensus.deadline() == consensus.now;
            consensus.tick();
            assert_eq!(consensus.leads(), is_due);
            is_due
        };
        assert!(leads_at_once(&["n2"], true, |_| {}));
        assert!(!leads_at_once(&["n2"], false, |_| {}), "it may have lost its disk");
        assert!(!leads_at_once(&["n1", "n2"], true, |_| {}));
        assert!(!leads_at_once(&["n2"], true, |it| it.expect_other_voters(true)));
        assert!(!leads_at_once(&["n2"], true, |it| it.record_peer(&named("n1"), Incarnation(1))));
    }
}

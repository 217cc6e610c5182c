//! Bootstrap: decides when the initial members form a new cluster, and when they must not, because one exists
//! already.
//!
//! A first member with a new disk needs witnesses that would know its earlier disk. Only the other first
//! members are such witnesses, and only until the cluster changes its members. A server that was added later
//! has not met the earlier disks. So once the members have changed, a new disk of a first member that no
//! server knows counts as another disk, and the leader has to admit it. That does not apply to a member that
//! campaigns: witnesses have admitted it already.
//!
//! A sole initial member has no witnesses. If it loses its disk after others have joined, nothing on its host
//! shows that its cluster exists. So it waits before it bootstraps one. The others keep trying to connect,
//! and inform it. They may come too late, which is why it does not let them vote (`formation.rs`).

use core::time::Duration;

use super::super::Consensus;
use super::AdmissionState;
use crate::message::Hello;
use crate::types::{Incarnation, LogIndex, NodeId};

impl Consensus {
    /// Records a first member that campaigns with an empty log, if this server did not meet it before the
    /// members changed. Only an admitted server campaigns, so this server is not its witness. It cannot wait
    /// for a leader to name the disk, because the election may need that member's vote.
    pub(crate) fn record_candidate(&mut self, peer: &NodeId, shown: Incarnation) {
        let introduced =
            self.admission.introduced.get(peer).filter(|introduction| introduction.incarnation == shown);
        let has_no_log =
            introduced.is_some_and(|introduction| introduction.configuration_index == LogIndex::ZERO);
        let has_changed = self.configurations.index() > LogIndex(1);
        let is_unknown = self.configuration().votes(peer) && self.known_incarnation(peer).is_none();
        if has_no_log && has_changed && is_unknown {
            self.record_peer(peer, shown);
        }
    }

    /// Notes whether a peer's cluster has this server as a member, although this server was started as a
    /// first member of a new one.
    pub(super) fn note_if_awaited(&mut self, peer: &NodeId, hello: &Hello) {
        // A peer that still reads its snapshot does not know its configuration yet. If this server is the
        // only first member, any cluster that has it must be the earlier one.
        let is_alone = self.configuration().voter_count() == 1;
        let has_changed = hello.cluster_id.is_some() && (is_alone || hello.configuration_index > LogIndex(1));
        if has_changed && self.is_first_member_without_log() && hello.members.contains(&self.id) {
            self.admission.awaited_by = Some(peer.clone());
        }
    }

    /// Whether this server goes by the members of a new cluster that it was started with.
    pub(super) fn is_first_member_without_log(&self) -> bool {
        let has_no_log = self.configurations.index() == LogIndex::ZERO && self.knows_configuration();
        has_no_log && !self.is_waiting_to_be_added()
    }

    /// Whether this server would know an earlier disk of a first member. It would not if it was added later,
    /// or has lost its own disk. After a change of the members, it does not know which of the two it is.
    pub(super) fn knows_first_members(&self) -> bool {
        let has_first_log = self.configurations.index() == LogIndex(1) && self.admission.is_admitted();
        self.is_first_member_without_log() || has_first_log
    }

    /// Lets the members of an existing cluster find this server before it bootstraps one alone: for `least`,
    /// but at least for an election timeout.
    pub(crate) fn wait_for_others(&mut self, least: Duration) {
        if !self.admission.is_admitted() {
            self.admission.alone_until = self.now + least.max(self.timing.election_timeout_min);
            self.election_deadline = self.election_deadline.max(self.admission.alone_until);
        }
    }

    /// Bootstraps a cluster alone without waiting, because no member of an existing one could find this
    /// server.
    pub(crate) fn wait_for_nobody(&mut self) {
        self.admission.alone_until = self.now;
        if self.knows_configuration() && self.configuration().has_majority(|id| *id == self.id) {
            self.election_deadline = self.now;
        }
    }

    /// Whether this server may lead a new cluster. It must have recorded `witnesses()` other voters first.
    /// Otherwise it could acknowledge a write and fail before it has vouched for a member that the others
    /// then need. Always true once the log has a configuration.
    pub(in super::super) fn may_bootstrap(&self) -> bool {
        !self.is_first_member_without_log() || self.voters_met() > self.configuration().witnesses()
    }

    /// Whether this server has met all initial members. They vouch for each other only until the
    /// configuration changes, so no leader changes it by itself before.
    pub(in super::super) fn has_met_first_members(&self) -> bool {
        self.configurations.index() > LogIndex(1) || self.voters_met() == self.configuration().voter_count()
    }

    /// The number of voters that this server has a record of, and itself.
    fn voters_met(&self) -> usize {
        let is_met = |id: &&NodeId| **id == self.id || self.admission.peers.contains_key(*id);
        self.configuration().voters().filter(is_met).count()
    }

    /// Admits this server if enough first members of a new cluster have recorded it, or if it is the only
    /// one.
    pub(in super::super) fn admit_if_recorded(&mut self) {
        let needed = self.configuration().witnesses();
        let has_waited = needed > 0 || self.now >= self.admission.alone_until;
        if let AdmissionState::Waiting { witnesses } = &self.admission.standing
            && witnesses.len() >= needed
            && has_waited
            && self.admission.awaited_by.is_none()
            && self.is_first_member_without_log()
        {
            self.admit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{named, start, start_with};
    use super::*;
    use crate::consensus::Configuration;
    use crate::types::{ClusterId, Time};

    /// Whether `n2`, with a new disk and no other members, may vote after so many milliseconds. A peer
    /// introduces itself before, with these members of an existing cluster.
    fn founds_after(millis: u64, existing: Option<[&str; 2]>) -> bool {
        let mut consensus = Consensus::new(start(Configuration::new([named("n2")])));
        consensus.wait_for_others(Duration::from_secs(2));
        if let Some(members) = existing {
            let cluster_id = Some(ClusterId(7));
            let members = members.map(named).into();
            let hello = Hello { cluster_id, members, configuration_index: LogIndex(5), ..Hello::default() };
            consensus.handle_hello(&named("n1"), Incarnation(1), hello);
        }
        consensus.now = Time::ZERO + Duration::from_millis(millis);
        consensus.tick();
        consensus.admission().is_admitted()
    }

    #[test]
    fn a_server_does_not_lead_before_it_has_met_the_initial_members() {
        let members = Configuration::new(["n1", "n2", "n3"].map(named));
        let mut consensus = Consensus::new(crate::consensus::Start { admitted: true, ..start(members) });
        for (peer, may_campaign) in [("n1", false), ("n3", true)] {
            let members = ["n1", "n2", "n3"].map(named).into();
            consensus.handle_hello(&named(peer), Incarnation(1), Hello { members, ..Hello::default() });
            assert_eq!(consensus.may_campaign(), may_campaign, "it has met {peer}");
        }
    }

    #[test]
    fn a_first_member_that_was_not_met_before_a_change_counts_once_it_campaigns() {
        let (peer, disk) = (named("n1"), Incarnation(1));
        let start = start_with(3, Configuration::new(["n1", "n2"].map(named)));
        let mut consensus = Consensus::new(crate::consensus::Start { admitted: true, ..start });
        let members = ["n1", "n2", "n3"].map(named).into();
        consensus.handle_hello(&peer, disk, Hello { members, ..Hello::default() });
        assert!(!consensus.check_sender(&peer, disk), "it may be a new disk");
        consensus.record_candidate(&peer, Incarnation(9));
        assert!(!consensus.check_sender(&peer, Incarnation(9)), "that disk has not introduced itself");
        consensus.record_candidate(&peer, disk);
        assert!(consensus.check_sender(&peer, disk));
    }

    #[test]
    fn the_only_voter_leads_at_once_only_if_nobody_can_find_it() {
        let alone = || start(Configuration::new([named("n2")]));
        let leads_at = |mut consensus: Consensus| {
            consensus.now = consensus.deadline();
            consensus.tick();
            consensus.leads().then_some(consensus.now)
        };
        let restarted = Consensus::new(crate::consensus::Start { admitted: true, ..alone() });
        let mut new = Consensus::new(alone());
        let timeout = Some(Time::ZERO + new.timing.election_timeout_min);
        assert!(leads_at(restarted) >= timeout, "its disk may be from before the cluster grew");
        assert!(leads_at(new.clone()) >= timeout, "it may have lost its disk");
        new.wait_for_nobody();
        assert_eq!(leads_at(new), Some(Time::ZERO));
        let mut one_of_two = Consensus::new(start(Configuration::new(["n1", "n2"].map(named))));
        one_of_two.wait_for_nobody();
        assert!(one_of_two.deadline() >= Time::ZERO + one_of_two.timing.election_timeout_min);
    }

    #[test]
    fn a_sole_initial_member_bootstraps_unless_peers_report_an_existing_cluster() {
        assert!(!founds_after(1999, None) && founds_after(2000, None));
        assert!(!founds_after(60_000, Some(["n1", "n2"])));
        assert!(founds_after(2000, Some(["n1", "n3"])), "that cluster has no member of this name");
    }
}

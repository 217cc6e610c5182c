//! Makes a server ask the other voters about its disk before it takes part in an election.
//!
//! A restored server cannot see that its disk was rolled back. A member that knows tells it, but that
//! member's next attempt to connect may come after several restored servers have elected a leader. So the
//! response to each handshake carries a [`DiskReport`], and a server that has just started neither campaigns
//! nor votes until it has tried to connect to every voter, or follows a leader. A sole voter tries its peer
//! list instead. A closed port costs no time, and a host without power one connection timeout.
//!
//! A voter's address may also lead to a cluster that was recovered from this one. A server that has just
//! started then takes no part in elections, until another disk responds there. It does not resume when the
//! connection ends, because the recovered server may only be restarting. A running quorum is never stopped.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Consensus, RoleState};
use crate::rollback_detection::DiskRecords;
use crate::types::{ClusterId, Incarnation, Level, NodeId};

/// What a server knows about its own disk and those of the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The server's incarnation.
    pub incarnation: Incarnation,
    /// The cluster version, as far as the server knows.
    pub level: Level,
    /// The durable positions, and the server's lineage.
    pub disks: DiskRecords,
}

/// The results of this process's attempts to connect.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Handshakes {
    /// Whether the results are reported at all.
    are_reported: bool,
    has_had_leader: bool,
    /// The peers that have responded, each with its address and disk at the last handshake, if it sent them.
    responded: BTreeMap<NodeId, Option<(String, Incarnation)>>,
    /// The addresses at which an attempt has failed, before the first leader.
    failed: BTreeSet<(NodeId, String)>,
    /// The peers that have named a cluster from which theirs was recovered, before the first leader. Each has
    /// its disk and that cluster.
    recovered: BTreeMap<NodeId, (Incarnation, ClusterId)>,
}

impl Handshakes {
    pub(super) fn are_reported(&self) -> bool {
        self.are_reported
    }

    pub(super) fn note_recovered(&mut self, peer: NodeId, disk: Incarnation, from: ClusterId) {
        if !self.has_had_leader {
            self.recovered.insert(peer, (disk, from));
        }
    }

    pub(super) fn failed(&mut self, peer: NodeId, address: String) {
        if !self.has_had_leader {
            self.failed.insert((peer, address));
        }
    }

    pub(super) fn note_leader(&mut self) {
        self.has_had_leader = true;
        self.failed.clear();
        self.recovered.clear();
    }

    /// Whether the last handshake with a peer was at this address, and showed this disk.
    pub(super) fn has_found(&self, peer: &NodeId, address: &str, disk: Incarnation) -> bool {
        self.responded.get(peer).and_then(Option::as_ref).is_some_and(|it| it.0 == address && it.1 == disk)
    }
}

impl Consensus {
    pub(crate) fn expect_handshakes(&mut self) {
        self.handshakes.are_reported = true;
    }

    /// Handles a new stream to a peer.
    pub(crate) fn peer_connected(&mut self, peer: &NodeId) {
        self.connected.insert(peer.clone());
        self.handshakes.responded.entry(peer.clone()).or_default();
        self.send_hello(peer);
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.reconnected(peer, self.now);
        }
    }

    /// The report for a caller that supports this level.
    #[must_use]
    pub fn disk_report(&self, understood: Level) -> DiskReport {
        let understood = understood.min(self.supported_level());
        let disks = if understood >= Level::RUNS { self.all_disks() } else { DiskRecords::default() };
        let lineage = (understood >= Level::FORK_DETECTION).then(|| self.lineage());
        DiskReport {
            incarnation: self.incarnation,
            level: self.levels.known(),
            disks: disks.with_lineage(lineage),
        }
    }

    pub(crate) fn handle_disk_report(&mut self, peer: &NodeId, address: String, report: &DiskReport) {
        self.handshakes.responded.insert(peer.clone(), Some((address, report.incarnation)));
        if !report.disks.is_empty() {
            self.handle_disk_records((peer, report.incarnation), report.level, &report.disks);
            self.note_cluster_in_handshake(peer);
        }
    }

    pub(crate) fn note_failed_dial(&mut self, peer: NodeId, address: String) {
        self.handshakes.failed(peer, address);
    }

    pub(crate) fn note_recovered(&mut self, peer: NodeId, disk: Incarnation, from: ClusterId) {
        self.handshakes.note_recovered(peer, disk, from);
    }

    /// A voter at whose address a cluster runs that was recovered from this one, if this server has had no
    /// leader since its start.
    #[must_use]
    pub fn recovered_voter(&self) -> Option<&NodeId> {
        let mut recovered = self.handshakes.recovered.iter();
        let found = recovered
            .find(|(id, (disk, from))| self.cluster_id == Some(*from) && self.has_found_voter(id, *disk));
        found.map(|(id, _)| id)
    }

    /// Whether the last handshake with a voter was at its configured address, and showed this disk.
    fn has_found_voter(&self, id: &NodeId, disk: Incarnation) -> bool {
        let voter = self.configuration().member(id).filter(|_| self.configuration().votes(id));
        voter.is_some_and(|voter| self.handshakes.has_found(id, &voter.address, disk))
    }

    /// Whether this server neither campaigns nor votes, because of missing handshakes or of their results.
    pub(super) fn abstains(&self) -> bool {
        self.awaits_handshakes() || self.recovered_voter().is_some()
    }

    /// Whether a voter that this server has not tried to reach yet may know that its disk was rolled back.
    #[must_use]
    pub fn awaits_handshakes(&self) -> bool {
        let Handshakes { are_reported, has_had_leader, responded, failed, .. } = &self.handshakes;
        if !are_reported || *has_had_leader {
            return false;
        }
        let is_untried = |id: &NodeId| {
            !responded.contains_key(id)
                && self.addresses_of(id).into_iter().any(|address| !failed.contains(&(id.clone(), address)))
        };
        // A server that was started without a peer list finds the voters in its snapshot.
        (self.is_waiting_to_be_added() && !self.knows_configuration())
            || self.others().iter().any(|id| self.configuration().votes(id) && is_untried(id))
            || self.possible_voters().any(is_untried)
    }
}

//! Decides whether this node may serve data. Reads, writes, watches and health checks of all protocols use
//! this rule.
//!
//! A member that only lacks a leader is available: its data is a past state of the cluster, and the next
//! leader updates it. A failed node rejects every request with the reason for its failure (`shutdown.rs`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_client::FailureReason;
use raft_core::consensus::{AdmissionState, Consensus, Removed};
use raft_core::replica::Replica;
use raft_core::types::{LogIndex, NodeId};

use super::{Consistency, Node, ReadOptions, RequestError};

/// How long a stale read waits for a node that is not admitted.
const STALE_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Why clients must not rely on a running node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unavailable {
    /// It is no longer a member, so no leader sends it anything.
    Removed,
    /// It is joining, its disk was wiped or rolled back, or it is a sole voter that waits for its peers. This
    /// usually ends by itself within moments, so requests wait.
    NotAdmitted,
    /// Its data directory was deleted, moved or replaced. It still forwards writes, and provides backups.
    DirectoryGone,
    /// Its history has forked from that of so many voters that it can have no quorum.
    Forked,
    /// A peer is in another cluster, which may have the real data. Stale reads still work, so that the
    /// operator can compare the two.
    SeparateCluster,
    /// As `SeparateCluster`, but it is its cluster's only voter, and may have the real data as well. So the
    /// processes on its host must not fail over to its peers.
    ConflictingData,
    /// It is applying its log after a restart. Requests wait.
    Starting,
}

impl Unavailable {
    pub(super) fn of(replica: &Replica) -> Option<Unavailable> {
        Unavailable::of_member(replica).or(replica.is_starting().then_some(Unavailable::Starting))
    }

    fn of_member(replica: &Replica) -> Option<Unavailable> {
        let consensus = replica.consensus();
        let admission = consensus.admission();
        if replica.disk_health().is_gone() {
            return Some(Unavailable::DirectoryGone);
        }
        if consensus.peer_in_competing_cluster().is_some() {
            return Some(Unavailable::SeparateCluster);
        }
        if consensus.leader().is_none() {
            let members = consensus.configuration();
            if members.voter_count() > 0 && !members.has_majority(|id| !consensus.has_forked_from(id)) {
                return Some(Unavailable::Forked);
            }
            if peer_with_other_cluster(consensus).is_some() {
                return Some(Unavailable::ConflictingData);
            }
            if consensus.recovered_voter().is_some() {
                return Some(Unavailable::SeparateCluster);
            }
            let awaits_peers = members.voter_count() == 1 && consensus.awaited_peers().next().is_some();
            if consensus.is_waiting_for_its_cluster() || awaits_peers {
                return Some(Unavailable::NotAdmitted);
            }
        }
        if !admission.is_admitted() {
            // The empty store is the correct state of a cluster that is being bootstrapped.
            let is_bootstrapping = matches!(admission.standing(), AdmissionState::Waiting { .. })
                && consensus.log().last_index() == LogIndex::ZERO
                && admission.awaited_by().is_none()
                && !consensus.is_waiting_to_be_added()
                && consensus.removed().is_none();
            return (!is_bootstrapping).then_some(Unavailable::NotAdmitted);
        }
        match consensus.removed()? {
            // The entry that adds this node is not known to be committed yet.
            Removed::ByLog(_) if consensus.configuration().contains(consensus.id()) => None,
            Removed::ByLog(_) | Removed::ToldBy(..) => Some(Unavailable::Removed),
        }
    }

    /// Whether the node is in another cluster than one of its peers.
    pub(super) fn is_separate(self) -> bool {
        matches!(self, Unavailable::SeparateCluster | Unavailable::ConflictingData)
    }

    /// Returns the error for a refused request. Clients know that `NoLeader` had no effect, and fail over.
    pub(super) fn error(self, node: &Node) -> RequestError {
        let state = match self {
            Unavailable::Removed => "was removed from the cluster: ask a member",
            Unavailable::Forked => "has a log that has forked from the cluster's: ask another member",
            Unavailable::SeparateCluster => {
                "is in a separate cluster from its peers: see raft-server client why"
            }
            Unavailable::ConflictingData => {
                "and one of its peers have the data of separate clusters: see raft-server client why"
            }
            Unavailable::NotAdmitted => "has yet to receive the cluster's data: ask another member",
            Unavailable::Starting => "is applying its log after a restart: ask another member",
            Unavailable::DirectoryGone => "has lost its data directory: ask another member",
        };
        let cause = (self == Unavailable::ConflictingData).then_some(FailureReason::ConflictingData);
        RequestError::NoLeader { reason: format!("no leader: {} {state}", node.config().node_id), cause }
    }
}

/// Returns a listed peer that keeps this sole voter from leading, because it is in another cluster.
pub(super) fn peer_with_other_cluster(consensus: &Consensus) -> Option<&NodeId> {
    let is_sole_voter = consensus.configuration().voter_count() == 1;
    let has_other_cluster =
        |peer: &&NodeId| consensus.has_conflicting_data(peer) && consensus.is_of_other_cluster(peer);
    consensus.awaited_peers().find(has_other_cluster).filter(|_| is_sole_voter)
}

impl Node {
    /// Returns why this node is unavailable. `None` also after a failure or a stop, whose errors take
    /// precedence.
    pub(crate) fn unavailable(&self) -> Option<Unavailable> {
        let state = *self.shared.unavailable.borrow();
        state.filter(|_| !self.is_terminated())
    }

    /// Whether this node holds all reads, because it is applying its snapshot and log after a restart.
    #[doc(hidden)]
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.unavailable() == Some(Unavailable::Starting)
    }

    /// Whether this node is still receiving or applying the data that it has missed, so that requests wait.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.shared.is_catching_up.load(Ordering::Relaxed)
    }

    /// Whether clients should use this node.
    #[cfg(feature = "etcd")]
    pub(crate) fn is_serving(&self) -> bool {
        self.unavailable().is_none() && self.is_running()
    }

    /// Returns once [`Node::is_serving`] is false.
    #[cfg(feature = "etcd")]
    pub(crate) async fn until_not_serving(&self) {
        let mut unavailable = self.shared.unavailable.subscribe();
        tokio::select! {
            biased;
            () = self.until_stopping() => {}
            _ = unavailable.wait_for(Option::is_some) => {}
        }
    }

    /// Refuses a request for the leader if no leader will accept it from this node.
    pub(crate) fn check_can_forward(&self) -> Result<(), RequestError> {
        match self.unavailable() {
            Some(
                state @ (Unavailable::Removed
                | Unavailable::Forked
                | Unavailable::SeparateCluster
                | Unavailable::ConflictingData),
            ) => Err(state.error(self)),
            Some(Unavailable::NotAdmitted | Unavailable::DirectoryGone | Unavailable::Starting) | None => {
                Ok(())
            }
        }
    }

    /// Refuses a read of this node's data, or returns the options with which it is safe.
    pub(super) fn check_can_read(&self, options: ReadOptions) -> Result<ReadOptions, RequestError> {
        match self.unavailable() {
            Some(state @ (Unavailable::Removed | Unavailable::Forked | Unavailable::DirectoryGone)) => {
                Err(state.error(self))
            }
            Some(Unavailable::NotAdmitted) if options.consistency == Consistency::Stale => {
                let timeout =
                    options.timeout.unwrap_or(self.config().request_timeout).min(STALE_READ_TIMEOUT);
                Ok(ReadOptions { consistency: Consistency::Linearizable, timeout: Some(timeout) })
            }
            Some(state) if state.is_separate() && options.consistency != Consistency::Stale => {
                Err(state.error(self))
            }
            Some(
                Unavailable::NotAdmitted
                | Unavailable::SeparateCluster
                | Unavailable::ConflictingData
                | Unavailable::Starting,
            )
            | None => Ok(options),
        }
    }
}

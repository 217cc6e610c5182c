//! Diagnoses quorum loss after voters have lost their disks, with advice for recovery.

use raft_core::consensus::{AdmissionState, Consensus};
use raft_core::types::{LogIndex, NodeId};

use super::Reason;

/// Advice for a cluster that has permanently lost its quorum.
pub(super) const RECOVER_ADVICE: &str = "stop the nodes, and create a new cluster from the remaining data \
    with raft-server recover: it says what may be lost";

/// Whether a peer's log contains a configuration.
fn has_a_log(consensus: &Consensus, peer: &NodeId) -> bool {
    let hello = consensus.admission().introduced().get(peer);
    hello.is_some_and(|hello| hello.configuration_index > LogIndex::ZERO)
}

/// Whether a peer with an unknown disk has a later configuration than this node, which may name that disk.
pub(super) fn is_in_later_cluster(consensus: &Consensus, peer: &NodeId) -> bool {
    let hello = consensus.admission().introduced().get(peer);
    hello.is_some_and(|hello| hello.configuration_index > consensus.configuration_index())
}

/// Whether a peer has another disk than the one that the configuration names. Its introduction alone does not
/// tell, because that may be from before its admission.
fn has_another_disk(consensus: &Consensus, peer: &NodeId) -> bool {
    let named = consensus.configuration().member(peer).and_then(|member| member.incarnation);
    let hello = consensus.admission().introduced().get(peer);
    hello.is_some_and(|hello| hello.is_another_disk && named != Some(hello.incarnation))
}

/// Whether a voter's disk was rolled back, as far as this node knows. Such a voter keeps its log, and gets a
/// new incarnation.
fn was_rolled_back(consensus: &Consensus, voter: &NodeId) -> bool {
    if voter == consensus.id() {
        return !consensus.admission().is_admitted() && consensus.configuration_index() > LogIndex::ZERO;
    }
    let is_renewed = has_another_disk(consensus, voter) && has_a_log(consensus, voter);
    consensus.is_gone_back(voter) || (is_renewed && !is_in_later_cluster(consensus, voter))
}

/// Whether a voter came back with an empty disk, as far as this node knows.
fn has_lost_its_disk(consensus: &Consensus, voter: &NodeId) -> bool {
    if voter == consensus.id() {
        // Peers also reject the new incarnation of a disk that was rolled back, which has a log.
        return matches!(consensus.admission().standing(), AdmissionState::Wiped { .. })
            && !was_rolled_back(consensus, voter);
    }
    has_another_disk(consensus, voter) && !has_a_log(consensus, voter)
}

/// Explains that there is no leader because too few voters still have their data.
pub(super) fn majority(consensus: &Consensus) -> Option<Reason> {
    let admission = consensus.admission();
    let has_later_members = admission.unlisted().any(|(id, hello)| {
        hello.configuration_index > consensus.configuration_index() && !consensus.configuration().contains(id)
    });
    let is_listed = consensus.configuration().contains(consensus.id()) && consensus.removed().is_none();
    if admission.awaited_by().is_some() || !is_listed || has_later_members {
        // The members have changed since those that this node knows.
        return None;
    }
    let configuration = consensus.configuration();
    let is_lost = |id: &NodeId| has_lost_its_disk(consensus, id) || was_rolled_back(consensus, id);
    let is_connected = |id: &NodeId| id == consensus.id() || consensus.connected().contains(id);
    let names = |wanted: &dyn Fn(&NodeId) -> bool| {
        let found: Vec<&str> = configuration.voters().filter(|id| wanted(id)).map(NodeId::as_str).collect();
        found.join(", ")
    };
    let lost = names(&is_lost);
    let empty = names(&|id| has_lost_its_disk(consensus, id));
    let unavailable = names(&|id| !is_lost(id) && !is_connected(id));
    let has_quorum = configuration.has_majority(|id| !is_lost(id) && is_connected(id));
    if consensus.leader().is_some() || lost.is_empty() || has_quorum {
        return None;
    }
    let is_rollback = configuration.voters().any(|id| was_rolled_back(consensus, id));
    let data = if is_rollback { "acknowledged writes" } else { "all data" };
    let mut detail = format!("{lost} lost {data}, and the other voters do not form a quorum");
    let advice = if configuration.has_majority(|id| !is_lost(id)) {
        detail = format!("{lost} lost {data}, and without {unavailable} there is no quorum");
        format!(
            "Start {unavailable}: with a quorum the cluster continues, and {lost} will get the data from \
             it. If too many data directories are permanently lost, {RECOVER_ADVICE}."
        )
    } else if is_rollback && !empty.is_empty() {
        detail += &format!(
            ". The cluster does not continue from the newest log, because the data directory of {empty} is \
             empty"
        );
        format!(
            "If a volume is not mounted, mount it and restart the node: it may have writes that no other \
             disk has. If the data is permanently lost, {RECOVER_ADVICE}."
        )
    } else if is_rollback && !unavailable.is_empty() {
        format!(
            "Start {unavailable}: with all voters, the cluster continues from the newest log. If that is not \
             possible, {RECOVER_ADVICE}."
        )
    } else {
        format!(
            "Put their original data directories back if they still exist. If they are permanently \
             lost, {RECOVER_ADVICE}."
        )
    };
    Some(Reason::new("majority_lost", detail, advice))
}

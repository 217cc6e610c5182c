//! Explains members that have lost data, or wait to be admitted with a new data directory.

use std::path::Path;

use raft_core::consensus::{Admission, AdmissionState, Consensus, SuspensionReason};
use raft_core::replica::Replica;
use raft_core::types::{Incarnation, LogIndex, NodeId};

use super::{Reason, others};
use crate::api::explanation::Detail;
use crate::settings::config::{Config, documented_cluster, split_address};

/// Advice for a member that has lost its data.
pub(in crate::node) const WIPED_ADVICE: &str = "\
    It must not vote yet. If a majority of the voters runs without it, wait: it catches up from them, and \
    then votes again. Otherwise start more of the members, or put its original data directory back. If \
    two nodes were started with this ID, no data is lost: restart the second one with its own ID";

/// Advice for a member whose disk was rolled back.
pub(in crate::node) const ROLLBACK_ADVICE: &str = "\
    The member has lost votes and entries that the others rely on. This happens if its host is restored from \
    an image, or its data directory from a copy. While a quorum runs without it, no action is needed: it \
    catches up and votes again. If the disks of a majority were rolled back, acknowledged writes may be \
    lost: raft-server recover creates a new cluster from the latest remaining data";

const ADMISSION_ADVICE: &str = "While a quorum runs, no action is needed: the leader admits it.";

const JOINING_ADVICE: &str = "\
    If it makes no progress, check that `raft-server client members list` still names it, and that the \
    leader can reach it.";

/// `is_refusing` tells whether a peer runs, but refuses this node's connection.
pub(super) fn standing(
    config: &Config,
    replica: &Replica,
    is_refusing: impl Fn(&NodeId) -> bool,
) -> Option<Reason> {
    let consensus = replica.consensus();
    let admission = consensus.admission();
    let needed = consensus.configuration().witnesses();
    let (code, detail, advice) = match (admission.standing(), admission.suspended()) {
        (AdmissionState::Admitted, _) => return None,
        (AdmissionState::Waiting { .. }, _) if let Some(peer) = admission.awaited_by() => {
            let detail = Detail::this_nodes(format!(
                "data directory is new, and {peer} belongs to a cluster that has this node as a member"
            ));
            let gone = "If that cluster is permanently lost, restart this node.";
            ("not_admitted", detail, format!("{}. {gone}", wiped_advice(admission)))
        }
        (_, Some(SuspensionReason::AddedAgain)) => {
            let detail = "This member was added to the cluster again, and waits to be admitted";
            ("not_admitted", detail.to_owned().into(), ADMISSION_ADVICE.to_owned())
        }
        (AdmissionState::Suspended { peer }, _) => {
            let detail = format!("This member's disk was rolled back: {peer} knows of later writes");
            ("went_back", detail.into(), format!("{ROLLBACK_ADVICE}."))
        }
        (_, Some(SuspensionReason::RolledBack)) => {
            let detail = "This member's disk was rolled back, and the member waits to be admitted again";
            ("went_back", detail.to_owned().into(), format!("{ROLLBACK_ADVICE}."))
        }
        // `waiting` explains this.
        (AdmissionState::Waiting { .. }, None) if consensus.is_waiting_to_be_added() => return None,
        // Its log comes from a leader, so the cluster has formed already.
        (AdmissionState::Waiting { .. }, None) if consensus.configuration_index() > LogIndex::ZERO => {
            let detail = Detail::this_nodes("data directory is new, and the node is joining a cluster");
            ("not_admitted", detail, format!("{ADMISSION_ADVICE} {JOINING_ADVICE}"))
        }
        (AdmissionState::Waiting { .. }, None) if needed == 0 => {
            let detail = Detail::this_node(
                "is about to bootstrap a cluster, unless it discovers one that it belongs to",
            );
            ("not_admitted", detail, "No action is needed.".to_owned())
        }
        (AdmissionState::Waiting { witnesses }, None) if witnesses.len() >= needed => {
            let detail = Detail::this_nodes("data directory is new, and the node waits to be admitted");
            ("not_admitted", detail, ADMISSION_ADVICE.to_owned())
        }
        (AdmissionState::Waiting { witnesses }, None) => {
            let missing: Vec<_> = others(consensus).filter(|peer| !witnesses.contains(*peer)).collect();
            let hint = if witnesses.is_empty() { default_peers_hint(config) } else { String::new() };
            let detail = Detail::this_nodes(format!(
                "data directory is new, so it is waiting for {} more of these members: {}{hint}",
                missing.len(),
                names(&missing)
            ));
            // The hint has already said which to start.
            let stopped = missing.into_iter().filter(|peer| hint.is_empty() && !is_refusing(peer));
            ("not_admitted", detail, formation_advice(consensus, &stopped.collect::<Vec<_>>()))
        }
        (AdmissionState::Wiped { peer, known }, None) => {
            let evidence = wiped_evidence(config, replica, peer, *known);
            let detail = format!("This member has lost its data: {evidence}");
            ("wiped", detail.into(), format!("{}.", wiped_advice(admission)))
        }
    };
    Some(Reason::about(&config.node_id, code, detail, advice))
}

fn formation_advice(consensus: &Consensus, stopped: &[&NodeId]) -> String {
    let start = if stopped.is_empty() { String::new() } else { format!("Start {}. ", names(stopped)) };
    format!(
        "{start}A new cluster forms once all {} members have connected. From then on, a quorum is enough.",
        consensus.configuration().voter_count()
    )
}

fn names(members: &[&NodeId]) -> String {
    members.iter().map(|member| member.as_str()).collect::<Vec<_>>().join(", ")
}

/// Says why a member is taken to have lost its data. It names the directory, because a relative path and
/// another working directory have the same effect.
pub(in crate::node) fn wiped_evidence(
    config: &Config,
    replica: &Replica,
    peer: &NodeId,
    known: Incarnation,
) -> String {
    let storage = config.storage.directory().map_or("ephemeral storage".into(), Path::to_string_lossy);
    let own = replica.consensus().incarnation();
    format!(
        "{peer} knows it with another data directory (incarnation {known}), but it was started with \
         {storage} (incarnation {own})"
    )
}

/// Tells a user who gave no peer list how to continue. It is part of the detail, which errors quote.
fn default_peers_hint(config: &Config) -> String {
    if config.peers != documented_cluster() {
        return String::new();
    }
    let peers = config.peers.iter().filter(|(id, _)| **id != config.node_id);
    let commands: Vec<String> = peers
        .filter_map(|(id, address)| Some(format!("`raft-server {id} {}`", split_address(address).ok()?.1)))
        .collect();
    let single = config.setting_names.single;
    format!(
        ". Start these default peers, for example with {}, or run this node alone with {single}",
        commands.join(" and ")
    )
}

/// Returns the advice for a member that has lost its data. If the members have changed since its start, only
/// others know who is missing.
fn wiped_advice(admission: &Admission) -> String {
    match admission.awaited_by() {
        Some(peer) => format!("{WIPED_ADVICE}. {peer} knows the current members: ask it which are missing"),
        None => WIPED_ADVICE.to_owned(),
    }
}

/// Explains that a member's disk was rolled back, until the member has been admitted again.
pub(super) fn peer_rolled_back(consensus: &Consensus, peer: &NodeId) -> Option<Reason> {
    consensus.is_gone_back(peer).then(|| {
        let detail =
            format!("The disk of {peer} was rolled back: it lacks writes that {peer} had acknowledged");
        Reason::about(peer, "peer_went_back", detail, format!("{ROLLBACK_ADVICE}."))
    })
}

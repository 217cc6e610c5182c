//! Explains why a cluster does not form or grow, or an old one does not resume.

use raft_core::consensus::{Consensus, MemberRole};
use raft_core::types::NodeId;

use super::{NodeView, Reason, TWO_CLUSTERS_ADVICE, others};
use crate::settings::config::Config;

/// Explains a node that does not lead until all of `--peers` have responded without conflicting data.
pub(super) fn awaiting_peers(NodeView { config, replica, states, .. }: NodeView<'_>) -> Option<Reason> {
    let consensus = replica.consensus();
    let admission = consensus.admission();
    if consensus.leader().is_some()
        || !admission.is_admitted()
        || consensus.peer_in_competing_cluster().is_some()
    {
        return None;
    }
    let has_data = consensus.configuration().voter_count() == 1;
    let is_rival =
        |peer: &&NodeId| consensus.has_conflicting_data(peer) && consensus.is_of_other_cluster(peer);
    if let Some(peer) = consensus.awaited_peers().find(is_rival) {
        let detail =
            format!("This node and {peer} are in --peers together, but have the data of different clusters");
        return Some(Reason::about(
            consensus.id(),
            "separate_cluster",
            detail,
            format!("{TWO_CLUSTERS_ADVICE}."),
        ));
    }
    let describe = |peer: &NodeId| match states.of(peer).error {
        _ if consensus.has_conflicting_data(peer) => format!("{peer} (it has data already)"),
        Some(error) => format!("{peer} ({error})"),
        None => peer.to_string(),
    };
    let awaited = consensus.awaited_peers().map(describe).collect::<Vec<_>>().join(", ");
    let (what, alternative) = match has_data {
        true => ("this node's data may be outdated", "To run this node alone, give --single instead"),
        false => (
            "one of them may have the cluster's data",
            "To start without one, remove it from --peers everywhere",
        ),
    };
    let detail = format!("This node waits for all of its --peers, because {what}: {awaited}");
    let advice = format!("Start all nodes with the same --peers. {alternative}.");
    (!awaited.is_empty()).then(|| Reason::about(&config.node_id, "awaiting_peers", detail, advice))
}

/// Explains a member that does not vote, because its cluster was recovered without it.
pub(super) fn recovered_elsewhere(consensus: &Consensus) -> Option<Reason> {
    let peer = consensus.recovered_voter().filter(|_| consensus.leader().is_none())?;
    let detail =
        format!("This node takes no part in elections, because {peer} was recovered into a new cluster");
    let advice = format!(
        "To keep the new cluster, stop this node, move its data directory aside, and start it with --join. To \
         keep the old one, stop {peer}, and restart this node. Each may have acknowledged writes that the \
         other lacks."
    );
    Some(Reason::about(consensus.id(), "separate_cluster", detail, advice))
}

/// Explains a node whose settings name no other node, although its cluster has or expects more voters.
pub(super) fn standalone(config: &Config, consensus: &Consensus) -> Option<Reason> {
    let is_counted =
        |id: &&NodeId| consensus.awaits_vote(id) || consensus.role_of(id) == Some(MemberRole::Voter);
    let is_replaced = |id: &&NodeId| {
        consensus
            .configuration()
            .member(id)
            .is_some_and(|it| matches!(it.promotion, raft_core::consensus::Promotion::InPlaceOf(_)))
    };
    let peers: Vec<&NodeId> = others(consensus).filter(is_counted).filter(|id| !is_replaced(id)).collect();
    if !config.is_standalone()
        || peers.is_empty()
        || consensus.leader().is_none()
        || consensus.removed().is_some()
    {
        return None;
    }
    let node_id = &config.node_id;
    let names = peers.iter().map(|id| id.as_str()).collect::<Vec<_>>().join(", ");
    let addresses = peers.iter().map(|id| crate::node::members::address_of(config, consensus, id));
    let detail = match consensus.holds_promotions() {
        true => {
            format!("{names} cannot vote while {node_id} runs as a single node, so no failure is tolerated")
        }
        false => format!("{node_id} was started as a single node, but its cluster has other voters: {names}"),
    };
    let advice = format!(
        "Restart {node_id} with --join {} instead of --single or --peers. Otherwise it would start a second \
         cluster if it lost its disk.",
        addresses.collect::<Vec<_>>().join(",")
    );
    Some(Reason::about(node_id, "started_as_single", detail, advice))
}

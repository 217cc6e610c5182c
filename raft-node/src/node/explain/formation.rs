//! Explains why a cluster does not form or grow, or an old one does not resume.

use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::{Consensus, MemberRole, Promotion, Refusal, Removed};
use raft_core::message::HelloRejection;
use raft_core::types::{LogIndex, NodeId};

use super::{NodeView, Reason, others, two_clusters_advice};
use crate::api::error_class::STARTED_AS_SINGLE;
use crate::api::explanation::Detail;
use crate::node::availability::peer_with_other_cluster;
use crate::node::members::address_of;
use crate::settings::config::Config;

/// Returns the only peer with data, if this node is new and may be one to which that peer is about to grow.
pub(super) fn growing_peer<'a>(config: &'a Config, consensus: &Consensus) -> Option<&'a NodeId> {
    let admission = consensus.admission();
    if consensus.configuration_index() > LogIndex::ZERO
        || consensus.leader().is_some()
        || admission.awaited_by().is_some()
    {
        return None;
    }
    let has_data = |peer: &&NodeId| {
        consensus.has_conflicting_data(peer)
            || matches!(consensus.removed(), Some(Removed::ToldBy(by, _)) if by == **peer)
    };
    let mut with_data = config.peers.keys().filter(has_data);
    let peer = with_data.next().filter(|_| with_data.next().is_none())?;
    match admission.refusals().get(peer) {
        Some(Refusal::There(HelloRejection::OtherMembers { theirs, .. })) => {
            (theirs == peer.as_str()).then_some(peer)
        }
        None | Some(Refusal::There(HelloRejection::Removed { .. })) => Some(peer),
        Some(_) => None,
    }
}

/// Explains a new node that waits until a sole voter adds it.
pub(super) fn awaiting_growth(config: &Config, consensus: &Consensus) -> Option<Reason> {
    let peer = growing_peer(config, consensus)?;
    let SettingNames { peers, join, .. } = config.setting_names;
    let detail = Detail::this_node(format!("is new, and waits until {peer}, which has data, adds it"));
    let advice = format!(
        "Start all nodes with the same {peers}, and restart {peer} with that list if it has another. If \
         {peer} has had other members before, restart this node with {join} {} instead of {peers}.",
        address_of(config, consensus, peer)
    );
    Some(Reason::about(&config.node_id, "awaiting_peers", detail, advice))
}

/// Explains a node that does not lead until all of `--peers` have responded without conflicting data.
pub(super) fn awaiting_peers(NodeView { config, replica, states, .. }: NodeView<'_>) -> Option<Reason> {
    let consensus = replica.consensus();
    let has_other_reason = !consensus.admission().is_admitted()
        || consensus.removed().is_some()
        || consensus.peer_in_competing_cluster().is_some()
        || growing_peer(config, consensus).is_some();
    if consensus.leader().is_some() || has_other_reason {
        return None;
    }
    if let Some(peer) = peer_with_other_cluster(consensus) {
        return Some(other_cluster(config, peer));
    }
    let describe = |peer: &NodeId| match states.of(peer).error {
        _ if consensus.has_conflicting_data(peer) => format!("{peer} (it has data already)"),
        Some(error) => format!("{peer} ({error})"),
        None => peer.to_string(),
    };
    let awaited = consensus.awaited_peers().map(describe).collect::<Vec<_>>().join(", ");
    let SettingNames { peers, single, .. } = config.setting_names;
    let (why, alternative) = if consensus.configuration().voter_count() == 1 {
        ("its own data may be outdated", format!("If its data is the latest, {single} runs this node alone"))
    } else if consensus.awaited_peers().any(|peer| consensus.has_conflicting_data(peer)) {
        ("it is new", "Ask the nodes that have data why they do not add this one".to_owned())
    } else {
        ("one of them may have data", format!("To start without one, remove it from {peers} on all nodes"))
    };
    let detail = Detail::this_node(format!("waits for all of its {peers}, because {why}: {awaited}"));
    let advice = format!("Start all nodes with the same {peers}. {alternative}.");
    (!awaited.is_empty()).then(|| Reason::about(&config.node_id, "awaiting_peers", detail, advice))
}

/// Explains a sole voter that has not led since its start, so it may not have applied its whole log.
fn other_cluster(config: &Config, peer: &NodeId) -> Reason {
    let node_id = &config.node_id;
    let SettingNames { peers, single, .. } = config.setting_names;
    let detail = Detail::this_node(format!(
        "and {peer} are in {peers} together, but have the data of different clusters"
    ));
    let advice = format!(
        "{}. Stale reads of {node_id} can lack its last writes: to save all its data, restart it with \
         {single} on an unused port, and take a backup.",
        two_clusters_advice(config)
    );
    Reason::about(node_id, "separate_cluster", detail, advice)
}

/// Explains a member that does not vote, because its cluster was recovered without it.
pub(super) fn recovered_elsewhere(consensus: &Consensus) -> Option<Reason> {
    let peer = consensus.recovered_voter().filter(|_| consensus.leader().is_none())?;
    let detail = Detail::this_node(format!(
        "takes no part in elections, because {peer} was recovered into a new cluster"
    ));
    let advice = format!(
        "To keep the new cluster, stop this node, move its data directory aside, and start it again. To keep \
         the old one, stop {peer}, and restart this node. Each may have acknowledged writes that the other \
         lacks."
    );
    Some(Reason::about(consensus.id(), "separate_cluster", detail, advice))
}

/// Whether a member is a learner that is to vote beside the present voters, and not in the place of one.
pub(super) fn awaits_further_vote(consensus: &Consensus, id: &NodeId) -> bool {
    consensus.configuration().member(id).is_some_and(|member| member.promotion == Promotion::Voter)
}

/// Explains a node whose settings name no other node, although its cluster has or expects more voters. A
/// learner of that node gives the same reason.
pub(super) fn standalone(NodeView { config, replica, held_promotion, .. }: NodeView<'_>) -> Option<Reason> {
    let consensus = replica.consensus();
    let node_id = &config.node_id;
    let is_voter = |id: &NodeId| consensus.role_of(id) == Some(MemberRole::Voter);
    consensus.leader()?;
    if !is_voter(node_id) {
        return held_promotion.cloned();
    }
    if !config.is_standalone() {
        return None;
    }
    let peers: Vec<&NodeId> =
        others(consensus).filter(|id| is_voter(id) || awaits_further_vote(consensus, id)).collect();
    if peers.is_empty() {
        return None;
    }
    let names = peers.iter().map(|id| id.as_str()).collect::<Vec<_>>().join(", ");
    let addresses = peers.iter().map(|id| address_of(config, consensus, id)).collect::<Vec<_>>().join(",");
    let SettingNames { join, single, peers: peer_list, .. } = config.setting_names;
    let restart = format!("restart {node_id} with {join} {addresses} instead of {single} or {peer_list}");
    let (detail, advice) = if consensus.holds_promotions() {
        (
            format!("{names} cannot vote while {node_id} runs as a single node: {restart}"),
            format!(
                "First start each of them that is not running, with {join} {}. They vote after the restart, \
                 and until then the cluster tolerates no failure.",
                config.advertised()
            ),
        )
    } else {
        (
            format!("{node_id} was started as a single node, but its cluster has other voters: {names}"),
            format!("It could start a second cluster if it lost its disk, so {restart}."),
        )
    };
    Some(Reason::about(node_id, STARTED_AS_SINGLE, detail, advice))
}

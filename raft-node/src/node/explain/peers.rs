//! Explains what other members refuse, and which of them are behind.

use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::progress::Progress;
use raft_core::consensus::{AdmissionState, Consensus, Refusal};
use raft_core::message::{HelloRejection, VoteRefusal};
use raft_core::replica::Replica;
use raft_core::types::{NodeId, Time};

use super::{Reason, two_clusters_advice};
use crate::api::explanation::Detail;
use crate::node::transport::{Duplicate, LinkStates};
use crate::node::{members, quorum_loss, status};
use crate::settings::config::Config;

/// A follower that is this many entries behind is mentioned.
const LAG_THRESHOLD: u64 = 10_000;

fn new_name_advice(config: &Config) -> String {
    format!("move its data directory aside, and start it under a new name with {}", config.setting_names.join)
}

/// Explains that another process uses this data directory or a copy of it.
pub(super) fn duplicate(node_id: &NodeId, states: &LinkStates) -> Option<Reason> {
    let warning = Duplicate::warning(node_id, &states.duplicate(node_id)?.address);
    let detail = Detail::this_node(format!("has a duplicate process: {warning}"));
    let advice = "Stop the other process. This one continues normally.";
    Some(Reason::about(node_id, "duplicate", detail, advice))
}

/// Explains a process that uses the name of a running member, with another data directory.
pub(super) fn second_process(config: &Config, peer: &NodeId, states: &LinkStates) -> Option<Reason> {
    let address = states.duplicate(peer)?.address;
    let detail = format!(
        "A second process runs as {peer}, at {address}, with another data directory than the member's"
    );
    let advice = format!(
        "Stop that process and disable its service: with an empty data directory, it takes the member's \
         place when that restarts. To add its host to the cluster, {}.",
        new_name_advice(config)
    );
    Some(Reason::about(peer, "duplicate", detail, advice))
}

/// Explains a process that has a member's name and an earlier data directory of it, at another address.
pub(super) fn superseded(config: &Config, consensus: &Consensus, peer: &NodeId) -> Option<Reason> {
    let host = consensus.superseded_process(peer)?;
    let address = members::address_of(config, consensus, peer);
    let detail = format!(
        "The process at {host} runs as {peer} with a superseded data directory, and cannot become the \
         member again: the cluster has continued with {peer} at {address}"
    );
    let replace = config.setting_names.replace;
    let advice = format!(
        "Stop that process. If its host is to take the member's place, {} and {replace} {peer}.",
        new_name_advice(config)
    );
    Some(Reason::about(peer, "unwelcome", detail, advice))
}

pub(super) fn unwelcome(
    config: &Config,
    consensus: &Consensus,
    peer: &NodeId,
    refusal: &Refusal,
) -> Option<Reason> {
    let address = members::address_of(config, consensus, peer);
    let SettingNames { join, peers, .. } = config.setting_names;
    let advice = match refusal {
        Refusal::Here { .. } if quorum_loss::is_in_later_cluster(consensus, peer) => format!(
            "{peer} belongs to a cluster with its new data directory, perhaps a recovered one. To add this \
             node to that cluster, start it with {join} {address}."
        ),
        Refusal::Here { .. } => format!(
            "While a quorum runs without {peer}, no action is needed: {peer} gets its data from them."
        ),
        Refusal::There(HelloRejection::OtherIncarnation { .. }) => match consensus.admission().standing() {
            // `standing` explains this, with advice.
            AdmissionState::Wiped { .. } => return None,
            _ => format!(
                "Wait a moment: {peer} may learn of this data directory from the leader. If this lasts, the \
                 data directory is superseded, so stop this node. To use it again, {}.",
                new_name_advice(config)
            ),
        },
        Refusal::There(HelloRejection::OtherCluster { .. }) => format!(
            "{}. If the clusters are meant to be separate, both use the address {address}: correct {peers}.",
            two_clusters_advice(config)
        ),
        // `removed` explains this.
        Refusal::There(HelloRejection::Removed { .. }) => return None,
        Refusal::There(HelloRejection::OtherMembers { .. }) => {
            format!("Start all nodes with the same {peers}.")
        }
    };
    let detail = Detail::this_node(format!("has a peer mismatch with {peer}: {refusal}"));
    Some(Reason::about(peer, "unwelcome", detail, advice))
}

pub(super) fn refused(peer: &NodeId, refusal: &VoteRefusal) -> Reason {
    let advice = match refusal {
        VoteRefusal::OldTerm => "No action is needed: this node catches up with the term automatically.",
        VoteRefusal::LeaderAlive { .. } => {
            "Other nodes receive the leader's heartbeats, but this one does not: check the connection from \
             the leader to this node."
        }
        VoteRefusal::VotedFor { .. } => {
            "No action is needed: the vote was split, and another election follows."
        }
        VoteRefusal::LogBehind { .. } => {
            "No action is needed: the node with the longer log will start an election."
        }
        VoteRefusal::CannotStore | VoteRefusal::NotAdmitted => "GET /api/why of that node says what to do.",
    };
    let detail = format!("{peer} refused its vote: {refusal}");
    Reason::about(peer, "vote_refused", detail, advice)
}

pub(super) fn lagging(replica: &Replica, now: Time) -> Vec<Reason> {
    let consensus = replica.consensus();
    let Some(leadership) = consensus.leadership() else { return Vec::new() };
    let behind = |(id, progress): (&NodeId, &Progress)| {
        let behind = status::lag(consensus, progress);
        (behind > LAG_THRESHOLD).then(|| {
            let ago = now.since(progress.last_contact).as_millis();
            let detail = format!("{id} is {behind} entries behind, and its last contact was {ago} ms ago");
            let advice =
                "It catches up automatically. If the number grows, its disk or network is too slow for the \
                 load.";
            Reason::about(id, "lagging", detail, advice)
        })
    };
    leadership.progress().iter().filter_map(behind).collect()
}

//! Explains histories that have forked after a disk rollback, or could.

use std::time::Duration;

use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::Consensus;
use raft_core::types::{NodeId, Time};

use super::Reason;
use crate::api::explanation::Detail;
use crate::settings::config::Config;

/// How long a node reports that it has readmitted a rolled-back quorum.
pub(super) const RECOVERY_REPORT_TIME: Duration = Duration::from_hours(1);

/// Reports that the cluster has continued from this node's log after a rollback.
pub(in crate::node) fn rollback_recovered(consensus: &Consensus, now: Time) -> Option<Reason> {
    let (term, _) = consensus.readmitted_quorum().filter(|(_, at)| now.since(*at) < RECOVERY_REPORT_TIME)?;
    let detail = format!(
        "The disks of a quorum were rolled back, and the cluster has continued in term {term} from the \
         newest log, that of {}: any later writes are lost",
        consensus.id()
    );
    let advice = "Check your data, and revoke again any access tokens that were revoked after the disks were \
                  saved. This report ends after an hour, or when the node restarts.";
    Some(Reason::about(consensus.id(), "rollback_recovered", detail, advice))
}

/// Explains that this node has failed because a quorum has continued with another history.
pub(super) fn forked(node_id: &NodeId, reason: &str) -> Reason {
    let advice = "A restart on the same data directory does not help. Keep the directory until you have \
                  checked it for writes that you need.";
    Reason { code: "forked", advice: advice.to_owned(), ..super::failures::failed(node_id, reason) }
}

/// Explains a member whose history conflicts with this node's.
pub(super) fn peer_forked(config: &Config, consensus: &Consensus, peer: &NodeId) -> Option<Reason> {
    (consensus.fork().is_none() && consensus.has_forked_from(peer)).then(|| {
        let detail = format!(
            "The log of {peer} has forked from that of {} after a disk rollback: each may have acknowledged \
             writes that the other lacks",
            consensus.id()
        );
        let join = config.setting_names.join;
        let advice = match consensus.leader() {
            Some(_) => format!(
                "Stop {peer}, move its data directory aside, and restart it with {join}: it gets the \
                 cluster's data. To read the lost writes, run raft-server recover --force on the old \
                 directory alone."
            ),
            None => "Start all members: the history that has a quorum continues. If neither has one, stop \
                     them, and run raft-server recover on the one data directory whose history you \
                     want to keep."
                .to_owned(),
        };
        Reason::about(peer, "peer_forked", detail, advice)
    })
}

/// Advice for nodes of two clusters that are meant to be one.
pub(super) fn two_clusters_advice(config: &Config) -> String {
    let SettingNames { join, peers, .. } = config.setting_names;
    format!(
        "If a node was started on the wrong data directory, restart it on the right one. Otherwise choose \
         the cluster whose data you want to keep: stale reads show each node's. Stop all nodes of the other \
         cluster, move their data directories aside, and start them with {join} and the address of a node \
         that you keep, instead of {peers}. After a recovery or a restore, keep the new cluster"
    )
}

/// Explains a node that refuses requests, because another cluster has it as a member.
pub(super) fn second_cluster(config: &Config, consensus: &Consensus) -> Option<Reason> {
    let peer = consensus.peer_in_competing_cluster()?;
    let detail = Detail::this_node(format!(
        "serves only stale reads, because {peer} is in another cluster that has it as a member"
    ));
    let advice = format!(
        "{}. If the clusters are meant to be separate, remove this node from the cluster of {peer} or stop \
         that cluster.",
        two_clusters_advice(config)
    );
    Some(Reason::about(consensus.id(), "separate_cluster", detail, advice))
}

/// Explains why the only voter does not lead.
pub(super) fn alone_with_join(config: &Config, consensus: &Consensus) -> Option<Reason> {
    let join = config.setting_names.join;
    (consensus.is_waiting_for_its_cluster() && consensus.leader().is_none()).then(|| {
        let detail = Detail::this_nodes(format!(
            "data names it as the only voter, but it was started with {join} {}: the data may be from before \
             other members joined",
            config.join.join(",")
        ));
        let advice = format!(
            "Start the nodes at these addresses: this node rejoins their cluster, or leads if they have \
             neither later data nor another cluster. If it is meant to be the only voter, start it without \
             {join}."
        );
        Reason::about(&config.node_id, "alone_with_join", detail, advice)
    })
}

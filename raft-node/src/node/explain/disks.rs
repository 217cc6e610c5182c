//! Explains a disk that is full or does not respond, and a log that is no longer at its path.

use raft_core::disk::DiskFault;
use raft_core::replica::{DiskHealth, Replica};
use raft_core::types::{NodeId, Time};

use super::Reason;
use crate::api::explanation::Detail;

const HUNG_ADVICE: &str = "\
    No acknowledged write is lost, and the node recovers automatically once the disk responds. If it does \
    not, look for the cause (the kernel's log, a full or throttled volume, a storage network that is down)";

/// Advice for a node whose log is no longer at its path.
pub(in crate::node) const GONE_ADVICE: &str = "\
    If it was moved, move it back: the node notices within a second. Otherwise do not stop the node yet, \
    because its memory may have the last copy of the data. Create the missing data directories again, empty, \
    and run raft-server backup --output FILE with this node in --endpoints. If that fails, add --stale, \
    repeat it for each such node, and keep the backup with the highest index. If most members still have \
    their data, then stop this node, move its directory away, and start it. If not, restore the backup";

/// Returns what has happened to the log, if it is no longer at its path.
pub(super) fn missing_log_reason(health: &DiskHealth) -> Option<&String> {
    health.full.as_ref().filter(|_| health.is_gone())
}

pub(super) fn data_gone(node_id: &NodeId, health: &DiskHealth) -> Option<Reason> {
    let detail =
        Detail::this_node(format!("would lose its data in a restart: {}", missing_log_reason(health)?));
    Some(Reason::about(node_id, "data_gone", detail, format!("{GONE_ADVICE}.")))
}

/// Returns the advice for a node whose disk hangs.
pub(in crate::node) fn hung_advice(replica: &Replica) -> String {
    let consensus = replica.consensus();
    if consensus.configuration().has_majority(|voter| voter != consensus.id()) {
        format!("{HUNG_ADVICE}, or stop this host: the others continue without it")
    } else {
        HUNG_ADVICE.to_owned()
    }
}

pub(super) fn hung_disk(node_id: &NodeId, replica: &Replica, now: Time) -> Option<Reason> {
    let waited = now.since(replica.disk_health().hung_since?).as_millis();
    let detail = Detail::this_nodes(format!(
        "disk has not responded for {waited} ms: until it does, the node does not lead, stand for election \
         or vote"
    ));
    Some(Reason::about(node_id, "disk_hung", detail, format!("{}.", hung_advice(replica))))
}

pub(super) fn full_disk(node_id: &NodeId, health: &DiskHealth) -> Option<Reason> {
    let reason = health.full.as_ref()?;
    let (problem, remedy) = match health.fault() {
        Some(DiskFault::ProcessLimit) => ("has reached a limit on files", "Raise the limit of the process"),
        _ => ("has a full disk", "Free up space on this disk, or raise its quota"),
    };
    let detail = format!("{node_id} {problem}. Writes continue only if another node can lead. {reason}");
    let advice = format!("{remedy}. The node detects this within a second.");
    Some(Reason::about(node_id, "disk_full", detail, advice))
}

/// Returns what has to be done before a cluster whose leader's disk is full accepts writes. Only the leader
/// knows which limit was reached.
pub(in crate::node) fn disk_full_advice(replica: &Replica) -> String {
    if let Some(reason) = missing_log_reason(replica.disk_health()) {
        return format!("{reason}. Do not stop the nodes: raft-server client why says how to save the data");
    }
    let consensus = replica.consensus();
    match (consensus.leader(), &replica.disk_health().full) {
        (Some(leader), Some(reason)) if leader == consensus.id() => reason.clone(),
        (leader, _) => format!(
            "{} has a full disk, or has reached a limit on files: run raft-server client why",
            leader.map_or("it", NodeId::as_str)
        ),
    }
}

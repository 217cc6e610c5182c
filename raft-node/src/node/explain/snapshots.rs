//! Explains what is wrong with snapshots.

use raft_core::replica::Replica;
use raft_core::types::NodeId;

use super::Reason;

/// Advice for a node that cannot write snapshots.
pub(in crate::node) const SNAPSHOT_ADVICE: &str = "\
    The node continues, and its log grows until a snapshot succeeds; it retries automatically. If the disk \
    is the cause, free up space on it, or look for its errors in the kernel's log";

pub(super) fn no_snapshot(node_id: &NodeId, replica: &Replica) -> Option<Reason> {
    let problem = replica.snapshots().problem?;
    let detail = format!("This node could not write its last snapshot: {problem}");
    Some(Reason::about(node_id, "snapshot_failed", detail, format!("{SNAPSHOT_ADVICE}.")))
}

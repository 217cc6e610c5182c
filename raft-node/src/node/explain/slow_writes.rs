//! Explains why writes are slow although there is a leader.

use std::time::Duration;

use super::{NodeView, Reason};
use crate::api::explanation::Detail;

/// Syncs of the log that usually take so long are slow. The alert `RaftSlowDisk` has the same limit.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Writes that usually take so long are slow. The alert `RaftSlowWrites` has the same limit.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// Names this node's disk if it is slow, and otherwise the writes of its clients if those are slow.
pub(super) fn writes(view: NodeView<'_>) -> Option<Reason> {
    let metrics = view.metrics;
    let node_id = &view.config.node_id;
    if let Some(took) = metrics.last_syncs.median().filter(|took| *took >= SLOW_SYNC) {
        let detail = Detail::this_nodes(format!(
            "disk is slow: a sync of the log takes {} ms, and each write waits for one",
            took.as_millis()
        ));
        let advice = "Look for what else uses the disk: a backup, another database, another tenant on the \
            same host. Throttled volumes behave like this at their IOPS or throughput limit.";
        return Some(Reason::about(node_id, "disk_slow", detail, advice));
    }
    let took = metrics.last_commits.median().filter(|took| *took >= SLOW_WRITE)?;
    let detail = Detail::this_nodes(format!("clients wait {} ms for a write", took.as_millis()));
    let advice = "A write waits for the disks of a quorum and the network between them. Run why on the \
        other members too: each reports its own slow disk. If there is none, the nodes are overloaded, or \
        the network latency is high.";
    Some(Reason::about(node_id, "writes_slow", detail, advice))
}

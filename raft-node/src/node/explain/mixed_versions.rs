//! Explains a cluster version that is held back.

use raft_core::consensus::Consensus;
use raft_core::types::{Level, NodeId};

use super::others;

/// Returns a remark for the summary if a member holds the cluster version back. The operator asked for that,
/// or is upgrading, so it is not a problem, and raises no alert.
pub(super) fn held_version(consensus: &Consensus) -> Option<String> {
    let level = consensus.level();
    if level >= consensus.supported_level() {
        return (level < Level::LATEST)
            .then(|| format!(" (the cluster version is held at {level} by --max-cluster-version)"));
    }
    let holds = |id: &&NodeId| consensus.level_of(id) == Some(level);
    let holders: Vec<&str> = others(consensus).filter(holds).map(NodeId::as_str).collect();
    (!holders.is_empty()).then(|| {
        format!(
            " (the cluster version is held at {level} by --max-cluster-version or an older release on {})",
            holders.join(", ")
        )
    })
}

//! Explains a cluster whose members have different releases, or whose version is held.

use raft_core::consensus::Consensus;
use raft_core::types::{Level, NodeId};

use super::{Reason, others};

/// Explains that members with an older release hold the cluster at a lower level.
pub(super) fn mixed_levels(consensus: &Consensus) -> Option<Reason> {
    let current = consensus.level();
    let supported = consensus.supported_level();
    let older = |id: &&NodeId| consensus.level_of(id).is_some_and(|level| level < supported);
    let older: Vec<&str> = others(consensus).filter(older).map(NodeId::as_str).collect();
    (current < supported && !older.is_empty()).then(|| Reason {
        code: "mixed_releases",
        detail: format!(
            "The cluster version is {current}, although this node supports version {supported}: {} an \
             older release, or with --max-cluster-version",
            list_of(&older)
        ),
        node_id: None,
        advice: "Install this node's release on all members, and start them without \
                 --max-cluster-version: the new features then become available."
            .to_owned(),
    })
}

/// Returns a remark for the summary if this node holds the cluster version back. The operator asked for that,
/// so it is not a problem, and raises no alert.
pub(super) fn held_version(consensus: &Consensus) -> Option<String> {
    let limit = consensus.supported_level();
    (limit < Level::LATEST && consensus.level() == limit)
        .then(|| format!(" (the cluster version is held at {limit} by --max-cluster-version)"))
}

fn list_of(names: &[&str]) -> String {
    match names {
        [one] => format!("{one} runs"),
        [first @ .., last] => format!("{} and {last} run", first.join(", ")),
        [] => String::new(),
    }
}

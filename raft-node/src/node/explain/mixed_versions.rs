//! Explains a cluster version that is held back, and members that run different code.

use std::collections::BTreeMap;

use raft_core::consensus::Consensus;
use raft_core::types::{Level, NodeId};

use super::{NodeView, Reason, others};
use crate::machine::RunningObject;
use crate::settings::config::Config;

/// Returns a remark for the summary if a member holds the cluster version back. The operator asked for that,
/// or is upgrading, so it is not a problem, and raises no alert.
pub(super) fn held_version(config: &Config, consensus: &Consensus) -> Option<String> {
    let setting = config.setting_names.max_cluster_version;
    let level = consensus.level();
    if level >= consensus.supported_level() {
        return (level < Level::LATEST)
            .then(|| format!(" (the cluster version is held at {level} by {setting})"));
    }
    let holds = |id: &&NodeId| consensus.level_of(id) == Some(level);
    let holders: Vec<&str> = others(consensus).filter(holds).map(NodeId::as_str).collect();
    (!holders.is_empty()).then(|| {
        format!(
            " (the cluster version is held at {level} by {setting} or an older release on {})",
            holders.join(", ")
        )
    })
}

/// Explains an object whose code differs between this node and the members that it is connected to.
pub(super) fn different_code(view: NodeView<'_>, object: &RunningObject) -> Option<Reason> {
    let mut members = BTreeMap::from([(&view.config.node_id, object.code?)]);
    let code_of = |id| Some((id, view.states.of(id).end?.objects.code_of(object.name())?));
    members.extend(others(view.replica.consensus()).filter_map(code_of));
    members.values().any(|code| Some(*code) != object.code).then(|| {
        let codes: Vec<_> = members.iter().map(|(id, code)| format!("{id} has {code:016x}")).collect();
        let detail = format!("Members run different code for {}: {}", object.name(), codes.join(", "));
        let advice = "This is normal during a deployment. Otherwise, deploy the same code on every member.";
        Reason::new("code_differs", detail, advice)
    })
}

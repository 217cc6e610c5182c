//! Explains custom state machines that are hung or isolated, or that the cluster does not run yet.

use raft_core::types::NodeId;

use super::{NodeView, Reason, others};
use crate::machine::{HUNG_MACHINE_ADVICE, RunningObject, RunningObjects, describe};

pub(super) fn hung(node_id: &NodeId, objects: &RunningObjects) -> Vec<Reason> {
    let reason = |object: &RunningObject| {
        let (work, took) = object.calls.hung()?;
        let detail = format!("This node's {}", describe(object.name(), work, took));
        Some(Reason::about(node_id, "machine_hung", detail, format!("{HUNG_MACHINE_ADVICE}.")))
    };
    objects.iter().filter_map(reason).collect()
}

/// Explains the objects that have failed.
pub(super) fn isolated(node_id: &NodeId, objects: &RunningObjects) -> Vec<Reason> {
    let advice = "The store and the other objects continue, and no command is lost. Remove the cause, and \
        restart the node. Until then it takes no snapshots, so its log grows.";
    let reason = |object: &RunningObject| {
        let detail = format!("This node has isolated the object {}: {}", object.name(), object.failure()?);
        Some(Reason::about(node_id, "object_failed", detail, advice))
    };
    objects.iter().filter_map(reason).collect()
}

/// Explains the objects whose migration has failed.
pub(super) fn failed_upgrades(NodeView { config, replica, objects, .. }: NodeView<'_>) -> Vec<Reason> {
    let advice = "It was rolled back, and commands continue at the old version. Correct the migration or the \
        data, or return to the earlier code. The leader retries at least once a minute.";
    let reason = |(name, version, error): (&str, u32, &str)| {
        let detail = format!("The upgrade of {name} to version {version} has failed: {error}");
        Reason::about(&config.node_id, "upgrade_failed", detail, advice)
    };
    // An isolated object does not learn whether a later attempt has succeeded.
    let is_isolated = |name: &str| objects.iter().any(|object| object.name() == name && object.has_failed());
    replica.failed_upgrades().filter(|(name, ..)| !is_isolated(name)).map(reason).collect()
}

/// Explains a store that is as far ahead of an object as it may be.
pub(super) fn store_waits(NodeView { config, replica, .. }: NodeView<'_>) -> Option<Reason> {
    let last = replica.objects().min_by_key(|object| object.applied).filter(|_| replica.is_held_back())?;
    let detail = format!(
        "This node's store waits for the object {}, which has applied the log only up to index {}",
        last.address.name(),
        last.applied
    );
    let advice = "The node keeps all later entries in memory, and has reached the limit for that. Send \
        fewer commands to the object, or make it faster.";
    Some(Reason::about(&config.node_id, "store_waits", detail, advice))
}

/// Explains the objects that the cluster does not run because a member lacks them.
pub(super) fn unused(NodeView { replica, states, objects, .. }: NodeView<'_>) -> Vec<Reason> {
    let reason = |object: &RunningObject| {
        let name = object.name();
        let lacks =
            |peer: &&NodeId| states.of(peer).end.is_some_and(|end| end.objects.version_of(name).is_none());
        let peer = others(replica.consensus()).find(lacks)?;
        let detail = format!("The cluster does not run the object {name} yet, because {peer} lacks it");
        let advice = format!("Do a rolling restart of the members with {name}: it then accepts commands.");
        Some(Reason::about(peer, "object_unused", detail, advice))
    };
    objects.iter().filter(|object| object.current() == 0).filter_map(reason).collect()
}

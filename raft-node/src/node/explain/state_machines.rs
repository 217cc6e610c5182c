//! Explains custom state machines that are slow, hung or halted, or that the cluster does not run yet.

use raft_core::parts::ObjectStatus;
use raft_core::replica::{Migration, Replica};
use raft_core::types::NodeId;

use super::forks::RECOVERY_REPORT_TIME;
use super::mixed_versions::different_code;
use super::{NodeView, Reason, diverged_advice, others};
use crate::api::explanation::Detail;
use crate::machine::{HUNG_MACHINE_ADVICE, RunningObject, RunningObjects, describe};

/// Advice for a replica that has diverged during a deployment. The replicas with the earlier code may be the
/// wrong ones.
const ROLLOUT_ADVICE: &str = "\
    The members run different code. If the new code corrects a class or a command, finish the rollout: the \
    replicas heal once all members run it. If the command was not meant to change, roll the release back";

pub(super) fn hung(node_id: &NodeId, objects: &RunningObjects) -> Vec<Reason> {
    let reason = |object: &RunningObject| {
        if let Some(error) = object.disk_full() {
            let detail = Detail::this_nodes(format!("object {} waits: {error}", object.name()));
            let advice = "No acknowledged write is lost. The object continues within a second after you \
                remove the cause.";
            return Some(Reason::about(node_id, "disk_full", detail, advice));
        }
        let (work, took) = object.calls.hung().filter(|_| object.describe_slow_command().is_none())?;
        let detail = Detail::this_nodes(describe(object.name(), work, took));
        Some(Reason::about(node_id, "machine_hung", detail, format!("{HUNG_MACHINE_ADVICE}.")))
    };
    objects.iter().filter_map(reason).collect()
}

/// Reports the progress of the slow commands and migrations of databases.
pub(super) fn slow_commands(node_id: &NodeId, objects: &RunningObjects) -> Vec<Reason> {
    let reason = |object: &RunningObject| {
        let (work, progress) = object.slow_command()?;
        let detail = match progress {
            Some(progress) => Detail::this_nodes(work).quoting(progress),
            None => Detail::this_nodes(work),
        };
        let advice = if object.is_preparing() {
            "The object's other commands wait, and its reads continue. Do not restart this node: the next \
             leader would begin again. If a migration makes no progress, roll the release back."
        } else {
            "The object's commands and linearizable reads wait on this node. If it takes much longer than \
             it did on the leader, restart this node."
        };
        Some(Reason::about(node_id, "slow_command", detail, advice))
    };
    objects.iter().filter(|object| object.disk_full().is_none()).filter_map(reason).collect()
}

/// Explains the objects that have failed.
pub(super) fn halted(view: NodeView<'_>) -> Vec<Reason> {
    let NodeView { config, replica, objects, .. } = view;
    let reason = |object: &RunningObject| {
        let detail =
            Detail::this_node(format!("has halted the object {}", object.name())).quoting(object.failure()?);
        let mut advice = format!("No command is lost. {}", healing_advice(replica));
        if let Some(found) = replica.object_divergence() {
            let remedy = match different_code(view, object) {
                Some(_) => ROLLOUT_ADVICE.to_owned(),
                None => diverged_advice(Some(object.name()), replica, found),
            };
            advice += &format!(" {remedy}.");
        }
        Some(Reason::about(&config.node_id, "object_failed", detail, advice))
    };
    objects.iter().filter_map(reason).collect()
}

/// Explains that healing has replaced results that callers may have received.
pub(super) fn overruled(NodeView { config, replica, now, .. }: NodeView<'_>) -> Option<Reason> {
    let (index, _) = replica.overruled_results().filter(|(_, at)| now.since(*at) < RECOVERY_REPORT_TIME)?;
    let detail = Detail::this_nodes(format!(
        "objects diverged at log index {index}, and the state of the other nodes replaces theirs: callers \
         may have received results that no longer hold"
    ));
    let advice = "Check your data. This node's log names the command: make it deterministic, and change it \
        only in a new version. This report ends after an hour, or when the node restarts.";
    Some(Reason::about(&config.node_id, "results_overruled", detail, advice))
}

/// Says what the node does about a failed object, and when an operator has to act.
fn healing_advice(replica: &Replica) -> String {
    let repair = "the cause, and restart the node. Until then it takes no snapshots, so its log grows.";
    let consensus = replica.consensus();
    let backoff = replica.healing_backoff();
    if others(consensus).next().is_none() {
        format!("Fix {repair}")
    } else if !replica.heals_objects() {
        format!("Automatic healing requires cluster version 6 and snapshots. Fix {repair}")
    } else if let Some(part) = replica.snapshots().receiving {
        format!("The node is healing the object from the leader's snapshot, and has {} bytes.", part.bytes)
    } else if consensus.leadership().is_some() {
        format!("A healthy voter will take over, and send a snapshot. If there is none, fix {repair}")
    } else if !backoff.is_zero() {
        format!(
            "It has failed despite a recent attempt to heal it. The next one is in {} s. Unless a rollout is \
             in progress, fix the cause.",
            backoff.as_secs() + 1
        )
    } else {
        format!("The node waits for a healthy leader's snapshot. If no voter is healthy, fix {repair}")
    }
}

/// Explains the objects whose migration has failed.
pub(super) fn failed_upgrades(NodeView { config, replica, objects, .. }: NodeView<'_>) -> Vec<Reason> {
    let advice = "It was rolled back, and commands continue at the old version. Correct the migration or the \
        data, or return to the earlier code. The leader retries at least once a minute.";
    let reason = |(name, version, error): (&str, u32, &str)| {
        let detail =
            Detail::from(format!("The upgrade of {name} to version {version} has failed")).quoting(error);
        Reason::about(&config.node_id, "upgrade_failed", detail, advice)
    };
    // A halted object does not learn whether a later attempt has succeeded.
    let is_halted = |name: &str| objects.iter().any(|object| object.name() == name && object.has_failed());
    replica.failed_upgrades().filter(|(name, ..)| !is_halted(name)).map(reason).collect()
}

/// Explains the migrations that have to begin again, because their leader has stopped or was replaced.
pub(super) fn interrupted_migrations(NodeView { config, replica, .. }: NodeView<'_>) -> Vec<Reason> {
    let advice = "Each attempt starts from the beginning, so keep the leader running. If workers are \
        recycled, for example by --max-requests, disable that or host the node in a separate process.";
    let reason = |(object, migration): (ObjectStatus<'_>, Migration)| {
        let name = object.address.name();
        let attempt = migration.interruptions + 1;
        let detail = format!(
            "The migration of {name} is in attempt {attempt}: stops or elections have interrupted it"
        );
        Reason::about(&config.node_id, "migration_interrupted", detail, advice)
    };
    replica.objects().zip(replica.migrations()).filter(|(_, it)| it.interruptions > 0).map(reason).collect()
}

/// Explains a store that is as far ahead of an object as it may be.
pub(super) fn store_waits(NodeView { config, replica, objects, .. }: NodeView<'_>) -> Option<Reason> {
    let last = replica.objects().min_by_key(|object| object.applied).filter(|_| replica.is_held_back())?;
    let detail = Detail::this_nodes(format!(
        "store waits for the object {}, which has applied the log only up to index {}",
        last.address.name(),
        last.applied
    ));
    let remedy = match objects.named(last.address.name()) {
        Some(object) if object.has_failed() => "It continues once the failed object is repaired",
        _ => "Send fewer commands to the object, or make it faster",
    };
    let advice = format!(
        "The store is as far ahead as its memory limit allows. The node still stores and acknowledges later \
         entries, so its log grows on the disk. {remedy}."
    );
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
        let advice = format!(
            "Do a rolling restart of the members with {name}: it then accepts commands. A plain raft-server \
             cannot run objects, so run the application in its place."
        );
        Some(Reason::about(peer, "object_unused", detail, advice))
    };
    objects.iter().filter(|object| object.current() == 0).filter_map(reason).collect()
}

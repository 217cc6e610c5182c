//! Explains nodes that have stopped working.

use raft_core::access::machine_command;
use raft_core::describe::{self, object_command, object_payload};
use raft_core::entry::Payload;
use raft_core::notice::Divergence;
use raft_core::replica::Replica;
use raft_core::types::{LogIndex, NodeId};

use super::Reason;
use crate::api::explanation::Detail;

/// Advice for a node whose key-value store differs from that of the others.
const STORE_DIVERGED_ADVICE: &str = "\
    Restart this node: it rebuilds its state from its log, and no acknowledged write is lost. If this \
    happens again, suspect its memory or disk, and leave it stopped. If it happens while only half of the \
    members run, the other half may be wrong: start the missing members, and the majority decides. If memory \
    and disk are sound, this is a bug: report it with this message";

/// Advice for a program whose copies of the state machine differ.
const OBJECT_DIVERGED_ADVICE: &str = "\
    Check whether a command uses the time, random numbers, files or the order of a set, and whether the \
    program changed the object before its node had started. Correct the program, and restart every node \
    with it";

/// The prefix of the command that compares Python objects between nodes (`raft_py/_objects/divergence.py`).
const COMPARISON_PREFIX: &[u8] = b"compare ";

/// How many entries before a difference are searched for a command.
const SEARCHED_ENTRIES: u64 = 64;

/// Advice for a node whose state differs from that of the others. `machine` has the names of the program's
/// own objects, whose code is a likelier cause than the computer.
pub(in crate::node) fn diverged_advice(
    machine: Option<&str>,
    replica: &Replica,
    found: &Divergence,
) -> String {
    let Some(name) = machine else { return STORE_DIVERGED_ADVICE.to_owned() };
    let log = replica.consensus().log();
    let first = LogIndex(found.index.0.saturating_sub(SEARCHED_ENTRIES));
    let mut last = String::new();
    let mut compared = String::new();
    for entry in log.range(first..=found.index) {
        let Payload::Command(command) = &entry.payload else { continue };
        let Some(command) = machine_command(&command.data) else { continue };
        if let Some(report) = object_payload(&command).and_then(|it| it.strip_prefix(COMPARISON_PREFIX)) {
            // The second line is for nodes.
            let line = report.split(|byte| *byte == b'\n').next().unwrap_or_default();
            compared = format!(" The nodes have compared {}.", describe::data(&command.slice_ref(line)));
        } else if let Some(command) = object_command(&command) {
            last = format!(" The last command before that, at log index {}, is the {command}.", entry.index);
        }
    }
    format!(
        "All nodes apply the same commands, but their replicas of {name} differ.{last}{compared} \
         {OBJECT_DIVERGED_ADVICE}. If only this node fails again, suspect its hardware"
    )
}

pub(super) fn failed(node_id: &NodeId, reason: &str) -> Reason {
    let detail = Detail::this_node(format!("has stopped working: {reason}"));
    let advice = "Fix the cause, then restart the node. A majority of the members has all acknowledged \
        writes on disk.";
    Reason::about(node_id, "failed", detail, advice)
}

pub(in crate::node) fn stopping(node_id: &NodeId) -> Reason {
    let detail = Detail::this_node("is shutting down");
    Reason::about(node_id, "stopping", detail, "Use another node.")
}

pub(super) fn diverged(node_id: &NodeId, reason: &str, advice: &str) -> Reason {
    Reason { code: "diverged", advice: format!("{advice}."), ..failed(node_id, reason) }
}

/// Explains a state machine that differs from those of other nodes, although all have given the same answers.
pub(super) fn copies_differ(node_id: &NodeId, health_warning: &str) -> Reason {
    let detail = Detail::this_nodes("state machine reports").quoting(health_warning);
    Reason::about(node_id, "copies_differ", detail, format!("{OBJECT_DIVERGED_ADVICE}."))
}

/// Explains a follower whose state differs from the leader's. It stops serving once the leader tells it.
pub(super) fn peer_diverged(peer: &NodeId, index: LogIndex, may_heal: bool) -> Reason {
    if may_heal {
        let detail = format!("The state of {peer} differs from this leader's at log index {index}");
        let advice = format!(
            "If only objects differ, the diverged replica is restored from a snapshot. If {peer} has \
                stopped, restart it."
        );
        return Reason::about(peer, "peer_diverged", detail, advice);
    }
    let detail =
        format!("{peer} has stopped serving: its state differs from this leader's at log index {index}");
    let advice = format!(
        "Restart {peer}: it rebuilds its state from its log. GET /api/why of {peer} has more advice."
    );
    Reason::about(peer, "peer_diverged", detail, advice)
}
